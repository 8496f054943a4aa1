//! Quotas, alarms, automatic compaction, and disks that are full or hold freed data.

use bytes::Bytes;
use proto::etcdserverpb::{DeleteRangeRequest, LeaseGrantRequest};
use raft::NodeId;
use replica::{
    Alarm, AlarmCause, AlarmKind, Declared, DiskLevel, FeatureLevel, HistoryRetention, Input,
    Misfit, Proposal, Reply, RequestKind, SpaceLimits,
};
use std::time::Duration;
use wal::{Disk, MemoryDisk};
use wire::log::follow_change::Step;
use wire::log::follow_report::Finding;
use wire::log::{Attach, BeginPromotion, CopiedVersion, CopyBatch, FollowChange, FollowReport};

use crate::cluster::*;

const NO_SPACE: Reply = Reply::Alarmed(AlarmKind::NoSpace);
const QUOTA: SpaceLimits = SpaceLimits { quota_bytes: Some(100_000), ..NO_LIMITS };
const RESERVE: SpaceLimits = SpaceLimits { reserve_bytes: 128 << 10, ..NO_LIMITS };
const CHOSEN: SpaceLimits = SpaceLimits { is_quota_chosen: true, ..RESERVE };
const NO_LIMITS: SpaceLimits = SpaceLimits {
    quota_bytes: None,
    memory_bytes: None,
    cache_bytes: None,
    tombstone_bytes_max: None,
    reserve_bytes: 0,
    retention: None,
    volume_share_bytes: None,
    is_quota_chosen: false,
    keeps_all_history: false,
    is_archived: false,
};

/// Returns a cluster at the latest feature level, and its leader.
fn cluster_with(size: u64, space: SpaceLimits, checkpoint_bytes: usize) -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(size, 7);
    cluster.space = space;
    // Blocks then hold 16 KiB of long values, which suits the small disks of these tests.
    cluster.cost_limits.long_value_bytes_min = Some(32);
    cluster.checkpoint_bytes =
        cluster.alive().into_iter().map(|id| (id, checkpoint_bytes)).collect();
    let leader = cluster.restart_all();
    (cluster, leader)
}

/// Proposes a write, and waits for its reply.
fn write(cluster: &mut Cluster, at: NodeId, proposal: Proposal) -> Reply {
    let request = cluster.propose(at, proposal);
    cluster.settle();
    while cluster.reply(request).is_none() {
        cluster.tick(1);
    }
    cluster.reply(request).unwrap().clone()
}

fn is_applied(reply: &Reply) -> bool {
    matches!(reply, Reply::Applied { outcome: Ok(_), .. })
}

/// Puts keys of 3,000 bytes until one is refused for lack of space. Returns their number.
fn fill(cluster: &mut Cluster, at: NodeId) -> usize {
    for number in 0..2000 {
        let reply = write(cluster, at, put(&format!("key {number:04}"), &"v".repeat(3000)));
        if !is_applied(&reply) {
            assert_eq!(reply, NO_SPACE);
            return number;
        }
        cluster.tick(1);
    }
    panic!("no put is refused");
}

fn put_many(cluster: &mut Cluster, at: NodeId, count: usize, value: &str) {
    for number in 0..count {
        assert!(is_applied(&write(
            cluster,
            at,
            put(&format!("key {number:04}"), &value.repeat(3000))
        )));
        cluster.tick(1);
    }
}

/// Deletes the keys before this one, and compacts.
fn free_before(cluster: &mut Cluster, at: NodeId, end: &str) {
    let (key, range_end) = ("key".into(), Bytes::copy_from_slice(end.as_bytes()));
    let delete = DeleteRangeRequest { key, range_end, prev_kv: false };
    assert!(is_applied(&write(cluster, at, Proposal::new(RequestKind::DeleteRange, &delete))));
    let revision = cluster.contents(at).0;
    assert!(is_applied(&write(cluster, at, compact(revision, true))));
}

fn causes(cluster: &Cluster, at: NodeId) -> Vec<AlarmCause> {
    cluster.life(at).published.cluster.alarms.iter().map(|alarm| alarm.cause).collect()
}

fn change_alarm(cluster: &mut Cluster, at: NodeId, change: &wire::log::AlarmChange) -> Reply {
    write(cluster, at, Proposal::new(RequestKind::AlarmChange, change))
}

fn disk(cluster: &Cluster, member: NodeId) -> MemoryDisk {
    cluster.slots[&member].disk.clone()
}

fn bytes_of(disk: &MemoryDisk, suffix: &str) -> usize {
    disk.files().iter().filter(|(name, _)| name.ends_with(suffix)).map(|(_, it)| it.len()).sum()
}

#[test]
fn quota_refuses_all_puts_until_space_is_freed_and_across_restarts() {
    let (mut cluster, _) = cluster_with(3, QUOTA, 20_000);
    let follower = cluster.follower();
    assert_eq!(fill(&mut cluster, follower), 27);
    assert_eq!(causes(&cluster, follower), [AlarmCause::Quota], "active when the client hears");
    let leader = cluster.restart_all();
    cluster.tick(100);
    let grant = || Proposal::new(RequestKind::LeaseGrant, &LeaseGrantRequest { id: 1, ttl: 9 });
    for member in cluster.alive() {
        assert_eq!(write(&mut cluster, member, put("small", "")), NO_SPACE);
        assert_eq!(write(&mut cluster, member, grant()), NO_SPACE);
    }
    free_before(&mut cluster, leader, "key 0001");
    cluster.tick(5);
    assert_eq!(causes(&cluster, leader), [AlarmCause::Quota], "3 % is not enough");
    free_before(&mut cluster, leader, "key 0002");
    cluster.tick(5);
    assert!(is_applied(&write(&mut cluster, leader, put("small", ""))));
}

#[test]
fn store_above_its_quota_starts_with_an_alarm_that_a_higher_quota_clears() {
    let (mut cluster, leader) = cluster_with(1, NO_LIMITS, 20_000);
    put_many(&mut cluster, leader, 50, "v");
    for (space, expected) in [(QUOTA, &[AlarmCause::Quota][..]), (NO_LIMITS, &[])] {
        cluster.space = space;
        cluster.restart_all();
        assert_eq!(
            (&causes(&cluster, leader)[..], cluster.contents(leader).1.len()),
            (expected, 50)
        );
    }
}

#[test]
fn quota_holds_without_alarms_while_a_member_runs_an_older_release() {
    let mut cluster = Cluster::new(3, 7);
    cluster.space = QUOTA;
    cluster.supports.insert(id(3), FeatureLevel::MEMBERS);
    let leader = cluster.restart_all();
    assert_eq!((fill(&mut cluster, leader), causes(&cluster, leader)), (27, Vec::new()));
}

