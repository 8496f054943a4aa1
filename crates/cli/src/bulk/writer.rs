//! Writes the keys of a plan in batches. Each write has a compare of its own, so it replaces no
//! concurrent write, and a batch with an unknown outcome can be sent again.

use std::collections::BTreeSet;

use bytes::Bytes;
use raft_kv_client::{Client, Code, Compare, Comparison, Delete, Error, Op, Put, Txn, TxnResults};

use super::{Group, Space, SpaceWait, count, count_changes};
use crate::failure::Failure;
use crate::progress::Progress;
use crate::retry::{TooBig, retry};

/// The default `--max-txn-ops` is 128, and the operations of a nested transaction count too.
pub(crate) const BATCH_KEYS_MAX: usize = 127;
/// Two thirds of the default `--max-request-bytes`.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// A put or a delete, and its condition.
pub(crate) struct Write {
    pub(crate) key: Bytes,
    /// `None` deletes the key.
    pub(crate) value: Option<Bytes>,
    pub(crate) lease: i64,
    /// The `mod_revision` that the key had when it was compared; 0 if it was missing.
    pub(crate) seen_revision: i64,
    /// The bytes of the key and its value at that time; 0 if it was missing.
    pub(crate) seen_bytes: usize,
}

impl Write {
    /// Returns the bytes of the key and its value after the write; 0 for a delete.
    pub(crate) fn new_bytes(&self) -> usize {
        self.value.as_ref().map_or(0, |value| self.key.len() + value.len())
    }

    /// Returns about the bytes that the write takes in a request. The compare repeats the key.
    pub(crate) fn size(&self) -> usize {
        2 * self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }

    /// Returns the operation without its condition. A put attaches the key to `lease`.
    pub(crate) fn op(&self, lease: i64) -> Op {
        match &self.value {
            Some(value) => Put::new(self.key.clone(), value.clone()).lease(lease).into(),
            None => Delete::key(self.key.clone()).into(),
        }
    }

    /// Returns a transaction that runs the operation if the key is still as it was seen.
    pub(crate) fn guarded(&self, lease: i64) -> Txn {
        Txn::new()
            .when(Compare::mod_revision(self.key.clone(), Comparison::Equal, self.seen_revision))
            .then(self.op(lease))
    }
}

/// The state and the results of the writes.
pub(crate) struct Writer<'a> {
    client: &'a Client,
    space: SpaceWait,
    detaches_expired_leases: bool,
    /// The limits of a batch, which are lowered when the server has lower ones.
    keys_max: usize,
    bytes_max: usize,
    /// The leases that have ended since the plan was made.
    expired_leases: BTreeSet<i64>,
    written: usize,
    deleted: usize,
    changed: Group,
    expired: Group,
    refused: Group,
    /// The reason for the first of the refused keys.
    refusal: Option<String>,
}

