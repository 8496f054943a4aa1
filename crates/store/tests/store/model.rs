//! Random programs, malformed ones included, against the [`Model`]: every response, then every
//! revision of history. Sweeps of random size run in between on one store and only at the end
//! on another; neither may show.

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use store::*;

fn key() -> impl Strategy<Value = Bytes> {
    prop_oneof![
        30 => prop::sample::select(vec!["a", "b", "c", "d", "e", "aa", "\0"]),
        1 => Just(""),
    ]
    .prop_map(Bytes::from)
}

fn range_end() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["", "", "", "\0", "a", "b", "c", "e", "z"]).prop_map(Bytes::from)
}

fn revision() -> impl Strategy<Value = i64> {
    prop_oneof![6 => Just(0), 6 => 1i64..20, 2 => 1i64..60, 1 => -3i64..0,
        1 => prop::sample::select(vec![i64::MIN, i64::MAX])]
}

fn filter() -> impl Strategy<Value = i64> {
    prop_oneof![8 => Just(0i64), 1 => -1i64..12]
}

prop_compose! {
    fn range()(
        key in key(), range_end in range_end(), revision in revision(),
        limit in prop_oneof![3 => Just(0i64), 3 => 1i64..4, 1 => prop::sample::select(vec![-1, i64::MIN, i64::MAX])],
        sort_order in prop_oneof![8 => Just(SortOrder::None), 2 => Just(SortOrder::Ascend),
            2 => Just(SortOrder::Descend)],
        // Sort keys that differ between keys, or the order would be anybody's guess.
        sort_target in prop_oneof![8 => Just(SortTarget::Key), 2 => Just(SortTarget::Mod),
            1 => Just(SortTarget::Version), 1 => Just(SortTarget::Value), 1 => Just(SortTarget::Create)],
        unknown in prop_oneof![60 => Just(false), 1 => Just(true)],
        keys_only in any::<bool>(), count_only in prop::bool::weighted(0.2),
        filters in (filter(), filter(), filter(), filter()),
    ) -> Range {
        Range {
            key, range_end, limit, revision, sort_order, keys_only, count_only,
            sort_target: if unknown { SortTarget::Unknown(9) } else { sort_target },
            min_mod_revision: filters.0, max_mod_revision: filters.1,
            min_create_revision: filters.2, max_create_revision: filters.3,
        }
    }
}

/// Returns one of a few ids, mostly that of a lease that exists.
fn lease() -> impl Strategy<Value = LeaseId> {
    prop_oneof![30 => 1i64..4, 1 => -1i64..9].prop_map(LeaseId)
}

prop_compose! {
    fn put()(
        key in key(), value in prop::sample::select(vec!["", "", "1", "2", "3"]), prev_kv in any::<bool>(),
        ignore_value in prop::bool::weighted(0.2), ignore_lease in prop::bool::weighted(0.05),
        lease in prop_oneof![20 => Just(LeaseId(0)), 10 => lease()],
    ) -> Put {
        Put { key, value: value.into(), lease, prev_kv, ignore_value, ignore_lease }
    }
}

prop_compose! {
    fn delete()(key in key(), range_end in range_end(), prev_kv in any::<bool>()) -> DeleteRange {
        DeleteRange { key, range_end, prev_kv }
    }
}

fn compare() -> impl Strategy<Value = Compare> {
    use CompareResult as R;
    use CompareTarget as T;
    let number = prop_oneof![3 => Just(0i64), 4 => 0i64..8, 1 => any::<i64>()];
    let result =
        prop::sample::select(vec![R::Equal, R::Greater, R::Less, R::NotEqual, R::Unknown(7)]);
    let target = prop::sample::select(vec![
        T::Version,
        T::Create,
        T::Mod,
        T::Value,
        T::Lease,
        T::Unknown(8),
    ]);
    let operand = (0..6, number, prop::sample::select(vec!["", "1", "2"])).prop_map(
        |(kind, n, v)| match kind {
            0 => Operand::None,
            1 => Operand::Version(n),
            2 => Operand::Create(n),
            3 => Operand::Mod(n),
            4 => Operand::Value(v.into()),
            _ => Operand::Lease(n),
        },
    );
    (key(), range_end(), result, target, operand).prop_map(
        |(key, range_end, result, target, operand)| Compare {
            key,
            range_end,
            result,
            target,
            operand,
        },
    )
}