#[test]
fn alarm_of_a_member_that_is_down_is_cleared_and_an_operators_is_not() {
    let (mut cluster, leader) = cluster_with(3, NO_LIMITS, 20_000);
    let small = cluster.follower();
    cluster.crash(small, || true);
    cluster.space = QUOTA;
    cluster.start(small);
    cluster.connect_all();
    assert_eq!(fill(&mut cluster, leader), 28);
    let manual = Alarm::new(id(99), AlarmCause::ManualNoSpace);
    assert_eq!(
        change_alarm(&mut cluster, leader, &manual.raising()),
        Reply::AlarmChanged { was_active: false }
    );
    cluster.crash(small, || true);
    cluster.tick(100);
    assert_eq!(causes(&cluster, leader), [AlarmCause::ManualNoSpace]);
    assert_eq!(
        change_alarm(&mut cluster, leader, &manual.clearing()),
        Reply::AlarmChanged { was_active: true }
    );
    assert!(is_applied(&write(&mut cluster, leader, put("small", ""))));
}

#[test]
fn alarms_leave_with_their_member() {
    use wire::log::{MemberChange, RemoveMember, member_change::Change};
    let (mut cluster, leader) = cluster_with(3, NO_LIMITS, 20_000);
    let leaving = cluster.follower();
    for cause in [AlarmCause::ManualNoSpace, AlarmCause::ManualCorrupt] {
        change_alarm(&mut cluster, leader, &Alarm::new(leaving, cause).raising());
    }
    let change = Some(Change::Remove(RemoveMember {}));
    let remove = MemberChange { member_id: leaving.0, is_strict: false, change };
    write(&mut cluster, leader, Proposal::new(RequestKind::MemberChange, &remove));
    assert_eq!(causes(&cluster, leader), []);
}

#[test]
fn differing_digests_raise_corrupt_until_they_agree_again() {
    for (size, expected) in [(2, &[AlarmCause::Disagreement; 2][..]), (3, &[AlarmCause::Outvoted])]
    {
        let (mut cluster, leader) = cluster_with(size, NO_LIMITS, 2000);
        cluster.faulty = Some(cluster.follower());
        put_many(&mut cluster, leader, 1, "v");
        cluster.tick(5);
        assert_eq!(causes(&cluster, leader), expected);
        let reply = write(&mut cluster, leader, put("small", ""));
        assert_eq!(reply == Reply::Alarmed(AlarmKind::Corrupt), size == 2, "{reply:?}");
        cluster.faulty = None;
        cluster.restart_all();
        cluster.tick(150);
        assert_eq!(causes(&cluster, leader), []);
    }
}

#[test]
fn new_leader_continues_periodic_compaction() {
    let retention = Some(HistoryRetention::Period(100 * TICK));
    let (mut cluster, leader) = cluster_with(3, SpaceLimits { retention, ..NO_LIMITS }, 20_000);
    put_many(&mut cluster, leader, 50, "v");
    let compacted = |cluster: &Cluster| cluster.life(cluster.follower()).published.view.compacted();
    assert_eq!(compacted(&cluster), -1);
    cluster.crash(leader, || true);
    cluster.tick(75);
    assert!((2..=26).contains(&compacted(&cluster)), "{}", compacted(&cluster));
    cluster.tick(40);
    assert_eq!(compacted(&cluster), 51);
}

#[test]
fn leader_keeps_the_history_that_another_member_would() {
    let period = |ticks| Some(HistoryRetention::Period(ticks * TICK));
    let second = (Duration::from_secs(1).as_micros() / TICK.as_micros()) as u32;
    for (other, compacted_later) in [(period(4 * second), 11), (None, -1)] {
        let limits = SpaceLimits { retention: period(second), ..NO_LIMITS };
        let (mut cluster, leader) = cluster_with(3, limits, 20_000);
        let declared =
            Declared { compaction: HistoryRetention::code(other), ..Declared::default() };
        cluster.connect_all();
        cluster.round(cluster.follower(), vec![Input::Declared(declared)]);
        put_many(&mut cluster, leader, 10, "v");
        for compacted in [-1, compacted_later] {
            cluster.tick(3 * second);
            assert_eq!(cluster.life(leader).published.view.compacted(), compacted);
        }
    }
}

#[test]
fn longer_retention_of_another_member_fills_no_store() {
    let retention = Some(HistoryRetention::Period(10 * TICK));
    let (mut cluster, leader) = cluster_with(3, SpaceLimits { retention, ..QUOTA }, 20_000);
    let hour = Some(HistoryRetention::Period(Duration::from_secs(3600)));
    let declared = Declared { compaction: HistoryRetention::code(hour), ..Declared::default() };
    cluster.connect_all();
    cluster.round(cluster.follower(), vec![Input::Declared(declared)]);
    for _ in 0..30 {
        cluster.tick(15);
        cluster.put(leader, "key", &"v".repeat(5000));
        cluster.settle();
    }
    assert_eq!(cluster.life(leader).published.view.revision().0, 31);
    free_before(&mut cluster, leader, "key~");
    assert_history_stays_up_to_half_of_the_quota(&mut cluster, leader);
}

/// Overwrites a key with short values until the store has this size or is compacted, and then lets
/// 11 s pass. Returns the size at that time.
fn size_after_overwrites(cluster: &mut Cluster, at: NodeId, bytes: u64) -> u64 {
    let compacted = |cluster: &Cluster| cluster.life(at).published.view.compacted();
    let before = compacted(cluster);
    while cluster.life(at).published.view.size() < bytes && compacted(cluster) == before {
        assert!(is_applied(&write(cluster, at, put("key", &"v".repeat(30)))));
    }
    cluster.tick(Duration::from_secs(11).div_duration_f64(TICK) as u32);
    cluster.life(at).published.view.size()
}

#[test]
fn history_is_fitted_into_the_memory_quota() {
    let limits = SpaceLimits { memory_bytes: Some(100_000), ..NO_LIMITS };
    let (mut cluster, leader) = cluster_with(1, limits, 20_000);
    assert!(size_after_overwrites(&mut cluster, leader, 85_000) >= 85_000);
    let size = size_after_overwrites(&mut cluster, leader, 95_000);
    assert!((79_000..80_100).contains(&size), "{size}");
}

