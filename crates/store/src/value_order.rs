//! Sorts versions by their values, with two values in memory at a time.
//!
//! Each pass reads the values of a group once, and describes each by where and how it differs from
//! one of them, the pivot. Values with equal descriptions form a smaller group for another pass. So
//! a long common prefix costs one pass, and most values are read once or twice.

use values::{Purpose, Unreadable};

use crate::selection::Candidate;
use crate::view::{IsWanted, View, check_wanted};

/// Bytes of a value that its description has, from the first one that differs from the pivot's.
const DESCRIBED_BYTES: usize = 7;

/// Numbers that are ordered as the values are, unless they are equal: the position of the first
/// difference, and the bytes from there on with their count.
type Description = (i64, u64);

impl View {
    /// Sorts candidates stably, as far as the first `limit` of them need.
    pub(crate) fn sort_by_value(
        &self,
        candidates: &mut [Candidate],
        is_descending: bool,
        limit: usize,
        is_wanted: IsWanted<'_>,
    ) -> Result<(), Unreadable> {
        let value = |(_, version): &Candidate| {
            let record = self.held(*version);
            check_wanted(&record, is_wanted)?;
            record.read_value(Purpose::Scan)
        };
        let mut groups = Vec::from_iter((candidates.len() > 1).then_some(0..candidates.len()));
        while let Some(group) = groups.pop() {
            let (mut start, group) = (group.start, &mut candidates[group]);
            let pivot = value(&group[group.len() / 2])?;
            let mut described = Vec::with_capacity(group.len());
            for (nth, candidate) in group.iter().enumerate() {
                let is_pivot = nth == group.len() / 2;
                let it = if is_pivot { (0, 0) } else { describe(&value(candidate)?, &pivot) };
                described.push((it, candidate.1));
            }
            described.sort_by(|a, b| if is_descending { b.0.cmp(&a.0) } else { a.0.cmp(&b.0) });
            group.iter_mut().zip(&described).for_each(|(candidate, it)| candidate.1 = it.1);
            for equal in described.chunk_by(|a, b| a.0 == b.0) {
                let may_differ = usize::from(equal[0].0.1 as u8) > DESCRIBED_BYTES;
                if equal.len() > 1 && may_differ && start < limit {
                    groups.push(start..start + equal.len());
                }
                start += equal.len();
            }
        }
        Ok(())
    }
}

/// Describes a value. One that equals the pivot gets `(0, 0)`.
fn describe(value: &[u8], pivot: &[u8]) -> Description {
    const CHUNK: usize = 64;
    let chunks = value.chunks_exact(CHUNK).zip(pivot.chunks_exact(CHUNK));
    let skipped = CHUNK * chunks.take_while(|(a, b)| a == b).count();
    let bytes = value[skipped..].iter().zip(&pivot[skipped..]);
    let common = skipped + bytes.take_while(|(a, b)| a == b).count();
    let (rest, mut word) = (&value[common..], [0; DESCRIBED_BYTES + 1]);
    word.iter_mut().zip(rest).for_each(|(byte, of_value)| *byte = *of_value);
    word[DESCRIBED_BYTES] = rest.len().min(DESCRIBED_BYTES + 1) as u8;
    // The later a value differs, the closer it is to the pivot.
    let distance = i64::MAX - common as i64;
    (rest.first().cmp(&pivot.get(common)) as i64 * distance, u64::from_be_bytes(word))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use crate::*;

    proptest! {
        #![proptest_config(crate::seeded_cases(300))]
        #[test]
        fn values_with_long_common_parts_are_sorted_as_the_model_sorts_them(
            values in prop::collection::vec(prop::collection::vec((0u8..2, 0usize..4), 0..5), 1..40),
            limit in 0i64..6,
            sort_order in prop::sample::select(vec![SortOrder::Ascend, SortOrder::Descend]),
        ) {
            let (mut store, mut model) = (Store::new(), Model::new());
            for (key, runs) in (1u8..).zip(values) {
                let value = runs.iter().flat_map(|(byte, len)| vec![*byte; [1, 7, 8, 300][*len]]);
                let put = Put { key: vec![key].into(), value: value.collect(), ..Put::default() };
                prop_assert_eq!(store.apply(&Command::Put(put.clone())), model.apply(&Command::Put(put)));
            }
            let (key, range_end, sort_target) = ("\0".into(), "\0".into(), SortTarget::Value);
            let range = Range { key, range_end, limit, sort_order, sort_target, ..Range::default() };
            prop_assert_eq!(store.view().range(&range), model.range(&range));
        }
    }
}
