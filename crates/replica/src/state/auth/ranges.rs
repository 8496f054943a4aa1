//! The keys that a user may read and write.

use super::Permission;
use proto::authpb::permission::Type;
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
    read: Arc<Ranges>,
    write: Arc<Ranges>,
}

impl RoleRanges {
    pub(super) fn new(permissions: &[Permission]) -> RoleRanges {
        let granting = |wanted: Type| {
            let types = [wanted as i32, Type::Readwrite as i32];
            let granted = permissions.iter().filter(|it| types.contains(&it.permission_type));
            Arc::new(Ranges::union(granted))
        };
        RoleRanges { read: granting(Type::Read), write: granting(Type::Write) }
    }
}

impl Rights {
    pub(super) fn new<'a>(is_root: bool, roles: impl Iterator<Item = &'a RoleRanges>) -> Rights {
        let (read, write) = roles.map(|it| (Arc::clone(&it.read), Arc::clone(&it.write))).unzip();
        Rights { is_root, read: Cover(read), write: Cover(write) }
    }
}

/// The ranges of several roles, which count as their union.
#[derive(Debug, Default)]
pub(super) struct Cover(Vec<Arc<Ranges>>);

impl Cover {
    /// Returns whether the ranges include all keys of a span; for an empty span, its start.
    pub(super) fn cover(&self, span: Span<'_>) -> bool {
        let (Span::One(mut from) | Span::From(mut from, _)) = span;
        // Each step passes the end of a range, so none is visited twice.
        while let Some((_, end)) = self.0.iter().find_map(|ranges| ranges.around(from)) {
            match (end.as_deref(), span) {
                (Some(end), Span::From(_, until)) if until.is_none_or(|it| end < it) => from = end,
                _ => return true,
            }
        }
        false
    }
}

/// The first key of a range, and its end unless it includes all later keys.
type Range = (Box<[u8]>, Option<Box<[u8]>>);

/// Ascending ranges of keys, with a gap after each.
#[derive(Debug)]
struct Ranges(Vec<Range>);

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
        Ranges(ranges)
    }

    /// Returns the range that includes a key.
    fn around(&self, key: &[u8]) -> Option<&Range> {
        let after = self.0.partition_point(|(first, _)| **first <= *key);
        self.0[..after].last().filter(|(_, end)| end.as_deref().is_none_or(|end| key < end))
    }
}
