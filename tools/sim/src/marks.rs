//! Rare states: how often they were reached. A run that never gets there proves nothing about them.

/// A state that a sound set of runs must reach sometimes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    /// A leader is elected whose log ends in entries of earlier terms that are not committed.
    OldTail,
    /// Entries are replaced by another leader's.
    Conflict,
    /// At least three entries are replaced at once.
    LongConflict,
    /// An entry was on a quorum of disks and is replaced all the same (figure 8).
    Figure8,
    /// A write completes when its entries were replaced already.
    LateWrite,
    /// A pre-vote is refused.
    PreVoteRefused,
    /// A candidate campaigns again: nobody won.
    SplitVote,
    /// A leader steps down because it hears no quorum.
    SteppedDown,
    /// Two members lead, in different terms.
    TwoLeaders,
    /// A client asks a leader that was deposed.
    DeposedAsked,
    /// A leader commits what is not on its own disk.
    CommitBeforeOwnDisk,
    /// A member applies what is not on its own disk.
    ApplyBeforeOwnDisk,
    /// A member dies with applied entries that are not on its own disk.
    AppliedAndForgotten,
    /// A read waits for the first commit of its leader's term.
    ReadBeforeFirstCommit,
    /// A follower's read is confirmed by its leader.
    FollowerRead,
    /// A follower's read needs the responses of other followers.
    ReadNeedsWitnesses,
    /// A follower commits an entry before its leader does.
    FollowerCommitsFirst,
    /// Leadership is transferred.
    Transferred,
    /// A transfer is given up.
    TransferGivenUp,
    /// A peer lags so far that the log is read back for it.
    FetchForPeer,
    /// A member reads its log back to apply it.
    FetchForApply,
    /// A write is done while the log is read back.
    WrittenDuringRead,
    /// A forward is dropped by the queue to its leader.
    ForwardNotSent,
    /// A leader, or who follows it, writes at least eight entries at once.
    LargeBatch,
    /// A member forwards at least four requests together.
    ManyForwarded,
    /// A turn of a loop ends with work left for the next.
    TurnGoesOn,
    /// A leader's refusal of a forwarded write comes back.
    ForwardRefused,
    /// A write gets the response that its outcome is unknown, at once.
    RespondedLost,
    /// A request waits too long for a response.
    RespondedTimedOut,
    /// A write waits too long for a leader.
    RespondedNoLeader,
    /// A command is applied in slices.
    RespondedAfterSlices,
    /// A member that receives a checkpoint refuses a request.
    RespondedCatchingUp,
    /// A sector of a data file or of a manifest rots.
    CheckpointRots,
    /// A write of unknown outcome took effect.
    UnknownHappened,
    /// A read comes after what it wants to see was compacted.
    Compacted,
    /// A read asks for a revision that does not exist yet.
    FutureRevision,
    /// A transaction's conditions hold.
    TxnSucceeded,
    /// A transaction's conditions do not hold.
    TxnFailed,
    /// A transaction is refused whole for one of its steps.
    TxnRefused,
    /// A piece of a long message arrives, and not its end.
    PartArrives,
    /// Recovery cuts a torn batch.
    TornBatch,
    /// Recovery repairs copies of META.
    MetaRepaired,
    /// A loss of power loses sectors that were written.
    SectorsLost,
    /// A loss of power loses names.
    NamesLost,
    /// A batch under way when its process died was kept.
    InterruptedKept,
    /// A batch under way when its process died is gone.
    InterruptedGone,
    /// Power is lost twice in a row during recovery.
    TwoCrashesInRecovery,
    /// All members are dead at once.
    AllDead,
    /// A failed sync or write ends a member.
    DiskErrorEnds,
    /// A write of the log waits for disk space.
    LogWaitsForSpace,
    /// A member raises NOSPACE because its disk is full.
    AlarmedOfFullDisk,
    /// A write is refused because of an alarm, or for lack of space.
    RespondedAlarmed,
    /// A member on a low disk writes a checkpoint to free space.
    SpaceReclaimed,
    /// A checkpoint of a peer does not fit on the disk.
    CheckpointMisfits,
    /// A value that was evicted, or never cached, is read from its file.
    ValueReadFromDisk,
    /// A member reads a compressed file, in a cluster whose members compress differently.
    CompressedValueRead,
    /// A member starts with a corrupt header of compressed values.
    CompressedHeaderCorrupt,
    /// A peer supplies a value whose local copy is corrupt.
    ValueFetched,
    /// A checkpoint lacks a value that no member could supply.
    ValueLost,
    /// All disks are slow for good.
    AllDisksSlow,
    /// Puts that keep a value fill a volume.
    FilledByKeptValues,
    /// A sole member serves a value whose file is bad.
    SoleMemberKeepsValue,
    /// An entry waits for the values that it compares or keeps.
    EntryWaitsForValues,
    /// These cannot be read.
    EntryLacksValue,
    /// Events wait for their values.
    WatchWaitsForValues,
    /// A member dies between asking for votes and the end of the election.
    CandidateDies,
    /// The log goes on in a new segment.
    NewSegment,
    /// The new segment has the file of one that was given up.
    ReusedSegment,
    /// Recovery takes a segment into use that a crash left without a word in META.
    LateSegment,
    /// Rot in the log is refused.
    RotRefused,
    /// A member that stops when told to hands leadership over first.
    HandedOverAtStop,
    /// A member that stops has writes under way, and does them.
    StopsWhileWriting,
    /// A member stopped in good order.
    Stopped,
    /// A member that stops ends before a write that does not.
    StopOverdue,
    /// A clock goes on at less than half the rate of another.
    ClocksApart,
    /// A leader's clock jumps by an election timeout or more.
    LeaderJumps,
    /// A clock jumps further than requests may wait, while some do.
    JumpOverRequests,
    /// A member reads back what has rotted, and ends.
    RotReadBack,
    /// A damaged log begins anew on a disk that has rotted.
    RotRepaired,
    /// A member finds everything on a disk that has rotted.
    RotHarmless,
    /// A log begins anew on a disk that lost, or misplaced, what it said it had synced.
    LieRepaired,
    /// Such a disk lost the newest batch, which cannot be told from one that was never written whole.
    LieUntold,
    /// A member finds everything on such a disk.
    LieHarmless,
    /// Two members run on other disks than their own at once.
    TwoDisksLost,
    /// A connection is refused, for a log that does not count.
    LogRefused,
    /// A member accuses the log of another, rightly.
    LogAccused,
    /// A connection breaks in the middle of a long message.
    LongMessageCut,
    /// A queue to a peer that takes nothing is full.
    QueueFull,
    /// A member outside of the connected quorum is there when the quorum has no faults.
    Outsiders,
    /// A leader goes on while a message arrives for longer than anybody waits for a heartbeat.
    LongMessageArrives,
    /// A member starts without what it had acknowledged, and no disk can tell.
    Forgotten,
    /// A checkpoint is written.
    CheckpointWritten,
    /// A checkpoint is given up, because the disk failed or was full, and the member goes on.
    CheckpointGivenUp,
    /// A member starts from a checkpoint.
    StartsFromCheckpoint,
    /// A member gives up the beginning of its log.
    LogCut,
    /// A peer needs entries that are gone from its leader's log.
    NeedsCheckpoint,
    /// A member goes on from a checkpoint of another one.
    CheckpointReceived,
    /// A log that was damaged holds again all that it had acknowledged.
    LogComplete,
    /// A member starts again before its damaged log is complete.
    StartsIncomplete,
    /// A member finds damage on its disk before it needs what is there.
    ScrubberFindsDamage,
    /// A running member writes anew what its disk has damaged.
    DamageWrittenAnew,
    /// A member does so while nothing else is wrong, and the next start refuses nothing.
    RepairedWhileHealthy,
    /// A checkpoint finds a file missing or corrupt before the log is cut.
    CheckpointFindsDamage,
    /// A corrupt batch is rebuilt while there is no leader.
    BatchRebuilt,
    /// A corrupt data file is fetched while there is no leader.
    DataFileFetched,
    /// A member continues its log from a peer's checkpoint, because its own are corrupt.
    ManifestAdopted,
    /// No member can start without pieces from another.
    AllCorrupt,
    /// A leader is removed from the cluster.
    LeaderRemoved,
    /// A member accepts a peer that has joined while it was away.
    UnknownPeerAccepted,
    /// A member hears in a handshake that it was removed.
    ToldOfRemoval,
    /// Members whose logs name different voters could both be elected.
    TwoMembershipsMayDecide,
    /// None of the first members is left.
    AllMembersReplaced,
    /// A member ends because the state of a majority is another one, and begins anew.
    Outvoted,
    /// A client watches on at another member after its stream ended.
    WatchResumed,
    /// The changes of one revision come to a watcher in fragments.
    WatchFragment,
    /// A watcher ends, because changes that it needs were compacted.
    WatchCompacted,
    /// A watcher is told of changes that were compacted, and not removed yet.
    WatchLagsBehindCompaction,
    /// A watcher is told of changes after its member went on from another one's checkpoint.
    WatchOverCheckpoint,
    /// A watcher is refused: another one of its stream has the id that its client chose.
    WatchIdTaken,
    /// A revision is sent to a watcher chunk by chunk.
    WatchLongResponse,
    /// A write is refused to a client that has lost its lock.
    LockOwnerFenced,
    /// A lease is renewed.
    LeaseRenewed,
    /// A lease expires that was renewed under an earlier leader.
    LeaseOutlivesLeader,
    /// A lease expires in time under a leader that stood still when it was renewed.
    LeaseExpiresInTime,
    /// A member exits because its directory was wiped or is a stale copy.
    StaleMemberStops,
    /// A member exits because the cluster has continued with another timeline.
    DivergedMemberStops,
    /// A member learns of another timeline from its leader, after the handshake had passed.
    ContradictedByLeader,
    /// A transaction of a user other than root is allowed while authentication is enabled.
    UserWrites,
    /// A write is denied for lack of a permission.
    PermissionDenied,
    /// An anonymous write is denied.
    AnonymousDenied,
    /// A write is denied because its token has ended.
    TokenOutdated,
    /// Authentication is disabled again.
    AuthDisabled,
    /// A lease is renewed after its revocation was denied.
    RenewedAfterDeniedRevocation,
    /// A lease expires while authentication is enabled.
    LeaseExpiresWithAuth,
    /// A member raises or clears an alarm while authentication is enabled.
    AlarmWithAuth,
    /// A change of members is committed while authentication is enabled.
    MembersChangeWithAuth,
    /// A member starts from a checkpoint in which authentication is enabled.
    AuthRestored,
    /// A member receives a peer's checkpoint in which authentication is enabled.
    AuthReceived,
    /// A write is refused by the quota of a prefix.
    QuotaExceeded,
    /// A leader compacts, because the history would fill the store.
    HistoryFitted,
    /// A forced cluster lacks revisions that its old cluster has had.
    ForcedClusterLacksWrites,
    /// An empty founder refuses another one, because a third is missing.
    FounderWaits,
    /// A restored member that waits for its majority joins another cluster.
    RestoredMemberYields,
}

