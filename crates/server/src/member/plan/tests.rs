//! The plan for every combination of a data directory and flags.

use super::*;
use crate::settings::flags::{self, Invocation};
use std::collections::BTreeSet;

const TWO: &str = "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2";
const EXISTING: &str = "--initial-cluster-state=existing";

/// The flags of each column.
const COLUMNS: [&[&str]; 9] = [
    &[],
    &[EXISTING],
    &[TWO],
    &[TWO, EXISTING],
    &[TWO, "--join=127.0.0.1:2"],
    &["--discovery-srv=example.test"],
    &["--discovery-srv=example.test", EXISTING],
    &["--discovery-endpoints=127.0.0.1:3", "--discovery-token=t"],
    &["--initial-cluster=invalid"],
];

/// Refusals are in capitals. Each column `existing` adds that state to the one before it.
const WITHOUT_FORCE: &str = "
.          alone   existing listed  existing join     dns          existing      registry invalid
empty      found   NO-PEER  found   join     join     discover     discover,join register USAGE
foreign    FOREIGN FOREIGN  FOREIGN FOREIGN  FOREIGN  FOREIGN      FOREIGN       FOREIGN  FOREIGN
intact     resume  resume   resume  resume   resume   resume       resume        resume   resume
rebuilt    resume  resume   resume  resume   resume   resume       resume        resume   resume
removed    REMOVED REMOVED  REMOVED REMOVED  REMOVED  REMOVED      REMOVED       REMOVED  REMOVED
partial    LOST    LOST     ask     ask      ask      discover,ask discover,ask  LOST     LOST
unlisted   LOST    LOST     ask     ask      ask      discover,ask discover,ask  LOST     LOST
unreadable resume  UNUSABLE resume  UNUSABLE UNUSABLE UNUSABLE     UNUSABLE      UNUSABLE UNUSABLE
";

const WITH_FORCE: &str = "
.          alone   existing listed  existing join     dns      existing registry invalid
empty      NO-DATA NO-DATA  NO-DATA NO-DATA  NO-DATA  NO-DATA  NO-DATA  NO-DATA  USAGE
foreign    FOREIGN FOREIGN  FOREIGN FOREIGN  FOREIGN  FOREIGN  FOREIGN  FOREIGN  FOREIGN
intact     force   force    force   force    force    force    force    force    force
rebuilt    force   force    force   force    force    force    force    force    force
removed    REMOVED REMOVED  REMOVED REMOVED  REMOVED  REMOVED  REMOVED  REMOVED  REMOVED
partial    force   force    force   force    force    force    force    force    force
unlisted   LOST    LOST     LOST    LOST     LOST     LOST     LOST     LOST     LOST
unreadable force   UNUSABLE force   UNUSABLE UNUSABLE UNUSABLE UNUSABLE UNUSABLE UNUSABLE
";

fn rows(table: &str) -> Vec<Vec<&str>> {
    table.trim().lines().skip(1).map(|line| line.split_whitespace().collect()).collect()
}

fn config(more: &[&str]) -> Config {
    let own = ["--name=a", "--initial-advertise-peer-urls=http://127.0.0.1:1"];
    let words = own.iter().chain(more).map(|word| (*word).to_owned());
    let Ok(Invocation::Run(given)) = flags::read(words, []) else { panic!("{more:?}") };
    Config::new(&given).unwrap()
}

fn facts(row: &str, exclusion: Option<Exclusion>, was_forced: bool) -> DirectoryFacts {
    let mut cluster = config(&[TWO]).bootstrap.founded().unwrap().clone();
    let (own, fault) = (NodeId::from(cluster.own), String::new());
    let mut all = cluster.known.all.to_vec();
    all.retain(|member| member.id != own || !matches!(row, "removed" | "unlisted"));
    if matches!(row, "partial" | "unlisted") {
        all.iter_mut().for_each(|member| member.peer_urls.clear());
    }
    cluster.known.all = all.into();
    cluster.known.removed = BTreeSet::from_iter((row == "removed").then_some(own)).into();
    let members = match row {
        "empty" => return DirectoryFacts::Empty,
        "foreign" => return DirectoryFacts::Foreign(Foreign::Etcd),
        "intact" | "removed" => StoredMembers::Intact(cluster),
        "unreadable" => StoredMembers::Unreadable { fault, error: String::new() },
        _ => {
            let complete = (row == "rebuilt").then(|| cluster.clone());
            StoredMembers::Rebuilt { fault, rebuilt: Rebuilt { latest: cluster, complete } }
        }
    };
    let exclusion = exclusion.map(|exclusion| (exclusion, String::new()));
    let forced_since = was_forced.then_some(ForcedSince::EarlierStart);
    DirectoryFacts::Log(Box::new(LogFacts { members, exclusion, forced_since }))
}