#[test]
fn memory_that_is_kept_for_tombstones_counts_when_the_history_is_fitted() {
    for (tombstone_bytes_max, is_compacted) in [(None, false), (Some(0), true)] {
        let limits = SpaceLimits { memory_bytes: Some(100_000), tombstone_bytes_max, ..NO_LIMITS };
        let (mut cluster, leader) = cluster_with(1, limits, 20_000);
        for number in 0..25 {
            assert!(is_applied(&write(&mut cluster, leader, put(&format!("{number:01000}"), ""))));
        }
        assert_eq!(size_after_overwrites(&mut cluster, leader, 70_000) < 70_000, is_compacted);
    }
}

#[test]
fn history_is_fitted_into_the_quota_of_a_voter_that_is_down() {
    let (mut cluster, leader) = cluster_with(3, NO_LIMITS, 20_000);
    let small = cluster.follower();
    cluster.crash(small, || true);
    cluster.space = QUOTA;
    cluster.start(small);
    cluster.connect_all();
    cluster.crash(small, || true);
    cluster.tick(100);
    let size = size_after_overwrites(&mut cluster, leader, 95_000);
    assert!((79_000..80_100).contains(&size), "{size}");
}

/// Restarts a follower with other limits, and returns it.
fn restart_follower_with(cluster: &mut Cluster, space: SpaceLimits) -> NodeId {
    let follower = cluster.follower();
    cluster.crash(follower, || true);
    cluster.space = space;
    cluster.start(follower);
    cluster.connect_all();
    follower
}

#[test]
fn retention_of_0_at_one_voter_keeps_all_history_also_while_it_restarts_or_is_down() {
    for retention in [None, Some(HistoryRetention::Period(10 * TICK))] {
        let (mut cluster, leader) = cluster_with(3, SpaceLimits { retention, ..QUOTA }, 20_000);
        let keeping = SpaceLimits { keeps_all_history: true, ..QUOTA };
        restart_follower_with(&mut cluster, keeping);
        assert!(size_after_overwrites(&mut cluster, leader, 95_000) >= 95_000);
        let keeper = restart_follower_with(&mut cluster, keeping);
        cluster.crash(keeper, || true);
        cluster.tick(100);
        assert_eq!(cluster.life(leader).published.view.compacted(), -1);
        cluster.space = SpaceLimits { retention, ..QUOTA };
        cluster.start(keeper);
        cluster.connect_all();
        assert!(cluster.life(leader).published.view.compacted() > 0);
    }
}

#[test]
fn history_fits_into_the_smallest_volume_without_an_alarm_unless_a_flag_sets_the_quota() {
    for (is_quota_chosen, live_keys, expected) in
        [(false, 0, 79_000..80_100), (false, 40, 150_000..151_000), (true, 0, 150_000..151_000)]
    {
        let (mut cluster, leader) = cluster_with(3, NO_LIMITS, 20_000);
        let volume_share_bytes = Some(100_000);
        restart_follower_with(
            &mut cluster,
            SpaceLimits { volume_share_bytes, is_quota_chosen, ..NO_LIMITS },
        );
        put_many(&mut cluster, leader, live_keys, "v");
        let size = size_after_overwrites(&mut cluster, leader, 150_000);
        assert!(expected.contains(&size) && cluster.alarmed.is_empty(), "{size}");
    }
}

#[test]
fn long_put_gets_the_space_of_old_history_and_otherwise_stops_no_other_put() {
    let long = || put("long", &"v".repeat(30_000));
    let (mut cluster, leader) = cluster_with(1, QUOTA, 20_000);
    size_after_overwrites(&mut cluster, leader, 72_000);
    assert_eq!(write(&mut cluster, leader, long()), NO_SPACE);
    cluster.tick(5);
    assert!(is_applied(&write(&mut cluster, leader, long())));

    let (mut cluster, leader) = cluster_with(1, QUOTA, 20_000);
    put_many(&mut cluster, leader, 20, "v");
    assert_eq!(write(&mut cluster, leader, long()), NO_SPACE);
    assert!(
        is_applied(&write(&mut cluster, leader, put("small", ""))) && cluster.alarmed.is_empty()
    );
}

#[test]
fn tombstones_beyond_the_quota_cost_no_history_until_a_put_needs_their_space() {
    let (mut cluster, _) = cluster_with(3, QUOTA, 1 << 20);
    for number in 0..50 {
        let at = cluster.follower();
        assert!(is_applied(&write(&mut cluster, at, put(&format!("key {number:01000}"), ""))));
    }
    let all = DeleteRangeRequest { key: "key".into(), range_end: "kez".into(), prev_kv: false };
    let at = cluster.follower();
    write(&mut cluster, at, Proposal::new(RequestKind::DeleteRange, &all));
    cluster.tick(120);
    let leader = cluster.restart_all();
    cluster.tick(120);
    let view = &cluster.life(leader).published.view;
    assert!(view.size() > 100_000 && view.compacted() == -1 && cluster.alarmed.is_empty());
    assert_eq!(write(&mut cluster, leader, put("small", "")), NO_SPACE);
    cluster.tick(5);
    assert!(is_applied(&write(&mut cluster, leader, put("small", ""))));
}

#[test]
fn only_puts_wait_while_compacted_history_fills_the_store() {
    let (mut cluster, leader) = cluster_with(1, QUOTA, 1 << 20);
    cluster.budget.sweep_bytes = 1;
    cluster.restart_all();
    for number in 0..400 {
        assert!(is_applied(&write(&mut cluster, leader, put(&format!("key {number:0100}"), ""))));
    }
    let all = DeleteRangeRequest { key: "key".into(), range_end: "kez".into(), prev_kv: false };
    let delete = || Proposal::new(RequestKind::DeleteRange, &all);
    write(&mut cluster, leader, delete());
    let revision = cluster.contents(leader).0;
    write(&mut cluster, leader, compact(revision, false));
    assert!(is_applied(&write(&mut cluster, leader, delete())));
    let waiting = cluster.put(leader, "small", "");
    assert!(cluster.life(leader).published.view.size() > 100_000);
    while cluster.reply(waiting).is_none() {
        cluster.round(leader, Vec::new());
        cluster.settle();
    }
    assert!(is_applied(cluster.reply(waiting).unwrap()) && cluster.alarmed.is_empty());
}

#[test]
fn drained_store_accepts_puts_after_ten_seconds() {
    let (mut cluster, leader) = cluster_with(3, QUOTA, 20_000);
    fill(&mut cluster, leader);
    let all = DeleteRangeRequest { key: "key".into(), range_end: "kez".into(), prev_kv: false };
    write(&mut cluster, leader, Proposal::new(RequestKind::DeleteRange, &all));
    for (ticks, is_accepted) in [(99, false), (6, true)] {
        cluster.tick(ticks);
        assert_eq!(is_applied(&write(&mut cluster, leader, put("small", ""))), is_accepted);
    }
}

