//! The findings for faults that are expensive to cause in real processes.

use findings::{Findings, Member, Survey};
use proto::backup::State as Backup;
use proto::members::MemberHealth;
use proto::monitor::Peer;
use proto::status::MemberPart;

use super::output::as_text;

/// Checks the kinds of the problems after a change to a healthy cluster, and returns the screen.
#[track_caller]
fn assert_finds(kinds: &[&str], change: impl FnOnce(&mut Survey)) -> String {
    let mut survey = Survey { feature_level: 18, ..Survey::default() };
    (survey.health.member_id, survey.health.leader) = (1, 1);
    for id in 1..=3 {
        let peer = Peer { id, name: format!("m{id}"), is_voter: true, ..Peer::default() };
        let mut member = Member { peer, ..Member::default() };
        (member.part.overview, member.part.supported_level) = (Some(Default::default()), 18);
        survey.members.push(member);
        survey.health.members.push(MemberHealth { id, ..MemberHealth::default() });
    }
    change(&mut survey);
    let findings = Findings::of(&survey);
    assert_eq!(Vec::from_iter(findings.problems.iter().map(|it| it.kind.as_str())), kinds);
    as_text(&survey, &findings)
}

#[test]
fn broken_link_missing_part_and_fence_are_problems() {
    assert_finds(&["no_commit"], |it| it.has_failed_test = true);
    assert_finds(&["unchecked"], |it| it.members[2].part.overview = None);
    assert_finds(&["cut_off"], |it| {
        it.health.members[1].cut_off_from.push(3);
        it.health.members[2].cut_off_from.push(2);
    });
    let screen = assert_finds(&["following"], |it| {
        for member in &mut it.members {
            member.part.following.get_or_insert_default().set_state(proto::follow::State::Fenced);
        }
    });
    assert!(screen.contains("Problem: m1, m2, m3: the cluster is fenced"), "{screen}");
}

/// Gives each member a standby that has been silent there for so many milliseconds.
fn list_standby(survey: &mut Survey, silences: &[u64]) {
    for (member, silence) in survey.members.iter_mut().zip(silences) {
        let mut standby = proto::follow::Standby::default();
        (standby.cluster_id, standby.silent_milliseconds, standby.has_reported) =
            (0xb0, *silence, true);
        standby.client_urls.push("http://b1".to_owned());
        member.part.following.get_or_insert_default().standbys.push(standby);
    }
}

#[test]
fn standby_is_a_problem_once_no_member_has_had_its_report_for_a_minute() {
    let screen = assert_finds(&[], |it| list_standby(it, &[900_000, 60_000, 900_000]));
    assert!(screen.contains("a primary; the standby b0 last reported 60 s ago"), "{screen}");
    let screen =
        assert_finds(&["standby_silent"], |it| list_standby(it, &[900_000, 60_001, 900_000]));
    assert!(screen.contains("no recent report from the standby at http://b1"), "{screen}");
    assert!(screen.contains("follow stop http://b1"), "{screen}");
    assert_finds(&[], |it| list_standby(it, &[900_000, 900_000]));
}

#[test]
fn restart_of_a_member_neither_hides_a_silent_standby_nor_reports_a_following_one() {
    for (problems, silence, restarted) in
        [(&["standby_silent"][..], 900_000, 1), (&["standby_silent"], 0, 3), (&[], 3000, 2)]
    {
        assert_finds(problems, |it| {
            list_standby(it, &[silence; 3]);
            for status in it.members[..restarted].iter_mut().flat_map(|it| &mut it.part.following) {
                let standby = &mut status.standbys[0];
                (standby.silent_milliseconds, standby.has_reported) = (2000, false);
            }
        });
    }
}

#[test]
fn remedy_quotes_the_urls_that_a_standby_has_reported() {
    let screen = assert_finds(&["standby_silent"], |it| {
        list_standby(it, &[900_000; 3]);
        for status in it.members.iter_mut().flat_map(|it| &mut it.part.following) {
            status.standbys[0].client_urls.push("http://$(b2)".to_owned());
        }
    });
    assert!(screen.contains("`raft-kv follow stop 'http://b1,http://$(b2)'`"), "{screen}");
}

#[test]
fn certificates_that_end_with_their_ca_get_only_its_remedy() {
    let screen = assert_finds(&["certificate"], |it| {
        let part = &mut it.members[0].part;
        part.expiring = vec![Default::default(); 2];
        part.expiring[1].flag = "trusted-ca-file".to_owned();
        part.expiring_clients.push(Default::default());
    });
    assert!(screen.contains("Replacing the CA") && !screen.contains("setup renew"), "{screen}");
}

#[test]
fn nearly_full_quota_is_named_with_its_own_remedy() {
    let screen = assert_finds(&["quota"], |it| {
        let space = it.members[1].part.space.get_or_insert_default();
        (space.memory_bytes, space.memory_quota_bytes) = (8 << 20, 10 << 20);
    });
    assert!(screen.contains("Memory quota    8.0 MiB of 10.0 MiB (80 %)"), "{screen}");
    assert!(screen.contains("--memory-limit"), "{screen}");
}

