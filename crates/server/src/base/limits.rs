//! Every limit and timeout of a member, with its unit and its reason.
//!
//! What flags set is in [`crate::settings`]; what only describes a format stands where the format is read.

use replica::{PIECE_BYTES_MAX, WRITE_BYTES_MAX};
use std::num::NonZeroU8;
use std::ops::RangeInclusive;
use std::time::Duration;

// Continuous backup.

/// The values of `--backup-interval`.
pub const BACKUP_INTERVALS: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_secs(600);
/// Bytes of entries in one object of the archive, with a memory limit of 64 times as much or more. The
/// uploader holds it in memory twice.
pub const BACKUP_SEGMENT_BYTES: usize = 8 << 20;
/// The memory limit that has space for the uploader's copies of a data file.
pub const BACKUP_MEMORY_LIMIT_MIN: u64 = 128 << 20;
/// The seconds whose small segments are merged into one object: 2,016 of them in a week.
pub const BACKUP_MERGED_SECONDS: u64 = 300;
/// The time after which a verified object is read again, unless `--backup-verify-interval` is given.
pub const BACKUP_REREAD_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The pause before the backup thread repeats a read that no quorum has confirmed.
pub const BACKUP_POLL: Duration = Duration::from_millis(50);
/// The time after which a mount counts as hanging.
pub const BACKUP_OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// The time in which a member that stops, or no longer leads, may upload its last entries.
pub const BACKUP_FINISH_TIMEOUT: Duration = Duration::from_secs(2);

// Flags.

/// Maximum size of a configuration file in bytes, also with its aliases expanded.
pub const CONFIG_FILE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of keys and values in a configuration file, with its aliases expanded.
pub const CONFIG_FILE_NODES_MAX: usize = 2000;
/// Maximum nesting of lists and sections in a configuration file.
pub const CONFIG_FILE_DEPTH_MAX: usize = 16;
/// Maximum length of a key in a configuration file, in bytes.
pub const CONFIG_FILE_KEY_BYTES_MAX: usize = 100;
/// The longest `--election-timeout`, in milliseconds: etcd's bound.
pub const ELECTION_MILLIS_MAX: u64 = 50_000;
/// The shortest election timeout, in heartbeat intervals: etcd's rule.
pub const HEARTBEATS_PER_ELECTION_MIN: u64 = 5;
/// The largest `--max-request-bytes`. A request has to fit into one message between members, with
/// room to spare.
pub const REQUEST_BYTES_MAX: u64 = 60 << 20;
/// The shortest `--grpc-keepalive-interval`: grpc-go's bound.
pub const CLIENT_PING_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The longest interval between pings, and timeout of one. Longer settings mean the same, and a clock can
/// still be added to.
pub const PING_INTERVAL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// The largest `--network-threads`. A request's id has 9 bits for its thread; the main thread and the node's make
/// requests, too.
pub const NETWORK_THREADS_MAX: u64 = 255;

// Space. The memory budgets below are maxima; `settings::memory` scales them to the memory limit.

/// The smallest `--memory-limit`.
pub const MEMORY_LIMIT_MIN: u64 = 64 << 20;
/// Memory that a member needs beside its store and its budgets: code, threads and buffers.
pub const MEMORY_BASE_BYTES: u64 = 32 << 20;
/// The default quota, in percent of the memory beyond that base. The store takes up to half as much
/// again as it counts, because of the allocator and of blocks that are partly compacted.
pub const QUOTA_PERCENT: u64 = 44;
/// The largest store that is loaded at all, in percent of the memory beyond that base.
pub const STORE_PERCENT_MAX: u64 = 80;
/// Percent of the quota from which the log warns.
pub const QUOTA_WARNING_PERCENT: u64 = 80;
/// Interval between two such warnings.
pub const QUOTA_WARNING_INTERVAL: Duration = Duration::from_secs(3600);
/// Disk space that is held back, so that deletes and compactions work on a full disk: some 4,000
/// small writes, or the rewriting of two data files.
pub const DISK_RESERVE_BYTES: u64 = 16 << 20;
/// Interval at which the free space of the disk and the size of the store are looked at.
pub const SPACE_INTERVAL: Duration = Duration::from_millis(200);

// Consensus.

/// Ticks of the member's clock in one heartbeat interval. Finer ticks keep the elections of several members
/// apart, and a leader notices sooner that it is alone.
pub const TICKS_PER_HEARTBEAT: u32 = 4;
/// The shortest silence after which followers suspect their leader. Shorter stalls are common on a
/// busy machine.
pub const SILENCE_MIN: Duration = Duration::from_millis(250);
/// With a longer `--election-timeout` than the default, followers wait for all of it.
pub const EARLY_ELECTION_MAX: Duration = Duration::from_secs(1);
/// Bytes of entries in one append to a peer.
pub const APPEND_BYTES_MAX: usize = 1 << 20;
/// Bytes of entries that one peer was sent and has not acknowledged.
pub const INFLIGHT_BYTES_MAX: usize = 16 << 20;
/// Bytes of the newest entries that are kept in memory, for peers that are a little behind.
pub const TAIL_BYTES_MAX: usize = 4 << 20;
/// Bytes of writes in a leader's log that are not yet applied and on its disk. Further ones wait.
pub const ADMITTED_BYTES_MAX: usize = 64 << 20;

// Checkpoints.

/// Bytes of entries after which a checkpoint is due. Below feature level 7 all members must have the same, or
/// they take theirs at different entries. A member that starts applies twice as many again, half a second's work; more only if its
/// checkpoints had fallen behind.
pub const CHECKPOINT_BYTES: usize = 64 << 20;

