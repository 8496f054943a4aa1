//! The keys that a user may read and write.

use super::Permission;
use proto::authpb::permission::Type;
use store::Span;

/// The union of the permissions of all roles of a user.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Rights {
    pub(super) is_root: bool,
    pub(super) read: Ranges,
    pub(super) write: Ranges,
}

impl Rights {
    pub(super) fn new(is_root: bool, permissions: &[&Permission]) -> Rights {
        let granting = |wanted: Type| {
            let types = [wanted as i32, Type::Readwrite as i32];
            Ranges::union(permissions.iter().filter(|it| types.contains(&it.permission_type)))
        };
        Rights { is_root, read: granting(Type::Read), write: granting(Type::Write) }
    }
}

/// The first key of a range, and its end unless it includes all later keys.
type Range = (Box<[u8]>, Option<Box<[u8]>>);

/// Ascending ranges of keys, with a gap after each.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Ranges(Vec<Range>);

impl Ranges {
    fn union<'a>(permissions: impl Iterator<Item = &'a &'a Permission>) -> Ranges {
        let range = |permission: &&Permission| -> Range {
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
        Ranges(ranges)
    }

    /// Returns whether the ranges include all keys of a span; for an empty span, its start.
    pub(super) fn cover(&self, span: Span<'_>) -> bool {
        let (Span::One(start) | Span::From(start, _)) = span;
        let after = self.0.partition_point(|(first, _)| **first <= *start);
        let Some((_, end)) = self.0[..after].last() else { return false };
        end.as_deref().is_none_or(|end| match span {
            Span::One(key) => key < end,
            Span::From(start, until) => start < end && until.is_some_and(|until| until <= end),
        })
    }
}