/// The refusals that a smaller batch may avoid.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Refusal {
    TooManyOps,
    TooLarge,
    LeaseExpired,
    /// Attaching a key to a lease needs write permission for all keys of that lease.
    LeaseDenied,
    /// The user may not write a key of the batch.
    Denied,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(client: &'a Client, space: &Space, detaches_expired_leases: bool) -> Self {
        Writer {
            client,
            space: SpaceWait::new(space),
            detaches_expired_leases,
            keys_max: BATCH_KEYS_MAX,
            bytes_max: BATCH_BYTES_MAX,
            expired_leases: BTreeSet::new(),
            written: 0,
            deleted: 0,
            changed: Group::default(),
            expired: Group::default(),
            refused: Group::default(),
            refusal: None,
        }
    }

    pub(crate) async fn write(&mut self, mut writes: &[Write]) -> Result<(), Error> {
        let (mut progress, mut done, total) = (Progress::new("writing"), 0, size(writes));
        let mut keys_max = BATCH_KEYS_MAX;
        while !writes.is_empty() {
            let (batch, rest) = writes.split_at(self.batch_len(writes, keys_max));
            if let Err(error) = self.send(batch).await {
                let is_done = match Refusal::of(&error, batch) {
                    Some(refusal) => self.on_refusal(refusal, &error, batch),
                    None if self.space.pause_after(&error).await => false,
                    None => return Err(error),
                };
                if !is_done {
                    keys_max = batch.len().div_ceil(2);
                    continue;
                }
            }
            self.space.end();
            (writes, keys_max, done) =
                (rest, 2 * batch.len().max(keys_max / 2), done + size(batch));
            progress.set(done as u64, total as u64);
        }
        Ok(())
    }

    /// Reports the results. `verb` is a past tense such as `Restored`.
    pub(crate) fn describe(&self, verb: &str) -> String {
        format!(
            "{verb} {}.\n{}{}{}",
            count_changes(self.written, self.deleted),
            self.changed.describe("skipped, because another client wrote or deleted them"),
            self.expired.describe("skipped, because their lease has just ended"),
            self.refused.describe("refused by the server")
        )
    }

    pub(crate) fn check_none_refused(&self) -> Result<(), Failure> {
        let Some(refusal) = &self.refusal else { return Ok(()) };
        Err(Failure::error(format!("{} could not be written: {refusal}", count(self.refused.len))))
    }

    /// Returns the number of writes in the next batch, which is at least 1.
    fn batch_len(&self, writes: &[Write], keys_max: usize) -> usize {
        let mut bytes = 0;
        let fits = |write: &&Write| {
            bytes += write.size();
            bytes <= self.bytes_max
        };
        writes.iter().take(keys_max.min(self.keys_max)).take_while(fits).count().max(1)
    }

    /// Returns false if the writes must be sent again.
    fn on_refusal(&mut self, refusal: Refusal, error: &Error, batch: &[Write]) -> bool {
        let advice = match (refusal, batch) {
            (Refusal::LeaseExpired, [write]) if self.expired_leases.insert(write.lease) => {
                return false;
            }
            (Refusal::LeaseExpired, [_]) => "run the command again",
            (Refusal::LeaseDenied, [_]) => "use a user who may write all keys of their leases",
            (Refusal::Denied, [_]) => "use a user who may write these keys",
            (Refusal::TooLarge, [write]) => &format!(
                "restart the members with --max-request-bytes={}",
                write.size() + (4 << 10)
            ),
            (Refusal::TooManyOps, [_]) => "raise the members' --max-txn-ops",
            (Refusal::TooLarge, _) => {
                self.bytes_max = size(batch) / 2;
                return false;
            }
            (Refusal::TooManyOps, _) => {
                self.keys_max = batch.len() / 2;
                return false;
            }
            (Refusal::LeaseExpired | Refusal::LeaseDenied | Refusal::Denied, _) => return false,
        };
        self.refused.add(&batch[0].key);
        self.refusal.get_or_insert_with(|| format!("{error}; {advice}"));
        true
    }

    /// Writes a batch, and counts the results unless the server refuses it.
    async fn send(&mut self, batch: &[Write]) -> Result<(), Error> {
        let (skipped, sent): (Vec<_>, Vec<_>) = batch.iter().partition(|write| {
            !self.detaches_expired_leases && self.expired_leases.contains(&write.lease)
        });
        let (applied, was_retried) = self.apply(&sent).await?;
        skipped.iter().for_each(|write| self.expired.add(&write.key));
        for (write, is_applied) in sent.into_iter().zip(applied) {
            // The compare also fails if an attempt with an unknown outcome has written the key.
            if is_applied || (was_retried && self.has_value(write).await?) {
                match write.value {
                    Some(_) => self.written += 1,
                    None => self.deleted += 1,
                }
            } else {
                self.changed.add(&write.key);
            }
        }
        Ok(())
    }

    /// Returns whether the compare of each write held, and whether the request was retried.
    async fn apply(&self, writes: &[&Write]) -> Result<(Vec<bool>, bool), Error> {
        let txn = match writes {
            [] => return Ok((Vec::new(), false)),
            [write] => self.guarded(write),
            _ => writes.iter().fold(Txn::new(), |txn, write| txn.then(self.guarded(write))),
        };
        let mut was_retried = false;
        let response = retry(|failures| {
            was_retried = failures > 0;
            self.client.txn(txn.clone())
        });
        let response = response.await?;
        let held = |nth| match writes {
            [_] => response.succeeded,
            _ => response.txn_result(nth).is_some_and(|nested| nested.succeeded),
        };
        Ok(((0..writes.len()).map(held).collect(), was_retried))
    }

    fn guarded(&self, write: &Write) -> Txn {
        write.guarded(if self.expired_leases.contains(&write.lease) { 0 } else { write.lease })
    }

    async fn has_value(&self, write: &Write) -> Result<bool, Error> {
        let found = retry(|_| self.client.get(write.key.clone())).await?;
        Ok(found.kvs.first().map(|kv| &kv.value) == write.value.as_ref())
    }
}

impl Refusal {
    fn of(error: &Error, batch: &[Write]) -> Option<Refusal> {
        match (TooBig::of(error), error.code()) {
            (Some(TooBig::Ops), _) => Some(Refusal::TooManyOps),
            (Some(TooBig::Bytes), _) => Some(Refusal::TooLarge),
            (None, _) if error.is_lease_not_found() => Some(Refusal::LeaseExpired),
            (None, Code::PermissionDenied) if batch.iter().any(|write| write.lease != 0) => {
                Some(Refusal::LeaseDenied)
            }
            (None, Code::PermissionDenied) => Some(Refusal::Denied),
            _ => None,
        }
    }
}

fn size(writes: &[Write]) -> usize {
    writes.iter().map(Write::size).sum()
}
