use crate::*;
use bytes::Bytes;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

const LEN: usize = 1000;
/// The memory of one value.
const COST: u64 = LEN as u64 + 96;

#[derive(Default)]
struct File {
    bytes: Mutex<Vec<u8>>,
    reads: AtomicUsize,
}

impl ValueFile for File {
    fn name(&self) -> &'static str {
        "file"
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.reads.fetch_add(1, Relaxed);
        let bytes = Bytes::from(self.bytes.lock().unwrap().clone());
        if bytes.is_empty() {
            Err(io::ErrorKind::NotFound.into())
        } else {
            bytes.read(buffer, offset)
        }
    }
}

impl Peers for Vec<PeerValues> {
    fn fetch<'a>(&'a self, _: &'a [u64]) -> Box<dyn Iterator<Item = PeerValues> + 'a> {
        Box::new(self.iter().cloned())
    }
}

fn value(index: usize) -> Bytes {
    vec![index as u8 + 1; LEN].into()
}

fn unwritten(cache: &Arc<Cache>) -> Arc<BlockValues> {
    BlockValues::unwritten(cache, 0b1111, (0..4).map(value).map(Into::into).collect(), 0)
}

fn write(block: &Arc<BlockValues>, indexes: &[usize]) -> Arc<File> {
    let bytes = indexes.iter().flat_map(|index| value(*index)).collect();
    let file = Arc::new(File { bytes: Mutex::new(bytes), ..File::default() });
    let layout = Layout::new(indexes.iter().map(|index| (*index, LEN as u32))).unwrap();
    let place = Place { file: file.clone(), offset: 0, lost: 0 };
    block.move_to(BlockValues::written(&block.cache, layout, place));
    file
}

/// Returns a block whose values are only in the returned file.
fn evicted(cache: &Arc<Cache>) -> (Arc<BlockValues>, Arc<File>) {
    let block = unwritten(cache);
    let file = write(&block, &[0, 1, 2, 3]);
    cache.resize(0);
    (block, file)
}

fn get(block: &Arc<BlockValues>, indexes: &[usize], why: Purpose) -> Vec<Result<Bytes, ReadError>> {
    let of = |index: &usize| ValueRef {
        block: Arc::clone(block),
        address: *index as u64,
        stub: Stub::of(&value(*index)),
        key: Bytes::new(),
    };
    let values: Vec<ValueRef> = indexes.iter().map(of).collect();
    let found = read(&values.iter().collect::<Vec<_>>(), why);
    found.into_iter().map(|it| it.map_err(|it| it.error)).collect()
}

fn in_memory(block: &BlockValues) -> Vec<usize> {
    (0..4).filter(|index| block.get(*index).is_some()).collect()
}

#[test]
fn values_that_no_file_has_are_never_evicted_and_go_with_their_last_view() {
    let cache = Arc::<Cache>::default();
    let block = unwritten(&cache);
    write(&block, &[1, 3]);
    cache.resize(0);
    assert_eq!(in_memory(&block), [0, 2]);
    assert_eq!(get(&block, &[0, 1, 2, 3], Purpose::Get), [0, 1, 2, 3].map(value).map(Ok));
    let newest = Arc::clone(block.newest_with(0b1010));
    drop(block);
    assert_eq!((cache.usage().unwritten, cache.usage().cached), (0, 0));
    assert_eq!(get(&newest, &[3], Purpose::Get), [Ok(value(3))]);
}

#[test]
fn eviction_takes_superseded_values_first_and_spares_those_that_were_read() {
    let cache = Arc::<Cache>::default();
    let blocks = [unwritten(&cache), unwritten(&cache)];
    blocks.iter().for_each(|block| drop(write(block, &[0, 1, 2, 3])));
    blocks[1].supersede(2);
    blocks[0].get(1);
    cache.resize(7 * COST);
    assert_eq!(cache.usage().cached, 7 * COST);
    cache.resize(6 * COST);
    assert_eq!([in_memory(&blocks[0]), in_memory(&blocks[1])], [vec![1], vec![0, 1, 3]]);
}

