//! The store said as simply as possible: a full copy of the map per revision, nothing clever. For
//! tests, and for checkers of histories.

mod cost;
mod map;
mod well_formed;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::command::{
    Command, Compact, DeleteRange, KeyValue, LeaseGrant, LeaseId, LeaseRevoke, Op, Put, Range,
    Refusal, Revision, Txn,
};
use crate::cost_limits::CostLimits;
use crate::leases::Lease;
use crate::outcome::{Change, OpOutcome, Outcome, RangeResult, TxnOutcome};
use crate::prefix_quotas::{Amount, QUOTA_PREFIX_BYTES_MAX, QUOTAS_MAX, Quota};
use map::{Map, holds, read, within};
use well_formed::{provided, well_formed_put, well_formed_range, well_formed_txn};

/// A plain model of [`crate::Store`], which cannot be wrong in interesting ways. It returns what
/// the store returns, refusals included, and no command panics it.
///
/// It forgets nothing: a compaction only makes it refuse. So it can go back to a
/// [`Model::savepoint`]. A clone shares the maps.
#[derive(Clone, Debug)]
pub struct Model {
    /// The state at each revision from 1 on; never empty.
    states: Vec<Arc<State>>,
    compacted: i64,
    /// The leases that exist, with the time-to-live of each.
    leases: BTreeMap<LeaseId, i64>,
    /// The leases that were granted or revoked, with what there was before: nothing, or a time-to-live.
    lease_changes: Vec<(LeaseId, Option<i64>)>,
    /// The quotas after each of their changes, ascending by prefix.
    quotas: Vec<Vec<Quota>>,
    cost_limits: CostLimits,
}

/// The store at one revision.
#[derive(Clone, Debug, Default)]
struct State {
    map: Arc<Map>,
    /// The changes of the revision, in order.
    changes: Vec<Change>,
}

/// A state of a [`Model`] to go back to with [`Model::roll_back`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Savepoint {
    states: usize,
    compacted: i64,
    lease_changes: usize,
    quotas: usize,
}

impl Default for Model {
    fn default() -> Model {
        Model::new()
    }
}

impl Model {
    /// Returns an empty store, at revision 1.
    pub fn new() -> Model {
        Model::with_cost_limits(CostLimits::default())
    }

    /// Returns an empty store with other cost limits than the default ones.
    pub fn with_cost_limits(cost_limits: CostLimits) -> Model {
        let (states, compacted) = (vec![Arc::default()], -1);
        let (leases, lease_changes, quotas) = Default::default();
        Model { states, compacted, leases, lease_changes, quotas, cost_limits }
    }

    /// Sets the cost limits of later commands.
    pub fn set_cost_limits(&mut self, cost_limits: CostLimits) {
        self.cost_limits = cost_limits;
    }

    /// Returns the revision of the last change.
    pub fn revision(&self) -> Revision {
        Revision(self.states.len() as i64)
    }

    /// Returns the oldest revision that can be read; -1 if nothing was ever compacted.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Returns all that existed at a revision, ascending by key, compacted or not; nothing at a revision
    /// that does not exist yet.
    pub fn contents(&self, revision: Revision) -> impl Iterator<Item = &KeyValue> {
        self.state(revision.0).into_iter().flat_map(|at| at.map.values()).map(|kv| &**kv)
    }

    /// Returns a key as it was at a revision, as [`Model::contents`] has it.
    pub fn key_value(&self, key: &[u8], revision: Revision) -> Option<&KeyValue> {
        self.state(revision.0)?.map.get(key).map(|kv| &**kv)
    }

    /// Reads a range.
    ///
    /// # Errors
    /// As [`crate::View::range`].
    pub fn range(&self, range: &Range) -> Result<RangeResult, Refusal> {
        well_formed_range(range)?;
        if range.revision > self.revision().0 {
            return Err(Refusal::FutureRevision);
        }
        if range.revision > 0 && range.revision < self.compacted {
            return Err(Refusal::Compacted);
        }
        Ok(read(self.map_at(range.revision).unwrap_or(self.now()), range))
    }

    /// Reads a range at a revision, compacted or not; at the last one if the revision does not exist
    /// yet.
    pub fn read_at(&self, revision: Revision, range: &Range) -> RangeResult {
        read(self.map_at(revision.0).unwrap_or(self.now()), range)
    }

