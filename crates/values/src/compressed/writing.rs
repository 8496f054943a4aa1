//! Compresses the values of one file in memory, with a dictionary of samples of those values.

use super::header::Header;
use super::{HeaderPlace, decompress};
use crate::value::Stub;
use bytes::Bytes;
use zstd::zstd_safe::{CCtx, CParameter, DictAttachPref, compress_bound};

/// Maximum length of a dictionary. Each file that is being read has its own in memory.
const DICTIONARY_BYTES_MAX: u64 = 128 << 10;
/// A dictionary has at most the bytes of the values divided by this, because it is stored twice.
const DICTIONARY_PART: u64 = 16;
/// Maximum bytes that a dictionary takes from one sample.
const SAMPLE_BYTES_MAX: usize = 32 << 10;
/// The level's own hash table would find only the end of such a dictionary.
const HASH_LOG: u32 = 15;
/// Bytes of each sample that are compressed to decide about the whole file.
const TRIAL_BYTES: usize = 4 << 10;
/// The trial must save its length divided by this.
const SAVED_PART_MIN: usize = 8;
/// The sixteenths of a file from which samples are taken. Every prefix is spread over the file.
const SAMPLED: [usize; 16] = [8, 0, 12, 4, 14, 6, 10, 2, 15, 7, 11, 3, 13, 5, 9, 1];

/// The choices of a writer. No reader depends on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compression {
    /// The level of Zstandard.
    pub level: i32,
    /// The bytes that one fault of the disk destroys; not 0.
    pub sector_bytes: u64,
}

/// The compressed values of a file that is being written.
pub struct Compressor {
    compression: Compression,
    dictionary: Vec<u8>,
    context: CCtx<'static>,
    /// The length and the stored length of each value.
    lens: Vec<[u32; 2]>,
    /// The stored values of each call of [`Compressor::add`].
    parts: Vec<Vec<u8>>,
}

impl Default for Compression {
    fn default() -> Compression {
        Compression { level: 1, sector_bytes: 4096 }
    }
}

impl Compressor {
    /// Begins a file with `value_bytes` of values. Returns `None` if the samples hardly compress.
    ///
    /// The samples must be values of this file, so that no deleted value outlasts its own file in
    /// a dictionary. The dictionary takes the first ones.
    pub fn new(
        compression: Compression,
        samples: &[Bytes],
        value_bytes: u64,
    ) -> Option<Compressor> {
        let dictionary_len = DICTIONARY_BYTES_MAX.min(value_bytes / DICTIONARY_PART) as usize;
        // Zstandard would parse a dictionary that begins with its magic number, as a value may.
        let (mut dictionary, mut trial) = (vec![0], Vec::new());
        for sample in samples {
            let free = SAMPLE_BYTES_MAX.min(dictionary_len.saturating_sub(dictionary.len()));
            dictionary.extend_from_slice(&sample[..sample.len().min(free)]);
            trial.extend_from_slice(&sample[..sample.len().min(TRIAL_BYTES)]);
        }
        let mut context = CCtx::try_create()?;
        let mut frame = Vec::with_capacity(compress_bound(trial.len()));
        context.compress(&mut frame, &trial, compression.level).ok()?;
        if frame.len() > trial.len() - trial.len() / SAVED_PART_MIN {
            return None;
        }
        context.set_parameter(CParameter::CompressionLevel(compression.level)).ok()?;
        context.set_parameter(CParameter::HashLog(HASH_LOG)).ok()?;
        // By default, that table is copied for each value above 8 KiB, which takes a third of the time.
        context.set_parameter(CParameter::ForceAttachDict(DictAttachPref::ForceAttach)).ok()?;
        context.load_dictionary(&dictionary).ok()?;
        let (lens, parts) = Default::default();
        Some(Compressor { compression, dictionary, context, lens, parts })
    }

    /// Returns the samples for [`Compressor::new`]: one value from each of up to 16 groups of
    /// values.
    pub fn samples<T>(groups: &[T], sample_of: impl Fn(&T) -> Option<Bytes>) -> Vec<Bytes> {
        let sampled = SAMPLED.map(|part| part * groups.len() / SAMPLED.len());
        let distinct = sampled.iter().enumerate().filter(|(at, nth)| !sampled[..*at].contains(nth));
        distinct.filter_map(|(_, nth)| sample_of(groups.get(*nth)?)).collect()
    }