#[test]
fn scan_reads_adjacent_values_at_once_and_evicts_nothing() {
    let cache = Arc::<Cache>::default();
    let (block, file) = evicted(&cache);
    cache.resize(COST);
    get(&block, &[0], Purpose::Get);
    assert_eq!(get(&block, &[0, 1, 3], Purpose::Scan), [0, 1, 3].map(value).map(Ok));
    assert_eq!((file.reads.load(Relaxed), in_memory(&block)), (2, vec![0]));
}

#[test]
fn corrupt_value_comes_from_the_first_peer_with_an_intact_copy_and_is_reported() {
    let cache = Arc::<Cache>::default();
    cache.repair_from(Box::new(vec![None, Some(vec![(1, value(2))]), Some(vec![(1, value(1))])]));
    let (block, file) = evicted(&cache);
    file.bytes.lock().unwrap()[LEN + 7] ^= 1;
    assert_eq!(get(&block, &[0, 1, 2], Purpose::Get), [0, 1, 2].map(value).map(Ok));
    assert_eq!(cache.take_corruption().count(), 1);
    assert_eq!(get(&block, &[1], Purpose::Peer), [Err(ReadError::Lost)]);
}

#[test]
fn corrupt_value_is_lost_only_if_all_peers_have_responded() {
    for (peer, error) in [(None, ReadError::Corrupt), (Some(Vec::new()), ReadError::Lost)] {
        let cache = Arc::<Cache>::default();
        cache.repair_from(Box::new(vec![peer]));
        let (block, file) = evicted(&cache);
        file.bytes.lock().unwrap().truncate(3 * LEN);
        assert_eq!(get(&block, &[2, 3], Purpose::Get), [Ok(value(2)), Err(error)]);
    }
}

#[test]
fn removed_file_fails_only_the_values_that_its_successor_lacks() {
    let cache = Arc::<Cache>::default();
    let (block, file) = evicted(&cache);
    write(&block, &[1]);
    file.bytes.lock().unwrap().clear();
    assert_eq!(get(&block, &[0, 1], Purpose::Get), [Err(ReadError::Compacted), Ok(value(1))]);
    assert_eq!(cache.take_corruption().count(), 0);
}

#[test]
fn spill_keeps_a_store_without_checkpoints_within_its_capacity() {
    struct Memory;
    impl Scratch for Memory {
        fn store(&self, bytes: &[u8]) -> io::Result<Arc<dyn ValueFile>> {
            assert!(bytes.len() < LEN, "the values are compressed");
            Ok(Arc::new(Bytes::copy_from_slice(bytes)))
        }
    }
    let cache = Cache::with_scratch(Box::new(Memory), 5 * COST);
    let blocks = [(); 9].map(|()| unwritten(&cache));
    cache.spill().unwrap();
    assert_eq!((cache.usage().unwritten, cache.usage().cached), (4 * COST, 0));
    assert!(blocks.iter().all(|block| get(block, &[2], Purpose::Rewrite) == [Ok(value(2))]));
}

#[test]
fn old_history_is_evicted_although_memory_is_free() {
    let cache = Arc::<Cache>::default();
    let (old, new) = (unwritten(&cache), unwritten(&cache));
    let present = |block: &BlockValues| [0, 1, 2, 3].map(|index| block.get(index).is_some());
    write(&old, &[0, 1, 2, 3]);
    (0..3).for_each(|index| old.supersede(index));
    assert!(cache.free_bytes(false) > cache::HISTORY_BYTES_MAX);
    cache.bound_history(true);
    cache.resize(u64::MAX);
    assert_eq!((present(&old), cache.free_bytes(false)), ([true; 4], 0));
    (0..4).for_each(|index| new.supersede(index));
    cache.resize(u64::MAX);
    assert_eq!(present(&old), [false, false, false, true], "a live value stays");
    assert_eq!(present(&new), [true; 4], "no file has these");
    assert_eq!(get(&old, &[1], Purpose::Scan), [Ok(value(1))]);
    write(&new, &[2, 3]);
    drop((old, new));
    assert_eq!(cache.free_bytes(false), cache::HISTORY_BYTES_MAX);
}
