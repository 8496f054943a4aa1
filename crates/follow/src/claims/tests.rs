use super::*;
use pb::State::{Fenced, Following as Follows, Primary, Promoted};
use replica::{Phase, Tenure};
use wire::checkpoint::{self as stored, Ancestor};

const OWN: u64 = 0xa0;
const OTHER: u64 = 0xb0;
const GENERATION: i64 = 100;

/// Each letter is a history. `|` after it makes the next one independent, and `~` makes it a trial.
fn ancestry(line: &str) -> Ancestry {
    let mut ancestors: Vec<Ancestor> = Vec::new();
    for name in line.bytes() {
        match (name, ancestors.last_mut()) {
            (b'|' | b'~', Some(last)) => last.is_left = true,
            _ => ancestors.push(Ancestor { id: name.into(), ..Ancestor::default() }),
        }
    }
    let id = ancestors.pop().map_or(0, |it| it.id);
    Some(stored::Ancestry { id, founding: 0, ancestors, is_trial: line.contains('~') }).into()
}

/// Returns a cluster that was promoted from `OTHER`, after a switchover and back.
fn own(line: &str) -> Own {
    let mut following = Following::restored(GENERATION, false);
    following.phase = Phase::Primary(Tenure::Promoted { revision: 5, was_source_lost: false });
    (following.source, following.attempts) = (OTHER, 1);
    let source_urls = vec!["b".to_owned()];
    Own {
        cluster: OWN,
        client_urls: vec!["a".to_owned()],
        source_urls,
        following,
        ancestry: ancestry(line),
    }
}

fn status(state: pb::State, line: &str, generation: i64) -> StatusResponse {
    let mut status = StatusResponse::default();
    (status.state, status.cluster_id, status.session) = (state.into(), OTHER, 1);
    (status.generation, status.revision, status.ancestry) =
        (generation, 9, ancestry(line).encode());
    status.promoted_revision = if state == Primary { 0 } else { 7 };
    status.fences.extend((state == Fenced).then_some(0));
    status
}

fn verdict(own: &Own, rival: &Rival, status: &StatusResponse) -> String {
    format!("{:?}", own.judge(rival, status)).split('(').next().unwrap().to_owned()
}

#[test]
fn only_a_claim_fences() {
    let (older, newer) = (GENERATION - 1, GENERATION + 1);
    for (case, state, line, generation, expected) in [
        ("the old primary", Promoted, "ab", older, "Fence"),
        ("its restore", Primary, "abr", older, "Fence"),
        ("its restore without an identity", Primary, "r", 0, "Fence"),
        ("a restore of this cluster", Primary, "abcr", GENERATION, "Fence"),
        ("a standby", Follows, "abc", GENERATION, "Standby"),
        ("a failover", Promoted, "abcd", newer, "Yield"),
        ("a failover from before the identities", Promoted, "d", newer, "Yield"),
        ("a failover that an operator has fenced", Fenced, "abcd", newer, "Suspended"),
        ("a restore of a failover", Primary, "abcdr", newer, "Yield"),
        ("a withdrawn failover", Primary, "abcd|e", 0, "Apart"),
        ("a detached copy", Primary, "abc|d", GENERATION, "Apart"),
        ("its promoted standby", Promoted, "abc|de", newer, "Apart"),
        ("a trial", Primary, "ab~t", older, "Apart"),
        ("a trial of a failover", Primary, "abcd~t", newer, "Apart"),
    ] {
        let own = own("abc");
        assert_eq!(
            verdict(&own, &own.watched()[0], &status(state, line, generation)),
            expected,
            "{case}"
        );
    }
}

#[test]
fn generations_decide_unless_both_clusters_have_identities() {
    for (own_line, line) in [("", "abc|d"), ("abc", "")] {
        for state in [Primary, Promoted, Fenced] {
            let own = own(own_line);
            let verdicts = [GENERATION - 1, GENERATION + 1]
                .map(|it| verdict(&own, &own.watched()[0], &status(state, line, it)));
            assert_eq!(verdicts, ["Fence", "Yield"], "{own_line}, {line}, {state:?}");
        }
    }
}

#[test]
fn named_cluster_is_fenced_unless_it_is_new_or_claims_this_one() {
    let (own, named) = (own("abc"), Rival { urls: vec!["b".to_owned()], ..Rival::default() });
    type Change = fn(&mut StatusResponse);
    let changes: [(Change, &str); 4] = [
        (|_| (), "Fence"),
        (|it| it.revision = 1, "Unused"),
        (|it| it.source_cluster_id = OWN, "Yield"),
        (|it| (it.state, it.successor_cluster_id) = (Fenced.into(), OWN), "Settled"),
    ];
    for (change, expected) in changes {
        let mut status = status(Promoted, "abd", GENERATION + 1);
        change(&mut status);
        assert_eq!(verdict(&own, &named, &status), expected);
    }
}

#[test]
fn claim_covers_another_cluster_id_only_for_a_replaced_history() {
    let covered = ["abr", "abcr", "ab~t", "x", ""].map(|it| own("abc").has_replaced(&ancestry(it)));
    assert_eq!(covered, [true, false, false, false, false]);
}

#[test]
fn only_a_promoted_primary_watches() {
    let mut own = own("abc");
    assert_eq!(own.watched().len(), 1);
    own.following.phase = Phase::Primary(Tenure::Detached { revision: 5 });
    assert_eq!(own.watched(), []);
}