/// Returns the bytes that replace both that and the length of a segment, for tests that wait until a log is
/// cut. Only a development build reads the variable.
pub fn log_bytes_of_test() -> Option<usize> {
    let mebibytes = std::env::var("RAFT_KV_LOG_MIB").ok().filter(|_| cfg!(debug_assertions))?;
    Some(usize::from(mebibytes.parse::<NonZeroU8>().ok()?.get()) << 20)
}
/// The longest wait at a clean stop for the check of the files. It outlasts the 5 s after which a
/// file counts as hanging.
pub const STOP_CHECK_TIMEOUT: Duration = Duration::from_secs(7);
/// The longest wait at a clean stop for missing files to be rewritten. systemd kills a service after 90 s.
pub const STOP_REPAIR_TIMEOUT: Duration = Duration::from_secs(60);
/// Work at a checkpoint between two rests: a request that needs the same processor or disk waits for no more.
pub const CHECKPOINT_SLICE: Duration = Duration::from_micros(250);
/// A rest takes at least this many times as long as the work before it, however fast the disk is.
pub const CHECKPOINT_REST: u32 = 3;
/// Percent of the time between two checkpoints over which the writes of one are spread. The rest is for its other work, and for
/// a load that grows.
pub const CHECKPOINT_SPREAD_PERCENT: u32 = 66;
/// Bytes of a checkpoint that may be written in a second, however far away the next one is.
pub const CHECKPOINT_BYTES_PER_SECOND_MIN: u64 = 8 << 20;
/// Work that writes nothing, as sweeping or freeing files, counts as so many bytes for each second of it. So it is spread
/// like the writes, and is no burst at the beginning and the end of a checkpoint.
pub const CHECKPOINT_WORK_BYTES_PER_SECOND: u64 = 128 << 20;
/// The longest step that counts so: beside the lowest rate it is followed by a rest of 64 ms.
pub const CHECKPOINT_WORK_COUNTED_MAX: Duration = Duration::from_millis(4);
/// The longest rest for the time that a step took: one that took very long was rather waiting than working.
pub const CHECKPOINT_REST_MAX: Duration = Duration::from_millis(50);
/// Bytes of another member's checkpoint that are received in a second. Whoever sends serves clients meanwhile.
pub const RECEIVED_BYTES_PER_SECOND: u64 = 1 << 30;
/// Time between two lines that say how far a start has read its checkpoint.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Time that the service manager grants a start after each report of progress. It covers the steps
/// that report none, such as reading the log or syncing a checkpoint.
pub const START_EXTENSION: Duration = Duration::from_secs(300);

/// Time in which everything on the disk is read once, unless `--corrupt-check-time` says otherwise.
pub const SCRUB_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The longest rest of the scrubber between two looks at whether it shall stop.
pub const SCRUB_REST_MAX: Duration = Duration::from_millis(200);
/// Time after which the scrubber looks again whether damage is gone.
pub const SCRUB_RETRY_INTERVAL: Duration = Duration::from_secs(60);

// Start and stop.

/// Time in which names in this member's own URLs must resolve at the first start: etcd's.
pub const OWN_NAMES_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for one look-up of a name. The system's resolver asks each of its servers twice and waits 5 s each
/// time; it is not hurried, because a look-up cannot be cancelled.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause before an unknown name is looked up again: etcd's interval.
pub const LOOKUP_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between log lines that say why a starting member does not serve clients yet.
pub const JOIN_WARNING_INTERVAL: Duration = Duration::from_secs(5);
/// Time in which calls in flight may finish when the member stops. Those that wait for a working
/// cluster get the request timeout in addition.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a member that stops still reads the renewals of a stream, and waits for the first one.
pub const RENEWAL_GRACE: Duration = Duration::from_millis(500);

// Log lines.

/// Time in which waiting log lines may be written before the process ends.
pub const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Bytes of log lines that wait for one output; as many again are being written. A member at its default
/// level logs less in a day.
pub const LOG_QUEUE_BYTES_MAX: usize = 4 << 20;
/// Time for which audit records are collected, so that they share a wake-up and a write.
pub const AUDIT_PAUSE: Duration = Duration::from_millis(20);
/// Bytes that a capped audit log appends at most before it examines its folder and disk again.
pub const AUDIT_UNCHECKED_BYTES_MAX: u64 = 1 << 20;
/// Smallest value of `--audit-log-size`. The longest record fits into it.
pub const AUDIT_SIZE_MIN: u64 = 1 << 20;
/// Files into which that size is divided. The oldest one is deleted as a whole.
pub const AUDIT_FILES: u64 = 8;
/// That log grows at most to the space that would be free without it, divided by this number.
pub const AUDIT_FREE_SPACE_DIVISOR: u64 = 10;
/// Bytes of a key or name in an audit record. The rest is cut.
pub const AUDIT_TEXT_BYTES_MAX: usize = 1024;
/// The same in a record that would otherwise be too long for all of its keys.
pub const AUDIT_SHORT_TEXT_BYTES_MAX: usize = 64;
/// Length of an audit record from which further keys are only counted.
pub const AUDIT_RECORD_BYTES: usize = 512 << 10;
/// Changed keys that a record lists.
pub const AUDIT_CHANGES_MAX: usize = 4096;
/// Failed logins that are logged in one second. Further ones are counted in the next line.
pub const FAILED_LOGIN_LINES_MAX: u64 = 20;
/// Interval between two log lines about the same frequent event.
pub const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between two equal log lines about a peer.
pub const PEER_WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Different log lines about peers within that interval. Strangers on the peer port could invent more.
pub const PEER_WARNINGS_MAX: usize = 256;

// Connections.

