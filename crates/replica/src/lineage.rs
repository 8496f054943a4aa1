//! The encoding of a lineage in handshakes and manifests: two lists of equal length.

use raft::{Index, LINEAGE_MARKS_MAX, Lineage, Mark};

/// Returns the marks and their indexes.
pub(crate) fn encode(lineage: &Lineage) -> (Vec<u64>, Vec<u64>) {
    lineage.marks().map(|(index, mark)| (mark.0.get(), index.0)).unzip()
}

/// Reads the marks of the entries up to `last`, and ignores any that cannot be among them.
pub(crate) fn decode(marks: &[u64], indexes: &[u64], last: Index) -> Lineage {
    let pairs = marks.iter().zip(indexes).rev().take(LINEAGE_MARKS_MAX);
    let marks = pairs.filter_map(|(mark, index)| Some((Index(*index), Mark::of_number(*mark)?)));
    marks.filter(|(index, _)| *index <= last).collect()
}
