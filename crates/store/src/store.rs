//! The one writer: applies commands, and forgets in small steps what was compacted.

use std::sync::Arc;

use values::{Cache, ReadError, Unreadable};

use crate::checkpoint::Frozen;
use crate::command::{Command, Compact, LeaseGrant, LeaseId, Limits, Refusal, Revision};
use crate::command_values::{CommandValues, ValueRequest};
use crate::cost_limits::{CostLimits, CostMeter};
use crate::history::{History, RECORD_BYTES};
use crate::invariants::Invariants;
use crate::leases::{Lease, Leases};
use crate::long_command::{LongCommand, LongOutcome};
use crate::orders::Orders;
use crate::outcome::Outcome;
use crate::prefix_quotas::Quotas;
use crate::preflight::Path;
use crate::record::{Address, KeyPointer};
use crate::tree::Tree;
use crate::view::{Tally, VERSION_OVERHEAD, View};
use crate::write_txn::WriteTxn;

/// Good value for the argument of [`Store::sweep`].
pub const SWEEP_BYTES: usize = 384 << 10;

/// The state machine. Two stores that applied the same commands answer alike, whenever either was
/// swept.
#[derive(Debug)]
pub struct Store {
    /// The current state; a clone of it is what readers get.
    view: View,
    /// Address of the oldest change that was not swept yet.
    swept: Address,
    /// See [`Store::total_cost`].
    pub(crate) total_cost: u64,

    unfinished: Option<Box<Unfinished>>,
    /// The blocks whose values have moved to another file, and that still keep the old one.
    moved: Vec<u64>,
    /// The moved blocks that need the old one until the sweep has caught up with the checkpoint's.
    moved_unswept: Vec<u64>,
    invariants: Invariants,
}

/// A command that has begun.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "it is boxed as a whole")]
enum Unfinished {
    /// A command that has changed nothing, and waits for values. The flag says whether its result is wanted.
    Waiting(Command, bool, Wait),
    /// A command that is being applied in slices.
    Long(LongCommand),
}

#[derive(Debug)]
enum Wait {
    Unrequested,
    Requested,
    Supplied(CommandValues),
}

impl Default for Store {
    fn default() -> Store {
        Store::new()
    }
}

impl Store {
    /// Returns an empty store, at revision 1.
    pub fn new() -> Store {
        Store::with_cost_limits(CostLimits::default())
    }

    /// Returns an empty store with other cost limits than the default ones.
    pub fn with_cost_limits(cost_limits: CostLimits) -> Store {
        let mut store = Store::with_cache(&Arc::default());
        store.set_cost_limits(cost_limits);
        store
    }

    /// Returns an empty store whose separate values are in this cache.
    pub fn with_cache(cache: &Arc<Cache>) -> Store {
        let (tree, history, cost_limits) =
            (Tree::default(), History::new(cache), CostLimits::default());
        let (leases, quotas, tally) = (Leases::default(), Quotas::default(), Tally::default());
        let (revision, compacted, bump_revision) = (1, -1, 0);
        Store::restored(View {
            tree,
            history,
            leases,
            quotas,
            revision,
            compacted,
            bump_revision,
            cost_limits,
            tally,
        })
    }

    /// Sets the cost limits, which are the same for all stores that apply the same commands.
    pub fn set_cost_limits(&mut self, cost_limits: CostLimits) {
        self.view.cost_limits = cost_limits;
    }

    /// Returns the revision of the last change.
    pub fn revision(&self) -> Revision {
        self.view.revision()
    }

    /// Returns the cost of all commands so far, refused ones included, in keys as [`CostLimits`] counts
    /// them. A command that names a single key adds nothing. The caller of many short applies sees by
    /// this when to look at the clock.
    pub fn total_cost(&self) -> u64 {
        self.total_cost
    }

    /// Returns [`View::memory`] of the store as it is now.
    pub fn memory(&self) -> u64 {
        self.view.memory()
    }

