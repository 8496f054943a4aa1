use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::command::{Command, Compact, Put};
use crate::model::Model;
use crate::store::tests::{command, same};

/// The blocks that were written, each as it was when a checkpoint had it first.
#[derive(Default)]
struct Written(BTreeMap<u64, Vec<u8>>);

impl Written {
    /// Writes the blocks of a checkpoint that are new.
    fn write(&mut self, checkpoint: &Checkpoint) {
        for block in checkpoint.blocks() {
            self.0.entry(block.number()).or_insert_with(|| {
                let mut encoded = Vec::new();
                block.encode(&mut encoded);
                assert_eq!(encoded.len(), block.encoded_len());
                encoded
            });
        }
    }

    /// Reads a checkpoint back. The newest blocks come first, and some that it does not have, too.
    fn restore(&self, checkpoint: &Checkpoint) -> Result<Store, Malformed> {
        self.restore_beside(checkpoint, &Store::new().view())
    }

    fn restore_beside(&self, checkpoint: &Checkpoint, view: &View) -> Result<Store, Malformed> {
        let reachable: BTreeMap<u64, u64> =
            checkpoint.blocks().map(|block| (block.number(), block.reachable())).collect();
        let mut restore = Restore::new(&checkpoint.remainder(), &Default::default())?;
        restore.share_with(view);
        for (number, encoded) in self.0.iter().rev() {
            let mut rest = &encoded[..];
            restore.take_block(&mut rest, reachable.get(number).copied().unwrap_or(0))?;
            assert!(rest.is_empty());
        }
        // The order of the jobs must not matter.
        restore.finish_with(&|jobs| jobs.into_iter().rev().for_each(|job| job()))
    }
}

#[derive(Clone, Debug)]
enum Step {
    Apply(Command),
    Compact(prop::sample::Index),
    /// Sweeps one of two stores.
    Sweep(bool, usize),
    /// Makes checkpoints, and replaces one of the stores by what is restored.
    Checkpoint(bool),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        16 => command().prop_map(Step::Apply),
        2 => any::<prop::sample::Index>().prop_map(Step::Compact),
        3 => (any::<bool>(), 0usize..5000).prop_map(|(which, bytes)| Step::Sweep(which, bytes)),
        1 => any::<bool>().prop_map(Step::Checkpoint),
    ]
}

/// Checks that a restored store is as if it had never been away.
fn is_same(checkpoint: &Checkpoint, restored: &Store) {
    let again = restored.freeze().checkpoint();
    assert_eq!(again.remainder(), checkpoint.remainder());
    assert_eq!(again.digest(), checkpoint.digest());
    let View { tree, history, .. } = restored.view();
    assert_eq!(tree.live(), checkpoint.0.tree.live());
    assert_eq!(tree.keys(), checkpoint.0.tree.keys());
    assert_eq!(again.0.live, checkpoint.0.live);
    assert_eq!(history.bytes(), checkpoint.0.history.bytes());
    assert_eq!(history.reachable(), checkpoint.0.history.reachable());
}

proptest! {
    #![proptest_config(crate::seeded_cases(1000))]
    #[test]
    fn checkpoint_follows_from_the_commands_and_restores_the_store(
        steps in prop::collection::vec(step(), 1..200),
    ) {
        let (mut stores, mut model) = ([Store::new(), Store::new()], Model::new());
        let mut written = [Written::default(), Written::default()];
        let mut earlier = Store::new().view();
        for step in steps.iter().chain([&Step::Checkpoint(false)]) {
            match step {
                Step::Apply(command) => {
                    let expected = model.apply(command);
                    for store in &mut stores {
                        prop_assert_eq!(store.apply(command), expected.clone());
                    }
                }
                Step::Compact(pick) => {
                    let revision = pick.index(model.revision().0 as usize) as i64 + 1;
                    let compact = Command::Compact(Compact { revision });
                    let expected = model.apply(&compact);
                    for store in &mut stores {
                        prop_assert_eq!(store.apply(&compact), expected.clone());
                    }
                }
                Step::Sweep(which, bytes_max) => drop(stores[usize::from(*which)].sweep(*bytes_max)),
                Step::Checkpoint(which) => {
                    let checkpoints = stores.each_ref().map(|store| store.freeze().checkpoint());
                    let [one, other] = &checkpoints;
                    prop_assert_eq!(one.digest(), other.digest());
                    prop_assert_eq!(one.remainder(), other.remainder());
                    written.iter_mut().zip(&checkpoints).for_each(|(written, one)| written.write(one));
                    prop_assert_eq!(&written[0].0, &written[1].0);
                    is_same(one, &written[0].restore(one).unwrap());
                    let restored = written[0].restore_beside(one, &earlier).unwrap();
                    earlier = stores[0].view();
                    is_same(one, &restored);
                    same(&restored.view(), &model);
                    stores[usize::from(*which)] = restored;
                }
            }
        }
    }

    /// Damaged blocks are refused, or make some store: they panic nobody.
    #[test]
    fn damaged_checkpoint_harms_nobody(
        commands in prop::collection::vec(command(), 1..60),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        reachable in any::<u64>(),
    ) {
        let mut store = Store::new();
        for command in &commands {
            drop(store.apply(command));
        }
        let checkpoint = store.freeze().checkpoint();
        let mut written = Written::default();
        written.write(&checkpoint);
        for (at, byte) in &damage {
            let blocks = written.0.len();
            if let Some(block) = written.0.values_mut().nth(at.index(blocks.max(1))) {
                let at = at.index(block.len());
                block[at] ^= byte;
            }
        }
        let mut restore = Restore::new(&checkpoint.remainder(), &Default::default()).unwrap();
        for (nth, encoded) in written.0.values().enumerate() {
            let reachable = if nth % 2 == 0 { u64::MAX >> 60 } else { reachable };
            let _refused = restore.take_block(&mut &encoded[..], reachable);
        }
        if let Ok(mut store) = restore.finish() {
            let all = crate::Range { key: "\0".into(), range_end: "\0".into(), ..crate::Range::default() };
            drop(store.view().range(&all));
            for command in &commands {
                drop(store.apply(command));
            }
        }
    }
}