fn op() -> impl Strategy<Value = Op> {
    let leaf = prop_oneof![
        60 => put().prop_map(Op::Put),
        40 => delete().prop_map(Op::DeleteRange),
        40 => range().prop_map(Op::Range),
        1 => Just(Op::Empty),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| txn_of(inner.boxed()).prop_map(Op::Txn))
}

fn txn_of(op: BoxedStrategy<Op>) -> impl Strategy<Value = Txn> {
    let ops = prop::collection::vec(op, 0..4);
    (prop::collection::vec(compare(), 0..3), ops.clone(), ops)
        .prop_map(|(compare, success, failure)| Txn { compare, success, failure })
}

#[derive(Clone, Debug)]
enum Step {
    Apply(Command),
    Read(Range),
    ReadTxn(Txn),
    Sweep(usize),
    /// So many versions of one key that reads of the past do not step over them all.
    Burst(Bytes),
    Keep,
}

fn step() -> impl Strategy<Value = Step> {
    let command = prop_oneof![
        8 => put().prop_map(Command::Put),
        3 => delete().prop_map(Command::DeleteRange),
        8 => txn_of(op().boxed()).prop_map(Command::Txn),
        2 => revision().prop_map(|revision| Command::Compact(Compact { revision })),
        3 => (lease(), 0..=LeaseGrant::TTL_MAX + 1)
            .prop_map(|(id, ttl)| Command::LeaseGrant(LeaseGrant { id, ttl })),
        1 => lease().prop_map(|id| Command::LeaseRevoke(LeaseRevoke { id })),
        1 => (key(), 0usize..3, 0u64..6, 0u64..4).prop_map(|(key, len, keys, bytes)| {
            let max = store::Amount { keys, bytes: 15 * bytes };
            Command::SetQuota(store::Quota { prefix: key.slice(..len.min(key.len())), max })
        }),
    ];
    let read = range().prop_map(Op::Range);
    let read = read.prop_recursive(2, 6, 3, |inner| txn_of(inner.boxed()).prop_map(Op::Txn));
    prop_oneof![
        20 => command.prop_map(Step::Apply),
        6 => range().prop_map(Step::Read),
        1 => txn_of(read.boxed()).prop_map(Step::ReadTxn),
        4 => (0usize..6).prop_map(Step::Sweep),
        1 => key().prop_map(Step::Burst),
        1 => Just(Step::Keep),
    ]
}

fn all_at(revision: i64) -> Range {
    Range { key: "\0".into(), range_end: "\0".into(), revision, ..Range::default() }
}

fn same_history(view: &View, model: &Model) {
    assert_eq!(view.revision(), model.revision());
    assert_eq!(view.compacted(), model.compacted());
    assert!(view.leases().map(|lease| (lease.id, lease.ttl)).eq(model.leases()));
    for revision in -2..=model.revision().0 + 2 {
        let range = all_at(revision);
        let found = view.range(&range);
        assert_eq!(found, model.range(&range), "at {revision}");
        if let (1.., Ok(found)) = (revision, found) {
            assert!(model.contents(Revision(revision)).eq(&found.kvs), "at {revision}");
        }
        let versions = view.versions(revision).map(Iterator::collect::<Vec<_>>);
        let expected = model.versions(revision);
        let expected = expected
            .map(|versions| versions.into_iter().map(|(n, one)| (n, one.clone())).collect());
        assert_eq!(versions, expected, "at {revision}");
        let some = Range { key: "b".into(), range_end: "d".into(), limit: 1, ..range };
        assert_eq!(view.range(&some), model.range(&some), "at {revision}");
        for key in ["a", "b", "aa", "zz"] {
            let one = Range { key: key.into(), revision, ..Range::default() };
            assert_eq!(view.range(&one), model.range(&one), "{key} at {revision}");
        }
    }
    assert_eq!(view.keys(), model.range(&all_at(0)).unwrap().count as u64);
}

