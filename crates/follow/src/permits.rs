//! Decides which commands a cluster accepts in each phase.

use crate::error::Error;
use crate::status::CANNOT_RELAY;
use proto::follow::Operation;
use replica::{Following, Phase, Stage, Tenure};

const ACCEPTS_WRITES: &str = "this cluster accepts writes; run `raft-kv follow fence` first";
pub(crate) const IS_PROMOTING: &str = "a promotion is in progress; retry in a few seconds";
pub(crate) const DOES_NOT_FOLLOW: &str = "this cluster does not follow another";
const IS_STOPPED: &str = "following is stopped; run `raft-kv follow start`";
const IS_COPYING: &str = "the source is still being copied; see `raft-kv follow status`";
const RELAYS: &str = "this cluster relays its clients; run `raft-kv follow relay off` first";
const SOURCE_FOLLOWS: &str = "the cluster that this one has replaced is its standby; to switch back, \
    run `raft-kv follow promote` there. If it no longer follows, first run `raft-kv follow stop URLS` here";
const IS_DETACHED: &str = "this cluster is detached; `raft-kv follow restart` discards its data, and \
    makes it a standby again";

/// The facts about a cluster and a member that the decision depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Facts<'a> {
    pub(crate) following: &'a Following,
    pub(crate) is_unused: bool,
    pub(crate) is_trial: bool,
    pub(crate) wants_relay: bool,
    pub(crate) can_relay: bool,
}

/// Fails if the phase forbids an operation. A promotion without the source has further rules.
pub(crate) fn check(operation: Operation, facts: Facts<'_>) -> Result<(), Error> {
    let needs_copy = matches!(operation, Operation::Verify | Operation::Promote);
    match facts.following.difference() {
        Some(difference) if needs_copy => Err(Error::Difference(difference.to_owned())),
        _ => refusal(operation, facts).map_or(Ok(()), |why| Err(Error::obstacle(why))),
    }
}

fn refusal(operation: Operation, facts: Facts<'_>) -> Option<&'static str> {
    use Operation::*;
    let following = facts.following;
    match (operation, &following.phase) {
        _ if facts.is_trial => {
            Some("this cluster is a trial restore, so it follows and replaces no other")
        }
        (PromoteWithoutSource, _) => None,
        (_, Phase::Standby(standby)) => refusal_at_standby(operation, standby.stage, facts),
        (Restart, Phase::Primary(Tenure::Detached { .. })) | (Stop, _) => None,
        (_, Phase::Primary(Tenure::Detached { .. })) => Some(IS_DETACHED),
        (Start | Resume, Phase::Primary(_)) if facts.is_unused => None,
        (Start | Resume | Restart, Phase::Primary(_)) => Some(ACCEPTS_WRITES),
        (Start | Resume | Restart, Phase::Fenced(_)) => None,
        (Withdraw, _) if following.standbys.iter().any(|it| it.cluster == following.source) => {
            Some(SOURCE_FOLLOWS)
        }
        (Withdraw, _) if following.promoted_at() > 0 && following.successor().is_none() => None,
        (Withdraw, _) => Some("this cluster claims no other's place"),
        (RelayOn | RelayOff, _) => Some(DOES_NOT_FOLLOW),
        (_, Phase::Fenced(_)) => Some("this cluster is fenced; see `raft-kv follow status`"),
        (Detach, Phase::Primary(Tenure::Promoted { .. })) => Some(
            "this cluster was promoted; if that was a rehearsal, run `raft-kv follow withdraw`",
        ),
        (Detach, _) => Some(DOES_NOT_FOLLOW),
        (_, _) if following.source == 0 => Some("this cluster does not follow another yet"),
        _ => Some("this cluster was promoted already"),
    }
}

fn refusal_at_standby(
    operation: Operation,
    stage: Stage,
    facts: Facts<'_>,
) -> Option<&'static str> {
    use Operation::*;
    let following = facts.following;
    match operation {
        Withdraw => Some("a standby claims nothing; `raft-kv follow detach` makes it independent"),
        RelayOn | RelayOff if stage == Stage::TakingOver => Some(DOES_NOT_FOLLOW),
        Verify | Promote | RelayOn if following.is_stopped => Some(IS_STOPPED),
        RelayOn if !facts.can_relay => Some(CANNOT_RELAY),
        RelayOn | RelayOff => None,
        _ if stage != Stage::Following => Some(IS_PROMOTING),
        Verify | Promote if following.is_copying() => Some(IS_COPYING),
        Detach if following.partial().is_some() => Some(IS_COPYING),
        // The writes of relayed clients would go to the copy.
        Stop | Detach if facts.wants_relay => Some(RELAYS),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use replica::{Fenced, Standby};
    use wire::checkpoint::{PartialCopy, Successor};

    /// Returns the names of the permitted operations, of those that change a cluster's role.
    fn permitted(phase: Phase, change: impl Fn(&mut Facts<'_>)) -> String {
        use Operation::*;
        let mut following = Following::default();
        (following.phase, following.source) = (phase, 1);
        let (is_unused, is_trial, wants_relay) = Default::default();
        let mut facts =
            Facts { following: &following, is_unused, is_trial, wants_relay, can_relay: true };
        change(&mut facts);
        let all = [Promote, Start, Restart, Stop, Detach, Withdraw].into_iter();
        Vec::from_iter(all.filter(|it| check(*it, facts).is_ok()).map(|it| format!("{it:?}")))
            .join(" ")
    }

    #[test]
    fn each_phase_permits_only_its_own_commands() {
        let promoted = Tenure::Promoted { revision: 5, was_source_lost: true };
        let fenced =
            |tenure, successor| Phase::Fenced(Fenced { tenure, fences: vec![0], successor });
        let standby = |stage, partial, difference| {
            Phase::Standby(Standby { stage, partial, difference, ..Standby::default() })
        };
        for (phase, expected) in [
            (Phase::Primary(Tenure::Founded), "Stop"),
            (Phase::Primary(promoted), "Stop Withdraw"),
            (Phase::Primary(Tenure::Detached { revision: 5 }), "Restart Stop"),
            (fenced(Tenure::Founded, None), "Start Restart Stop"),
            (fenced(promoted, None), "Start Restart Stop Withdraw"),
            (fenced(promoted, Some(Successor::default())), "Start Restart Stop"),
            (standby(Stage::Following, None, None), "Promote Start Restart Stop Detach"),
            (standby(Stage::Following, None, Some("key".into())), "Start Restart Stop Detach"),
            (standby(Stage::Following, Some(PartialCopy::default()), None), "Start Restart Stop"),
            (standby(Stage::Promoting, None, None), ""),
            (standby(Stage::TakingOver, None, None), ""),
        ] {
            assert_eq!(permitted(phase.clone(), |_| ()), expected, "{phase:?}");
            assert_eq!(permitted(phase, |it| it.is_trial = true), "");
        }
    }

    #[test]
    fn standby_is_not_detached_while_it_relays() {
        let standby = Phase::Standby(Standby::default());
        assert_eq!(permitted(standby, |it| it.wants_relay = true), "Promote Start Restart");
    }
}