/// Connections on the peer port beside two for each member: strangers, and streams about to be replaced.
pub const UNKNOWN_PEER_CONNECTIONS_MAX: usize = 32;
/// Connections on ports that serve only HTTP pages.
pub const HTTP_CONNECTIONS_MAX: usize = 32;
/// Refused connections that are told the reason at the same time; more are closed without a word.
pub const REJECTED_CONNECTIONS_MAX: usize = 16;
/// The fewest connections of clients for which it makes sense to start.
pub const CLIENT_CONNECTIONS_MIN: usize = 16;
/// Time to tell a refused connection the reason.
pub const REJECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after the system failed to accept a connection.
pub const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// Silence after which TCP asks the other end for a sign of life.
pub const TCP_KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
/// Interval between TCP's further questions.
pub const TCP_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Unanswered questions after which TCP gives the connection up.
pub const TCP_KEEPALIVE_RETRIES: u32 = 3;

// Shares of the budgets.

/// Memory of an idle connection with TLS.
pub const CONNECTION_BYTES: usize = 40 << 10;
/// Memory by which a connection may grow with its first response: its buffers and minimum shares.
pub const FIRST_RESPONSE_BYTES: usize = 64 << 10;
/// Bytes of each budget for requests and responses that a connection may always have.
pub const SHARE_BYTES_MIN: usize = 8 << 10;
/// Bytes of a budget that a user may have although memory is short: a request of the largest default
/// size, with the stream window that follows it.
pub const USER_BYTES_MIN: usize = 2 << 20;
/// The most of a small budget that this takes, as a divisor.
pub const USER_PART: usize = 8;
/// Time for which one user's tasks run on a network thread, before those of the others do.
pub const USER_SLICE: Duration = Duration::from_millis(2);
/// The most time by which a user's long steps shorten its next slices.
pub const USER_DEBT_MAX: Duration = Duration::from_millis(50);
/// Waiting tasks that are woken for such a slice: about as many as fit, if they are cheap.
pub const USER_SLICE_TASKS: usize = 256;
/// The part of the memory limit that the budgets leave free, as a divisor. It covers the growth of
/// the process between two measurements, and the minimum shares.
pub const MEMORY_MARGIN_PART: u64 = 16;
/// The margin of a small limit, up to a fifth of it. A checkpoint, the first calls of new connections
/// and the allocator's partly used pages do not shrink with the limit. A development build has that
/// much more resident code, which the system can evict.
pub const MEMORY_MARGIN_MIN: u64 = if cfg!(debug_assertions) { 0 } else { 24 << 20 };
/// The free memory below which the allocator keeps no freed memory. Large requests make it keep up to
/// half of this, which exceeds the margin of a small limit.
pub const FREED_MEMORY_BYTES: isize = 32 << 20;
/// The part of the free memory by which the budgets may grow between two measurements, as a divisor.
/// A charged byte can cost two, because it is copied and the allocator keeps freed memory for a while.
pub const FREE_MEMORY_PART: isize = 2;
/// The part by which a budget may still grow once memory is short, as a divisor. All of them
/// together fit into that margin.
pub const BUDGET_KEPT_PART: usize = 16;
/// Renewals and probes must leave only this part of the usual reserve to others, as a divisor.
pub const RESERVED_CALLS_PART: usize = 4;
/// The first and the longest pause before a call asks a budget again.
pub const SHARE_PAUSES: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_millis(50);
/// The time for which a new connection without a user is not closed for another: enough for a handshake and
/// a login nearby, and so short that connections which never log in cannot hold up the queue for long.
pub const NEWCOMER_TIME: Duration = Duration::from_millis(250);
/// The turns that each of its threads must have had too. A handshake and a login take about ten, and
/// other clients' calls can make each of them long.
pub const NEWCOMER_THREAD_TURNS: usize = 32;
/// The time for which memory is kept free for the first call of a connection. A probe makes none.
pub const FIRST_CALL_TIME: Duration = Duration::from_secs(5);
/// The connections without a user that are admitted although memory is short, for their logins.
pub const ANONYMOUS_KEPT: usize = 8;
/// The accounts that a search for a connection copies each time that it takes their lock.
pub const ACCOUNTS_PER_BATCH: usize = 64;
/// The connections that a user keeps although the process is about to exceed its memory limit. The
/// smallest margin covers their buffers.
pub const CONNECTIONS_KEPT: usize = 200;
/// Interval at which the memory of the process is measured while a user may have more than those.
pub const SHEDDING_INTERVAL: Duration = Duration::from_millis(25);
/// Interval at which calls of one connection are ended to make room for others.
pub const REVOCATION_INTERVAL: Duration = Duration::from_millis(5);
/// The part of its calls that is ended each time, as a divisor.
pub const REVOKED_PART: usize = 64;
/// Interval at which the cgroup's memory limit is read.
pub const RESIZE_INTERVAL: Duration = Duration::from_secs(2);
/// Time for which a user's unused rate is saved up.
pub const RATE_BURST: Duration = Duration::from_secs(1);
/// Number of quotas whose usage the metrics show: the fullest ones.
pub const QUOTA_SERIES_MAX: usize = 20;

// A client's connection.