    /// Returns [`View::size`] of the store as it is now.
    pub fn size(&self) -> u64 {
        self.view.size()
    }

    /// Returns the bytes of the separate values in all blocks that were filled since the store was
    /// loaded. Those since the last checkpoint cannot be evicted.
    pub fn sealed_value_bytes(&self) -> u64 {
        self.view.history.sealed_value_bytes()
    }

    /// Returns an upper bound of the memory that deleting all keys would add, in bytes. Each
    /// tombstone repeats its key.
    pub fn tombstone_memory(&self) -> u64 {
        self.view.history.sizes().key_bytes + VERSION_OVERHEAD * self.view.keys()
    }

    /// Returns [`View::compacted`] of the store as it is now.
    pub fn compacted(&self) -> i64 {
        self.view.compacted
    }

    /// Returns the store as it is now. O(1).
    pub fn view(&self) -> View {
        self.view.clone()
    }

    /// Borrows the store as it is now, without the changes of an unfinished command.
    pub fn as_view(&self) -> &View {
        &self.view
    }

    /// Returns the store as it is now, to make a checkpoint of it. O(1).
    pub fn freeze(&self) -> Frozen {
        Frozen::new(self.copy())
    }

    /// Returns a store with the same state, in constant time. Both share their memory.
    pub fn copy(&self) -> Store {
        Store { swept: self.swept, ..Store::restored(self.view()) }
    }

    /// Returns a store that holds this, without anything that was compacted.
    pub(crate) fn restored(view: View) -> Store {
        let swept = view.history.find(view.compacted.saturating_add(1));
        let invariants = Invariants::new(&view);
        let (unfinished, moved, moved_unswept) = Default::default();
        Store { view, swept, total_cost: 0, unfinished, moved, moved_unswept, invariants }
    }

    /// Raises the revision without a change, and compacts the whole history, so that a restored
    /// store reuses no revision that a client has seen. Returns `None` if the revision would leave
    /// no room for further writes.
    pub fn bumped(mut self, revisions: u64) -> Option<Store> {
        let revision = self.view.revision.checked_add_unsigned(revisions);
        self.view.revision = revision.filter(|revision| *revision <= i64::MAX / 2)?;
        self.view.compacted = self.view.revision;
        // As etcd does. A standby tells by it that keys were lost, and not deleted.
        if revisions > 0 {
            self.view.bump_revision = self.view.revision;
        }
        self.invariants = Invariants::new(&self.view);
        while self.sweep(usize::MAX) {}
        Some(self)
    }

    /// Makes a change that is no command, and to which the rules of commands do not apply.
    pub(crate) fn change_view<T>(&mut self, change: impl FnOnce(&mut View) -> T) -> T {
        assert!(self.unfinished.is_none(), "a copy changes between commands");
        let result = change(&mut self.view);
        self.invariants = Invariants::new(&self.view);
        result
    }

