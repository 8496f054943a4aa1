//! One member of the cluster, deterministic: consensus, store, and what waits for what.
//!
//! A [`Replica`] takes a batch of [`Input`]s and fills an [`Outbox`]: messages for peers, writes
//! for the disk, responses for clients, and a view of the state for readers. The same inputs give
//! the same outputs, so a whole member can be run in a test, its formats on disk included:
//! [`DiskWriter`] and [`DiskReader`] carry out what the outbox asks of the disk, on a [`wal::Wal`].
//!
//! # The round
//!
//! [`Replica::handle`] first takes all inputs, then asks the consensus core what there is to do
//! until there is nothing more: everything that arrived together is proposed, replicated,
//! written and responded to together. Nothing waits here; what must wait is a future input.
//!
//! # What a client may rely on
//!
//! - A request carries its [`Origin`]. A follower forwards it to the leader and responds when its
//!   *own* store has applied it, so a client reads its writes at the member it talks to.
//! - Every request gets exactly one response: applied, or why not.
//! - When the leader is lost, what it was given is applied if its successor has it, and proposed
//!   again if not: the client waits for the election, no more. [`Reply::OutcomeUnknown`] means that nobody was
//!   elected for long: it may have happened or not, or may still. Nothing happens twice.
//! - While there is no leader requests wait, bounded in time and bytes.
//! - A read is served by a view that holds everything that was acknowledged before it was asked.
//!   All reads that wait share one confirmation.
//!
//! # Why nothing happens twice
//!
//! What was handed to a leader is handed to nobody else before it is certain that it will not
//! happen: that leader says so ([`PeerMessage::Refused`]), or the log has gone on to a later term
//! without it. Messages may be lost, doubled, late and out of order, members may restart, and
//! still:
//!
//! - A leader decides about each number once in its term: to propose it or to refuse it. It
//!   remembers which, so a second copy of a forward does nothing.
//! - A forward names the term of the leader it is for. A member decides only for the last term
//!   that it led since it started; of others it does not know what it proposed, and is silent.
//! - A write can be committed only in the term in which a leader was given it. Once this member has
//!   applied an entry of a later term, every later leader has that entry, and behind it nothing of
//!   an earlier term can stand: a write that was not applied by then never will be.
//! - Each time that it is given to a leader it has another number. A write that waits again gets another one, so a
//!   second copy of a refusal names a number that nobody waits for.
//!
//! A forward that is lost on its way is sent again when the connection to the leader is there again
//! ([`Input::Connected`]); if the connection never broke, its client waits for [`Reply::TimedOut`].
//! A leader that has decided about it by then does nothing, or refuses it once more.
//!
//! # What it may cost
//!
//! The writes in a leader's log have a bound in bytes until they are applied and on its disk, whether
//! somebody waits for them or not. Further writes wait at the member that took them, whose driver bounds
//! their number. A round applies and sweeps a little; if there is more to do it says so
//! ([`Outbox::more`]), and its driver comes back after a look at its peers and its clock.
//!
//! **Never**: spawns, sleeps, reads a clock, does IO by itself, draws random numbers.

mod backup;
mod checkpoint;
mod config;
mod context;
mod disk;
mod event_loop;
mod health;
mod input;
mod invariants;
mod leases;
mod lineage;
mod members;
mod memory_member;
mod outbox;
mod peer;
mod read_state;
mod replica;
mod reply;
mod requests;
mod space;
mod state;

