//! Applies a plan in one transaction.
//!
//! One compare of the whole prefix detects keys that were created or modified since the preview. It
//! cannot detect a deletion, so each unchanged key has a nested transaction that writes it again if
//! it is missing. The same compare makes a retry safe: it fails once an attempt has put a key.

use std::cell::Cell;

use go_values::quote;
use raft_kv_client::{Client, Compare, Comparison, Error, Op, Txn, prefix_range};

use super::Import;
use super::key_file::KeyFile;
use super::limits::{Limits, request_bytes};
use super::plan::Plan;
use crate::bulk::{Space, SpaceWait, count_changes};
use crate::failure::Failure;
use crate::retry::{TooBig, retry};
use crate::session::Session;
use crate::signals::Signals;
use crate::stdio::print_error;

/// Maximum number of keys. Even a small store accepts the cost of so many operations.
const KEYS_MAX: usize = 10_000;
/// Maximum length of a list of operations. `--max-txn-ops` limits the sum of the lengths on a path
/// through nested transactions, so a tree of short lists holds far more keys than one long list.
const LIST_LEN_MAX: usize = 4;

/// The transaction of an import.
pub(super) struct Atomic {
    txn: Txn,
    /// A value of `--max-txn-ops` that allows the transaction.
    ops: usize,
    /// The numbers of keys to write and to delete.
    counts: (usize, usize),
}

impl Atomic {
    /// Builds the transaction of a plan that was begun at `revision`. Fails if it exceeds a limit of
    /// any member.
    pub(super) fn new(
        limits: &Limits,
        options: &Import,
        plan: &Plan<'_>,
        revision: i64,
    ) -> Result<Atomic, Failure> {
        let keys = plan.writes.len() + plan.rewrites.len();
        if keys > KEYS_MAX {
            return Err(too_large(&format!("it has {keys} keys, and the limit is {KEYS_MAX}")));
        }
        let writes = plan.writes.iter().map(|write| write.op(write.lease));
        let mut list: Vec<Op> =
            writes.chain(plan.rewrites.iter().map(|write| write.guarded(0).into())).collect();
        // A rewrite is a list of one operation.
        let mut ops = 1;
        while list.len() > LIST_LEN_MAX {
            list = list.chunks(LIST_LEN_MAX).map(|chunk| all_of(chunk).into()).collect();
            ops += LIST_LEN_MAX;
        }
        let (start, end) = prefix_range(options.prefix());
        let unmodified = Compare::mod_revision(start, Comparison::Less, revision + 1).until(end);
        let txn = all_of(&list).when(unmodified);
        let atomic = Atomic { txn, ops: ops + list.len(), counts: plan.counts() };

        for limit in [TooBig::Bytes, TooBig::Ops] {
            let (flag, needed) = atomic.need(limit);
            if let Some(lowest) = limits.lowest(flag).filter(|lowest| *lowest < needed) {
                return Err(atomic.exceeds(limit, &lowest.to_string()));
            }
        }
        Ok(atomic)
    }

    /// Sends the transaction, and reports its outcome.
    pub(super) async fn apply(
        &self,
        session: &Session,
        (client, space): (&Client, &Space),
        options: &Import,
        file: &KeyFile,
    ) -> Result<(), Failure> {
        let mut signals = Signals::catch()?;
        let report = tokio::select! {
            report = self.resolve(session, (client, space), options, file) => report?,
            _ = signals.next() => return Err(Failure::interrupted(unknown("interrupted"))),
        };
        session.print(report)
    }

    /// Retries the transaction until a member responds. Returns the report of a success.
    async fn resolve(
        &self,
        session: &Session,
        (client, space): (&Client, &Space),
        options: &Import,
        file: &KeyFile,
    ) -> Result<String, Failure> {
        let may_be_applied = Cell::new(false);
        let attempt = async || {
            client.txn(self.txn.clone()).await.inspect_err(|error| {
                if matches!(error, Error::OutcomeUnknown { .. }) && !may_be_applied.replace(true) {
                    print_error(format_args!(
                        "Warning: the transaction got no response, retrying: {error}."
                    ));
                }
            })
        };
        let mut wait = SpaceWait::new(space);
        let result = loop {
            match retry(|_| attempt()).await {
                Err(error) if wait.pause_after(&error).await => {}
                result => break result,
            }
        };
        let prefix = quote(&options.prefix());
        match (result, may_be_applied.get()) {
            (Ok(response), _) if response.succeeded => Ok(format!(
                "Imported {} at revision {}.\n",
                count_changes(self.counts.0, self.counts.1),
                response.header.unwrap_or_default().revision
            )),
            (Ok(_), false) => Err(Failure::unmet(format!(
                "another client has created or modified a key of the prefix {prefix} since the \
                 preview; run the command again. Nothing was changed"
            ))),
            (Ok(_), true) => match Plan::new(session, client, options, file).await {
                Ok(plan) if plan.writes.is_empty() => {
                    Ok("A response was lost, but the cluster now has all changes.\n".to_owned())
                }
                _ => Err(Failure::error(unknown(&format!(
                    "a response was lost, and another client has written to the prefix {prefix}"
                )))),
            },
            (Err(error), true) => Err(Failure::error(unknown(error.message()))),
            (Err(error), false) => Err(match TooBig::of(&error) {
                Some(limit) => self.exceeds(limit, "a lower value"),
                None if error.is_lease_not_found() => Failure::error(
                    "the lease of a key has ended since the preview; run the command again. \
                     Nothing was changed",
                ),
                None => Failure::error(format!("{error}. Nothing was changed")),
            }),
        }
    }

    /// Returns the flag of a limit, and the value that allows the transaction.
    fn need(&self, limit: TooBig) -> (&'static str, usize) {
        match limit {
            TooBig::Ops => ("max-txn-ops", self.ops),
            TooBig::Bytes => ("max-request-bytes", request_bytes(&self.txn)),
        }
    }

    fn exceeds(&self, limit: TooBig, value: &str) -> Failure {
        let (flag, needed) = self.need(limit);
        too_large(&format!("it needs --{flag}={needed}, but a member has {value}"))
    }
}

fn all_of(ops: &[Op]) -> Txn {
    ops.iter().cloned().fold(Txn::new(), Txn::then)
}

fn too_large(cause: &str) -> Failure {
    Failure::error(format!(
        "the import is too large for one transaction: {cause}; split the file by prefix, or omit \
         --atomic. Nothing was changed"
    ))
}

fn unknown(cause: &str) -> String {
    format!(
        "the outcome of the import is unknown: {cause}. Either all of its changes were applied or \
         none; check with --dry-run, or run the command again"
    )
}
