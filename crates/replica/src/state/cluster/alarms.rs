//! Alarms: replicated flags that make every member refuse some writes.

use crate::reply::{AlarmKind, Reply};
use crate::state::cluster::members::Members;
use raft::NodeId;
use std::collections::BTreeMap;
use store::Command;
use wire::log::{self as pb, AlarmChange};

/// Maximum number of alarms after which an operator can raise no more. Operators may name any id.
const ALARMS_MAX: usize = 256;

/// The reason for an alarm. The numbers are stored, and never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlarmCause {
    /// An operator raised NOSPACE.
    ManualNoSpace = 1,
    /// An operator raised CORRUPT.
    ManualCorrupt = 2,
    /// The member's store has reached its quota.
    Quota = 3,
    /// The member's disk is full.
    Disk = 4,
    /// The member's data differs from another's, and no majority agrees on either.
    Disagreement = 5,
    /// The member's data differed from the majority's. It repairs itself, so writes continue.
    Outvoted = 6,
}

/// One alarm. A member has at most one of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// The member that it is about.
    pub member: NodeId,
    /// The reason.
    pub cause: AlarmCause,
    /// For a quota: the bytes of it that must be free for the alarm to clear.
    pub free_bytes_wanted: u64,
}

/// The active alarms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alarms(BTreeMap<(NodeId, AlarmKind), Alarm>);

impl AlarmCause {
    /// Returns the type of the alarms with this cause.
    pub fn kind(self) -> AlarmKind {
        use AlarmCause::*;
        match self {
            ManualNoSpace | Quota | Disk => AlarmKind::NoSpace,
            ManualCorrupt | Disagreement | Outvoted => AlarmKind::Corrupt,
        }
    }

    /// Returns whether only an operator may clear such an alarm.
    pub fn is_manual(self) -> bool {
        matches!(self, AlarmCause::ManualNoSpace | AlarmCause::ManualCorrupt)
    }
}

impl Alarm {
    /// Creates an alarm that wants no free bytes.
    pub fn new(member: NodeId, cause: AlarmCause) -> Alarm {
        Alarm { member, cause, free_bytes_wanted: 0 }
    }

    /// Returns the request that raises this alarm.
    pub fn raising(self) -> AlarmChange {
        AlarmChange { alarm: Some(self.encode()), clears: false }
    }

    /// Returns the request that clears the member's alarm of this kind.
    pub fn clearing(self) -> AlarmChange {
        AlarmChange { alarm: Some(self.encode()), clears: true }
    }

    pub(super) fn encode(self) -> pb::Alarm {
        let Alarm { member, cause, free_bytes_wanted } = self;
        pb::Alarm { member_id: member.0, cause: cause as u32, free_bytes_wanted }
    }

    pub(super) fn decode(alarm: pb::Alarm) -> Option<Alarm> {
        use AlarmCause::*;
        let causes = [ManualNoSpace, ManualCorrupt, Quota, Disk, Disagreement, Outvoted];
        let cause = causes.into_iter().find(|cause| *cause as u32 == alarm.cause)?;
        Some(Alarm {
            member: NodeId(alarm.member_id),
            cause,
            free_bytes_wanted: alarm.free_bytes_wanted,
        })
    }

    fn key(&self) -> (NodeId, AlarmKind) {
        (self.member, self.cause.kind())
    }
}

impl Alarms {
    /// Iterates over the alarms, ascending by member.
    pub fn iter(&self) -> impl Iterator<Item = Alarm> {
        self.0.values().copied()
    }

    /// Returns whether no alarm is active.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a member's alarm of this kind.
    pub fn get(&self, member: NodeId, kind: AlarmKind) -> Option<Alarm> {
        self.0.get(&(member, kind)).copied()
    }

    /// Returns whether an alarm of this kind restricts the whole cluster.
    pub fn restrict(&self, kind: AlarmKind) -> bool {
        self.iter().any(|alarm| alarm.cause.kind() == kind && alarm.cause != AlarmCause::Outvoted)
    }

    /// Returns the kind of alarm because of which a committed command is not applied.
    ///
    /// Revocations always are, because leases must continue to expire.
    #[cold]
    pub fn refusal(&self, command: &Command) -> Option<AlarmKind> {
        let writes = match command {
            Command::Txn(txn) => !txn.is_read_only(),
            other => !matches!(other, Command::LeaseRevoke(_)),
        };
        if writes && self.restrict(AlarmKind::Corrupt) {
            return Some(AlarmKind::Corrupt);
        }
        (command.quota_bytes() > 0 && self.restrict(AlarmKind::NoSpace))
            .then_some(AlarmKind::NoSpace)
    }

    /// Applies a committed change. Members never change an operator's alarm.
    ///
    /// A member proposes its quota alarm in place of the write that exceeds the quota, so the reply
    /// to that is the write's refusal.
    pub(super) fn apply(&mut self, change: AlarmChange, members: &Members) -> Reply {
        let Some(alarm) = change.alarm.and_then(Alarm::decode) else { return Reply::Malformed };
        let active = self.0.get(&alarm.key()).copied();
        let is_protected =
            active.is_some_and(|it| it.cause.is_manual()) && !alarm.cause.is_manual();
        let is_kept = is_protected || active.is_some_and(|it| it.cause == alarm.cause);
        match (change.clears, alarm.cause.is_manual()) {
            (true, _) if is_protected => {}
            (true, _) => drop(self.0.remove(&alarm.key())),
            (false, true) if active.is_none() && self.0.len() >= ALARMS_MAX => return Reply::Busy,
            (false, false) if members.all.iter().all(|member| member.id != alarm.member) => {}
            (false, _) if is_kept => {}
            (false, _) => drop(self.0.insert(alarm.key(), alarm)),
        }
        match alarm.cause {
            AlarmCause::Quota if !change.clears => Reply::Alarmed(AlarmKind::NoSpace),
            _ => Reply::AlarmChanged { was_active: active.is_some() },
        }
    }

    /// Drops the alarms of the quota, because the store was emptied.
    pub(crate) fn forget_quotas(&mut self) {
        self.0.retain(|_, alarm| alarm.cause != AlarmCause::Quota);
    }

    /// Drops the alarms of members that were removed.
    pub(crate) fn forget_removed(&mut self, members: &Members) {
        self.0.retain(|(member, _), _| !members.removed.contains(member));
    }
}

impl FromIterator<Alarm> for Alarms {
    fn from_iter<I: IntoIterator<Item = Alarm>>(alarms: I) -> Alarms {
        Alarms(alarms.into_iter().map(|alarm| (alarm.key(), alarm)).collect())
    }
}
