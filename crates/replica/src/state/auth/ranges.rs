//! The keys that a user may read and write.

use super::Permission;
use proto::authpb::permission::Type;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;
use store::Span;

/// The rights of a user: those of its roles, which it shares with their other users.
#[derive(Debug, Default)]
pub(super) struct Rights {
    pub(super) is_root: bool,
    pub(super) read: Cover,
    pub(super) write: Cover,
}

/// The keys that one role may read and write.
#[derive(Debug)]
pub(super) struct RoleRanges {
    read: Ranges,
    write: Ranges,
}

impl RoleRanges {
    pub(super) fn new(permissions: &[Permission]) -> RoleRanges {
        let granting = |wanted: Type| {
            let types = [wanted as i32, Type::Readwrite as i32];
            let granted = permissions.iter().filter(|it| types.contains(&it.permission_type));
            Ranges::union(granted)
        };
        RoleRanges { read: granting(Type::Read), write: granting(Type::Write) }
    }
}

impl Rights {
    pub(super) fn new<'a>(is_root: bool, roles: impl Iterator<Item = &'a RoleRanges>) -> Rights {
        let (read, write) = roles.map(|it| (it.read.clone(), it.write.clone())).unzip();
        Rights { is_root, read: Cover(read), write: Cover(write) }
    }
}

/// The ranges of several roles, which count as their union.
#[derive(Debug, Default)]
pub(super) struct Cover(Vec<Ranges>);

impl Cover {
    /// Returns whether the ranges include all keys of a span; for an empty span, its start.
    pub(super) fn cover(&self, span: Span<'_>) -> bool {
        let (Span::One(start) | Span::From(start, _)) = span;
        let mut from = Cow::Borrowed(start);
        // Each step passes the end of a range, so none is visited twice.
        while let Some((ranges, end)) =
            self.0.iter().find_map(|it| Some((it, it.end_around(&from)?)))
        {
            let is_covered = match span {
                Span::One(_) => true,
                Span::From(_, Some(until)) => ranges.count(until, Ordering::is_lt) <= end,
                Span::From(_, None) => end == ranges.len(),
            };
            if is_covered {
                return true;
            }
            from = Cow::Owned([ranges.prefix(), ranges.suffix(end)].concat());
        }
        false
    }
}

/// The first key of a range, and its end unless it includes all later keys.
type Range = (Box<[u8]>, Option<Box<[u8]>>);

/// Ranges of keys with a gap after each, as ascending bounds: a first key, its range's end, the
/// next first key, and so on. The last range has no end if it includes all later keys.
///
/// The bounds share one buffer, because with many users a search is dominated by cache misses.
#[derive(Clone, Debug)]
struct Ranges {
    /// The common prefix of all bounds, then each bound without that prefix.
    bytes: Arc<[u8]>,
    /// The offsets in `bytes` at which the prefix and each bound end.
    ends: Arc<[usize]>,
}

impl Ranges {
    fn union<'a>(permissions: impl Iterator<Item = &'a Permission>) -> Ranges {
        let range = |permission: &Permission| -> Range {
            match Span::new(&permission.key, &permission.range_end) {
                Span::One(key) => (key.into(), Some([key, &[0]].concat().into())),
                Span::From(first, end) => (first.into(), end.map(Box::from)),
            }
        };
        let mut ranges: Vec<Range> = permissions.map(range).collect();
        ranges.sort_unstable();
        ranges.dedup_by(|(first, end), (_, earlier_end)| {
            let Some(reached) = earlier_end else { return true };
            let is_joined = first <= reached;
            if is_joined && end.as_ref().is_none_or(|end| end > reached) {
                *earlier_end = end.take();
            }
            is_joined
        });
        let bounds = ranges.iter().flat_map(|(first, end)| [Some(&**first), end.as_deref()]);
        Ranges::of_bounds(&bounds.flatten().collect::<Vec<_>>())
    }

    fn of_bounds(bounds: &[&[u8]]) -> Ranges {
        let [first, last] =
            [bounds.first(), bounds.last()].map(|it| it.copied().unwrap_or_default());
        let shared = first.iter().zip(last).take_while(|(one, other)| one == other).count();
        let (mut bytes, mut ends) = (first[..shared].to_vec(), vec![shared]);
        for bound in bounds {
            bytes.extend_from_slice(&bound[shared..]);
            ends.push(bytes.len());
        }
        Ranges { bytes: bytes.into(), ends: ends.into() }
    }

    /// Returns the number of bounds.
    fn len(&self) -> usize {
        self.ends.len() - 1
    }

    fn prefix(&self) -> &[u8] {
        &self.bytes[..self.ends[0]]
    }

    fn suffix(&self, bound: usize) -> &[u8] {
        &self.bytes[self.ends[bound]..self.ends[bound + 1]]
    }

    /// Returns the index of the bound that ends the range with this key; `len` if it has no end.
    fn end_around(&self, key: &[u8]) -> Option<usize> {
        // A key is in a range after an odd number of bounds.
        Some(self.count(key, Ordering::is_le)).filter(|passed| passed % 2 == 1)
    }

    /// Counts the leading bounds whose order relative to `key` satisfies `counts`.
    fn count(&self, key: &[u8], counts: impl Fn(Ordering) -> bool) -> usize {
        let (prefix, mut low, mut high) = (self.prefix(), 0, self.len());
        let Some(rest) = key.strip_prefix(prefix) else {
            return if key < prefix { low } else { high };
        };
        while low < high {
            let middle = low.midpoint(high);
            if counts(self.suffix(middle).cmp(rest)) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}
