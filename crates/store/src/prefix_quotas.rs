//! Limits on the live keys below prefixes, and the usage of each.

use std::sync::Arc;

use bytes::Bytes;

use crate::command::{Command, Op, Refusal, Txn};
use crate::cost_limits::CostLimits;

/// Maximum number of quotas. Their usage is copied after each view that is taken.
pub const QUOTAS_MAX: usize = 10_000;
/// Maximum length of a quota's prefix, in bytes.
pub const QUOTA_PREFIX_BYTES_MAX: usize = 1024;

/// A number of live keys, and the bytes of these keys and their values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// The keys.
    pub keys: u64,
    /// The bytes.
    pub bytes: u64,
}

/// The limits of the keys that begin with a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    /// The prefix. An empty one covers all keys.
    pub prefix: Bytes,
    /// The limits, where 0 stands for none.
    pub max: Amount,
}

impl Quota {
    /// Returns whether this is the removal of a quota: it has no limit.
    pub fn is_removal(&self) -> bool {
        self.max == Amount::default()
    }

    /// Returns the first key behind the prefix, unless all later keys have the prefix.
    pub fn end(&self) -> Option<Vec<u8>> {
        let last = self.prefix.iter().rposition(|byte| *byte < u8::MAX)?;
        Some([&self.prefix[..last], &[self.prefix[last] + 1]].concat())
    }

    /// Lowers `headroom` to what this quota has left.
    fn bound(&self, headroom: Amount, used: Amount) -> Amount {
        let left = |headroom: u64, used: u64, max: u64| match max {
            0 => headroom,
            _ => headroom.min(max.saturating_sub(used)),
        };
        Amount {
            keys: left(headroom.keys, used.keys, self.max.keys),
            bytes: left(headroom.bytes, used.bytes, self.max.bytes),
        }
    }

    /// Refuses a change of usage that raises it beyond a limit.
    ///
    /// Kubernetes deletes an object by first enlarging it. So a small update may reach the next tenth of
    /// the limit above it: 110 %, or 150 % in a prefix whose lowered quota it fills to 141 %.
    pub(crate) fn check(
        &self,
        before: Amount,
        after: Amount,
        limits: &CostLimits,
    ) -> Result<(), Refusal> {
        let exceeds = |before: u64, after: u64, max: u64| max > 0 && after > max.max(before);
        let is_of_keys = exceeds(before.keys, after.keys, self.max.keys);
        let (max, tenth) = (self.max.bytes, self.max.bytes.div_ceil(10).max(1));
        let tenths = before.bytes.saturating_sub(max).div_ceil(tenth).max(1);
        let is_small_update = after.keys <= before.keys
            && after.bytes <= before.bytes.saturating_add(limits.update_growth_bytes_max)
            && after.bytes <= max.saturating_add(tenths.saturating_mul(tenth));
        if is_of_keys || exceeds(before.bytes, after.bytes, max) && !is_small_update {
            return Err(Refusal::QuotaExceeded { quota: Box::new(self.clone()), is_of_keys });
        }
        Ok(())
    }
}

/// All quotas with their usage. A clone is O(1).
#[derive(Clone, Debug, Default)]
pub(crate) struct Quotas(Option<Table>);

#[derive(Clone, Debug)]
struct Table {
    /// Ascending by prefix, each with the place of the nearest quota that encloses it.
    quotas: Arc<[(Quota, Option<usize>)]>,
    used: Arc<[Amount]>,
    /// At most what any quota has left. A write that adds no more needs no search for its quotas.
    headroom: Amount,
}

impl Quotas {
    /// Creates the table from quotas that ascend by prefix.
    pub(crate) fn new(rows: &[(Quota, Amount)]) -> Quotas {
        let mut enclosing: Vec<usize> = Vec::new();
        let quotas = rows.iter().enumerate().map(|(place, (quota, _))| {
            while enclosing.pop_if(|it| !quota.prefix.starts_with(&rows[*it].0.prefix)).is_some() {}
            let parent = enclosing.last().copied();
            enclosing.push(place);
            (quota.clone(), parent)
        });
        let used = rows.iter().map(|(_, used)| *used).collect();
        let unlimited = Amount { keys: u64::MAX, bytes: u64::MAX };
        let headroom = rows.iter().fold(unlimited, |left, (quota, used)| quota.bound(left, *used));
        Quotas((!rows.is_empty()).then(|| Table { quotas: quotas.collect(), used, headroom }))
    }

