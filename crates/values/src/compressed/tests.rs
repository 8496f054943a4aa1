use super::*;
use crate::{BlockValues, Layout, Place};
use bytes::Bytes;
use splitmix64::SplitMix64;

const LEN: usize = 1000;
/// The length of the blocks before the values.
const START: usize = 100;

fn noise(seed: u64) -> Bytes {
    SplitMix64::new(seed).bytes(LEN).into()
}

/// Returns values that compress only with a dictionary, and begin with the magic number of a trained
/// one. The last does not compress.
fn values() -> Vec<Bytes> {
    let similar = |n| [&[0x37, 0xa4, 0x30, 0xec, n], &noise(0)[5..]].concat().into();
    (0..99).map(similar).chain([noise(1)]).collect()
}

fn compress(values: &[Bytes]) -> Option<(HeaderPlace, Vec<u8>)> {
    let bytes = (values.len() * LEN) as u64;
    let mut compressor = Compressor::new(Compression::default(), &values[..2], bytes)?;
    compressor.add(values);
    let (place, parts) = compressor.finish(START as u64)?;
    Some((place, [vec![0; START], parts.concat()].concat()))
}

fn open(place: HeaderPlace, bytes: &[u8], cache: &Arc<Cache>) -> CompressedFile {
    CompressedFile::new(Arc::new(Bytes::copy_from_slice(bytes)), START as u64, place, cache)
}

fn read(file: &CompressedFile, first: usize, count: usize) -> Result<Vec<u8>, io::ErrorKind> {
    let mut buffer = vec![0; count * LEN];
    file.read(&mut buffer, (first * LEN) as u64).map_err(|error| error.kind())?;
    Ok(buffer)
}

#[test]
fn compressed_values_are_read_alone_and_in_runs() {
    let (place, bytes) = compress(&values()).unwrap();
    assert!(bytes.len() < 20 * LEN, "{}", bytes.len());
    let file = open(place, &bytes, &Arc::default());
    for (first, count) in [(0, 1), (99, 1), (97, 3), (0, 100)] {
        assert!(read(&file, first, count) == Ok(values()[first..][..count].concat()));
    }
    assert_eq!(read(&file, 99, 2), Err(io::ErrorKind::InvalidData));
}

#[test]
fn compression_is_declined_unless_it_saves_space() {
    assert!(Compressor::new(Compression::default(), &[noise(1), noise(2)], 1 << 20).is_none());
    assert!(compress(&values()[..4]).is_none());
}

#[test]
fn frame_that_claims_exabytes_fails_only_its_own_value() {
    let (place, mut bytes) = compress(&values()).unwrap();
    let frame = &mut bytes[START + place.offsets[0] as usize + place.stub.len as usize..];
    // After the magic number: one segment, whose length takes 8 bytes.
    frame[4] = 0xe0;
    frame[5..13].fill(0x7f);
    assert!(Header::decode(frame).is_none());
    let file = open(place, &bytes, &Arc::default());
    assert_eq!(read(&file, 0, 1), Err(io::ErrorKind::InvalidData));
    assert!(read(&file, 1, 99) == Ok(values()[1..].concat()));
}

#[test]
fn headers_take_half_of_the_cache_at_most_and_go_with_their_files() {
    let (cache, (place, bytes)) = (Arc::default(), compress(&values()).unwrap());
    let files = [(); 4].map(|()| open(place, &bytes, &cache));
    assert!(files.iter().all(|file| read(file, 0, 1).is_ok()));
    let all = cache.usage().headers;
    cache.resize(all);
    assert_eq!((cache.usage().headers, cache.free_bytes(true)), (all / 2, all / 2));
    assert!(all > 0 && read(&files[0], 0, 1).is_ok());
    drop(files);
    assert_eq!(cache.usage().headers, 0);
}

#[test]
fn unused_headers_give_way_to_values_that_are_read() {
    let (cache, (place, bytes)) = (Arc::<Cache>::default(), compress(&values()).unwrap());
    let files = [(); 2].map(|()| open(place, &bytes, &cache));
    assert!(files.iter().all(|file| read(file, 0, 1).is_ok()));
    let both = cache.usage().headers;
    let layout = Layout::new((0..50).map(|index| (index, LEN as u32))).unwrap();
    let file = Arc::new(Bytes::from(values().concat()));
    let block = BlockValues::written(&cache, layout, Place { file, offset: 0, lost: 0 });
    (0..50).for_each(|index| block.insert(index, values().swap_remove(index)));
    let cached = cache.usage().cached;
    assert!(cached > both && read(&files[0], 0, 1).is_ok());
    cache.resize(cached + both / 2);
    assert_eq!((cache.usage().cached, cache.usage().headers), (cached, both / 2));
    assert!(cache.headers.get(files[0].ticket.load(Relaxed)).is_some());
}