    /// Responds to a transaction that only reads.
    ///
    /// # Errors
    /// As [`crate::View::txn`].
    pub fn txn(&self, txn: &Txn) -> Result<TxnOutcome, Refusal> {
        well_formed_txn(txn)?;
        self.can_only_read(txn)?;
        Ok(self.carry_out(txn, &mut self.begin_txn()))
    }

    fn can_only_read(&self, txn: &Txn) -> Result<(), Refusal> {
        self.branch(txn).1.iter().try_for_each(|op| match op {
            Op::Range(range) => self.can_read(range),
            Op::Txn(txn) => self.can_only_read(txn),
            _ => Err(Refusal::KeyNotFound),
        })
    }

    /// Returns all that was changed at or after a revision, in order.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] if the revision was given up.
    pub fn changes(&self, from: Revision) -> Result<impl Iterator<Item = &Change>, Refusal> {
        if from.0 < self.compacted {
            return Err(Refusal::Compacted);
        }
        Ok(self.all_changes(from))
    }

    /// Returns all that was changed at or after a revision, compacted or not, in order.
    pub fn all_changes(&self, from: Revision) -> impl Iterator<Item = &Change> {
        let skipped = usize::try_from(from.0.saturating_sub(1)).unwrap_or(0);
        self.states.iter().skip(skipped).flat_map(|state| &state.changes)
    }

    /// Returns the versions that etcd's hash of a store is made of.
    ///
    /// # Errors
    /// As [`crate::View::versions`].
    pub fn versions(&self, revision: i64) -> Result<Vec<(u64, &Change)>, Refusal> {
        if revision > self.revision().0 {
            return Err(Refusal::FutureRevision);
        }
        if revision > 0 && revision < self.compacted {
            return Err(Refusal::Compacted);
        }
        let revision = if revision == 0 { self.revision().0 } else { revision };
        let exists = self.contents(Revision(revision)).next().is_some();
        let kept_at = Revision(if exists { revision } else { self.compacted });
        let is_kept = |change: &Change| match change {
            _ if change.revision().0 > self.compacted => true,
            Change::Put(kv) => self.key_value(&kv.key, kept_at) == Some(kv),
            Change::Delete { .. } => false,
        };
        let changes = self.states.iter().flat_map(|state| (0..).zip(&state.changes));
        let until = changes.take_while(|(_, change)| change.revision().0 <= revision);
        Ok(until.filter(|(_, change)| is_kept(change)).collect())
    }

    /// Applies a command.
    ///
    /// # Errors
    /// As [`crate::Store::apply`].
    pub fn apply(&mut self, command: &Command) -> Result<Outcome, Refusal> {
        let mut writes = self.begin_txn();
        let outcome = match command {
            Command::Put(put) => {
                well_formed_put(put)?;
                self.can_put(put)?;
                Outcome::Put { prev: writes.put(put) }
            }
            Command::DeleteRange(delete) => {
                provided(&delete.key)?;
                if !delete.range_end.is_empty() {
                    self.can_afford_command(0, |meter| self.can_delete(delete, meter))?;
                }
                let (deleted, prevs) = writes.delete(delete);
                Outcome::DeleteRange { deleted, prevs }
            }
            Command::Txn(txn) => {
                well_formed_txn(txn)?;
                if txn.steps() > self.cost_limits.steps_max {
                    return Err(Refusal::TooManyOps);
                }
                self.can_afford_command(self.scanned_keys(txn), |meter| self.can_txn(txn, meter))?;
                Outcome::Txn(self.carry_out(txn, &mut writes))
            }
            Command::Compact(compact) => {
                self.compact(compact)?;
                Outcome::Compact
            }
            Command::LeaseGrant(grant) => {
                self.grant(grant)?;
                Outcome::LeaseGrant(Lease { id: grant.id, ttl: grant.ttl.max(1), keys: 0 })
            }
            Command::LeaseRevoke(LeaseRevoke { id }) => {
                let ttl = self.leases.remove(id).ok_or(Refusal::LeaseNotFound)?;
                self.lease_changes.push((*id, Some(ttl)));
                Outcome::LeaseRevoke {
                    deleted: writes.delete_if(|kv| kv.lease == *id).len() as i64,
                }
            }
            Command::SetQuota(quota) => Outcome::SetQuota(self.set_quota(quota)?),
        };
        if !writes.changes.is_empty() {
            self.quotas().try_for_each(|(it, used)| {
                it.check(used, usage(&writes.map, it), &self.cost_limits)
            })?;
            self.states.push(Arc::new(State { map: writes.map, changes: writes.changes }));
        }
        Ok(outcome)
    }