#[test]
fn held_level_is_a_note_once_all_members_support_more() {
    const FINISH: &str = "raft-kv upgrade finish";
    assert!(!assert_finds(&[], |_| ()).contains(FINISH));
    assert!(assert_finds(&[], |it| it.feature_level = 15).contains(FINISH));
    let mixed =
        assert_finds(&[], |it| (it.feature_level, it.members[0].part.supported_level) = (15, 0));
    assert!(!mixed.contains(FINISH));
}

#[test]
fn control_characters_in_a_name_do_not_reach_the_terminal() {
    assert!(!assert_finds(&[], |it| it.members[0].peer.name.push('\x1b')).contains('\x1b'));
}

fn backup(survey: &mut Survey, n: usize, state: Backup, lag_milliseconds: u64) {
    let overview = survey.members[n].part.overview.get_or_insert_default();
    let status = overview.backup.get_or_insert_default();
    status.set_state(state);
    status.lag_milliseconds = lag_milliseconds;
}

fn use_disk(survey: &mut Survey, percent: u64) {
    let part = &mut survey.members[0].part;
    part.overview.get_or_insert_default().store_bytes = percent;
    part.space.get_or_insert_default().disk_quota_bytes = 100;
}

fn follow(survey: &mut Survey, lag_milliseconds: u64) -> &mut MemberPart {
    let status = survey.members[0].part.following.get_or_insert_default();
    status.set_state(proto::follow::State::Following);
    status.lag_milliseconds = lag_milliseconds;
    &mut survey.members[0].part
}

fn set_flag(survey: &mut Survey, values: [&str; 3]) {
    for (member, value) in survey.members.iter_mut().zip(values) {
        let mut setting = proto::status::Setting::default();
        (setting.flag, setting.value) = ("client-crl-file".to_owned(), value.to_owned());
        member.part.settings.push(setting);
    }
}

#[test]
fn each_threshold_separates_no_problem_from_its_kind() {
    type Change = fn(&mut Survey);
    let rows: [(&str, [Change; 2]); 8] = [
        (
            "no_quorum",
            [|it| it.health.tolerated_failures = 0, |it| it.health.tolerated_failures = -1],
        ),
        ("quota", [|it| use_disk(it, 79), |it| use_disk(it, 80)]),
        (
            "backup_behind",
            [
                |it| backup(it, 0, Backup::Running, 900_000),
                |it| backup(it, 0, Backup::Running, 900_001),
            ],
        ),
        (
            "backup_starting",
            [|it| backup(it, 1, Backup::Starting, 0), |it| backup(it, 0, Backup::Starting, 0)],
        ),
        (
            "backup_off",
            [
                |it| backup(it, 1, Backup::Off, 0),
                |it| {
                    [(0, Backup::Running), (1, Backup::Off)]
                        .into_iter()
                        .for_each(|(n, state)| backup(it, n, state, 0))
                },
            ],
        ),
        ("following", [|it| _ = follow(it, 60_000), |it| _ = follow(it, 60_001)]),
        ("password_ignored", [|_| (), |it| it.members[1].part.ignores_root_password = true]),
        ("setting_differs", [|it| set_flag(it, ["a"; 3]), |it| set_flag(it, ["a", "a", "none"])]),
    ];
    for (kind, [below, at]) in rows {
        assert_finds(&[], below);
        assert_finds(&[kind], at);
    }
}

#[test]
fn ignored_password_of_an_older_member_is_not_said_to_wait_for_a_promotion() {
    let mut survey = Survey::default();
    survey.members.push(Default::default());
    survey.members[0].part.ignores_root_password = true;
    let problems = Findings::of(&survey).problems;
    let problem = problems.iter().find(|it| it.kind == "password_ignored").unwrap();
    assert!(problem.cause.contains("an upgraded member"), "{}", problem.cause);
}

#[test]
fn each_reported_fault_has_its_kind() {
    assert_finds(&["alarm"], |it| it.overview.alarms.push(Default::default()));
    assert_finds(&["disk_full"], |it| it.health.members[1].ailment = "disk_full".to_owned());
    assert_finds(&["disk_low"], |it| {
        it.members[0].part.space.get_or_insert_default().is_disk_low = true
    });
    assert_finds(&["team_refused"], |it| {
        it.members[0].part.space.get_or_insert_default().is_crowded = true
    });
    assert_finds(&["backup_failing"], |it| backup(it, 1, Backup::Failing, 0));
    assert_finds(&["certificate"], |it| it.members[0].part.expiring.push(Default::default()));
    assert_finds(&["client_certificate"], |it| {
        it.members[0].part.expiring_clients.push(Default::default())
    });
    assert_finds(&["standby_refuses_clients"], |it| {
        follow(it, 0).refusal_of_source_clients = "CA".to_owned()
    });
}

