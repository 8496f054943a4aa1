//! The one writer: applies commands.

mod sweep;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use values::{Cache, ReadError, Unreadable};

use crate::checkpoint::Frozen;
use crate::command::{Command, Compact, LeaseGrant, LeaseId, Limits, Refusal, Revision};
use crate::command_values::{CommandValues, ValueRequest};
use crate::cost_limits::{CostLimits, CostMeter};
use crate::history::{History, Sizes};
use crate::invariants::Invariants;
use crate::leases::{Lease, Leases};
use crate::long_command::{LongCommand, LongOutcome};
use crate::orders::Orders;
use crate::outcome::Outcome;
use crate::prefix_quotas::Quotas;
use crate::preflight::Path;
use crate::record::Address;
use crate::tree::Tree;
use crate::view::{Tally, View};
use crate::write_txn::WriteTxn;

pub use sweep::SWEEP_BYTES;

/// The state machine. Two stores that applied the same commands respond alike, whenever either was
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

    /// Returns an empty store whose long values are in this cache.
    pub fn with_cache(cache: &Arc<Cache>) -> Store {
        let (tree, history, cost_limits) =
            (Tree::default(), History::new(cache), CostLimits::default());
        let (leases, quotas, tally) = (Leases::default(), Quotas::default(), Tally::default());
        let (revision, compacted, bump_revision) = (1, -1, 0);
        Store::restored(View {
            tree,
            history,
            live: Sizes::default(),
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

    /// Returns the bytes of the long values in all blocks that were filled since the store was
    /// loaded. Those since the last checkpoint cannot be evicted.
    pub fn sealed_value_bytes(&self) -> u64 {
        self.view.history.sealed_value_bytes()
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

    /// Applies a command whose response nobody waits for: as [`Store::apply`], but no range is
    /// evaluated and no previous value copied.
    ///
    /// # Errors
    /// Just those of [`Store::apply`].
    pub fn apply_without_response(&mut self, command: &Command) -> Result<(), Refusal> {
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
            self.view.has_long_values() && command.needs_values() && !values.is_complete();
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
        if matches!(command, Command::Txn(txn) if self.view.has_long_values() && txn.sorts_values())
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
        self.view.quotas.check(&changed.quotas, &changed.cost_limits)?;
        self.view = changed;
        Ok(Some(outcome))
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