    /// Returns the state, for [`Model::roll_back`].
    pub fn savepoint(&self) -> Savepoint {
        let (states, lease_changes) = (self.states.len(), self.lease_changes.len());
        Savepoint { states, compacted: self.compacted, lease_changes, quotas: self.quotas.len() }
    }

    /// Goes back to the state of a savepoint, which is valid until the model goes back to before it.
    /// Costs what is undone.
    pub fn roll_back(&mut self, savepoint: Savepoint) {
        self.states.truncate(savepoint.states.max(1));
        self.compacted = savepoint.compacted;
        self.quotas.truncate(savepoint.quotas);
        for (lease, before) in self.lease_changes.drain(savepoint.lease_changes..).rev() {
            match before {
                Some(ttl) => self.leases.insert(lease, ttl),
                None => self.leases.remove(&lease),
            };
        }
    }

    /// Returns the leases that exist, ascending by id, with the time-to-live of each.
    pub fn leases(&self) -> impl Iterator<Item = (LeaseId, i64)> {
        self.leases.iter().map(|(id, ttl)| (*id, *ttl))
    }

    /// Returns the quotas with their usage, ascending by prefix.
    pub fn quotas(&self) -> impl Iterator<Item = (&Quota, Amount)> {
        self.quotas.last().into_iter().flatten().map(|quota| (quota, usage(self.now(), quota)))
    }

    fn set_quota(&mut self, quota: &Quota) -> Result<Amount, Refusal> {
        let mut quotas = self.quotas.last().cloned().unwrap_or_default();
        let existed = quotas.extract_if(.., |it| it.prefix == quota.prefix).count() > 0;
        quotas.extend(Some(quota.clone()).filter(|it| !it.is_removal()));
        if quota.prefix.len() > QUOTA_PREFIX_BYTES_MAX || quotas.len() > QUOTAS_MAX {
            return Err(Refusal::QuotaTooLarge);
        }
        if quota.is_removal() && !existed {
            return Err(Refusal::QuotaNotFound);
        }
        quotas.sort_by(|a, b| a.prefix.cmp(&b.prefix));
        self.quotas.push(quotas);
        Ok(if quota.is_removal() { Amount::default() } else { usage(self.now(), quota) })
    }

    fn state(&self, revision: i64) -> Option<&State> {
        let at = usize::try_from(revision.checked_sub(1)?).ok()?;
        self.states.get(at).map(|state| &**state)
    }

    fn map_at(&self, revision: i64) -> Option<&Map> {
        self.state(revision).map(|state| &*state.map)
    }

    fn now(&self) -> &Arc<Map> {
        &self.states.last().expect("revision 1 is never taken away").map
    }

    fn begin_txn(&self) -> ModelTxn {
        ModelTxn { revision: self.revision().0 + 1, map: self.now().clone(), changes: vec![] }
    }

    fn compact(&mut self, compact: &Compact) -> Result<(), Refusal> {
        if compact.revision <= self.compacted {
            return Err(Refusal::Compacted);
        }
        if compact.revision > self.revision().0 {
            return Err(Refusal::FutureRevision);
        }
        self.compacted = compact.revision;
        Ok(())
    }

    fn grant(&mut self, grant: &LeaseGrant) -> Result<(), Refusal> {
        if grant.id.0 == 0 {
            return Err(Refusal::LeaseNotFound);
        }
        if grant.ttl > LeaseGrant::TTL_MAX {
            return Err(Refusal::LeaseTtlTooLarge);
        }
        if self.leases.contains_key(&grant.id) {
            return Err(Refusal::LeaseExists);
        }
        let max = self.cost_limits.leases_max;
        if self.leases.len() >= max {
            return Err(Refusal::TooManyLeases { max });
        }
        self.leases.insert(grant.id, grant.ttl.max(1));
        self.lease_changes.push((grant.id, None));
        Ok(())
    }

    fn can_put(&self, put: &Put) -> Result<(), Refusal> {
        if put.lease.0 != 0 {
            if !self.leases.contains_key(&put.lease) {
                return Err(Refusal::LeaseNotFound);
            }
            let max = self.cost_limits.lease_keys_max;
            let others =
                self.now().values().filter(|kv| kv.lease == put.lease && kv.key != put.key);
            let has_key = self.now().get(&put.key).is_some_and(|kv| kv.lease == put.lease);
            if !has_key && others.count() as u64 >= max {
                return Err(Refusal::LeaseFull { max });
            }
        }
        if (put.ignore_value || put.ignore_lease) && !self.now().contains_key(&put.key) {
            return Err(Refusal::KeyNotFound);
        }
        Ok(())
    }