fn decision(config: &Config, facts: DirectoryFacts) -> String {
    let plan = plan(config, facts);
    let name = match plan.action {
        Ok(Action::Found(_)) => "found",
        Ok(Action::Discover(_, None)) => "discover",
        Ok(Action::Discover(_, Some(Joining { owner: None, .. }))) => "discover,join",
        Ok(Action::Discover(..)) => "discover,ask",
        Ok(Action::Register(_)) => "register",
        Ok(Action::Join(Joining { owner: None, .. })) => "join",
        Ok(Action::Join(_)) => "ask",
        Ok(Action::TakeOver) => "import",
        Ok(Action::Resume(_)) => "resume",
        Ok(Action::Force(_) | Action::ForceRestored(_)) => "force",
        Err(StartError::Usage(_)) => "USAGE",
        Err(StartError::NothingThere(_)) => "NO-PEER",
        Err(StartError::NothingToForce(_) | StartError::NothingToImport(_)) => "NO-DATA",
        Err(StartError::NotOurs { .. }) => "FOREIGN",
        Err(StartError::Removed(_)) => "REMOVED",
        Err(StartError::MembersLost(_)) => "LOST",
        Err(StartError::Excluded(_)) => "EXCLUDED",
        Err(StartError::DataDir { .. }) => "UNUSABLE",
        Err(other) => panic!("{other}"),
    };
    format!("{name}{}", if plan.sets_aside { "+" } else { "" })
}

#[test]
fn every_combination_follows_the_tables() {
    let (plain, forced) = (rows(WITHOUT_FORCE), rows(WITH_FORCE));
    for (flags, column) in COLUMNS.iter().zip(1..) {
        for (has_flag, was_forced) in [(false, false), (false, true), (true, false), (true, true)] {
            let config = config(&[*flags, &[&*format!("--force-new-cluster={has_flag}")]].concat());
            let joins = config.bootstrap.join.is_some() && !has_flag;
            for (row, exclusion) in (0..plain.len()).flat_map(|row| {
                [None, Some(Exclusion::Stale), Some(Exclusion::Diverged)].map(|it| (row, it))
            }) {
                let facts = facts(plain[row][0], exclusion, was_forced);
                let has_log = matches!(facts, DirectoryFacts::Log(_));
                let expected = match (exclusion.filter(|_| has_log), plain[row][column]) {
                    // The flag acts once, and overrides an exclusion.
                    _ if has_flag && !(has_log && was_forced) => forced[row][column].to_owned(),
                    // A member that joins treats a stale log as none.
                    (Some(Exclusion::Stale), _) if joins => format!("{}+", plain[0][column]),
                    (None, cell) | (_, cell @ ("REMOVED" | "UNUSABLE")) => cell.to_owned(),
                    (Some(_), _) => "EXCLUDED".to_owned(),
                };
                let case = (plain[row][0], flags, has_flag, was_forced, exclusion);
                assert_eq!(decision(&config, facts), expected, "{case:?}");
            }
        }
    }
}

#[test]
fn import_flag_founds_no_empty_cluster_and_changes_no_later_start() {
    for row in rows(WITHOUT_FORCE) {
        for (flags, without) in COLUMNS.iter().zip(&row[1..]) {
            let config = config(&[flags, &["--import-etcd-data"][..]].concat());
            let expected = match *without {
                "found" | "discover" | "register" => "NO-DATA",
                "FOREIGN" => "import",
                other => other,
            };
            assert_eq!(decision(&config, facts(row[0], None, false)), expected, "{flags:?}");
        }
    }
}

#[test]
fn directory_decides_who_a_member_is_unless_the_name_is_another_members() {
    for flags in COLUMNS {
        let decide = |name| {
            let changed = [name, "--initial-advertise-peer-urls=http://127.0.0.1:9"];
            decision(&config(&[flags, &changed].concat()), facts("intact", None, false))
        };
        assert_eq!(["--name=new", "--name=b"].map(decide), ["resume", "USAGE"], "{flags:?}");
    }
}

#[test]
fn changed_flags_of_a_founder_get_a_warning() {
    let warnings = |flags: &[&str]| plan(&config(flags), facts("intact", None, false)).warnings;
    assert_eq!(warnings(&[TWO]), [""; 0]);
    assert!(warnings(&[TWO, "--initial-cluster-token=other"])[0].contains("first start only"));
}

#[test]
fn forgotten_force_flag_acts_only_on_request_or_for_a_restored_member_alone_at_a_new_address() {
    const REPEAT: &str = "--repeat-force-new-cluster";
    const MOVED: &str = "--initial-advertise-peer-urls=http://127.0.0.1:5";
    let members = StoredMembers::Intact(config(&[TWO]).bootstrap.founded().unwrap().clone());
    for (flags, after_start, after_restore) in [
        (&[][..], false, false),
        (&["--initial-cluster=a=http://127.0.0.1:1"], false, false),
        (&[MOVED], false, true),
        (&[MOVED, "--initial-cluster=a=http://127.0.0.1:5"], false, true),
        (&[MOVED, "--initial-cluster=a=http://127.0.0.1:5,b=http://127.0.0.1:2"], false, false),
        (&[MOVED, "--join=127.0.0.1:2"], false, false),
        (&[MOVED, "--discovery-srv=example.test"], false, false),
        (&[TWO, REPEAT], true, true),
    ] {
        let since = [None, Some(ForcedSince::EarlierStart), Some(ForcedSince::Restore)];
        let acts = since.map(|it| may_force(&config(flags), it, &members));
        assert_eq!(acts, [true, after_start, after_restore], "{flags:?}");
    }
}