/// Time for each step of a client's handshake: the first bytes, HTTP/2's settings, the head of a request on a
/// metrics port.
pub const CLIENT_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time in which an HTTP/1 client must send its next request. It is long, because closing an idle
/// connection races with a pool's next POST, which clients do not retry.
pub const HTTP1_IDLE_TIMEOUT: Duration = Duration::from_secs(100 * 60);
/// Bytes that a client's socket holds back to send them with one system call.
pub const CLIENT_HELD_BYTES_MAX: usize = RESPONSE_CHUNK_BYTES;
/// Bytes that the kernel takes for a client without having sent them. A lease renewal's response
/// cannot pass these.
pub const CLIENT_UNSENT_BYTES_MAX: u32 = 256 << 10;
/// Calls that a connection may have beside all long-lived ones, so that those can never block it.
/// Further calls wait at the client.
pub const SHORT_CALLS_MIN: u32 = 8192;
/// Memory of a call that lasts until its client ends it, such as a watch stream or a Lock call.
pub const LONG_LIVED_CALL_BYTES: usize = 4 << 10;
/// Memory of all such calls.
pub const ALL_LONG_LIVED_BYTES_MAX: usize = 1 << 30;
/// The fewest calls of one connection that wait for room before the cancelled ones among them are dropped.
pub const WAITING_CALLS_MIN: usize = 16 << 10;
/// Calls that a client cancelled before they were taken; more at a time end the connection. They are taken
/// in each turn, and a turn reads about 1 MiB at most, which holds fewer calls than this.
pub const UNACCEPTED_RESETS_MAX: usize = 32 << 10;
/// Streams reset for what the client sent on them, in a connection's life; more end it. A client that is
/// refused before all of a long request arrived sends the rest, and is counted here.
pub const LOCAL_RESETS_MAX: usize = 100_000;
/// Bytes that a client may send on one stream before they are read: the memory of a large request
/// that waits for its turn, and what it transfers in each round trip afterwards.
pub const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Time without further bytes after which a large request leaves its turn to others.
pub const STALLED_TURN: Duration = Duration::from_millis(250);
/// Time for which a denied call waits for its request, which its audit record describes.
pub const DENIED_REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Memory of an HTTP/2 frame that has not been read. Shorter frames count as this much.
pub const UNREAD_FRAME_BYTES: usize = 256;
/// Short unread frames that [`CONNECTION_BYTES`] covers. After so many, handlers get to read them.
pub const UNREAD_FRAMES_UNCHARGED: usize = 32;
/// Short unread frames that a connection may have beyond its share: more than one read can bring.
pub const UNREAD_FRAMES_GRANTED: usize = 4096;
/// Maximum bytes of the request line and the headers of HTTP/1. No budget counts them.
pub const HTTP1_HEAD_BYTES_MAX: usize = 32 << 10;
/// Bytes that a client may send on all streams of a connection before they are read.
pub const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// Bytes after which a connection stops reading until its calls have charged them: one frame.
pub const INTAKE_BYTES_MIN: usize = 16 << 10;
/// The same for a connection that has a permit, which saves task switches.
pub const INTAKE_BYTES_MAX: usize = 256 << 10;
/// The number of those permits. The memory margin covers their bytes.
pub const INTAKE_PERMITS: usize = 8;
/// Bytes that HTTP/2 may spend on short frames that wait for a stream that does not read them now.
pub const UNREAD_FRAMES_BYTES_MAX: usize = 64 << 20;
/// Bytes of one request's metadata; more is refused. Much more than anybody sends, and much less than etcd's
/// 16 MiB, which each connection could make a member hold.
pub const METADATA_BYTES_MAX: usize = 1 << 20;
/// The bound on metadata that clients are told. Clients that respect it do not send more; between
/// [`METADATA_BYTES_MAX`] and this the response says why, above it the connection may end.
pub const ADVERTISED_METADATA_BYTES: u32 = 4 << 20;
/// Bytes of metadata of a request that waits for room.
pub const WAITING_METADATA_BYTES_MAX: usize = 16 << 10;
/// Frames of one request's header block: the HTTP/2 library takes no more.
pub const HEADER_FRAMES_MAX: usize = 1024;

/// Bytes of responses that one connection has not taken, one further response not counted; beyond,
/// its calls wait. Some round trips' worth of a fast network.
pub const CONNECTION_UNSENT_BYTES_MAX: usize = 16 << 20;
/// Bytes of responses that all connections have not taken: two of the largest.
pub const ALL_UNSENT_BYTES_MAX: usize = 2 * RESPONSE_BYTES_MAX;
/// Bytes that a response costs beside its message: its stream, head and trailers.
pub const RESPONSE_OVERHEAD_BYTES: usize = 1 << 10;
/// Bytes of a connection's unsent responses beyond which further long ones are sent chunk by chunk,
/// so that short ones still find room.
pub const CONNECTION_WHOLE_BYTES_MAX: usize = CONNECTION_UNSENT_BYTES_MAX / 4 * 3;

/// Memory of all connections' requests, from their first byte until their response.
pub const ALL_REQUEST_BYTES_MAX: usize = 2 << 30;
/// Memory of a call beside its message.
pub const CALL_BYTES: usize = 1 << 10;
/// The longest message that is charged together with its call.
pub const SMALL_REQUEST_BYTES: usize = 1 << 10;
/// Bytes of one connection's complete requests at which its window is closed until some have
/// responses: enough to fill several writes of the log.
pub const CONNECTION_IN_PROGRESS_BYTES_MAX: usize = 16 << 20;
/// The same while more than half of the memory for requests is in use.
pub const CONNECTION_IN_PROGRESS_BYTES_MIN: usize = 256 << 10;
/// Time after which a connection that has responses to take, and takes none, is closed. It is
/// looked at once in this time, so it may take twice as long; longer than [`STREAM_STALL_TIMEOUT`].
pub const CONNECTION_STALL_TIMEOUT: Duration = Duration::from_secs(90);

// Requests and responses.

