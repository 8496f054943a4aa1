//! Values that `raft-kv recover` takes from the checkpoints of other directories.

use super::compression_tests::*;
use super::*;
use crate::checkpoint::files::pieces::{Candidate, DataFileFetcher};
use crate::checkpoint::files::salvage::Directories;
use crate::disk::pieces::serve_pieces;
use crate::disk::pieces::source::Source;
use crate::state::feature_level::FeatureLevel;
use store::{Command, Put};
use wal::MemoryDisk;

/// Lengths of a full file, at which each block has its own file, or all share one.
const CUTS: [u64; 2] = [100_000, 8 << 20];

/// Returns a directory in which the values of these keys are corrupt. Its manifest has one value.
fn directory(level: FeatureLevel, file_bytes: u64, corrupt: &[u64]) -> MemoryDisk {
    let (mut store, disk) = (store::Store::new(), MemoryDisk::default());
    for key in 0..=KEYS {
        let (key, value) = (key.to_string().into(), text(key).into());
        store.apply(&Command::Put(Put { key, value, ..Put::default() })).unwrap();
    }
    let mut files = Files::open(disk.clone(), 0, file_bytes, &mut |_, _| {}).unwrap().0;
    write(&mut files, CheckpointWork::Write(frozen(&store, level), Vec::new()));
    for key in corrupt {
        let start = &noise(*key)[..16];
        let find = |(name, bytes): (String, Vec<u8>)| {
            bytes.windows(start.len()).position(|it| it == start).map(|at| (name, bytes, at))
        };
        let (name, mut bytes, at) = disk.files().into_iter().find_map(find).unwrap();
        bytes[at] ^= 1;
        disk.put(&name, bytes);
    }
    disk
}

/// Completes the checkpoint of `own` with `other`, and returns the number of files that it wrote.
fn recover(own: &MemoryDisk, other: &MemoryDisk) -> usize {
    let sources: [Source<'_>; 2] =
        [&|it| Some(serve_pieces(own, None, it)), &|it| Some(serve_pieces(other, None, it))];
    let (manifest, mut written) = (Candidate::read_own(own, 0).unwrap().remove(0).manifest, 0);
    let disks = [own.clone(), other.clone()];
    let directories = Directories { disks: &disks, founders: &[] };
    let mut fetcher = DataFileFetcher::new(own, &sources, &directories);
    assert!(fetcher.complete_own(&manifest, &mut |_| written += 1).unwrap());
    written
}

fn unreadable_keys(disk: &MemoryDisk) -> Vec<u64> {
    let view = open(disk).1.unwrap().state.view();
    let is_unreadable = |key: &u64| {
        let range = store::Range { key: key.to_string().into(), ..Default::default() };
        let found = view.range(&range).unwrap().kvs.remove(0).value.read(store::Purpose::Get);
        found.inspect(|found| assert!(*found == text(*key))).is_err()
    };
    (0..=KEYS).filter(is_unreadable).collect()
}

#[test]
fn salvage_combines_values_that_are_corrupt_in_the_same_chunk() {
    for (own_level, other_level) in [(OLD, OLD), (OLD, NEW), (NEW, OLD), (NEW, NEW)] {
        for cut in CUTS {
            let own = directory(own_level, CUTS[0], &[3]);
            recover(&own, &directory(other_level, cut, &[5]));
            assert_eq!(unreadable_keys(&own), [0; 0], "{own_level:?} {other_level:?} {cut}");
            assert_eq!(open(&own).0.kept[0].files[0].compressed.is_some(), own_level == NEW);
        }
    }
}

#[test]
fn salvage_loses_only_the_value_that_is_corrupt_everywhere() {
    for level in [OLD, NEW] {
        let own = directory(level, CUTS[1], &[3, 50, 100]);
        let other = directory(OLD, CUTS[0], &[50]);
        recover(&own, &other);
        assert_eq!(unreadable_keys(&own), [50]);
        let file = open(&own).0.kept.remove(0).files.remove(0);
        assert_eq!((file.lost.len(), file.origins.len()), (1, 1));
        assert_eq!(recover(&own, &other), 0);
    }
}

#[test]
fn salvage_restores_values_that_a_manifest_lists_as_lost() {
    let own = directory(NEW, CUTS[0], &[3, 50]);
    let (mut files, restored) = open(&own);
    let state = frozen(restored.unwrap().state.store(), NEW);
    write(&mut files, CheckpointWork::Repair(state, String::new(), [].into()));
    let mut manifest = files.kept[0].clone();
    let store = manifest.store.as_mut().unwrap();
    (store.lost, store.values) = (vec![manifest::remainder(store).end() - 1], vec![0; 2000].into());
    files.write_manifest(&manifest, super::Purpose::Ordinary).unwrap();
    assert_eq!(unreadable_keys(&own), [3, 50, KEYS]);
    recover(&own, &directory(OLD, CUTS[1], &[50]));
    assert_eq!(unreadable_keys(&own), [50]);
    assert_eq!(manifest::lost(&open(&own).0.kept[0]).count(), 1);
}

#[test]
fn salvage_combines_corrupt_keys_with_a_corrupt_value_in_the_same_chunk() {
    for own in [0, 1] {
        let disks = [directory(OLD, CUTS[0], &[]), directory(OLD, CUTS[0], &[5])];
        destroy_sector(&disks[0], &open(&disks[0]).0.kept[0].files[0], 0);
        recover(&disks[own], &disks[1 - own]);
        assert_eq!(unreadable_keys(&disks[own]), [0; 0]);
    }
}

#[test]
fn values_are_verified_in_the_older_checkpoint_if_a_start_falls_back_to_it() {
    let own = directory(OLD, CUTS[0], &[3]);
    let (mut files, _) = open(&own);
    let mut newer = files.kept[0].clone();
    newer.index += 1;
    newer.files[0].digest += 1;
    files.write_manifest(&newer, super::Purpose::Ordinary).unwrap();
    let corrupt = inspect::corrupt_values_of(&own, 0, &mut |_, _| {}).unwrap();
    assert_eq!(Vec::from_iter(corrupt.iter().flat_map(|it| &it.versions).map(|it| &it.0)), ["3"]);
}