    /// Checks the revision of a range within a transaction, where a negative one is not the current
    /// one.
    fn can_read(&self, range: &Range) -> Result<(), Refusal> {
        if range.revision > self.revision().0 {
            return Err(Refusal::FutureRevision);
        }
        if range.revision != 0 && range.revision < self.compacted {
            return Err(Refusal::Compacted);
        }
        Ok(())
    }

    fn branch<'a>(&self, txn: &'a Txn) -> (bool, &'a [Op]) {
        let succeeded = txn.compare.iter().all(|compare| holds(self.now(), compare));
        (succeeded, if succeeded { &txn.success } else { &txn.failure })
    }

    /// Carries out a transaction. Conditions see the state before the whole transaction, ranges what
    /// was changed so far.
    fn carry_out(&self, txn: &Txn, writes: &mut ModelTxn) -> TxnOutcome {
        let (succeeded, ops) = self.branch(txn);
        let mut responses = vec![];
        for op in ops {
            responses.push(match op {
                Op::Range(range) => {
                    let map = self.map_at(range.revision).unwrap_or(&writes.map);
                    let result = read(map, range);
                    OpOutcome::Range { revision: writes.now(), result }
                }
                Op::Put(put) => {
                    let prev = writes.put(put);
                    OpOutcome::Put { revision: writes.now(), prev }
                }
                Op::DeleteRange(delete) => {
                    let (deleted, prevs) = writes.delete(delete);
                    OpOutcome::DeleteRange { revision: writes.now(), deleted, prevs }
                }
                Op::Txn(txn) => OpOutcome::Txn(self.carry_out(txn, writes)),
                // Refused before.
                Op::Empty => continue,
            });
        }
        TxnOutcome { succeeded, responses }
    }
}

fn usage(map: &Map, quota: &Quota) -> Amount {
    let below = || map.values().filter(|kv| kv.key.starts_with(&quota.prefix));
    let bytes = below().map(|kv| (kv.key.len() + kv.value.len()) as u64).sum();
    Amount { keys: below().count() as u64, bytes }
}

/// The state within a command.
struct ModelTxn {
    /// The revision of its changes.
    revision: i64,
    /// The contents; copied by the first change.
    map: Arc<Map>,
    changes: Vec<Change>,
}

impl ModelTxn {
    fn now(&self) -> Revision {
        Revision(self.revision - i64::from(self.changes.is_empty()))
    }

    fn put(&mut self, put: &Put) -> Option<KeyValue> {
        let prev = self.map.get(&put.key).map(|kv| KeyValue::clone(kv));
        let revision = Revision(self.revision);
        let kept = prev.as_ref().map(|kv| kv.value.clone()).unwrap_or_default();
        let kv = KeyValue {
            key: put.key.clone(),
            create_revision: prev.as_ref().map_or(revision, |kv| kv.create_revision),
            mod_revision: revision,
            version: prev.as_ref().map_or(1, |kv| kv.version + 1),
            value: if put.ignore_value { kept } else { put.value.clone().into() },
            lease: match &prev {
                Some(prev) if put.ignore_lease => prev.lease,
                _ => put.lease,
            },
        };
        Arc::make_mut(&mut self.map).insert(put.key.clone(), Arc::new(kv.clone()));
        self.changes.push(Change::Put(kv));
        prev.filter(|_| put.prev_kv)
    }

    fn delete(&mut self, delete: &DeleteRange) -> (i64, Vec<KeyValue>) {
        let found = self.delete_if(|kv| within(&kv.key, &delete.key, &delete.range_end));
        (found.len() as i64, if delete.prev_kv { found } else { vec![] })
    }

    fn delete_if(&mut self, is_meant: impl Fn(&KeyValue) -> bool) -> Vec<KeyValue> {
        let found = self.map.values().filter(|kv| is_meant(kv)).map(|kv| KeyValue::clone(kv));
        let found: Vec<KeyValue> = found.collect();
        for kv in &found {
            Arc::make_mut(&mut self.map).remove(&kv.key);
            let revision = Revision(self.revision);
            self.changes.push(Change::Delete { key: kv.key.clone(), revision });
        }
        found
    }
}