/// Compares the leases, and the keys that the store knows of each.
fn same_leases(store: &Store, model: &Model) {
    let view = store.view();
    for lease in view.leases() {
        let of_lease = model.contents(model.revision()).filter(|kv| kv.lease == lease.id);
        let expected: Vec<Bytes> = of_lease.map(|kv| kv.key.clone()).collect();
        assert_eq!(lease.keys, expected.len() as u64);
        assert_eq!(view.lease_keys(lease.id), expected, "{lease:?}");
    }
}

fn same_changes(store: &Store, model: &Model) {
    for from in -2..=model.revision().0 + 1 {
        let from = Revision(from);
        let view = store.view();
        let changes = view.changes(from).map(Iterator::collect::<Vec<_>>);
        let expected = model.changes(from).map(|changes| changes.cloned().collect());
        assert_eq!(changes, expected, "from {from:?}");
    }
}

/// Checks that the size of a swept store's history, and the sum over its changes, is what a compaction
/// frees.
fn check_history_size(store: &Store) {
    let (view, mut compacted) = (store.view(), store.copy());
    compacted.compact_up_to(view.revision().0);
    while compacted.sweep(usize::MAX) {}
    let mut freed = Footprint::default();
    view.change_sizes_after(0).for_each(|change| freed += change.freed);
    assert_eq!(compacted.view().history_size(), Footprint::default());
    assert_eq!(view.history_size().size, view.size() - compacted.size());
    assert!(
        freed.size >= view.history_size().size,
        "it counts each deletion of a key in the index"
    );
}

/// Responses apart from the order of keys that are equal in what is sorted by.
fn by_key(mut result: RangeResult) -> RangeResult {
    result.kvs.sort_by(|a, b| a.key.cmp(&b.key));
    result
}

/// Stores that must not differ: one is swept in between, one at the end only, and of one nobody
/// wants to have a response.
struct Stores {
    swept: Store,
    unswept: Store,
    without_response: Store,
    model: Model,
}

impl Stores {
    fn new(cost_limits: CostLimits) -> Stores {
        let store = || Store::with_cost_limits(cost_limits);
        let model = Model::with_cost_limits(cost_limits);
        Stores { swept: store(), unswept: store(), without_response: store(), model }
    }

    fn apply(&mut self, command: &Command) -> Result<Outcome, Refusal> {
        let expected = self.model.apply(command);
        assert_eq!(self.swept.apply(command), expected, "{command:?}");
        assert_eq!(self.unswept.apply(command), expected, "{command:?}");
        let without_response = self.without_response.apply_without_response(command);
        assert_eq!(without_response, expected.clone().map(drop), "{command:?}");
        expected
    }
}

fn is_for_cost(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::TooManyKeys { .. } | Refusal::TooManyBytes { .. })
}