    /// Yields all quotas with their usage, ascending by prefix.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Quota, Amount)> {
        let rows = self.0.iter().flat_map(|table| table.quotas.iter().zip(table.used.iter()));
        rows.map(|((quota, _), used)| (quota, *used))
    }

    /// Returns the table with a quota added, replaced or removed.
    pub(crate) fn with(&self, quota: &Quota, used: Amount) -> Result<Quotas, Refusal> {
        let mut rows: Vec<_> = self.iter().map(|(quota, used)| (quota.clone(), used)).collect();
        // A copy, because the command shares the buffer of a batch of entries.
        let row = (Quota { prefix: Bytes::copy_from_slice(&quota.prefix), max: quota.max }, used);
        match (rows.binary_search_by(|(it, _)| it.prefix.cmp(&quota.prefix)), quota.is_removal()) {
            (Ok(place), true) => drop(rows.remove(place)),
            (Ok(place), false) => rows[place] = row,
            (Err(_), true) => return Err(Refusal::QuotaNotFound),
            (Err(_), false) if rows.len() >= QUOTAS_MAX => return Err(Refusal::QuotaTooLarge),
            (Err(place), false) => rows.insert(place, row),
        }
        Ok(Quotas::new(&rows))
    }

    /// Counts the change of a key. Each length is that of its value, or `None` without the key.
    #[inline]
    pub(crate) fn note(&mut self, key: &[u8], before: Option<usize>, after: Option<usize>) {
        let Some(Table { quotas, used, headroom }) = self.0.as_mut().filter(|_| before != after)
        else {
            return;
        };
        let bytes = |value: Option<usize>| value.map_or(0, |len| (key.len() + len) as u64);
        for place in covering(quotas, key) {
            let used = &mut Arc::make_mut(used)[place];
            // Saturating, because the stored usage is input from a disk or a peer.
            used.keys = used.keys.saturating_add(after.is_some().into());
            used.keys = used.keys.saturating_sub(before.is_some().into());
            used.bytes = used.bytes.saturating_add(bytes(after)).saturating_sub(bytes(before));
            *headroom = quotas[place].0.bound(*headroom, *used);
        }
    }

    /// Returns false if a command certainly exceeds no quota. Looks at no key of the store.
    #[inline]
    pub(crate) fn may_be_exceeded(&self, command: &Command) -> bool {
        let Some(table) = &self.0 else { return false };
        let (mut growth, mut may_exceed) = (Amount::default(), false);
        // The last put below a prefix is checked with the growth of all earlier ones.
        let mut add = |key: &[u8], value: &[u8]| {
            growth.keys += 1;
            growth.bytes += (key.len() + value.len()) as u64;
            if growth.keys <= table.headroom.keys && growth.bytes <= table.headroom.bytes {
                return;
            }
            may_exceed |= covering(&table.quotas, key).any(|place| {
                let ((quota, _), used) = (&table.quotas[place], table.used[place]);
                let exceeds = |used: u64, more, max| max > 0 && used.saturating_add(more) > max;
                exceeds(used.keys, growth.keys, quota.max.keys)
                    || exceeds(used.bytes, growth.bytes, quota.max.bytes)
            });
        };
        match command {
            Command::Put(put) => add(&put.key, &put.value),
            Command::Txn(txn) => for_each_put(txn, &mut add),
            _ => {}
        }
        may_exceed
    }

    /// Returns the place of the innermost quota that covers a key.
    pub(crate) fn innermost(&self, key: &[u8]) -> Option<usize> {
        covering(&self.0.as_ref()?.quotas, key).next()
    }

    /// Refuses the change from this usage to another one of the same quotas, if it exceeds one.
    pub(crate) fn check(&self, after: &Quotas, limits: &CostLimits) -> Result<(), Refusal> {
        let mut rows = self.iter().zip(after.iter());
        rows.try_for_each(|((quota, before), (_, after))| quota.check(before, after, limits))
    }
}

/// Yields the places of the quotas that cover a key, innermost first.
fn covering(quotas: &[(Quota, Option<usize>)], key: &[u8]) -> impl Iterator<Item = usize> {
    // Every prefix of the key is also one of the last prefix that is not above the key.
    let last = quotas.partition_point(|(quota, _)| quota.prefix[..] <= *key).checked_sub(1);
    std::iter::successors(last, |place| quotas[*place].1)
        .skip_while(move |place| !key.starts_with(&quotas[*place].0.prefix))
}