#[test]
fn small_updates_pass_a_full_prefix_quota_only_from_their_feature_level_on() {
    for (level, is_accepted) in [(FeatureLevel::SAFE_DEFAULTS, false), (FeatureLevel::LATEST, true)]
    {
        let mut cluster = Cluster::new(3, 7);
        cluster.supports.insert(id(3), level);
        let leader = cluster.restart_all();
        let quota = wire::log::SetQuota { prefix: "key".into(), keys: 0, bytes: 3008 };
        write(&mut cluster, leader, Proposal::new(RequestKind::SetQuota, &quota));
        put_many(&mut cluster, leader, 1, "v");
        let reply = write(&mut cluster, leader, put("key 0000", &"v".repeat(3100)));
        assert_eq!(is_applied(&reply), is_accepted);
    }
}

#[test]
fn history_is_fitted_with_the_long_ticks_of_a_raised_heartbeat_interval() {
    let (mut cluster, leader) = cluster_with(1, QUOTA, 20_000);
    cluster.configured_tick = Duration::from_secs(1);
    cluster.restart_all();
    let size = size_after_overwrites(&mut cluster, leader, 95_000);
    assert!((79_000..80_100).contains(&size), "{size}");
}

#[test]
fn history_that_waits_for_its_sweep_causes_no_further_compaction() {
    let (mut cluster, leader) = cluster_with(1, QUOTA, 20_000);
    cluster.budget.sweep_bytes = 1;
    cluster.restart_all();
    let view = |cluster: &Cluster| cluster.life(leader).published.view.clone();
    while view(&cluster).size() < 95_000 {
        assert!(is_applied(&write(&mut cluster, leader, put("key", &"v".repeat(30)))));
    }
    let mut sweeping_ticks = 0;
    for _ in 0..300 {
        let was_sweeping = cluster.life(leader).replica.is_sweeping();
        let before = view(&cluster).compacted();
        cluster.tick(1);
        assert!(!was_sweeping || view(&cluster).compacted() == before, "{before}");
        sweeping_ticks += u32::from(was_sweeping);
    }
    assert!(sweeping_ticks > 10, "{sweeping_ticks}");
}

fn apply_step(cluster: &mut Cluster, at: NodeId, step: Step) {
    let kind = replica::Following::kind_of(&step);
    write(cluster, at, Proposal::new(kind, &FollowChange { step: Some(step) }));
}

/// Returns a standby in its session 1 whose history fills over nine tenths of its quota, and its leader.
fn standby_with_much_history() -> (Cluster, NodeId) {
    let (mut cluster, leader) = cluster_with(1, QUOTA, 1 << 20);
    let attach = Attach { source: 1, revision: 0, first_attempt: 1 };
    apply_step(&mut cluster, leader, Step::Attach(attach));
    while cluster.life(leader).published.view.size() < 91_000 {
        let version = cluster.contents(leader).0;
        let versions = vec![CopiedVersion {
            key: "key".into(),
            value: "v".repeat(3000).into(),
            create_revision: 2,
            mod_revision: version + 1,
            version,
            ..CopiedVersion::default()
        }];
        let batch = CopyBatch { session: 1, versions, is_last: true, ..CopyBatch::default() };
        apply_step(&mut cluster, leader, Step::Copy(batch));
        assert_eq!(cluster.contents(leader).0, version + 1);
    }
    (cluster, leader)
}

#[test]
fn standby_fits_its_history_only_while_it_follows_with_a_whole_copy() {
    let finding = Some(Finding::Difference("a key differs".to_owned()));
    for (step, is_compacted) in [
        (Step::Relay(false), true),
        (Step::Copy(CopyBatch { session: 1, is_last: false, ..CopyBatch::default() }), false),
        (Step::Stop(true), false),
        (Step::Report(FollowReport { session: 1, finding }), false),
        (Step::Begin(BeginPromotion { attempt: 1, user_changes: 0 }), false),
    ] {
        let (mut cluster, leader) = standby_with_much_history();
        apply_step(&mut cluster, leader, step.clone());
        let last = cluster.status(leader).last;
        cluster.tick(150);
        assert_eq!(cluster.life(leader).published.view.compacted() > 0, is_compacted, "{step:?}");
        // A compaction that is void would be proposed again at each tick, and fill the log.
        assert_eq!(cluster.status(leader).last > last, is_compacted, "{step:?}");
    }
}

#[test]
fn compaction_by_revision_hurries_only_from_half_of_the_quota() {
    let retention = Some(HistoryRetention::Revisions(5));
    let (mut cluster, leader) = cluster_with(1, SpaceLimits { retention, ..QUOTA }, 20_000);
    assert_history_stays_up_to_half_of_the_quota(&mut cluster, leader);
}

fn assert_history_stays_up_to_half_of_the_quota(cluster: &mut Cluster, leader: NodeId) {
    assert!(size_after_overwrites(cluster, leader, 48_000) >= 48_000);
    let size = size_after_overwrites(cluster, leader, 55_000);
    assert!(size < 48_000, "{size}");
}

#[test]
fn compaction_frees_the_disk_without_further_writes() {
    let (mut cluster, leader) = cluster_with(3, NO_LIMITS, 50_000);
    put_many(&mut cluster, leader, 100, "v");
    assert!(bytes_of(&disk(&cluster, leader), ".data") > 250_000);
    free_before(&mut cluster, leader, "key 0099");
    cluster.tick(100);
    for member in cluster.alive() {
        let disk = disk(&cluster, member);
        let (data, log) = (bytes_of(&disk, ".data"), bytes_of(&disk, ".wal"));
        assert!(data < 30_000 && log <= 32 << 10, "{data} bytes of data, {log} of log");
    }
    let checkpoints = cluster.digests.len();
    cluster.tick(200);
    assert_eq!(cluster.digests.len(), checkpoints, "an idle cluster writes no more");
}

#[test]
fn defragmenting_needs_no_quorum_and_leaves_one_checkpoint_and_one_segment() {
    let (mut cluster, leader) = cluster_with(3, NO_LIMITS, 50_000);
    put_many(&mut cluster, leader, 45, "v");
    let member = cluster.follower();
    cluster.isolate(member);
    let request = cluster.request();
    cluster.round(member, vec![Input::Defragment { request }]);
    cluster.settle();
    assert_eq!(cluster.reply(request), Some(&Reply::Defragmented));
    let names = disk(&cluster, member).names().unwrap();
    let count = |suffix| names.iter().filter(|name| name.ends_with(suffix)).count();
    assert_eq!((count(".checkpoint"), count(".wal")), (1, 1));
    cluster.crash(member, || false);
    cluster.start(member);
    assert_eq!(cluster.contents(member), cluster.contents(leader));
}

