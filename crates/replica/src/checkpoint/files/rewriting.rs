//! Chooses the data files that a checkpoint rewrites, because they are sparse or small.

use crate::checkpoint::files::block_files::Purpose;
use crate::checkpoint::files::compression::plain_len;
use std::collections::BTreeSet;
use wire::checkpoint::DataFile;

/// A checkpoint that frees space rewrites a file of which at least this part is no longer needed.
const WORTHWHILE_PART: u64 = 16;
/// A file is small if it has less than this part of a full one.
const SMALL_FILE_PART: u64 = 8;
/// Fewer small files are not merged.
const MERGED_FILES_MIN: usize = 8;

/// The bytes of a data file, and how many of them are still needed. Both are uncompressed, so that
/// members rewrite the same files however they compress.
#[derive(Clone, Copy)]
pub(super) struct FileUse {
    len: u64,
    pub(super) needed: u64,
    /// Whether the file is from before compression, which is allowed now.
    pub(super) is_convertible: bool,
}

impl FileUse {
    pub(super) fn of(file: &DataFile, needed: u64, may_compress: bool) -> FileUse {
        let is_old = file.blocks_len > 0 && file.compressed.is_none() && !file.is_incompressible;
        FileUse { len: plain_len(file), needed, is_convertible: is_old && may_compress }
    }

    pub(super) fn has_worthwhile_part(self) -> bool {
        self.len.saturating_sub(self.needed) > self.len / WORTHWHILE_PART
    }
}

/// Returns the files that are to be written anew: those of which less than a quarter is needed, and the sparsest of the others
/// until half of all bytes are.
///
/// Where keys are overwritten at random the first rule suffices, and each byte is written 4/3 times; with a half in its place it
/// would be twice. The second one bounds the room whatever is overwritten. To free space, every file with
/// a [worthwhile part](WORTHWHILE_PART) is rewritten, and every convertible one.
///
/// The needed parts of these files have at most `bytes_max`, because the old files go only afterwards.
pub(super) fn sparse_files(
    purpose: Purpose,
    files: &[FileUse],
    mut bytes_max: u64,
) -> BTreeSet<usize> {
    let dead_of = |file: &FileUse| file.len.saturating_sub(file.needed);
    let needed: u64 = files.iter().map(|file| file.needed).sum();
    let mut dead: u64 = files.iter().map(dead_of).sum();
    let mut sparsest: Vec<_> = files.iter().enumerate().collect();
    sparsest.sort_by_key(|(_, file)| 1024 * file.needed / file.len.max(1));
    let mut sparse = BTreeSet::new();
    for (nth, file) in sparsest {
        let is_worthwhile =
            purpose == Purpose::Reclaim && (file.is_convertible || file.has_worthwhile_part());
        if (is_worthwhile || 4 * file.needed < file.len || dead > needed)
            && file.needed <= bytes_max
        {
            bytes_max -= file.needed;
            dead -= dead_of(file);
            sparse.insert(nth);
        }
    }
    sparse
}

/// Returns the small files that are to be joined: all but the `sparse` ones, once they outnumber the
/// others. So there are at most about twice as many files as the large ones, however old a store is.
///
/// The needed parts of the sparse and these files together have at most `bytes_max`.
pub(super) fn merged_files(
    files: &[FileUse],
    sparse: &BTreeSet<usize>,
    file_bytes: u64,
    bytes_max: u64,
) -> BTreeSet<usize> {
    let kept = || files.iter().enumerate().filter(|(nth, _)| !sparse.contains(nth));
    if !has_small_excess(kept().map(|(_, file)| file.len), file_bytes, 1) {
        return BTreeSet::new();
    }
    let mut bytes: u64 = sparse.iter().map(|nth| files[*nth].needed).sum();
    let small = kept().filter(|(_, file)| is_small(file.len, file_bytes));
    let fits = |(_, file): &(usize, &FileUse)| {
        bytes += file.needed;
        bytes <= bytes_max
    };
    small.take_while(fits).map(|(nth, _)| nth).collect()
}

/// Returns whether a checkpoint has far more small files than merging leaves, as one of release 0.3.0
/// may. Further checkpoints are then taken only to merge them.
pub(super) fn is_fragmented(files: &[DataFile], file_bytes: u64) -> bool {
    has_small_excess(files.iter().map(plain_len), file_bytes, 2)
}

fn has_small_excess(lens: impl Iterator<Item = u64>, file_bytes: u64, factor: usize) -> bool {
    let (mut small, mut large) = (0, 0);
    lens.for_each(|len| *if is_small(len, file_bytes) { &mut small } else { &mut large } += 1);
    small >= factor * MERGED_FILES_MIN.max(large)
}

fn is_small(len: u64, file_bytes: u64) -> bool {
    len < file_bytes / SMALL_FILE_PART
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_files_are_merged_once_they_outnumber_the_others_as_far_as_there_is_space() {
        let merged = |small: usize, large: usize, bytes_max| {
            let lens = [vec![99; small], vec![100; large]].concat().into_iter();
            let files = lens.map(|len| FileUse { len, needed: len, is_convertible: false });
            merged_files(&Vec::from_iter(files), &[0].into(), 800, bytes_max)
        };
        assert_eq!(merged(8, 0, u64::MAX), [].into());
        assert_eq!(merged(9, 8, u64::MAX), (1..9).collect());
        assert_eq!(merged(20, 20, u64::MAX), [].into());
        assert_eq!(merged(21, 20, 300), [1, 2].into());
    }

    #[test]
    fn files_take_at_most_twice_what_is_needed() {
        let sparse = |needed: [u64; 4]| {
            Vec::from_iter(sparse_files(
                Purpose::Ordinary,
                &needed.map(|needed| FileUse { len: 100, needed, is_convertible: false }),
                u64::MAX,
            ))
        };
        assert_eq!(sparse([100, 25, 24, 100]), [2]);
        assert_eq!(sparse([50, 50, 50, 50]), [0_usize; 0]);
        assert_eq!(sparse([45, 30, 40, 35]), [1, 3]);
    }

    #[test]
    fn freeing_space_rewrites_every_file_with_a_worthwhile_dead_part() {
        let files =
            [60, 90, 97, 100].map(|needed| FileUse { len: 100, needed, is_convertible: false });
        assert_eq!(sparse_files(Purpose::Reclaim, &files, u64::MAX), [0, 1].into());
    }

    #[test]
    fn sparsest_files_are_rewritten_as_far_as_there_is_space() {
        let files =
            [20, 0, 10, 15].map(|needed| FileUse { len: 100, needed, is_convertible: false });
        let sparse = |bytes_max| Vec::from_iter(sparse_files(Purpose::Ordinary, &files, bytes_max));
        assert_eq!([0, 24, 25].map(sparse), [vec![1], vec![1, 2], vec![1, 2, 3]]);
    }
}