    /// Compresses values that are all in memory, and returns the result of [`Compressor::finish`].
    pub fn all(
        compression: Compression,
        values: &[Bytes],
        start: u64,
    ) -> Option<(HeaderPlace, Vec<Vec<u8>>)> {
        // Few samples of a short list, so that a failed trial costs little.
        let samples =
            Compressor::samples(&Vec::from_iter(values.rchunks(8)), |it| it.last().cloned());
        let bytes = values.iter().map(|value| value.len() as u64).sum();
        let mut compressor = Compressor::new(compression, &samples, bytes)?;
        compressor.add(values);
        compressor.finish(start)
    }

    /// Adds the next values, and returns the bytes that compressing them has saved.
    ///
    /// A frame is kept only if it decodes to its value, because the file will replace the other copies.
    pub fn add(&mut self, values: &[Bytes]) -> usize {
        let longest = values.iter().map(Bytes::len).max().unwrap_or(0);
        let mut frame = Vec::with_capacity(compress_bound(longest));
        let (mut part, mut saved, mut decoded) = (Vec::new(), 0, vec![0; longest]);
        for value in values {
            let decoded = &mut decoded[..value.len()];
            let is_usable = self.context.compress2(&mut frame, value).is_ok()
                && frame.len() < value.len()
                && decompress(&frame, &self.dictionary, decoded)
                && *decoded == **value;
            let stored = if is_usable { &frame[..] } else { &value[..] };
            self.lens.push([value.len() as u32, stored.len() as u32]);
            part.extend_from_slice(stored);
            saved += value.len() - stored.len();
        }
        part.shrink_to_fit();
        self.parts.push(part);
        saved
    }

    /// Returns the parts to write after `start` bytes of blocks. Returns `None` unless they are
    /// shorter than the values, so that the uncompressed length bounds every file.
    pub fn finish(self, start: u64) -> Option<(HeaderPlace, Vec<Vec<u8>>)> {
        let Compression { level, sector_bytes } = self.compression;
        let header = Header::encode(&self.lens, &self.dictionary, level)?;
        let sum = |nth: usize| self.lens.iter().map(|lens| u64::from(lens[nth])).sum::<u64>();
        // A header shares no sector with the blocks or with its copy.
        let aligned = |offset: u64| (start + offset).next_multiple_of(sector_bytes) - start;
        let values_end = aligned(0) + header.len() as u64 + sum(1);
        let offsets = [aligned(0), aligned(values_end)];
        if offsets[1] + header.len() as u64 >= sum(0) {
            return None;
        }
        let padded = |zeros: u64| [&vec![0; zeros as usize][..], &header].concat();
        let mut parts = self.parts;
        parts.insert(0, padded(offsets[0]));
        parts.push(padded(offsets[1] - values_end));
        Some((HeaderPlace { offsets, stub: Stub::of(&header) }, parts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_that_decodes_to_other_bytes_is_replaced_by_its_value() {
        let values = [Bytes::from(splitmix64::SplitMix64::new(1).bytes(1000))];
        let samples = [values[0].clone(), values[0].clone()];
        let mut compressor = Compressor::new(Compression::default(), &samples, 1 << 20).unwrap();
        assert!(compressor.add(&values) > 900);
        compressor.dictionary.iter_mut().for_each(|byte| *byte ^= 1);
        assert_eq!(compressor.add(&values), 0);
        assert_eq!(compressor.parts[1], values[0]);
    }

    /// A reader takes bytes of the value's length for the value itself.
    #[test]
    fn frame_as_long_as_its_value_is_replaced_by_that_value() {
        let samples = [Bytes::from(vec![7; 1000])];
        let mut compressor = Compressor::new(Compression::default(), &samples, 1 << 20).unwrap();
        let noise = splitmix64::SplitMix64::new(1).bytes(100);
        let mut values = (0..100).map(|len| Bytes::from([&noise[..], &noise[..len]].concat()));
        let mut frame = Vec::with_capacity(1000);
        let value = values.find(|it| compressor.context.compress2(&mut frame, it) == Ok(it.len()));
        let values = [value.unwrap()];
        compressor.add(&values);
        assert_eq!(compressor.parts, values);
    }
}