#[test]
fn defragmenting_leader_keeps_entries_for_a_peer_that_is_just_behind() {
    let (mut cluster, leader) = cluster_with(3, NO_LIMITS, 1 << 20);
    put_many(&mut cluster, leader, 45, "v");
    let slow = cluster.follower();
    cluster.isolate(slow);
    assert!(is_applied(&write(&mut cluster, leader, put("last", ""))));
    let request = cluster.request();
    cluster.round(leader, vec![Input::Defragment { request }]);
    cluster.settle();
    assert_eq!(cluster.reply(request), Some(&Reply::Defragmented));
    cluster.cut.clear();
    cluster.connect_all();
    cluster.tick(10);
    assert_eq!(cluster.contents(slow).0, cluster.contents(leader).0);
    assert_eq!(bytes_of(&disk(&cluster, slow), ".checkpoint"), 0, "it was sent entries");
}

#[test]
fn full_leader_keeps_its_checkpoint_for_a_while_if_a_peer_is_fetching_it() {
    let space = SpaceLimits { reserve_bytes: 16 << 20, ..NO_LIMITS };
    let (mut cluster, leader) = cluster_with(3, space, 4 << 20);
    let behind = cluster.follower();
    cluster.crash(behind, || true);
    let full = wal::Space { free_bytes: 0, spare_bytes: 0, reserved_bytes: 16 << 20 };
    cluster.reported_space.insert(leader, full);
    cluster.tick(100);
    let is_replaced_within = |cluster: &mut Cluster, ticks| {
        let before = cluster.digests.len();
        let delete = DeleteRangeRequest { key: "key".into(), ..Default::default() };
        let reply = write(cluster, leader, Proposal::new(RequestKind::DeleteRange, &delete));
        assert!(is_applied(&reply));
        cluster.tick(ticks);
        cluster.digests.len() > before
    };
    assert!(is_replaced_within(&mut cluster, 50));

    cluster.loses = |message| matches!(message, replica::PeerMessage::ChunkRequest(_));
    cluster.start(behind);
    cluster.connect_all();
    cluster.tick(20);
    assert!(!is_replaced_within(&mut cluster, 50));
    assert!(is_replaced_within(&mut cluster, 500), "a stuck peer holds no space for ever");
}

#[test]
fn idle_leader_frees_what_a_peer_has_held_during_its_last_attempt() {
    // The peer holds only log, or also files if a failed write is repeated. Without an entry, those are
    // of a checkpoint with the same index.
    for (has_entry, fails_once) in [(true, false), (true, true), (false, true)] {
        let space = SpaceLimits { reserve_bytes: 16 << 20, ..NO_LIMITS };
        let (mut cluster, leader) = cluster_with(3, space, 100_000);
        let behind = cluster.follower();
        cluster.crash(behind, || true);
        put_many(&mut cluster, leader, 130, "v");
        cluster.loses = |message| matches!(message, replica::PeerMessage::ChunkRequest(_));
        cluster.start(behind);
        cluster.connect_all();
        cluster.tick(20);
        let full = wal::Space { free_bytes: 0, spare_bytes: 0, reserved_bytes: 16 << 20 };
        cluster.reported_space.insert(leader, full);
        cluster.tick(600);

        cluster.hung = Some(Vec::new());
        if has_entry {
            let delete = DeleteRangeRequest { key: "key 0000".into(), ..Default::default() };
            write(&mut cluster, leader, Proposal::new(RequestKind::DeleteRange, &delete));
        } else {
            let request = cluster.request();
            cluster.round(leader, vec![Input::Defragment { request }]);
        }
        let is_reclaim = |work: &_| matches!(work, replica::CheckpointWork::Reclaim(..));
        while !cluster.hung.iter().flatten().any(is_reclaim) {
            cluster.tick(1);
        }
        // The next offer renews the peer's hold.
        cluster.tick(8);
        let request = cluster.hung.take().unwrap().into_iter().find(is_reclaim).unwrap();
        let life = cluster.slots.get_mut(&leader).unwrap().life.as_mut().unwrap();
        let event = if fails_once {
            replica::CheckpointEvent::Failed(std::io::ErrorKind::StorageFull)
        } else {
            life.checkpoints.carry_out(request, &mut |_| Ok(true)).unwrap().unwrap()
        };
        cluster.round(leader, vec![Input::Checkpoints(event)]);
        cluster.crash(behind, || true);

        let is_retried = |cluster: &mut Cluster| {
            cluster.digests.clear();
            cluster.tick(100);
            !cluster.digests.is_empty()
        };
        assert!(is_retried(&mut cluster), "{has_entry}, {fails_once}");
        assert!(!is_retried(&mut cluster), "nothing is left to free");
    }
}

#[test]
fn restarts_do_not_postpone_checkpoints() {
    let (mut cluster, leader) = cluster_with(1, NO_LIMITS, 300_000);
    for _ in 0..20 {
        (0..10).for_each(|_| drop(write(&mut cluster, leader, put("key", "v"))));
        cluster.restart_all();
    }
    assert!(bytes_of(&disk(&cluster, leader), ".wal") < 500_000);
}

#[test]
fn disks_that_fill_refuse_puts_and_recover_by_deletes() {
    for size in [1, 3] {
        let (mut cluster, leader) = cluster_with(size, RESERVE, 1 << 20);
        cluster
            .alive()
            .iter()
            .for_each(|member| disk(&cluster, *member).set_capacity(Some(1 << 20)));
        let keys = fill(&mut cluster, leader);
        assert!(keys > 150, "only {keys} keys fit");
        let leader = cluster.restart_all();
        assert!(causes(&cluster, leader).contains(&AlarmCause::Disk));
        assert_eq!(write(&mut cluster, leader, put("small", "")), NO_SPACE);
        free_before(&mut cluster, leader, "key 0100");
        cluster.tick(50);
        assert_eq!(causes(&cluster, leader), []);
        assert!(is_applied(&write(&mut cluster, leader, put("small", ""))));
        assert_eq!(cluster.contents(leader).1.len(), keys - 99);
    }
}

#[test]
fn history_that_fills_a_disk_before_the_quota_is_compacted_unless_other_files_fill_it() {
    for (volume_share, is_compacted) in [(200_000, true), (2_000_000, false)] {
        let space = SpaceLimits { volume_share_bytes: Some(volume_share), ..CHOSEN };
        let (mut cluster, leader) = cluster_with(1, space, 1 << 20);
        disk(&cluster, leader).set_capacity(Some(1 << 20));
        for _ in 0..400 {
            write(&mut cluster, leader, put("key", &"v".repeat(3000)));
            cluster.tick(1);
        }
        cluster.tick(3000);
        let compacted = cluster.life(leader).published.view.compacted();
        let is_accepted = is_applied(&write(&mut cluster, leader, put("key", "")));
        assert_eq!((compacted > 0, is_accepted), (is_compacted, is_compacted));
    }
}