/// Bytes that etcd adds to a request before it compares with the limit: an id, and an envelope.
pub const REQUEST_ENVELOPE_BYTES: usize = 17;
/// Bytes by which a message may exceed `--max-request-bytes` on the wire: etcd's slack.
pub const REQUEST_SLACK_BYTES: usize = 512 << 10;
/// Time in which a message that began to arrive must be complete, including the wait for its turn.
pub const REQUEST_ARRIVAL_TIMEOUT: Duration = Duration::from_secs(120);
/// Compressed streams that one gzip message may consist of. Nobody sends more than one, and an empty one costs
/// microseconds for 20 bytes: 2 MiB of them took half a second.
pub const GZIP_MEMBERS_MAX: usize = 16;
/// Bytes of JSON that a request may have for each byte of the longest message. Base64 takes 4/3.
pub const JSON_BYTES_PER_MESSAGE_BYTE: usize = 2;
/// The longest line of a JSON stream that is collected, so that it leaves as one HTTP chunk.
pub const JSON_LINE_BYTES_MAX: usize = 16 << 20;
/// Time for which the unread rest of a gateway request is discarded, before it is reset.
pub const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest message that a network thread converts (gzip or JSON) at once: a millisecond's work.
pub const INLINE_CONVERSION_BYTES_MAX: usize = 32 << 10;
/// The longest message from which fields of a wrong wire type are taken out. Each field is decoded once for
/// each message around it, and nobody sends longer ones.
pub const REPAIRED_BYTES_MAX: usize = 64 << 10;
/// Messages inside each other in which such fields are looked for.
pub const REPAIRED_DEPTH_MAX: usize = 8;
/// Fields that are looked at for that: a microsecond or two each, while the thread serves others.
pub const REPAIRED_FIELDS_MAX: usize = 1000;

/// The longest response that is sent chunk by chunk: the most that gRPC clients take.
pub const CHUNKED_RESPONSE_BYTES_MAX: usize = i32::MAX as usize;
/// Memory that such a response holds while it is sent, in chunks: a page of keys, and their
/// encoding.
pub const CHUNKS_HELD: usize = 3;
/// Memory of a key in a page or a result, whose bytes stay in the store.
pub const RESULT_KEY_BYTES: usize = 128;
/// Memory of a list of short entries, such as user names, for each byte of its encoding.
pub const LIST_BYTES_PER_ENCODED_BYTE: usize = 8;
/// The longest response that is encoded as a whole.
pub const RESPONSE_BYTES_MAX: usize = 512 << 20;
/// The longest response that a network thread encodes itself: half a millisecond's work.
pub const INLINE_RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The longest response whose encoding counts as medium work for a reader thread.
pub const MEDIUM_RESPONSE_BYTES_MAX: usize = CONNECTION_UNSENT_BYTES_MAX;
/// Bytes of a streamed message that are handed to HTTP/2 at once.
pub const RESPONSE_CHUNK_BYTES: usize = 64 << 10;
/// Pages of a long response whose values are read from the disk at once, and the bytes of each. One
/// response thus leaves threads for other scans.
pub const READ_AHEAD_PAGES: usize = 3;
pub const READ_AHEAD_PAGE_BYTES: usize = 128 << 10;
/// Bytes of a chunk for a client whose share of a budget has no room for a full one.
pub const SMALL_CHUNK_BYTES: usize = 2 << 10;
/// Encoded fields of so many bytes are shared by the messages that have them: to copy less costs less than that.
pub const SHARED_FIELDS_BYTES_MIN: usize = 4 << 10;
/// Time after a call's deadline in which a message that is sent in part may be completed.
pub const DEADLINE_GRACE: Duration = Duration::from_secs(1);
/// Time in which a client must take a chunk of a streamed message.
pub const STREAM_STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a call that holds an old view checks its cost, at least, while the store grows or is swept
/// by the size of the memory limit.
pub const RETENTION_CHECKS: u64 = 128;
/// Number of compactions whose hashes a member remembers, as in etcd.
pub const COMPACTION_HASHES_MAX: usize = 10;
/// Interval at which the member's health is read for the log, and for clients that watch it.
pub const HEALTH_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The leader logs a change of the cluster's health once it has lasted this many of those intervals.
pub const HEALTH_LOG_POLLS: u32 = 3;
/// Maximum time for all members to confirm a test entry. It is below the clients' usual timeout.
pub const VERIFY_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which the stop of a member stays reserved, unless it stops before.
pub const RESERVATION_TIME: Duration = Duration::from_secs(60);
/// Interval at which their confirmations are checked.
pub const VERIFY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// For this time after a promotion, a relay asks a watcher with an invalid token to log in again.
pub const FOREIGN_TOKEN_TIME: Duration = Duration::from_secs(60);

// Reads.

/// Keys that are read at once: a third of a millisecond's work.
pub const RANGE_PAGE_KEYS: usize = 1000;
/// Keys of the longest read that a network thread does itself: some ten times what it costs to hand it over.
pub const SHORT_READ_KEYS_MAX: usize = RANGE_PAGE_KEYS;
/// Keys of the longest read that counts as medium work for a reader thread: some 15 ms.
pub const MEDIUM_READ_KEYS_MAX: u64 = 50_000;
/// Operations and conditions of a nested transaction of ranges that is served as a read, as a
/// whole. A larger one is a write, and bounded by what a write may cost.
pub const NESTED_READ_OPS_MAX: usize = 1000;
/// Keys that such a transaction may visit.
pub const NESTED_READ_KEYS_MAX: u64 = 100_000;
/// Keys in the first part of a streamed range; later parts are sized by bytes.
pub const RANGE_STREAM_FIRST_KEYS: usize = 10;
/// Bytes after which a part of a streamed range is complete: a stream with a slow client holds no more.
pub const RANGE_STREAM_PART_BYTES: usize = 256 << 10;
/// Maximum number of snapshots that a member sends at the same time. Further calls wait.
pub const SNAPSHOTS_MAX: usize = 4;
/// Keys that the sorted or filtered ranges of one transaction may hold, if that is more than twice the
/// keys of the store.
pub const HELD_KEYS_MIN: u64 = 200_000;

// Writes.