#[test]
fn store_without_changes_is_restored() {
    let checkpoint = Store::new().freeze().checkpoint();
    let restored = Written::default().restore(&checkpoint).unwrap();
    is_same(&checkpoint, &restored);
    assert_eq!(restored.revision().0, 1);
}

#[test]
fn damaged_remainder_is_refused() {
    let mut store = Store::new();
    for key in ["a", "b", "c"] {
        store.apply(&Command::Put(Put { key: key.into(), ..Put::default() })).unwrap();
    }
    let whole = store.freeze().checkpoint().remainder();
    let restore = |remainder: &Remainder| Restore::new(remainder, &Default::default()).err();
    assert_eq!(restore(&whole), None);
    let damaged = [
        Remainder { revision: 0, ..whole.clone() },
        Remainder { compacted: 9, ..whole.clone() },
        Remainder { next_block: u64::MAX, ..whole.clone() },
        Remainder { first_change: u64::MAX, ..whole.clone() },
        Remainder { reachable: 15, ..whole.clone() },
        Remainder { records: whole.records.slice(1..), ..whole.clone() },
        Remainder { record_ends: vec![1, 1], ..whole.clone() },
    ];
    for remainder in damaged {
        assert_eq!(restore(&remainder), Some(Malformed), "{remainder:?}");
    }
}

/// A block knows the hash of its records, and memory may change by itself.
#[test]
fn records_that_changed_in_memory_are_found() {
    let mut store = Store::new();
    for number in 0..200u32 {
        let (key, value) = (format!("{number}").into(), vec![7; 100].into());
        store.apply(&Command::Put(Put { key, value, ..Put::default() })).unwrap();
    }
    let checkpoint = store.freeze().checkpoint();
    let mut found = 0;
    for block in checkpoint.blocks() {
        assert!(block.is_intact());
        let mut encoded = Vec::new();
        block.encode(&mut encoded);
        // The end of the last value.
        *encoded.last_mut().unwrap() ^= 4;
        let changed = EncodedBlock::take(&mut &encoded[..]).unwrap();
        let records = changed.all();
        assert!(!changed.block(records, records).is_intact());
        found += 1;
    }
    assert!(found > 1);
}

#[test]
fn restored_store_shares_equal_blocks_and_no_others() {
    let store_of = |keys: u8, value: &'static str| {
        let mut store = Store::new();
        for key in 0..keys {
            let put = Put { key: vec![key].into(), value: value.into(), ..Put::default() };
            store.apply(&Command::Put(put)).unwrap();
        }
        store
    };
    let place = |view: &View| view.history.key(view.history.first()).unwrap().as_ptr();
    let (checkpoint, mut written) = (store_of(20, "a").freeze().checkpoint(), Written::default());
    written.write(&checkpoint);
    for (value, is_shared) in [("a", true), ("b", false)] {
        let earlier = store_of(10, value).view();
        let restored = written.restore_beside(&checkpoint, &earlier).unwrap();
        is_same(&checkpoint, &restored);
        assert_eq!(place(&restored.view()) == place(&earlier), is_shared, "{value}");
    }
}