#[test]
fn history_is_fitted_into_the_smaller_volume_of_a_follower() {
    assert_fitted_for_follower(2_000_000, Some(200_000));
}

#[test]
fn leaders_volume_counts_for_a_full_follower_that_reports_none() {
    assert_fitted_for_follower(200_000, None);
}

fn assert_fitted_for_follower(leaders_share: u64, followers_share: Option<u64>) {
    let volume = |volume_share_bytes| SpaceLimits { volume_share_bytes, ..CHOSEN };
    let (mut cluster, leader) = cluster_with(3, volume(Some(leaders_share)), 1 << 20);
    let follower = cluster.follower();
    cluster.crash(follower, || true);
    cluster.space = volume(followers_share);
    cluster.start(follower);
    cluster.connect_all();
    disk(&cluster, follower).set_capacity(Some(1 << 20));
    for _ in 0..400 {
        write(&mut cluster, leader, put("key", &"v".repeat(3000)));
        cluster.tick(1);
    }
    cluster.tick(3000);
    assert_eq!(cluster.leader(), Some(leader));
    assert!(cluster.life(leader).published.view.compacted() > 0);
    assert!(is_applied(&write(&mut cluster, leader, put("key", ""))));
}

#[test]
fn member_keeps_log_space_for_restarts_when_another_program_takes_all_that_is_freed() {
    let (mut cluster, leader) =
        cluster_with(1, SpaceLimits { reserve_bytes: 1 << 20, ..NO_LIMITS }, 1 << 20);
    let disk = disk(&cluster, leader);
    let delete = DeleteRangeRequest { key: "key".into(), ..DeleteRangeRequest::default() };
    let mut deletes = 0;
    loop {
        disk.set_capacity(Some(disk.len()));
        cluster.tick(1);
        if !is_applied(&write(
            &mut cluster,
            leader,
            Proposal::new(RequestKind::DeleteRange, &delete),
        )) {
            break;
        }
        deletes += 1;
        assert!(deletes < 1000, "the disk never runs out");
    }
    assert!(deletes > 0 && cluster.life(leader).published.disk == DiskLevel::Exhausted);
    cluster.restart_all();
    let read = cluster.read(leader);
    cluster.settle();
    assert_eq!(cluster.reply(read), Some(&Reply::Readable));
}

#[test]
fn long_keys_leave_memory_for_their_tombstones() {
    let space = SpaceLimits { tombstone_bytes_max: Some(30_000), ..QUOTA };
    let (mut cluster, leader) = cluster_with(1, space, 20_000);
    let long = |number| put(&format!("key {number:01000}"), "");
    let keys =
        (0..200).take_while(|number| is_applied(&write(&mut cluster, leader, long(*number))));
    assert!((50..200).contains(&keys.count()));
    let all = DeleteRangeRequest { key: "key".into(), range_end: "kez".into(), prev_kv: false };
    assert!(is_applied(&write(
        &mut cluster,
        leader,
        Proposal::new(RequestKind::DeleteRange, &all)
    )));
    assert!(cluster.life(leader).published.view.memory() < 133_000);
    free_before(&mut cluster, leader, "kez");
    cluster.tick(5);
    assert!(is_applied(&write(&mut cluster, leader, long(0))));
}

#[test]
fn alarm_clears_under_a_much_lower_quota() {
    let quota = |bytes| SpaceLimits { quota_bytes: Some(bytes), ..NO_LIMITS };
    let (mut cluster, leader) = cluster_with(1, quota(1_000_000), 200_000);
    fill(&mut cluster, leader);
    cluster.space = quota(40_000);
    cluster.restart_all();
    free_before(&mut cluster, leader, "kez");
    cluster.tick(5);
    assert_eq!(causes(&cluster, leader), []);
}

#[test]
fn disk_stays_full_while_a_checkpoint_that_cannot_fit_is_retried() {
    let (mut cluster, leader) = cluster_with(1, RESERVE, 4 << 20);
    put_many(&mut cluster, leader, 200, "v");
    let disk = disk(&cluster, leader);
    assert!(wal::release_reserve(&disk), "it would have room for the checkpoint");
    disk.set_capacity(Some(disk.len() + (128 << 10) + 300_000));
    cluster.tick(50);
    assert_eq!(causes(&cluster, leader), [AlarmCause::Disk]);
    cluster.hung = Some(Vec::new());
    cluster.tick(50);
    assert!(cluster.hung.as_ref().is_some_and(|work| !work.is_empty()), "it retries");
    assert_eq!(cluster.life(leader).published.disk, DiskLevel::Full);
    assert_eq!(causes(&cluster, leader), [AlarmCause::Disk]);
}

#[test]
fn deletes_free_the_disk_although_another_program_has_long_taken_all_free_space() {
    assert_deletes_free_a_full_disk(0);
}

#[test]
fn deletes_free_a_full_disk_that_refuses_files_long_before_its_free_space_ends() {
    assert_deletes_free_a_full_disk(470 << 10);
}

#[test]
fn deletes_free_a_disk_that_filled_at_once_while_only_the_log_had_many_values() {
    for is_restarted in [false, true] {
        let (mut cluster, leader) = cluster_with(1, RESERVE, 4 << 20);
        put_many(&mut cluster, leader, 400, "v");
        let request = cluster.request();
        cluster.round(leader, vec![Input::Defragment { request }]);
        cluster.tick(5);
        assert_eq!(cluster.reply(request), Some(&Reply::Defragmented));
        let disk = disk(&cluster, leader);
        assert_eq!(bytes_of(&disk, ".reserve"), 128 << 10);
        for number in 0..100 {
            let fresh = put(&format!("new {number}"), &"w".repeat(3000));
            assert!(is_applied(&write(&mut cluster, leader, fresh)));
            cluster.tick(1);
        }
        disk.set_capacity(Some(disk.len()));
        if is_restarted {
            cluster.restart_all();
        }
        cluster.tick(50);
        disk.set_capacity(Some(disk.len()));
        cluster.tick(50);
        assert_eq!(causes(&cluster, leader), [AlarmCause::Disk]);
        free_before(&mut cluster, leader, "kez");
        cluster.tick(50);
        assert!(is_applied(&write(&mut cluster, leader, put("small", ""))));
        assert_eq!(bytes_of(&disk, ".reserve"), 128 << 10);
    }
}

