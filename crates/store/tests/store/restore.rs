//! Stores of many blocks, read back from their checkpoints.

use store::{Checkpoint, Command, Compact, Put, Range, Restore, Store};

/// Reads a checkpoint back, its blocks in the order of their numbers or in the opposite one.
fn restored(checkpoint: &Checkpoint, is_ascending: bool) -> Store {
    let mut blocks: Vec<_> = checkpoint.blocks().collect();
    if !is_ascending {
        blocks.reverse();
    }
    let mut restore = Restore::new(&checkpoint.remainder(), &Default::default()).unwrap();
    for block in blocks {
        let mut encoded = Vec::new();
        block.encode(&mut encoded);
        restore.take_block(&mut &encoded[..], block.reachable()).unwrap();
    }
    restore.finish().unwrap()
}

#[test]
fn blocks_are_taken_in_any_order() {
    let all = Range { key: "\0".into(), range_end: "\0".into(), ..Range::default() };
    for puts in [100, 1500, 20_000] {
        let mut store = Store::new();
        // Some keys stay as they are in the first blocks; nothing is left of many others.
        for n in 0..puts {
            let key = format!("{}", if n < 70 { n } else { 70 + n % 10 }).into();
            store.apply(&Command::Put(Put { key, ..Put::default() })).unwrap();
        }
        for is_compacted in [false, true] {
            if is_compacted {
                let revision = store.revision().0;
                store.apply(&Command::Compact(Compact { revision })).unwrap();
            }
            let checkpoint = store.freeze().checkpoint();
            for is_ascending in [true, false] {
                let restored = restored(&checkpoint, is_ascending);
                assert_eq!(restored.view().range(&all), store.view().range(&all));
                let versions =
                    |store: &Store| store.view().versions(0).unwrap().collect::<Vec<_>>();
                assert_eq!(versions(&restored), versions(&store));
                assert_eq!(restored.freeze().checkpoint().digest(), checkpoint.digest());
            }
        }
    }
}