fn add_fault(survey: &mut Survey, name: &str) {
    let mut fault = proto::status::Fault::default();
    (fault.member_id, fault.name, fault.cause) = (2, name.to_owned(), format!("cause of {name}"));
    survey.faults.push(fault);
}

#[test]
fn faults_are_named_once_and_at_their_own_member() {
    assert_finds(&[], |it| add_fault(it, "retention_differs"));
    let screen = assert_finds(&["disk_full"], |it| {
        add_fault(it, "disk_full");
        it.health.members[1].ailment = "disk_full".to_owned();
    });
    assert!(screen.contains("Problem: m2: cause of disk_full."), "{screen}");
    let screen = assert_finds(&["slow_disk", "down"], |it| {
        add_fault(it, "slow_disk");
        it.health.members[1].ailment = "down".to_owned();
    });
    assert_eq!(screen.matches("Problem: m2: ").count(), 2, "{screen}");
    let screen =
        assert_finds(&["cut_off", "cut_off"], |it| it.health.members[0].cut_off_from = vec![2, 9]);
    assert!(screen.contains("m1 and m2 do not") && screen.contains("m1 and 9 do not"), "{screen}");
}

#[test]
fn only_a_current_standby_or_a_safe_primary_has_no_problem_of_following() {
    use proto::follow::State;
    fn set(survey: &mut Survey, state: State) -> &mut proto::follow::StatusResponse {
        let status = follow(survey, 0).following.as_mut().unwrap();
        status.set_state(state);
        status
    }
    assert_finds(&["following"], |it| _ = set(it, State::Copying));
    assert_finds(&["following"], |it| _ = set(it, State::Broken));
    assert_finds(&["following"], |it| _ = set(it, State::Promoting));
    assert_finds(&["following"], |it| set(it, State::Promoted).is_source_unwatched = true);
    let screen =
        assert_finds(&[], |it| set(it, State::Promoted).warnings = vec!["x".to_owned(); 2]);
    assert_eq!(screen.matches("Note: Check your clients").count(), 1, "{screen}");
}

#[test]
fn limit_below_the_primarys_is_a_problem_and_one_above_it_is_a_note() {
    fn set(survey: &mut Survey, own: u64) {
        let status = follow(survey, 0).following.as_mut().unwrap();
        status.limits.get_or_insert_default().txn_ops = own;
        status.source_limits.get_or_insert_default().txn_ops = 128;
    }
    let screen = assert_finds(&["standby_refuses_clients"], |it| set(it, 127));
    assert!(screen.contains("with --max-txn-ops=128"), "{screen}");
    assert!(!assert_finds(&[], |it| set(it, 128)).contains("max-txn-ops"));
    assert!(assert_finds(&[], |it| set(it, 129)).contains("is 129 here, and 128 at the primary"));
}

#[test]
fn leaders_gap_and_a_failed_cleanup_are_notes() {
    fn add_gap(survey: &mut Survey, n: usize) {
        (0..3).for_each(|n| backup(survey, n, Backup::Running, 0));
        let part = &mut survey.members[n].part;
        part.coverage.get_or_insert_default();
        part.overview.as_mut().unwrap().backup.as_mut().unwrap().gap_before_revision = 7;
    }
    assert!(!assert_finds(&[], |it| add_gap(it, 1)).contains("Note:"));
    assert!(assert_finds(&[], |it| add_gap(it, 0)).contains("Note: Some past states"));
    let screen = assert_finds(&[], |it| {
        backup(it, 0, Backup::Running, 0);
        it.members[0].part.coverage.get_or_insert_default().cleanup_error = "denied".to_owned();
    });
    assert!(screen.contains("its cleanup fails: denied"), "{screen}");
}

#[test]
fn survey_pairs_each_listed_member_with_its_own_part() {
    let mut response = proto::status::GatherResponse::default();
    let health = response.health.get_or_insert_default();
    (health.member_id, health.leader) = (2, 3);
    for id in [3, 2] {
        let mut part = MemberPart { id, ..MemberPart::default() };
        part.overview.get_or_insert_default().members =
            Vec::from_iter((1..=id + 1).map(|id| Peer { id, ..Peer::default() }));
        response.members.push(part);
    }
    let survey = Survey::of(&response);
    assert!(survey.members.iter().map(|it| (it.peer.id, it.part.id)).eq([(1, 0), (2, 2), (3, 3)]));
    assert_eq!(survey.of_leader().map(|it| it.id), Some(3));
}

#[test]
fn dead_endpoint_is_a_problem_of_its_own_unless_a_member_advertises_it() {
    let peer = Peer { client_urls: vec!["https://m1:2379".to_owned()], ..Peer::default() };
    let survey =
        Survey { members: vec![Member { peer, ..Member::default() }], ..Survey::default() };
    for (endpoint, count) in
        [("M1:2379", 0), ("https://m1:2379/", 0), ("m1:2380", 1), ("m2:2379", 1)]
    {
        let mut findings = Findings::default();
        super::endpoints::check(&[(endpoint, String::new())], &survey, &mut findings);
        assert_eq!(findings.problems.len(), count, "{endpoint}");
    }
}
