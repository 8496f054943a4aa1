//! The bytes that commands count against a quota, by etcd's rules.

use crate::command::{Command, Op, Put, Txn};
use crate::cost_limits::CostLimits;
use crate::view::View;

/// Bytes that a put counts beside its key and value.
pub const PUT_QUOTA_BYTES: u64 = 256;
const LEASE_QUOTA_BYTES: u64 = 64;

impl Command {
    /// Returns the bytes that this command counts against a quota; 0 if it adds no data, so that a
    /// full store still accepts it. A transaction counts its larger branch.
    pub fn quota_bytes(&self) -> u64 {
        match self {
            Command::Put(put) => of_put(put),
            Command::Txn(txn) => of_txn(txn, &of_put),
            Command::LeaseGrant(_) => LEASE_QUOTA_BYTES,
            Command::DeleteRange(_)
            | Command::Compact(_)
            | Command::LeaseRevoke(_)
            | Command::SetQuota(_) => 0,
        }
    }
}

impl View {
    /// Returns the bytes of the values that a command's puts keep, which its request does not show.
    /// A transaction counts its larger branch.
    pub fn kept_bytes(&self, command: &Command) -> u64 {
        let kept = |put: &Put| {
            let prev = put.ignore_value.then(|| self.live_version(&put.key)).flatten();
            prev.map_or(0, |prev| prev.value_len() as u64)
        };
        match command {
            Command::Put(put) => kept(put),
            Command::Txn(txn) => of_txn(txn, &kept),
            _ => 0,
        }
    }

    /// Returns whether a command's puts exceed the quota of a prefix, or the limit on kept values.
    /// For quotas this is an upper bound, because it counts all branches and no delete.
    pub fn puts_exceed_limits(&self, command: &Command) -> bool {
        let mut after = self.quotas.clone();
        for put in command.puts() {
            let before = self.live_version(&put.key).map(|prev| prev.value_len());
            after.note(&put.key, before, before.max(Some(put.value.len())));
        }
        self.quotas.check(&after, &self.cost_limits).is_err()
            || self.cost_limits.long_value_bytes_min.is_some()
                && self.kept_bytes(command) > CostLimits::KEPT_BYTES_MAX
    }

    /// Returns the bytes of the keys and values of all versions.
    pub fn payload_bytes(&self) -> u64 {
        self.history.bytes()
    }
}

fn of_put(put: &Put) -> u64 {
    PUT_QUOTA_BYTES + (put.key.len() + put.value.len()) as u64
}

fn of_txn(txn: &Txn, of_put: &impl Fn(&Put) -> u64) -> u64 {
    let of_op = |op: &Op| match op {
        Op::Put(put) => of_put(put),
        Op::Txn(txn) => of_txn(txn, of_put),
        Op::Range(_) | Op::DeleteRange(_) | Op::Empty => 0,
    };
    txn.success.iter().map(of_op).sum::<u64>().max(txn.failure.iter().map(of_op).sum())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DeleteRange;

    #[test]
    fn transaction_counts_the_puts_of_its_larger_branch() {
        let put =
            |len| Op::Put(Put { key: "k".into(), value: vec![0; len].into(), ..Put::default() });
        let txn = |success, failure| Txn { success, failure, ..Txn::default() };
        let delete = Op::DeleteRange(DeleteRange::default());
        let nested = Op::Txn(txn(vec![delete.clone()], vec![put(99)]));
        assert_eq!(Command::Txn(txn(vec![put(300)], vec![put(9), nested])).quota_bytes(), 622);
        assert_eq!(Command::Txn(txn(vec![delete], Vec::new())).quota_bytes(), 0);
    }
}