    /// Returns a lease, if it exists.
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.view.lease(id)
    }

    /// Applies a command. No command panics it, and one that is refused has no effect. The revision
    /// goes up by one if a key was changed. This may wait for the disk.
    ///
    /// # Errors
    /// What [`Command::check`] says without a limit on operations, then what depends on the state;
    /// the same on every member. [`Refusal::TooManyKeys`] or [`Refusal::TooManyBytes`] if it costs
    /// more than one command may, see [`CostLimits`]. [`Refusal::Unreadable`] if the disk fails.
    pub fn apply(&mut self, command: &Command) -> Result<Outcome, Refusal> {
        if let Some(outcome) = self.begin(command, true)? {
            return Ok(outcome);
        }
        Ok(match self.finish()? {
            LongOutcome::Whole(outcome) => outcome,
            LongOutcome::Lazy(outcome) => outcome.evaluate()?,
        })
    }

    /// Applies a command whose answer nobody waits for: as [`Store::apply`], but no range is
    /// evaluated and no previous value copied.
    ///
    /// # Errors
    /// Just those of [`Store::apply`].
    pub fn apply_unanswered(&mut self, command: &Command) -> Result<(), Refusal> {
        if self.begin(command, false)?.is_none() {
            self.finish()?;
        }
        Ok(())
    }

    /// Applies a command if it fits into one step and needs no value from the disk; the outcome is
    /// incomplete unless `wants_result`. Otherwise returns `None`, and the store is unchanged until
    /// [`Store::resume`] has finished.
    ///
    /// # Errors
    /// Those of [`Store::apply`].
    ///
    /// # Panics
    /// If the previous command is unfinished.
    pub fn begin(
        &mut self,
        command: &Command,
        wants_result: bool,
    ) -> Result<Option<Outcome>, Refusal> {
        assert!(self.unfinished.is_none(), "commands are applied one after the other");
        self.count(command);
        self.attempt(command, wants_result, CommandValues::default())
    }

    /// Applies a command in one step, or else makes it the unfinished one. The choice between one
    /// step and slices never depends on the cache, because the two refuse by different rules.
    #[inline]
    fn attempt(
        &mut self,
        command: &Command,
        wants_result: bool,
        mut values: CommandValues,
    ) -> Result<Option<Outcome>, Refusal> {
        let outcome = self.execute(command, wants_result, &mut values);
        self.invariants.check(&self.view, outcome.is_err());
        let long = match outcome {
            Ok(Some(outcome)) => return Ok(Some(outcome)),
            Ok(None) => Some(LongCommand::new(&self.view, command, u64::MAX)?),
            Err(Refusal::Unreadable(value)) if value.error == ReadError::NotInMemory => None,
            Err(refusal) => Some(self.view.long_command(command, refusal)?),
        };
        let lacks_values =
            self.view.has_separate_values() && command.needs_values() && !values.is_complete();
        self.unfinished = Some(Box::new(match long.filter(|_| !lacks_values) {
            Some(long) => Unfinished::Long(long.with_values(values)),
            None => Unfinished::Waiting(command.clone(), wants_result, Wait::Unrequested),
        }));
        Ok(None)
    }

    /// Tallies a command before it begins, because a long one continues in a copy of the view.
    fn count(&mut self, command: &Command) {
        let View { tally, leases, .. } = &mut self.view;
        match command {
            Command::Txn(_) => tally.txns += 1,
            Command::LeaseGrant(grant) if leases.get(grant.id).is_none() => tally.grants += 1,
            Command::LeaseRevoke(it) if leases.get(it.id).is_some() => tally.revocations += 1,
            _ => {}
        }
    }

    /// Returns whether a command has begun and is unfinished.
    pub fn is_applying(&self) -> bool {
        self.unfinished.is_some()
    }

    /// Returns whether the unfinished command cannot continue before [`Store::supply`] is called.
    pub fn is_waiting(&self) -> bool {
        matches!(
            self.unfinished.as_deref(),
            Some(Unfinished::Waiting(.., Wait::Unrequested | Wait::Requested))
        )
    }

    /// Returns the request for the values that the unfinished command waits for, once.
    pub fn take_request(&mut self) -> Option<ValueRequest> {
        let Unfinished::Waiting(command, _, wait @ Wait::Unrequested) =
            self.unfinished.as_deref_mut()?
        else {
            return None;
        };
        *wait = Wait::Requested;
        Some(ValueRequest::new(self.view.clone(), command.clone()))
    }

    /// Takes the result of that request. With `None` it has failed, and can be taken again.
    pub fn supply(&mut self, values: Option<CommandValues>) {
        if let Some(Unfinished::Waiting(.., wait @ Wait::Requested)) =
            self.unfinished.as_deref_mut()
        {
            *wait = values.map_or(Wait::Unrequested, Wait::Supplied);
        }
    }

    /// Applies the next slice of the unfinished command. Returns its result after the last one.
    ///
    /// # Panics
    /// If no command is unfinished.
    pub fn resume(&mut self) -> Option<Result<LongOutcome, Refusal>> {
        let mut unfinished = self.unfinished.take().expect("a command has begun");
        match &mut *unfinished {
            Unfinished::Waiting(command, wants_result, Wait::Supplied(values)) => {
                let outcome = self.attempt(command, *wants_result, std::mem::take(values));
                return Some(outcome.transpose()?.map(LongOutcome::Whole));
            }
            Unfinished::Waiting(..) => {}
            Unfinished::Long(long) => {
                if let Some(result) = long.resume(&self.view) {
                    return Some(result.map(|(outcome, view)| {
                        self.view = view;
                        self.invariants.check(&self.view, false);
                        outcome
                    }));
                }
            }
        }
        self.unfinished = Some(unfinished);
        None
    }

    /// Reads the values that the unfinished command waits for, if any, on this thread.
    ///
    /// # Errors
    /// When one cannot be read. The command is then dropped.
    pub fn supply_now(&mut self, orders: Orders) -> Result<(), Unreadable> {
        if let Some(request) = self.take_request() {
            let values =
                request.with_orders(orders).read().inspect_err(|_| self.unfinished = None)?;
            self.supply(Some(values));
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<LongOutcome, Refusal> {
        loop {
            self.supply_now(Orders::default())?;
            if let Some(result) = self.resume() {
                return result;
            }
        }
    }

    /// Applies a command in one step. The outcome is incomplete unless `wants_result`. Returns `None`
    /// for one that is accepted, and needs slices all the same.
    fn execute(
        &mut self,
        command: &Command,
        wants_result: bool,
        values: &mut CommandValues,
    ) -> Result<Option<Outcome>, Refusal> {
        command.check(&Limits { txn_ops_max: usize::MAX })?;
        match command {
            Command::Compact(compact) => {
                return self.compact(compact).map(|()| Some(Outcome::Compact));
            }
            Command::LeaseGrant(grant) => {
                return self.grant(grant).map(Outcome::LeaseGrant).map(Some);
            }
            // The keys below its prefix are counted in slices.
            Command::SetQuota(_) => return Ok(None),
            _ => {}
        }
        let mut meter = CostMeter::new(self.view.cost_limits);
        let path = self.view.preflight(command, &mut meter, values);
        self.total_cost += meter.cost_in_keys();
        let path = path?;
        // Only slices leave a range to be read later, on a thread that may wait for the disk.
        if matches!(command, Command::Txn(txn) if self.view.has_separate_values() && txn.sorts_values())
        {
            return Ok(None);
        }
        if !self.view.quotas.may_be_exceeded(command) {
            return Ok(Some(write(
                WriteTxn::begin(&mut self.view, values, wants_result),
                command,
                path,
            )));
        }
        // Only the net effect counts, so the command is tried on a copy.
        let mut changed = self.view.clone();
        let outcome = write(WriteTxn::begin(&mut changed, values, wants_result), command, path);
        self.view.quotas.check(&changed.quotas)?;
        self.view = changed;
        Ok(Some(outcome))
    }

    /// Notes that a checkpoint has moved the values of these blocks to other files.
    pub fn note_moved(&mut self, blocks: &[u64]) {
        self.moved.extend(blocks);
        self.moved.append(&mut self.moved_unswept);
    }

    /// Lets at most so many of those blocks release their old files, and the values that no file has.
    /// Returns whether it has looked at any.
    pub fn adopt_moved(&mut self, blocks_max: usize) -> bool {
        // A long command replaces the view.
        if self.moved.is_empty() || self.unfinished.is_some() {
            return false;
        }
        let blocks = self.moved.drain(self.moved.len().saturating_sub(blocks_max)..);
        self.moved_unswept.extend(blocks.filter(|number| !self.view.history.adopt(*number)));
        true
    }

    /// Frees memory of compacted versions. Returns whether there is more to do.
    ///
    /// This is the second half of a compaction, in steps. A call looks at changes, one after the
    /// other, until it has moved `bytes_max` bytes of memory: what is copied of blocks, pages and
    /// nodes that a view still has, and half a KiB for each record that is looked at. The last change
    /// may exceed it a little. With [`SWEEP_BYTES`] a call takes about a millisecond at most.
    pub fn sweep(&mut self, bytes_max: usize) -> bool {
        self.sweep_until(i64::MAX, bytes_max)
    }

    /// Sweeps as if no revision above this one were compacted.
    ///
    /// # Panics
    /// If a command is unfinished, whose copy of the store would not be swept.
    pub fn sweep_until(&mut self, revision: i64, bytes_max: usize) -> bool {
        assert!(self.unfinished.is_none(), "sweeps run between commands");
        let has_more = self.sweep_some(self.view.compacted.min(revision), bytes_max);
        if !has_more && revision >= self.view.compacted {
            self.moved.append(&mut self.moved_unswept);
        }
        has_more
    }

    fn sweep_some(&mut self, compacted: i64, bytes_max: usize) -> bool {
        let mut moved = 0;
        while moved < bytes_max {
            moved += RECORD_BYTES;
            let history = &self.view.history;
            let first = history.first();
            let at = self.swept.max(first);
            let is_gone = |history: &History| {
                history.get(first).is_some_and(|oldest| oldest.mod_revision < compacted)
            };
            let next = history.get(at).filter(|next| next.mod_revision <= compacted);
            if next.is_some() {
                moved += self.discard_superseded(at);
                self.swept = self.view.history.next(at);
            } else if !is_gone(history) {
                return false;
            }
            // What happened at the compacted revision itself stays: a watch may start there.
            if is_gone(&self.view.history) {
                moved += self.view.history.pop();
            }
        }
        compacted > 0 && self.has_garbage(compacted)
    }

    fn has_garbage(&self, compacted: i64) -> bool {
        let history = &self.view.history;
        let at = self.swept.max(history.first());
        history.get(at).is_some_and(|next| next.mod_revision <= compacted)
            || history.get(history.first()).is_some_and(|oldest| oldest.mod_revision < compacted)
    }

    /// Discards the version that a compacted change has superseded: at most one, since changes are
    /// swept in order. Discards the change, too, if it left a tombstone, which hides nothing any
    /// more. Returns the bytes that were moved.
    fn discard_superseded(&mut self, at: Address) -> usize {
        let View { tree, history, .. } = &mut self.view;
        // A change that was undone supersedes nothing.
        let Some(record) = history.get(at).filter(|_| history.is_reachable(at)) else { return 0 };
        let mut moved = 0;
        let older = record.link.map(|link| link.prev);
        let is_tombstone = record.is_tombstone();
        // A transaction that deleted the key may have put it again, at the same revision.
        if is_tombstone && tree.get(history, record.key) == Some(KeyPointer::new(at, false)) {
            moved += tree.remove(history, record.key);
        }
        if let Some(older) = older {
            moved += history.discard(older);
        }
        if is_tombstone {
            moved += history.discard(at);
        }
        moved
    }

    fn compact(&mut self, compact: &Compact) -> Result<(), Refusal> {
        if compact.revision <= self.view.compacted {
            return Err(Refusal::Compacted);
        }
        if compact.revision > self.view.revision {
            return Err(Refusal::FutureRevision);
        }
        self.view.compacted = compact.revision;
        Ok(())
    }

    fn grant(&mut self, grant: &LeaseGrant) -> Result<Lease, Refusal> {
        let max = self.view.cost_limits.leases_max;
        if self.view.leases.get(grant.id).is_some() {
            return Err(Refusal::LeaseExists);
        }
        if self.view.leases.len() >= max {
            return Err(Refusal::TooManyLeases { max });
        }
        let lease = Lease { id: grant.id, ttl: grant.ttl.max(1), keys: 0 };
        self.view.leases.add(lease.id, lease.ttl);
        Ok(lease)
    }
}

/// Makes the changes of a command that has passed its preflight.
#[inline]
fn write(mut write: WriteTxn<'_>, command: &Command, path: Path) -> Outcome {
    let outcome = match command {
        Command::Put(put) => Outcome::Put { prev: write.put(put) },
        Command::DeleteRange(delete) => {
            let (deleted, prevs) = write.delete(delete);
            Outcome::DeleteRange { deleted, prevs }
        }
        Command::Txn(txn) => Outcome::Txn(write.txn(txn, &mut path.into_iter())),
        Command::LeaseRevoke(revoke) => Outcome::LeaseRevoke { deleted: write.revoke(revoke.id) },
        Command::Compact(_) | Command::LeaseGrant(_) | Command::SetQuota(_) => {
            unreachable!("these change no key")
        }
    };
    write.commit();
    outcome
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::command::{DeleteRange, LeaseRevoke, Op, Put, Txn};
    use crate::model::Model;
    use crate::outcome::TxnOutcome;

    /// Returns one key or a range from it on.
    fn range() -> impl Strategy<Value = (bytes::Bytes, bytes::Bytes)> {
        let end = prop::sample::select(vec!["", "", "", "\0", "key of many 3", "z"]);
        ((0u8..6), end).prop_map(|(n, end)| (format!("key of many {n}").into(), end.into()))
    }

    pub(crate) fn command() -> impl Strategy<Value = Command> {
        let put = (range(), 0usize..60, any::<bool>(), prop::sample::select(vec![0, 0, 0, 1, 2]));
        let put = put.prop_map(|((key, _), len, prev_kv, lease)| Put {
            key,
            value: vec![b'v'; len].into(),
            lease: LeaseId(lease),
            prev_kv,
            ..Put::default()
        });
        let delete = range();
        let delete =
            delete.prop_map(|(key, range_end)| DeleteRange { key, range_end, prev_kv: true });
        let (put, delete) = (put.boxed(), delete.boxed());
        // Both of one key at one revision: only a transaction inside another may do that.
        let both = (put.clone(), delete.clone()).prop_map(|(put, delete)| {
            let inner = |op| Op::Txn(Txn { success: vec![op], ..Txn::default() });
            let success = vec![inner(Op::Put(put)), inner(Op::DeleteRange(delete))];
            Txn { success, ..Txn::default() }
        });
        let lease = (1i64..3).prop_map(LeaseId);
        let grant = lease.clone().prop_map(|id| Command::LeaseGrant(LeaseGrant { id, ttl: 7 }));
        let revoke = lease.prop_map(|id| Command::LeaseRevoke(LeaseRevoke { id }));
        let prefix = prop::sample::select(vec!["", "key", "key of many 2", "z"]);
        let quota = (prefix, 0u64..5, 0u64..3).prop_map(|(prefix, keys, bytes)| {
            let max = crate::Amount { keys, bytes: 100 * bytes };
            Command::SetQuota(crate::Quota { prefix: prefix.into(), max })
        });
        prop_oneof![
            1 => quota,
            2 => grant,
            1 => revoke,
            8 => put.prop_map(Command::Put),
            2 => delete.prop_map(Command::DeleteRange),
            1 => both.prop_map(Command::Txn),
        ]
    }

    #[derive(Clone, Debug)]
    enum Step {
        Apply(Command),
        Compact(prop::sample::Index),
        Sweep(usize),
        Keep,
    }

    /// Checks that a store answers as the model does, at all revisions.
    pub(crate) fn same(view: &View, model: &Model) {
        assert!(view.quotas().eq(model.quotas()));
        for revision in view.compacted.max(0)..=model.revision().0 {
            for (key, range_end) in
                [("a", "\0"), ("key of many 2", "key of many 4"), ("key of many 1", "")]
            {
                let (key, range_end) = (key.into(), range_end.into());
                let range = crate::Range { key, range_end, revision, ..crate::Range::default() };
                assert_eq!(view.range(&range), model.range(&range), "{range:?}");
            }
            let versions: Vec<_> = view.versions(revision).unwrap().collect();
            let expected = model.versions(revision).unwrap();
            assert!(versions.iter().map(|(n, one)| (*n, one)).eq(expected), "at {revision}");
        }
    }

    proptest! {
        #![proptest_config(crate::seeded_cases(500))]
        /// Runs with the tiny nodes, blocks and strides of unit tests, which `tests/store/model.rs` does
        /// not have.
        #[test]
        fn store_of_tiny_parts_does_what_the_model_does(
            steps in prop::collection::vec(prop_oneof![
                12 => command().prop_map(Step::Apply),
                1 => any::<prop::sample::Index>().prop_map(Step::Compact),
                3 => (0usize..12).prop_map(Step::Sweep),
                1 => Just(Step::Keep),
            ], 1..150),
            keys_max in prop::sample::select(vec![1, 50_000]),
            separate_bytes_min in prop::option::of(1usize..40),
        ) {
            // A low limit makes deletes, transactions and revocations long commands.
            let limits = CostLimits { keys_max, slice_keys: 1, separate_bytes_min, ..CostLimits::default() }.sliced();
            let (mut store, mut model) = (Store::with_cost_limits(limits), Model::new());
            let mut kept = Vec::new();
            for step in &steps {
                match step {
                    Step::Apply(command) => {
                        prop_assert_eq!(store.apply(command), model.apply(command));
                    }
                    Step::Compact(pick) => {
                        let revision = pick.index(store.revision().0 as usize) as i64 + 1;
                        let compact = Command::Compact(Compact { revision });
                        prop_assert_eq!(store.apply(&compact), model.apply(&compact));
                    }
                    Step::Sweep(versions_max) => drop(store.sweep(*versions_max)),
                    Step::Keep => kept.push((store.view(), model.clone())),
                }
            }
            for _ in 0..2 {
                same(&store.view, &model);
                let from = Revision(model.compacted().max(0));
                let view = store.view();
                let changes: Vec<_> = view.changes(from).unwrap().collect();
                prop_assert!(model.changes(from).unwrap().eq(&changes));
                while store.sweep(1) {}
            }
            for (view, model) in &kept {
                same(view, model);
            }
        }
    }

    /// Carries out operations that `check` refuses.
    fn unchecked(store: &mut Store, ops: Vec<Op>) -> TxnOutcome {
        let revision = store.revision();
        let values = CommandValues::default();
        let mut write = WriteTxn::begin(&mut store.view, &values, true);
        let txn = Txn { success: ops, ..Txn::default() };
        let outcome = write.txn(&txn, &mut [true].into_iter());
        write.commit();
        store.invariants.check(&store.view, false);
        assert!(store.revision() > revision);
        outcome
    }

    fn delete(key: &'static str, range_end: &'static str) -> Op {
        let range_end = range_end.into();
        Op::DeleteRange(DeleteRange { key: key.into(), range_end, prev_kv: false })
    }

    fn put(key: &'static str) -> Put {
        Put { key: key.into(), value: "v".into(), ..Put::default() }
    }

    #[test]
    fn transaction_that_keeps_too_many_bytes_is_refused_before_it_reads_any() {
        let (mut store, value) =
            (Store::with_cost_limits(CostLimits::default().sliced()), vec![7; 1 << 20]);
        let put = |n: u8| Put { key: vec![n].into(), ..Put::default() };
        for n in 0..65 {
            store.apply(&Command::Put(Put { value: value.clone().into(), ..put(n) })).unwrap();
        }
        let keep = |count| {
            let success =
                (0..count).map(|n| Op::Put(Put { ignore_value: true, ..put(n) })).collect();
            Command::Txn(Txn { success, ..Txn::default() })
        };
        assert_eq!(store.begin(&keep(65), true), Err(Refusal::TooManyBytes { max: 64 << 20 }));
        assert!(store.apply(&keep(64)).is_ok());
    }

    #[test]
    fn write_that_compares_too_many_separate_values_fails_its_check() {
        use crate::{Compare, CompareResult, CompareTarget, Operand};
        let mut store = Store::with_cost_limits(CostLimits::default().sliced());
        store.apply(&Command::Put(Put { value: vec![7; 4 << 20].into(), ..put("a") })).unwrap();
        let check = |result, count| {
            let (key, range_end, operand) = ("a".into(), "b".into(), Operand::Value("\0".into()));
            let compare =
                vec![
                    Compare { key, range_end, result, target: CompareTarget::Value, operand };
                    count
                ];
            let txn = Txn { compare, success: vec![Op::Put(put("z"))], ..Txn::default() };
            store.view.value_check(&Command::Txn(txn)).unwrap().check(&|| true).map(drop)
        };
        assert_eq!(
            check(CompareResult::Greater, 64),
            Err(Refusal::TooManyBytes { max: 256 << 20 })
        );
        assert_eq!(
            (check(CompareResult::Greater, 63), check(CompareResult::NotEqual, 99)),
            (Ok(()), Ok(()))
        );
    }

    /// This kills an etcd member for good. Here it is refused before; nor would it matter.
    #[test]
    fn put_ignoring_value_of_deleted_key_is_not_fatal() {
        let mut store = Store::new();
        store.apply(&Command::Put(put("a"))).unwrap();
        let keep = Put { value: "".into(), ignore_value: true, ignore_lease: true, ..put("a") };
        unchecked(&mut store, vec![delete("a", "\0"), Op::Put(keep), Op::Empty]);
        let kept = store.view.live_version(b"a").unwrap().key_value();
        assert_eq!((kept.value, kept.version, kept.create_revision.0), ("".into(), 1, 3));
    }

    /// An etcd member that compacts at this revision loses the key, then all others.
    #[test]
    fn compaction_keeps_key_put_at_its_revision() {
        let mut store = Store::new();
        store.apply(&Command::Put(put("a"))).unwrap();
        unchecked(&mut store, vec![delete("a", ""), Op::Put(put("a"))]);
        for next in ["b", "c"] {
            let revision = store.revision().0;
            store.apply(&Command::Compact(Compact { revision })).unwrap();
            while store.sweep(1) {}
            assert!(store.view.live_version(b"a").is_some());
            store.apply(&Command::Put(put(next))).unwrap();
        }
        assert_eq!(store.view().keys(), 3);
    }

    /// Returns the number of changes that one call looks at, where each superseded a version.
    fn swept_at_once(bytes_max: usize, is_viewed: bool) -> usize {
        let mut store = Store::new();
        for n in 0..200 {
            let key = format!("{:03}", n * if n < 100 { 77 } else { 31 } % 100).into();
            store.apply(&Command::Put(Put { key, ..Put::default() })).unwrap();
        }
        let revision = store.revision().0;
        store.apply(&Command::Compact(Compact { revision })).unwrap();
        for _first_versions in 0..100 {
            store.sweep(1);
        }
        let compacted = store.view();
        let view = is_viewed.then_some(compacted);
        assert!(store.sweep(bytes_max), "there is more");
        drop(view);
        // The last one says that there is no more.
        99 - std::iter::from_fn(|| store.sweep(1).then_some(())).count()
    }

    #[test]
    fn sweep_counts_copies_made_for_views() {
        let bytes_max = 40 * RECORD_BYTES;
        let alone = swept_at_once(bytes_max, false);
        let viewed = swept_at_once(bytes_max, true);
        assert!((20..=40).contains(&alone), "{alone} changes");
        assert!(viewed > 0 && viewed < alone, "{viewed} changes, {alone} without a view");
        assert_eq!((swept_at_once(1, false), swept_at_once(1, true)), (1, 1));
    }
}