impl Mark {
    /// All marks. Every one of them is required of a set of runs.
    pub const ALL: [Mark; 143] = [
        Mark::OldTail,
        Mark::Conflict,
        Mark::LongConflict,
        Mark::Figure8,
        Mark::LateWrite,
        Mark::PreVoteRefused,
        Mark::SplitVote,
        Mark::SteppedDown,
        Mark::TwoLeaders,
        Mark::DeposedAsked,
        Mark::CommitBeforeOwnDisk,
        Mark::ApplyBeforeOwnDisk,
        Mark::AppliedAndForgotten,
        Mark::ReadBeforeFirstCommit,
        Mark::FollowerRead,
        Mark::ReadNeedsWitnesses,
        Mark::FollowerCommitsFirst,
        Mark::Transferred,
        Mark::TransferGivenUp,
        Mark::FetchForPeer,
        Mark::FetchForApply,
        Mark::WrittenDuringRead,
        Mark::ForwardNotSent,
        Mark::LargeBatch,
        Mark::ManyForwarded,
        Mark::TurnGoesOn,
        Mark::ForwardRefused,
        Mark::RespondedLost,
        Mark::RespondedTimedOut,
        Mark::RespondedNoLeader,
        Mark::RespondedAfterSlices,
        Mark::RespondedCatchingUp,
        Mark::CheckpointRots,
        Mark::UnknownHappened,
        Mark::Compacted,
        Mark::FutureRevision,
        Mark::TxnSucceeded,
        Mark::TxnFailed,
        Mark::TxnRefused,
        Mark::PartArrives,
        Mark::TornBatch,
        Mark::MetaRepaired,
        Mark::SectorsLost,
        Mark::NamesLost,
        Mark::InterruptedKept,
        Mark::InterruptedGone,
        Mark::TwoCrashesInRecovery,
        Mark::AllDead,
        Mark::DiskErrorEnds,
        Mark::LogWaitsForSpace,
        Mark::AlarmedOfFullDisk,
        Mark::RespondedAlarmed,
        Mark::SpaceReclaimed,
        Mark::CheckpointMisfits,
        Mark::ValueReadFromDisk,
        Mark::CompressedValueRead,
        Mark::CompressedHeaderCorrupt,
        Mark::ValueFetched,
        Mark::ValueLost,
        Mark::AllDisksSlow,
        Mark::FilledByKeptValues,
        Mark::SoleMemberKeepsValue,
        Mark::EntryWaitsForValues,
        Mark::EntryLacksValue,
        Mark::WatchWaitsForValues,
        Mark::CandidateDies,
        Mark::NewSegment,
        Mark::ReusedSegment,
        Mark::LateSegment,
        Mark::RotRefused,
        Mark::HandedOverAtStop,
        Mark::StopsWhileWriting,
        Mark::Stopped,
        Mark::StopOverdue,
        Mark::ClocksApart,
        Mark::LeaderJumps,
        Mark::JumpOverRequests,
        Mark::RotReadBack,
        Mark::RotRepaired,
        Mark::RotHarmless,
        Mark::LieRepaired,
        Mark::LieUntold,
        Mark::LieHarmless,
        Mark::TwoDisksLost,
        Mark::LogRefused,
        Mark::LogAccused,
        Mark::LongMessageCut,
        Mark::QueueFull,
        Mark::Outsiders,
        Mark::LongMessageArrives,
        Mark::Forgotten,
        Mark::CheckpointWritten,
        Mark::CheckpointGivenUp,
        Mark::StartsFromCheckpoint,
        Mark::LogCut,
        Mark::NeedsCheckpoint,
        Mark::CheckpointReceived,
        Mark::LogComplete,
        Mark::StartsIncomplete,
        Mark::ScrubberFindsDamage,
        Mark::DamageWrittenAnew,
        Mark::RepairedWhileHealthy,
        Mark::CheckpointFindsDamage,
        Mark::BatchRebuilt,
        Mark::DataFileFetched,
        Mark::ManifestAdopted,
        Mark::AllCorrupt,
        Mark::LeaderRemoved,
        Mark::UnknownPeerAccepted,
        Mark::ToldOfRemoval,
        Mark::TwoMembershipsMayDecide,
        Mark::AllMembersReplaced,
        Mark::Outvoted,
        Mark::WatchResumed,
        Mark::WatchFragment,
        Mark::WatchCompacted,
        Mark::WatchLagsBehindCompaction,
        Mark::WatchOverCheckpoint,
        Mark::WatchIdTaken,
        Mark::WatchLongResponse,
        Mark::LockOwnerFenced,
        Mark::LeaseRenewed,
        Mark::LeaseOutlivesLeader,
        Mark::LeaseExpiresInTime,
        Mark::StaleMemberStops,
        Mark::DivergedMemberStops,
        Mark::ContradictedByLeader,
        Mark::UserWrites,
        Mark::PermissionDenied,
        Mark::AnonymousDenied,
        Mark::TokenOutdated,
        Mark::AuthDisabled,
        Mark::RenewedAfterDeniedRevocation,
        Mark::LeaseExpiresWithAuth,
        Mark::AlarmWithAuth,
        Mark::MembersChangeWithAuth,
        Mark::AuthRestored,
        Mark::AuthReceived,
        Mark::QuotaExceeded,
        Mark::HistoryFitted,
        Mark::ForcedClusterLacksWrites,
        Mark::FounderWaits,
        Mark::RestoredMemberYields,
    ];
}

