//! The feature level of a cluster: what its log may hold.
//!
//! Members of two neighbouring releases form one cluster while it is upgraded, and all of them apply the
//! same log. So a new kind of entry, or a new layout, is written only at a feature level that every
//! member supports. The level itself is replicated: it starts at 1 and rises by an entry that the leader
//! proposes when all members are connected to it and have said in the handshake that they support
//! more. It never falls: a release that does not support it cannot read the log, and says so.
//! A member that has never joined holds the level for a few seconds only.
//! While a member has `--hold-upgrade` or is [unprotected](crate::Ailment::Unprotected), a level above 1
//! rises beyond that of the previous release only on an operator's request.
//!
//! | level | since then the log may hold |
//! |--:|---|
//! | 1 | puts, deletions, transactions, compactions, attributes of members, feature levels |
//! | 2 | entries of layout 2, which say on whose behalf a request was made |
//! | 3 | the same; since then its beginning may be gone, and a checkpoint stand for it |
//! | 4 | requests of the leader for a checkpoint |
//! | 5 | leases that are granted and revoked |
//! | 6 | changes of members |
//! | 7 | the same; checkpoints are taken only on request, and their digests cover the whole state |
//! | 8 | alarms |
//! | 9 | the same; costly commands are applied in slices instead of being refused |
//! | 10 | users and roles |
//! | 11 | records of the time |
//! | 12 | the same; writes without a time are noted, and the backup archive is compressed and merged |
//! | 13 | quotas of prefixes, and rates of users |
//! | 14 | the same; long values are stored outside their records, and may leave memory |
//! | 15 | steps of following another cluster, and fences |
//! | 16 | transactions with the orders of the values that they compare |
//! | 17 | steps that change the source and the relaying of a running cluster, or name its successor |
//! | 18 | the same; followers commit and read in one round trip, and suspect a silent leader |
//! | 19 | the same; data files may have compressed values |
//! | 20 | revocations, and steps that detach a cluster or list its standbys; timelines have identities |
//! | 21 | steps that record the members and the request limits of a source; the key of the members; dictionaries may have entropy tables |
//! | 22 | failovers and first revisions with a clock; small updates may exceed the quota of a prefix |

use store::CostLimits;

/// A feature level; see the module's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// The level at which every log starts.
    pub const FIRST: FeatureLevel = FeatureLevel(1);
    /// The highest level of the previous release, 0.4.0. Every peer must support it.
    pub const PREVIOUS: FeatureLevel = FeatureLevel(20);
    /// The highest level that this release supports.
    pub const LATEST: FeatureLevel = FeatureLevel(22);
    /// The lowest level of a restored cluster. Its checkpoint has a place for all restored data.
    pub(crate) const RESTORED_MIN: FeatureLevel = FeatureLevel(20);
    /// Since this level entries may have layout 2.
    pub(crate) const CALLERS: FeatureLevel = FeatureLevel(2);
    /// Since this level all members can take a checkpoint of another one, so logs may be cut.
    pub(crate) const CHECKPOINTS: FeatureLevel = FeatureLevel(3);
    /// Since this level a leader may have all members take a checkpoint.
    pub(crate) const REQUESTED_CHECKPOINTS: FeatureLevel = FeatureLevel(4);
    /// Since this level there may be leases.
    pub const LEASES: FeatureLevel = FeatureLevel(5);
    /// Since this level the members may change.
    pub const MEMBERS: FeatureLevel = FeatureLevel(6);
    /// Since this level a checkpoint is due only after a `TakeCheckpoint` entry.
    pub(crate) const ONLY_REQUESTED_CHECKPOINTS: FeatureLevel = FeatureLevel(7);
    /// Since this level there may be alarms.
    pub const ALARMS: FeatureLevel = FeatureLevel(8);
    /// Up to this level members compare digests of the store; above it, of the whole state.
    pub(crate) const LAST_WITH_STORE_DIGEST: FeatureLevel = FeatureLevel(6);
    /// Since this level only multiplied work is too costly.
    const SLICED_COMMANDS: FeatureLevel = FeatureLevel(9);
    /// Since this level a leader relays lease renewals.
    pub(crate) const RELAYED_RENEWALS: FeatureLevel = FeatureLevel(9);
    /// Since this level there may be users and roles.
    pub const AUTH: FeatureLevel = FeatureLevel(10);
    /// Since this level the leader records the time, which continuous backup needs.
    pub const TIMES: FeatureLevel = FeatureLevel(11);
    /// Since this level a new term notes the writes that have no time yet.
    pub(crate) const UNDATED_WRITES: FeatureLevel = FeatureLevel(12);
    /// Since this level the objects of the backup archive are compressed and merged.
    pub const COMPACT_ARCHIVES: FeatureLevel = FeatureLevel(12);
    /// Since this level there may be quotas of prefixes, and rates of users.
    pub const SHARING: FeatureLevel = FeatureLevel(13);
    /// Since this level long values are stored outside their records.
    pub const LONG_VALUES: FeatureLevel = FeatureLevel(14);
    /// Since this level a cluster may follow another, or be fenced.
    pub const FOLLOWING: FeatureLevel = FeatureLevel(15);
    /// Since this level entries may have the orders of values, and a manifest may lack values.
    pub const MISSING_VALUES: FeatureLevel = FeatureLevel(16);
    /// Since this level commands change the source and the relaying, and a fence may name a successor.
    pub const SWITCHOVER: FeatureLevel = FeatureLevel(17);
    /// Since this level consensus uses its [fast paths](raft::Node::use_fast_paths).
    pub const FAST_PATHS: FeatureLevel = FeatureLevel(18);
    /// Since this level the long values in a data file may be compressed.
    pub const COMPRESSED_VALUES: FeatureLevel = FeatureLevel(19);
    /// Since this level a timeline has an [identity](crate::Ancestry), and a cluster may be detached.
    pub const TIMELINES: FeatureLevel = FeatureLevel(20);
    /// Since this level checkpoints merge small data files. All members begin that together, so that
    /// their files stay equal.
    pub const MERGED_FILES: FeatureLevel = FeatureLevel(20);
    /// Since this level a standby records the members and the request limits of its source, and the
    /// members share a key.
    pub const SAFE_DEFAULTS: FeatureLevel = FeatureLevel(21);
    /// Since this level the dictionary of a data file may have entropy tables.
    pub const ENTROPY_TABLES: FeatureLevel = FeatureLevel(21);
    /// Since this level small updates may exceed the quota of a prefix.
    pub const SMALL_UPDATES: FeatureLevel = FeatureLevel(22);
    /// Since this level the entries of a failover and of a restored cluster carry a clock.
    pub const CLOCK_REVISIONS: FeatureLevel = FeatureLevel(22);

    /// Returns the limits of a command's cost at this level, given those of one step.
    pub fn cost_limits(self, one_step: CostLimits) -> CostLimits {
        let has_long_values = self >= FeatureLevel::LONG_VALUES;
        let long_value_bytes_min = one_step.long_value_bytes_min.filter(|_| has_long_values);
        let update_growth_bytes_max =
            if self >= FeatureLevel::SMALL_UPDATES { one_step.update_growth_bytes_max } else { 0 };
        let one_step = CostLimits { long_value_bytes_min, update_growth_bytes_max, ..one_step };
        match self {
            // The release of this level had no limits, and its logs must replay as it applied them.
            FeatureLevel::FIRST => one_step.unlimited(),
            level if level < FeatureLevel::SLICED_COMMANDS => one_step,
            _ => one_step.sliced(),
        }
    }
}