fn assert_deletes_free_a_full_disk(headroom: u64) {
    let space = SpaceLimits { reserve_bytes: (2 << 20) + 30 * headroom, ..NO_LIMITS };
    let (mut cluster, leader) = cluster_with(1, space, 100_000);
    put_many(&mut cluster, leader, 200, "v");
    let disk = disk(&cluster, leader);
    disk.set_headroom(headroom);
    for end in ["key 0001", "key 0002", "key 0003", "key 0004", "key 0005", "kez"] {
        disk.set_capacity(Some(disk.len()));
        free_before(&mut cluster, leader, end);
        for _ in 0..50 {
            disk.set_capacity(Some(disk.len()));
            cluster.tick(1);
        }
    }
    assert!(bytes_of(&disk, ".data") < 50_000, "the values took 600 kB");
    assert!(bytes_of(&disk, ".reserve") > 1 << 20);
}

#[test]
fn leader_with_an_exhausted_disk_transfers_leadership_unless_all_disks_are_full() {
    for are_all_full in [false, true] {
        let (mut cluster, leader) = cluster_with(3, RESERVE, 1 << 20);
        let full = if are_all_full { cluster.alive() } else { vec![leader] };
        let term = cluster.status(leader).term;
        // The last of the space is kept for alarms and elections, so the log is not blocked.
        let space = wal::Space { free_bytes: 0, spare_bytes: 0, reserved_bytes: 0 };
        cluster.reported_space = full.iter().map(|member| (*member, space)).collect();
        cluster.tick(150);
        assert_eq!(cluster.leader() == Some(leader), are_all_full);
        assert_eq!(cluster.status(leader).term.0, term.0 + u64::from(!are_all_full));
        assert_eq!(causes(&cluster, leader), vec![AlarmCause::Disk; full.len()]);
    }
}

#[test]
fn only_its_own_full_disk_keeps_a_member_from_leading_by_its_priority() {
    for (is_own, cause, leads) in [
        (true, AlarmCause::Disk, false),
        (false, AlarmCause::Disk, true),
        (true, AlarmCause::ManualNoSpace, true),
    ] {
        let space = SpaceLimits { reserve_bytes: 16 << 20, ..NO_LIMITS };
        let (mut cluster, leader) = cluster_with(3, space, 4 << 20);
        let preferred = cluster.follower();
        let other = cluster.alive().into_iter().find(|it| ![leader, preferred].contains(it));
        let alarmed = if is_own { preferred } else { other.unwrap() };
        if cause == AlarmCause::Disk {
            let full = wal::Space { free_bytes: 0, spare_bytes: 0, reserved_bytes: 16 << 20 };
            cluster.reported_space.insert(alarmed, full);
        } else {
            change_alarm(&mut cluster, leader, &Alarm::new(alarmed, cause).raising());
        }
        cluster.tick(100);
        cluster.priorities.insert(preferred, 200);
        cluster.crash(preferred, || true);
        cluster.start(preferred);
        cluster.connect_all();
        cluster.tick(300);
        assert_eq!(causes(&cluster, leader), [cause]);
        assert_eq!(cluster.leader() == Some(preferred), leads, "{is_own}, {cause:?}");
    }
}

/// Returns a stopped member whose keys were all overwritten since, and the leader.
fn cluster_with_obsolete_member() -> (Cluster, NodeId, NodeId) {
    let (mut cluster, leader) = cluster_with(3, NO_LIMITS, 30_000);
    put_many(&mut cluster, leader, 100, "o");
    let behind = cluster.follower();
    cluster.crash(behind, || true);
    put_many(&mut cluster, leader, 100, "n");
    let revision = cluster.contents(leader).0;
    write(&mut cluster, leader, compact(revision, true));
    cluster.tick(100);
    (cluster, behind, leader)
}

#[test]
fn member_that_catches_up_drops_its_obsolete_checkpoint_if_that_is_enough() {
    let (mut cluster, behind, leader) = cluster_with_obsolete_member();
    let disk = disk(&cluster, behind);
    disk.set_capacity(Some(disk.len() + 100_000));
    cluster.start(behind);
    cluster.connect_all();
    cluster.tick(100);
    assert_eq!(cluster.misfits, [Misfit::DiskBeforeCut]);
    assert_eq!(cluster.contents(behind), cluster.contents(leader));
    assert!(disk.open("OBSOLETE").is_err());
}

#[test]
fn member_that_catches_up_uses_the_reserve_for_its_own_next_checkpoint() {
    let (mut cluster, leader) = cluster_with(3, RESERVE, 4 << 20);
    put_many(&mut cluster, leader, 100, "o");
    let behind = cluster.follower();
    cluster.isolate(behind);
    put_many(&mut cluster, leader, 500, "n");
    cluster.tick(100);
    let request = cluster.request();
    cluster.round(leader, vec![Input::Defragment { request }]);
    cluster.tick(100);
    let needed = bytes_of(&disk(&cluster, leader), ".data") as u64;
    let disk = disk(&cluster, behind);
    assert!(bytes_of(&disk, ".reserve") > 500_000);
    disk.set_capacity(Some(disk.len() + needed - 100_000));
    cluster.cut.clear();
    cluster.tick(100);
    assert_eq!(cluster.misfits, [Misfit::DiskBeforeCut]);
    assert_eq!(cluster.contents(behind), cluster.contents(leader));
}

#[test]
fn member_that_stops_without_its_obsolete_checkpoint_catches_up_later() {
    let (mut cluster, behind, leader) = cluster_with_obsolete_member();
    let disk = disk(&cluster, behind);
    disk.set_capacity(Some(disk.len() + 100_000));
    cluster.loses =
        |it| matches!(it, replica::PeerMessage::Chunk(chunk) if chunk.id.file.is_some());
    cluster.start(behind);
    cluster.connect_all();
    cluster.tick(100);
    assert!(disk.open("OBSOLETE").is_ok() && bytes_of(&disk, ".data") == 0);
    cluster.crash(behind, || false);
    cluster.loses = |_| false;
    cluster.start(behind);
    cluster.connect_all();
    cluster.tick(100);
    assert_eq!(cluster.contents(behind), cluster.contents(leader));
}