fn run(program: &[Step], cost_limits: CostLimits) {
    let mut stores = Stores::new(cost_limits);
    let mut kept = Vec::new();
    for step in program {
        match step {
            Step::Apply(command) => drop(stores.apply(command)),
            Step::Read(range) => {
                let (ours, theirs) = (stores.swept.view().range(range), stores.model.range(range));
                assert_eq!(ours.map(by_key), theirs.map(by_key), "{range:?}");
            }
            Step::ReadTxn(txn) => {
                let expected = stores.model.txn(txn);
                assert_eq!(stores.swept.view().txn(txn), expected, "{txn:?}");
                let lazy = stores
                    .swept
                    .view()
                    .lazy_txn(txn, &|| true)
                    .map(|it| LazyOutcome::evaluate(it).unwrap());
                assert_eq!(lazy, expected.clone().map(Outcome::Txn), "{txn:?}");
                let applied = stores.apply(&Command::Txn(txn.clone()));
                if !applied.as_ref().is_err_and(is_for_cost) {
                    assert_eq!(applied, expected.map(Outcome::Txn), "{txn:?}");
                }
            }
            Step::Sweep(versions_max) => drop(stores.swept.sweep(*versions_max)),
            Step::Burst(key) => {
                for _ in 0..20 {
                    let put = Put { key: key.clone(), ..Put::default() };
                    let _refused_without_a_key = stores.apply(&Command::Put(put));
                }
            }
            Step::Keep => {
                let model = &stores.model;
                kept.push((stores.swept.view(), model.clone(), model.savepoint()));
            }
        }
        assert_eq!(stores.swept.revision(), stores.model.revision());
    }
    let Stores { mut swept, mut unswept, mut without_response, mut model, .. } = stores;
    same_history(&swept.view(), &model);
    same_changes(&swept, &model);
    while swept.sweep(1) {}
    while unswept.sweep(1000) {}
    while without_response.sweep(7) {}
    for store in [&swept, &unswept, &without_response] {
        same_history(&store.view(), &model);
        same_changes(store, &model);
        same_leases(store, &model);
        assert_eq!(store.view().bytes(), swept.view().bytes(), "what is left is the same");
        check_history_size(store);
    }
    for (view, then, savepoint) in kept.iter().rev() {
        same_history(view, then);
        model.roll_back(*savepoint);
        same_history(view, &model);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: splitmix64::count_from_env("STORE_CASES", 800) as u32,
        max_shrink_iters: 20_000,
        rng_seed: RngSeed::Fixed(splitmix64::test_seed()),
        ..ProptestConfig::default()
    })]
    #[test]
    fn store_does_what_the_model_does(program in prop::collection::vec(step(), 1..40)) {
        run(&program, CostLimits::default());
    }

    #[test]
    fn costly_commands_are_refused_as_by_the_model(
        program in prop::collection::vec(step(), 1..40), keys_max in 8u64..150, bytes_max in 0u64..12,
        lease_keys_max in 0u64..4,
    ) {
        let limits = CostLimits { leases_max: 2, ..CostLimits::default() };
        run(&program, CostLimits { keys_max, bytes_max, lease_keys_max, ..limits });
    }

    #[test]
    fn sliced_commands_do_what_the_model_does(
        program in prop::collection::vec(step(), 1..40), keys_max in 0u64..30, slice_keys in 1u64..9,
        scans_max in 0u64..3,
    ) {
        let limits = CostLimits { keys_max, slice_keys, ..CostLimits::default() }.sliced();
        run(&program, CostLimits { scans_max: Some(scans_max), ..limits });
    }
}

/// All that is left after compaction at a revision and a full sweep is what that revision and later
/// ones show: nothing is lost, and nothing is kept in the tree that no read can reach.
#[test]
fn sweep_leaves_only_readable_versions() {
    let mut store = Store::new();
    for round in 0..50 {
        for key in ["a", "b", "c"] {
            let put = Put { key: key.into(), value: vec![round; 10].into(), ..Put::default() };
            store.apply(&Command::Put(put)).unwrap();
        }
        let delete = DeleteRange { key: "b".into(), ..DeleteRange::default() };
        store.apply(&Command::DeleteRange(delete)).unwrap();
    }
    let revision = store.revision().0;
    store.apply(&Command::Compact(Compact { revision })).unwrap();
    let mut steps = 0;
    while store.sweep(1) {
        steps += 1;
    }
    assert!((199..=200).contains(&steps), "one step a change, not {steps}");
    assert_eq!((store.view().keys(), store.view().bytes()), (2, 2 * 11));
    assert_eq!(store.view().changes(Revision(revision)).unwrap().count(), 1, "the deletion at it");
}

/// Deep nesting, and commands that no client could send, are refused and not fatal.
#[test]
fn nesting_has_an_end() {
    let nest = |depth| {
        let put = Op::Put(Put { key: "a".into(), ..Put::default() });
        let mut txn = Txn { success: vec![put], ..Txn::default() };
        for _ in 0..depth {
            txn = Txn { success: vec![Op::Txn(txn)], ..Txn::default() };
        }
        Command::Txn(txn)
    };
    let (mut store, mut model) = (Store::new(), Model::new());
    for depth in [1000, 129, 128] {
        assert_eq!(model.apply(&nest(depth)).is_ok(), depth == 128);
    }
    assert_eq!(store.apply(&nest(1000)), Err(Refusal::TooManyOps));
    assert_eq!(store.apply(&nest(129)), Err(Refusal::TooManyOps));
    assert_eq!(store.revision().0, 1);
    assert!(store.apply(&nest(128)).is_ok());
    let limits = Limits { txn_ops_max: 128 };
    assert_eq!(nest(128).check(&limits), Err(Refusal::TooManyOps));
    assert_eq!(nest(127).check(&limits), Ok(()));
}
