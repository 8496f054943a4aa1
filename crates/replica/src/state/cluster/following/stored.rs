//! The form of the state of following in checkpoints. Members compare its digest, so each state that
//! an earlier release can reach must have the same encoding here.

use super::{Fenced, Following, Phase, Stage, Standby, Tenure};
use wire::checkpoint as pb;
use wire::checkpoint::following::Phase as Stored;

impl From<pb::Following> for Following {
    fn from(stored: pb::Following) -> Following {
        let tenure = match (stored.promoted_at, stored.detached_at) {
            (0, 0) => Tenure::Founded,
            (0, revision) => Tenure::Detached { revision },
            (revision, _) => Tenure::Promoted { revision, was_source_lost: stored.was_source_lost },
        };
        let standby = |stage: Stage| {
            Phase::Standby(Standby {
                stage,
                partial: stored.partial,
                difference: Some(stored.difference.clone()).filter(|it| !it.is_empty()),
                relayed: stored.relayed,
                unexplained: stored.unexplained.clone(),
                keeps_users: stored.keeps_users,
            })
        };
        let phase = match stored.phase() {
            Stored::Primary => Phase::Primary(tenure),
            Stored::Following => standby(Stage::Following),
            Stored::Promoting => standby(Stage::Promoting),
            Stored::TakingOver => standby(Stage::TakingOver),
            Stored::Fenced => {
                Phase::Fenced(Fenced { tenure, fences: stored.fences, successor: stored.successor })
            }
        };
        Following {
            phase,
            source: stored.source,
            urls: stored.urls,
            learned: stored.learned.unwrap_or_default(),
            session: stored.session,
            first_attempt: stored.first_attempt,
            attempts: stored.attempts,
            user_changes: stored.user_changes,
            jumps: stored.jumps,
            discarded_at: stored.discarded_at,
            relays: stored.relays,
            is_stopped: stored.is_stopped,
            obstacle: Some(stored.obstacle).filter(|it| !it.is_empty()),
            verified: stored.verified,
            is_verified: stored.is_verified,
            source_position: stored.source_position,
            was_fenced: stored.was_fenced,
            began_protected: stored.began_protected,
            rivals: stored.rivals,
            standbys: stored.standbys,
            generation: stored.generation,
            abandoned_generation: stored.abandoned_generation,
        }
    }
}

impl From<&Following> for pb::Following {
    fn from(following: &Following) -> pb::Following {
        let phase = match following.stage() {
            None if following.is_primary() => Stored::Primary,
            None => Stored::Fenced,
            Some(Stage::Following) => Stored::Following,
            Some(Stage::Promoting) => Stored::Promoting,
            Some(Stage::TakingOver) => Stored::TakingOver,
        };
        let Standby { stage: _, partial, difference, relayed, unexplained, keeps_users } =
            following.standby().cloned().unwrap_or_default();
        pb::Following {
            phase: phase.into(),
            source: following.source,
            session: following.session,
            first_attempt: following.first_attempt,
            attempts: following.attempts,
            user_changes: following.user_changes,
            partial,
            jumps: following.jumps,
            obstacle: following.obstacle.clone().unwrap_or_default(),
            difference: difference.unwrap_or_default(),
            verified: following.verified,
            is_verified: following.is_verified,
            promoted_at: following.promoted_at(),
            was_source_lost: following.was_source_lost(),
            fences: following.fences().to_vec(),
            was_fenced: following.was_fenced,
            generation: following.generation,
            urls: following.urls.clone(),
            learned: Some(following.learned.clone()).filter(|it| *it != pb::Learned::default()),
            relays: following.relays,
            is_stopped: following.is_stopped,
            successor: following.successor(),
            relayed,
            unexplained,
            keeps_users,
            began_protected: following.began_protected,
            discarded_at: following.discarded_at,
            rivals: following.rivals.clone(),
            source_position: following.source_position,
            abandoned_generation: following.abandoned_generation,
            detached_at: following.detached_at(),
            standbys: following.standbys.clone(),
        }
    }
}