/// Maximum number of compares and operations in a transaction. Checked before decoding, which takes a
/// hundred times the memory of its bytes.
pub const TXN_STEPS_DECODED_MAX: usize = store::CostLimits::SLICED_STEPS_MAX;
/// Number of them beyond which `--max-txn-ops` is checked before decoding too.
pub const SHORT_TXN_STEPS_MAX: usize = 1000;
/// Keys that a write may visit without waiting for its turn: some 50 us of every member's time.
pub const COSTLY_WRITE_KEYS_MIN: u64 = 256;
/// Keys that costly writes in the log may visit together, or one of them alone. One may take 10 ms or so of
/// every member's time, in which nothing else is applied, and return megabytes.
pub const COSTLY_WRITE_KEYS_MAX: u32 = 25_000;

// Watchers.

/// Changes, watchers and KiB of events that a network thread looks at before it serves others: a tenth of a
/// millisecond's work.
pub const WATCH_WORK_MAX: usize = 1000;
/// Time that a stream works before it rests for twice as long, if it still has changes to catch up with. Without rests
/// it takes a processor for itself, and puts wait.
pub const WATCH_BURST: Duration = Duration::from_millis(1);
/// Bytes of events of several revisions after which a response is complete.
pub const WATCH_RESPONSE_BYTES: usize = RESPONSE_CHUNK_BYTES;
/// The same while a stream's values are on the disk, and memory is ample. Each response then waits
/// for a value thread, so a stream must read as much at once as a list, or it falls behind beside one.
pub const WATCH_UNREAD_RESPONSE_BYTES: usize = READ_AHEAD_PAGES * READ_AHEAD_PAGE_BYTES;
/// Bytes of one revision's events beyond which they are sent chunk by chunk, instead of being
/// collected.
pub const WATCH_LONG_BYTES: usize = 128 << 10;
/// Interval at which a thread checks whether its watchers have read the changes that are to be swept.
pub const WATCH_CAUGHT_UP_INTERVAL: Duration = Duration::from_millis(2);
/// Bytes of all watchers: some three million of them.
pub const ALL_WATCHERS_BYTES_MAX: usize = 1 << 30;
/// Requests of a stream that are taken together, if they came together.
pub const WATCH_REQUESTS_MAX: usize = 100;
/// The shortest `--watch-progress-notify-interval`: etcd's bound.
pub const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Renewals of one stream whose responses are sent together.
pub const LEASE_REQUESTS_MAX: usize = 256;
/// Renewals of one connection that are recorded while their responses wait: about 100 bytes each.
pub const PENDING_RENEWALS_MAX: usize = 32 << 10;
/// Renewals that a stream may always have, even beyond its client's share of the budget for events.
pub const RENEWALS_GRANTED: usize = 8;
/// Memory of a renewal until it is recorded.
pub const RECORDING_BYTES: usize = 512;

// Between members.

/// Time in which a member without data must have been told who it is. Enough for the others to elect a leader.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval at which a member that moved searches for its peers and retries publishing its URLs.
pub const MOVE_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Pause before a change of members that had to wait is proposed again.
pub const MEMBER_CHANGE_PAUSE: Duration = Duration::from_millis(50);
/// Bytes of all peer URLs of one member, and of the name of one that joins. They stand in every manifest.
pub const PEER_URLS_BYTES_MAX: usize = 4096;
/// Time between the two looks at all members that tell how fast they catch up.
pub const LAG_SAMPLE_TIME: Duration = Duration::from_millis(250);
/// Peers that get a queue because they say that they have joined, members included.
pub const PEERS_MAX: usize = 4 * replica::MEMBERS_MAX;
/// Time to connect to one address of a peer.
pub const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for each step of the handshake with a peer.
pub const PEER_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a peer certainly knows of a stream that this member dialled.
pub const STREAM_SETTLING_TIME: Duration = PEER_HANDSHAKE_TIMEOUT.saturating_mul(2);
/// Time that the member with the smaller id leaves the other to dial first: rarely do both dial at once, and
/// a member that cannot be reached is connected soon all the same.
pub const SECOND_DIALLER_DELAY: Duration = Duration::from_millis(200);
/// The shortest pause before a peer is dialled again.
pub const DIAL_BACKOFF_MIN: Duration = Duration::from_millis(20);
/// The longest pause before a peer is dialled again.
pub const DIAL_BACKOFF_MAX: Duration = Duration::from_millis(500);
/// Time for which a member listens for peers before it founds a cluster alone: longer than their pause between two
/// attempts to dial it.
pub const FOUNDING_DELAY: Duration = DIAL_BACKOFF_MAX.saturating_mul(2);
/// Time for one call that fetches pieces. The peer may have to read its whole log.
pub const PIECE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time that a read waits for one peer to supply a corrupt value.
pub const VALUE_FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// The time between two searches for the values that no member had.
pub const LOST_VALUES_INTERVAL: Duration = Duration::from_secs(30);
/// Threads that read values for requests that name their keys, for scans, and for searches. A disk
/// serves about so many reads at once.
pub const VALUE_THREADS: [usize; 3] = [12, 4, 2];
/// The default quota is the size of the volume divided by this, because files, two checkpoints and
/// the log take up to two and a half times the store's size.
pub const VOLUME_QUOTA_PART: u64 = 3;
/// Maximum size of a request for pieces, in bytes.
pub const PIECE_REQUEST_BYTES_MAX: usize = 256 << 10;
/// Interval at which a corrupt member checks whether its peers have changed.
pub const PIECE_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which it asks unchanged peers for the missing pieces again.
pub const PIECE_RETRY_INTERVAL: Duration = Duration::from_secs(15);
/// Time after which it starts over, if a running voter cannot be asked for pieces.
pub const UNASKABLE_PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between pings to a peer.
pub const PEER_PING_INTERVAL: Duration = Duration::from_secs(1);
/// Time in which a peer must answer a ping.
pub const PEER_PING_TIMEOUT: Duration = Duration::from_secs(3);
/// Bytes under way in each direction of a peer's stream.
pub const PEER_WINDOW_BYTES: u32 = 8 << 20;
/// Bytes of an HTTP/2 frame between members: what is written at once.
pub const PEER_FRAME_BYTES: u32 = WRITE_BYTES_MAX as u32;
/// Bytes that a peer's socket holds back to send them together; larger frames go at once.
pub const PEER_HELD_BYTES_MAX: usize = 16 << 10;
/// Bytes that the kernel takes for a peer without having sent them: urgent messages cannot pass these.
pub const PEER_UNSENT_BYTES_MAX: u32 = PIECE_BYTES_MAX as u32;
/// Streams at once on a connection to the peer port; a member opens one.
pub const PEER_CALLS_MAX: u32 = 16;
/// Bytes of appends and forwards from one peer that the node has not taken. Beyond, one more batch is read.
pub const PEER_BULK_BYTES_MAX: usize = 64 << 20;
/// Bytes of urgent messages from one peer that the node has not taken. Beyond, its stream is not read.
pub const PEER_URGENT_BYTES_MAX: usize = 4 << 20;