#[test]
fn member_whose_disk_is_too_small_keeps_its_data_and_says_what_it_lacks() {
    let (mut cluster, behind, leader) = cluster_with_obsolete_member();
    (100..200).for_each(|key| {
        drop(write(&mut cluster, leader, put(&format!("{key}"), &"m".repeat(3000))))
    });
    let disk = disk(&cluster, behind);
    disk.set_capacity(Some(disk.len()));
    cluster.start(behind);
    cluster.connect_all();
    cluster.tick(100);
    let Some(&Misfit::Disk { lacking }) = cluster.misfits.last() else {
        panic!("{:?}", cluster.misfits)
    };
    assert!(bytes_of(&disk, ".data") > 250_000);
    disk.set_capacity(Some(disk.len() + disk.free_bytes() + lacking));
    cluster.tick(100);
    assert_eq!(cluster.contents(behind), cluster.contents(leader));
}

#[test]
fn checkpoint_that_exceeds_the_memory_is_not_received_or_needs_a_restart() {
    for (percent, is_stored) in [(90, false), (130, true)] {
        let (mut cluster, behind, leader) = cluster_with_obsolete_member();
        let store_bytes_max = cluster.life(leader).published.view.memory() * percent / 100;
        cluster.start(behind);
        let life = cluster.slots.get_mut(&behind).unwrap().life.as_mut().unwrap();
        life.checkpoints.limit_memory(store_bytes_max);
        cluster.connect_all();
        cluster.tick(100);
        assert_eq!(cluster.misfits[0] == Misfit::MemoryForBoth, is_stored, "{:?}", cluster.misfits);
        cluster.crash(behind, || false);
        cluster.start(behind);
        assert_eq!(cluster.contents(behind) == cluster.contents(leader), is_stored);
    }
}

#[test]
fn concurrent_writes_stay_within_the_quota_whether_they_send_or_keep_their_values() {
    for (ignore_value, members) in [(true, 1), (false, 1), (true, 3)] {
        let (mut cluster, leader) = cluster_with(3, QUOTA, usize::MAX);
        let value = "v".repeat(5000);
        assert!(is_applied(&write(&mut cluster, leader, put("key", "short"))));
        // No member has applied this yet when it judges the others.
        cluster.propose(leader, put("key", &value));
        let value = if ignore_value { Bytes::new() } else { value.into() };
        let request = proto::etcdserverpb::PutRequest {
            key: "key".into(),
            value,
            ignore_value,
            ..Default::default()
        };
        let requests = Vec::from_iter((0..90).map(|nth| {
            cluster.propose(id(1 + nth % members), Proposal::new(RequestKind::Put, &request))
        }));
        cluster.tick(5);
        let size = cluster.life(leader).published.view.size();
        assert!((90_000..100_000 + (members - 1) * 5300).contains(&size), "{size}");
        let mut replies = requests.iter().map(|it| cluster.reply(*it).unwrap());
        assert!(replies.all(|reply| is_applied(reply) || *reply == NO_SPACE));
    }
}

fn fail_checkpoints(cluster: &mut Cluster, kind: std::io::ErrorKind) {
    for member in cluster.alive() {
        cluster.round(member, vec![Input::Checkpoints(replica::CheckpointEvent::Failed(kind))]);
    }
}

#[test]
fn defragmenting_plans_again_if_its_space_was_taken_meanwhile() {
    let (mut cluster, leader) = cluster_with(1, NO_LIMITS, 4 << 20);
    put_many(&mut cluster, leader, 20, "v");
    let request = cluster.request();
    cluster.hung = Some(Vec::new());
    cluster.round(leader, vec![Input::Defragment { request }]);
    cluster.tick(2);
    assert!(cluster.hung.take().is_some_and(|work| !work.is_empty()));
    fail_checkpoints(&mut cluster, std::io::ErrorKind::StorageFull);
    cluster.tick(2);
    assert_eq!(cluster.reply(request), Some(&Reply::Defragmented));
}

#[test]
fn long_values_take_only_the_free_memory_but_keep_a_quarter_of_the_share() {
    let limits = SpaceLimits { cache_bytes: Some(400_000), ..NO_LIMITS };
    let applied_puts = [u64::MAX, 200_000, 100_000, 0].map(|memory| {
        let (mut cluster, leader) = cluster_with(1, limits, 4 << 20);
        cluster.hung = Some(Vec::new());
        cluster.round(leader, vec![Input::MemoryForValues(memory)]);
        let before = cluster.status(leader).applied;
        for number in 0..300 {
            cluster.put(leader, &format!("key{number}"), &"v".repeat(2000));
            cluster.settle();
        }
        let applied = cluster.status(leader).applied;
        cluster.round(leader, vec![Input::MemoryForValues(u64::MAX)]);
        cluster.tick(1);
        assert_eq!(cluster.status(leader).applied > applied, memory < u64::MAX);
        applied.0 - before.0
    });
    let [ample, half, quarter, none] = applied_puts;
    assert!(ample > half && half > quarter && quarter == none && none >= 50, "{applied_puts:?}");
}

#[test]
fn deletes_continue_while_checkpoints_fail_at_all_members() {
    let limits = SpaceLimits { cache_bytes: Some(20_000), ..NO_LIMITS };
    let (mut cluster, leader) = cluster_with(3, limits, 4 << 20);
    cluster.hung = Some(Vec::new());
    for number in 0..100 {
        cluster.put(leader, &format!("key{number}"), &"v".repeat(2000));
        cluster.settle();
    }
    let status = cluster.status(leader);
    assert!(status.applied < status.commit, "entries wait for a checkpoint");
    for _ in 0..30 {
        fail_checkpoints(&mut cluster, std::io::ErrorKind::IsADirectory);
        cluster.tick(1);
    }
    let delete = DeleteRangeRequest { key: "key0".into(), ..Default::default() };
    let reply = write(&mut cluster, leader, Proposal::new(RequestKind::DeleteRange, &delete));
    assert!(is_applied(&reply), "{reply:?}");
}

#[test]
fn leader_whose_entries_wait_for_a_checkpoint_transfers_to_a_member_that_has_applied_them() {
    let limits = SpaceLimits { cache_bytes: Some(20_000), ..NO_LIMITS };
    let (mut cluster, leader) = cluster_with(3, limits, 4 << 20);
    cluster.space = NO_LIMITS;
    for follower in cluster.alive().into_iter().filter(|it| *it != leader) {
        cluster.crash(follower, || true);
        cluster.start(follower);
    }
    cluster.connect_all();
    cluster.hung = Some(Vec::new());
    for number in 0..100 {
        cluster.put(leader, &format!("key{number}"), &"v".repeat(2000));
        cluster.settle();
    }
    let status = cluster.status(leader);
    assert!(status.leader == Some(leader) && status.applied < status.commit);
    cluster.tick(30);
    let successor = cluster.leader().unwrap();
    assert_ne!(successor, leader);
    assert!(is_applied(&write(&mut cluster, successor, put("small", ""))));
}