/// The number of times that each mark was reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marks([u64; Mark::ALL.len()]);

impl Default for Marks {
    fn default() -> Marks {
        Marks([0; Mark::ALL.len()])
    }
}

impl Marks {
    /// Counts the mark if the condition holds.
    pub fn sometimes(&mut self, mark: Mark, condition: bool) {
        self.0[mark as usize] += u64::from(condition);
    }

    /// Adds one run: each mark counts once if the run reached it.
    pub fn add_run(&mut self, run: &Marks) {
        for (sum, hits) in self.0.iter_mut().zip(run.0) {
            *sum += u64::from(hits > 0);
        }
    }

    /// Adds sums of runs.
    pub fn add(&mut self, other: &Marks) {
        for (sum, more) in self.0.iter_mut().zip(other.0) {
            *sum += more;
        }
    }

    /// Returns how often a mark was reached.
    pub fn of(&self, mark: Mark) -> u64 {
        self.0[mark as usize]
    }

    /// Returns the marks that were never reached.
    pub fn missing(&self) -> Vec<Mark> {
        Mark::ALL.into_iter().filter(|mark| self.of(*mark) == 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_marks_are_listed_in_order() {
        for (number, mark) in Mark::ALL.iter().enumerate() {
            assert_eq!(*mark as usize, number);
        }
    }
}