/// Visits the keys and values of the puts in all branches.
fn for_each_put(txn: &Txn, visit: &mut dyn FnMut(&[u8], &[u8])) {
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            Op::Put(put) => visit(&put.key, &put.value),
            Op::Txn(txn) => for_each_put(txn, visit),
            Op::Range(_) | Op::DeleteRange(_) | Op::Empty => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DeleteRange, Outcome, Put, Store};

    fn put(key: &'static str, len: usize) -> Put {
        Put { key: key.into(), value: vec![b'v'; len].into(), ..Put::default() }
    }

    fn set(prefix: &'static [u8], keys: u64, bytes: u64) -> Command {
        Command::SetQuota(Quota { prefix: prefix.into(), max: Amount { keys, bytes } })
    }

    /// Returns the prefix of the quota that refuses a command, or `-`.
    fn refuser(store: &mut Store, command: Command) -> Bytes {
        match store.apply(&command) {
            Err(Refusal::QuotaExceeded { quota, .. }) => quota.prefix,
            other => other.map(|_| "-".into()).unwrap(),
        }
    }

    #[test]
    fn nested_quotas_refuse_only_growth_beyond_a_limit() {
        let strict = CostLimits { update_growth_bytes_max: 0, ..CostLimits::default() };
        let mut store = Store::with_cost_limits(strict);
        store.apply(&Command::Put(put("a/b/1", 95))).unwrap();
        let used = Amount { keys: 1, bytes: 100 };
        assert_eq!(store.apply(&set(b"a/", 2, 0)), Ok(Outcome::SetQuota(used)));
        store.apply(&set(b"a/b/", 0, 50)).unwrap();
        let puts = [("a/b/1", 96), ("a/b/1", 95), ("a/b/1", 60), ("a/c", 9), ("a/d", 0), ("b", 9)];
        let refusers = puts.map(|(key, len)| refuser(&mut store, Command::Put(put(key, len))));
        assert_eq!(refusers, ["a/b/", "-", "-", "-", "a/", "-"]);
        assert_eq!(store.revision().0, 6);
        store.apply(&set(b"a/", 0, 0)).unwrap();
        assert_eq!(store.apply(&set(b"a/", 0, 0)), Err(Refusal::QuotaNotFound));
        assert_eq!(refuser(&mut store, Command::Put(put("a/d", 0))), "-");
    }

    #[test]
    fn small_updates_may_pass_a_full_quota_up_to_its_next_tenth() {
        for (used, ceiling) in [(99_999, 110_000), (100_000, 110_000), (141_000, 150_000)] {
            let mut store = Store::new();
            store.apply(&Command::Put(put("a", used - 1))).unwrap();
            store.apply(&set(b"a", 0, 100_000)).unwrap();
            assert_eq!(refuser(&mut store, Command::Put(put("a2", 0))), "a", "a new key");
            assert_eq!(
                refuser(&mut store, Command::Put(put("a", used + 4096))),
                "a",
                "a large step"
            );
            let mut grows =
                |len: &usize| refuser(&mut store, Command::Put(put("a", len - 1))) == "-";
            assert!((used..ceiling).step_by(1000).chain([ceiling]).all(|len| grows(&len)));
            assert!(!grows(&(ceiling + 1)));
        }
    }

    #[test]
    fn transaction_counts_by_its_net_effect_and_is_refused_whole() {
        let mut store = Store::new();
        store.apply(&set(b"a", 1, 0)).unwrap();
        store.apply(&Command::Put(put("a1", 0))).unwrap();
        let txn = |success| Command::Txn(Txn { success, ..Txn::default() });
        let delete = Op::DeleteRange(DeleteRange { key: "a1".into(), ..DeleteRange::default() });
        assert_eq!(refuser(&mut store, txn(vec![Op::Put(put("a2", 0)), delete])), "-");
        let both = vec![Op::Put(put("b", 0)), Op::Put(put("a3", 0))];
        assert_eq!(refuser(&mut store, txn(both)), "a");
        assert_eq!((store.view().keys(), store.revision().0), (1, 3));
    }

    #[test]
    fn prefix_ends_behind_its_last_byte_that_can_be_raised() {
        let end = |prefix: &'static [u8]| Quota { prefix: prefix.into(), ..Quota::default() }.end();
        assert_eq!([end(b"a\xff"), end(b"\xff"), end(b"")], [Some(b"b".to_vec()), None, None]);
    }
}