pub use backup::founding::{Dataset, found_cluster};
pub use backup::meeting::{Meeting, Neighbour, RestoredData, Waiting};
pub use backup::replay::{
    Replay, ReplayStart, auth_change, changes_dataset, is_failover, time_record,
};
pub use backup::source::{BackupFiles, BackupSource, CheckpointManifest};
pub use checkpoint::chunk::{Chunk, ChunkId};
pub use checkpoint::digests::{Divergence, StateDigest, Verdict};
pub use checkpoint::files::{
    CheckpointFiles, CorruptValues, FileCheck, corrupt_values, inspect_checkpoints,
    is_checkpoint_file, memory_of_newest,
};
pub use checkpoint::work::{
    CheckpointEvent, CheckpointWork, Misfit, Pace, Progress, RestoredState, Written,
};
pub use config::{Config, HistoryRetention, RoundBudget, SpaceLimits};
pub use disk::diagnosis::{Diagnosis, LostEntries, diagnose, diagnose_by_checksums};
pub use disk::log_write::Persisted;
pub use disk::member_history::MemberHistory;
pub use disk::new_cluster::{Bump, Forced, force_new_cluster};
pub use disk::pieces::source::{Report, Source};
pub use disk::pieces::{
    Marks, PieceRepair, RepairStep, combine, readable_after, repair_like_a_start, serve_pieces,
    serve_values, supplied_values, voter_status,
};
pub use disk::queue::{DiskReader, DiskWriter};
pub use disk::release::Release;
pub use disk::scrubber::Scrubber;
pub use disk::storage::{OpenedLog, Restored, Started, Storage, StorageError};
pub use event_loop::{
    EventLoop, NodeEvent, Ports, SWEEP_TURN_MAX, TURN_EVENTS_MAX, TURN_MAX, Watched,
};
pub use health::agreement::Retention;
pub use health::cluster::{ClusterHealth, MemberHealth, Observations};
pub use health::impairment::{Impairment, Impairments};
pub use health::member::Ailment;
pub use health::report::{Capacity, Declared, FollowingHealth, HealthReport, Reservation};
pub use input::Input;
pub use leases::{
    LeaseAge, LeaseAges, LeaseAgesRequest, Relay, Remembers, Renew, RenewalId, Renewed,
};
pub use members::upgrade::{Upgrade, UpgradeStage};
pub use memory_member::MemoryMember;
pub use outbox::Outbox;
pub use peer::founding::Founding;
pub use peer::frames::{
    FrameDecoder, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN, Received, WRITE_BYTES_MAX, encode_batch,
    encode_hello, encode_part_head, negotiate,
};
pub use peer::log_identities::LogIdentities;
pub use peer::log_summary::{ForeignLog, LogSummary, Mismatch};
pub use peer::message::{PIECE_BYTES_MAX, PeerMessage, Unreadable};
pub use peer::queue::{NextFrame, PeerQueue, QueueLimits};
pub use peer::supported_levels::{Support, Supports};
pub use read_state::{Exclusion, HistoryState, LeaderContact, ReadState};
pub use replica::Replica;
pub use reply::{AlarmKind, LeaseQuery, Reply, RequestId};
pub use space::disk::DiskLevel;
pub use space::shortage::Shortage;
pub use state::auth::{
    AUTH_ITEMS_MAX, Action, Actor, Auth, AuthRefusal, EtcdAuth, InvalidAuth, LeaseChecks,
    NAME_BYTES_MAX, Permission, ROOT, Rates, User,
};
pub use state::cluster::ClusterState;
pub use state::cluster::alarms::{Alarm, AlarmCause, Alarms};
pub use state::cluster::ancestry::{Ancestry, Kinship};
pub use state::cluster::following::steps::Parts;
pub use state::cluster::following::{
    Fenced, Following, Phase, STANDBYS_MAX, Stage, Standby, Tenure, takeover_skip,
};
pub use state::cluster::members::{MEMBERS_MAX, Member, MemberRefusal, Members, NoPeer};
pub use state::cluster::times::{TimeSample, Times, plausible_seconds};
pub use state::command::{
    Malformed, compact, delete_range, lease_grant, lease_revoke, put, range, txn,
};
pub use state::entry::{Header, Origin, Proposal, UnknownEntry};
pub use state::feature_level::FeatureLevel;
pub use state::frozen::FrozenState;
pub use state::kind::RequestKind;
pub use state::kv_hash::{Compaction, KvHash};
pub use state::revisions::{
    Fallback, FirstRevision, Raise, SKIPPED_REVISIONS, clock_revision, first_revision,
};
pub use state::unsupported::Unsupported;