/// Time for the TLS handshake of an accepted connection, including its wait for the thread.
pub const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time in which a client whose certificate is no longer accepted may finish its requests.
pub const DISTRUST_GRACE: Duration = Duration::from_secs(5);
/// Interval in which certificates and keys are read again. A change takes effect after two.
pub const KEY_FILE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a file with certificates, keys or revocation lists.
pub const KEY_FILE_BYTES_MAX: u64 = 16 << 20;
/// Time before a certificate's expiry from which the log warns, at most a fifth of its lifetime.
pub const CERTIFICATE_WARNING_TIME: Duration = Duration::from_secs(30 * 24 * 3600);
/// The same for a CA, whose replacement involves every member and client.
pub const CA_WARNING_TIME: Duration = Duration::from_secs(365 * 24 * 3600);
/// The lifetime from which the expiry of a connected client's certificate is announced. Tools that
/// renew certificates issue them for 90 days or less.
pub const CLIENT_CERTIFICATE_LIFETIME_MIN: Duration = Duration::from_secs(100 * 24 * 3600);
/// Maximum number of such certificates that a member reports.
pub const EXPIRING_CLIENTS_MAX: usize = 16;
/// Maximum number of revoked certificates in the replicated state.
pub const REVOKED_CERTIFICATES_MAX: usize = 10_000;
/// Maximum length of a serial number, as in RFC 5280.
pub const SERIAL_BYTES_MAX: usize = 20;
/// Interval of the warnings about a member's own certificates.
pub const CERTIFICATE_WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// Maximum length of a password: bcrypt reads no more.
pub const PASSWORD_BYTES_MAX: usize = 72;
/// Maximum number of logins and password changes that wait for bcrypt.
pub const PASSWORD_QUEUE_MAX: usize = 4096;
/// Maximum length of a token.
pub const TOKEN_BYTES_MAX: usize = 16 << 10;
/// Maximum number of verified tokens that a member remembers beyond their connections.
pub const SESSIONS_MAX: usize = 65_536;

/// Minimum duration of a sync, or of work of the node's thread, that can explain a slow request.
pub const STALL_MIN: Duration = Duration::from_millis(10);
/// Number of such stalls that are remembered, of each kind.
pub const STALLS_MAX: usize = 1024;
/// Minimum interval between two log lines about slow requests with the same cause.
pub const SLOW_REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of a request's key that are kept to describe the request.
pub const RECORDED_KEY_BYTES: usize = 64;
/// Number of slow requests that are kept for the console.
pub const RECENT_SLOW_REQUESTS_MAX: usize = 100;
/// Number of log lines that are kept for the console.
pub const RECENT_LINES_MAX: usize = 200;
/// Characters that are kept of such a line's message, and of its fields.
pub const RECENT_LINE_CHARS_MAX: usize = 1000;

/// The time for which a call of `Top` counts by default.
pub const TOP_TIME: Duration = Duration::from_secs(1);
/// The longest time for which it counts.
pub const TOP_TIME_MAX: Duration = Duration::from_secs(10);
/// Number of parts of a key that form its prefix by default.
pub const TOP_DEPTH: usize = 2;
/// Number of rows of each list by default.
pub const TOP_ROWS: usize = 100;
/// Combinations of client, user and prefix that one call tells apart. It counts as many again
/// without their prefix, so its table takes at most 3 MiB.
pub const TOP_NAMES_MAX: usize = 4096;
/// Calls of `Top` that count at the same time, because each costs every request time. Others wait.
pub const TOP_WINDOWS_MAX: usize = 8;
/// The longest time for which a list of connections counts their requests.
pub const CLIENTS_TIME_MAX: Duration = Duration::from_secs(2);
/// Connections of that list by default.
pub const CLIENTS_ROWS: usize = 100;
/// The most connections of that list, and the most leases of a page.
pub const CLIENTS_ROWS_MAX: usize = 10_000;
/// Watched ranges, renewed leases and waiting calls that are listed for each connection.
pub const CLIENTS_ITEMS: usize = 10;
/// The same if the request names an address.
pub const CLIENTS_ITEMS_OF_ADDRESS: usize = 100;
/// Memory of a listed connection with its items, about.
pub const CLIENTS_ROW_BYTES: usize = 2 << 10;
/// Leases of a page by default.
pub const CLIENTS_LEASES: usize = 1000;
/// Memory of a listed lease with the entries that members send about it, about.
pub const CLIENTS_LEASE_BYTES: usize = 1 << 10;
/// The most ids by which a request selects leases. They must fit a message of the peer port.
pub const CLIENTS_LEASE_IDS_MAX: usize = 500;
/// The longest filter of a list of connections, for the same reason.
pub const CLIENTS_FILTER_BYTES_MAX: usize = 1024;
/// Bytes of a user agent, a watched key or a leased key that those lists show.
pub const LISTED_TEXT_BYTES: usize = 128;
/// The table of the leases' last uses takes at most the memory limit divided by this.
pub const LEASE_USES_PART: u64 = 128;
/// Memory of an entry of that table, whose nodes are half full.
pub const LEASE_USE_BYTES: usize = 208;
/// Time in which a peer must supply its part of the status. With [`ACTIVITY_TIME`] it stays below the
/// time for which the peer port keeps a connection without a stream.
pub const PART_TIMEOUT: Duration = Duration::from_millis(1500);
/// Time for which the peers' parts are reused, so that clients cannot flood the peer ports.
pub const PARTS_AGE_MAX: Duration = Duration::from_millis(200);
/// Time for which all members count their requests for `ClusterStatus/Activity`.
pub const ACTIVITY_TIME: Duration = Duration::from_secs(2);
/// Maximum number of such calls that run at once. Each takes a connection to every peer port.
pub const ACTIVITY_CALLS_MAX: usize = 4;

/// Size of a checkpoint from which it is loaded into huge pages. Each thread may leave a few of
/// them partly used, which would be much of a small member's memory.
pub const HUGE_PAGES_BYTES_MIN: u64 = 128 << 20;
/// Memory limit that has space for those partly used pages beside the largest store.
pub const HUGE_PAGES_LIMIT_MIN: u64 = 1 << 30;
/// Number of file descriptors for which the kernel's table is sized at the start. It takes 8 bytes
/// for each.
pub const DESCRIPTOR_TABLE_LEN: u64 = 16_384;

/// Bytes of a response from a followed cluster that are passed on together, unless its window is less.
pub const SOURCE_CHUNK_BYTES: usize = 64 << 10;
/// Bytes that a followed cluster may send ahead on each call of the copy: 50 MB/s across 80 ms.
pub const FOLLOW_WINDOW_BYTES: u32 = 4 << 20;
/// The same on each relayed call with one response, which a client may leave unread.
pub const RELAY_WINDOW_BYTES: u32 = 128 << 10;
/// The same on each relayed call that lasts. There are many, and each is charged for it while it is idle.
pub const RELAY_LONG_LIVED_WINDOW_BYTES: u32 = 16 << 10;
/// The wider windows of a relayed watch or RangeStream, each with the number of such streams for which
/// memory must be ample. The last shares the connections of calls with one response.
pub const RELAY_WIDE_WINDOWS: [(u32, usize); 2] = [(1 << 20, 8), (RELAY_WINDOW_BYTES, 1)];
/// Bytes that a relayed watch reserves for the next event of a long response, with its previous value.
pub const RELAYED_EVENT_BYTES_MAX: usize = 4 << 20;
/// Time between two looks for the fence of another follower at etcd, which commits an entry for each.
pub const SOURCE_FENCE_INTERVAL: Duration = Duration::from_secs(10);
/// A relay remembers the last keys that it has put, and the last leases: this many to twice as many.
pub const RELAYED_HASHES_MAX: usize = 28_000;
/// Time between two reads of the client URLs that the source advertises.
pub const SOURCE_URLS_INTERVAL: Duration = Duration::from_secs(10);
/// Free disk space that the temporary files of following leave.
pub const FOLLOW_FREE_BYTES_MIN: u64 = 256 << 20;
/// Time for which a standby keeps the keys that it has dropped in a compacted gap.
pub const GAP_FILE_AGE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Time for which it keeps them even if their files exceed the free space.
pub const GAP_FILE_AGE_MIN: Duration = Duration::from_secs(24 * 3600);
/// Time between two searches for such files that have expired.
pub const GAP_FILES_INTERVAL: Duration = Duration::from_secs(600);
/// Time between two reads with which a member measures its lag.
pub const SOURCE_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Time in which a new connection for relayed calls must respond. A balancer may serve the next.
pub const RELAY_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time in which an open one must respond to a linearizable read. It includes an election.
pub const RELAY_PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Results of the reads for the lag that a member keeps until it has reached them.
pub const SOURCE_PROBES_MAX: usize = 4096;
/// Time between two log lines about the progress of a copy.
pub const FOLLOW_PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Time between two responses about the progress of an operation.
pub const FOLLOW_RESPONSE_INTERVAL: Duration = Duration::from_millis(200);
/// Time for which a relay uses the rights that it has read for a certificate's user.
pub const RELAYED_RIGHTS_TIME: Duration = Duration::from_secs(1);
/// Time between two logins without a name, which show that etcd 3.4 still has authentication.
pub const SOURCE_LOGIN_PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Time for a read of rights, if the relay serves the call itself.
pub const GUARD_RIGHTS_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without the source after which a relay serves logins itself. A change of members takes less.
pub const SOURCE_LOST_TIME: Duration = Duration::from_secs(3);
/// Users whose rights a relay remembers. Beyond it, those without an open call are forgotten.
pub const RELAYED_RIGHTS_MAX: usize = 1024;
/// Time between two requests for the progress of a relayed watch that is ending, and for all of them.
pub const RELAYED_PROGRESS_PAUSE: Duration = Duration::from_millis(20);
pub const RELAYED_PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);
/// Watchers of one relayed stream whose creation awaits its response. Further requests wait.
pub const RELAYED_CREATIONS_MAX: usize = 16;
