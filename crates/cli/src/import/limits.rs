//! The members' limits of a request, which an import checks before it changes a key.

use go_values::quote;
use raft_kv_client::{Client, Txn};

use crate::bulk::Write;
use crate::failure::Failure;

/// The bytes that a member adds to a request before it checks `--max-request-bytes`.
const ENVELOPE_BYTES: usize = 17;
/// An upper bound of the bytes that the request of one write has beyond [`Write::size`].
const OVERHEAD_BYTES_MAX: usize = 128;

/// The flags and values of all members, so that a check does not depend on the endpoint. etcd
/// reports none.
pub(super) struct Limits(Vec<(String, String)>);

impl Limits {
    pub(super) async fn read(client: &Client) -> Limits {
        let members = client.cluster_status(false).await.unwrap_or_default().members;
        Limits(
            members.into_iter().flat_map(|it| it.settings).map(|it| (it.flag, it.value)).collect(),
        )
    }

    /// Returns the lowest value of a flag on any member.
    pub(super) fn lowest(&self, flag: &str) -> Option<usize> {
        self.0.iter().filter(|it| it.0 == flag).filter_map(|it| it.1.parse().ok()).min()
    }

    /// Fails if a write is too large even for a request of its own. `--prune` would otherwise delete
    /// a key and then fail to write its replacement.
    pub(super) fn check_each(&self, writes: &[Write]) -> Result<(), Failure> {
        let Some(lowest) = self.lowest("max-request-bytes") else { return Ok(()) };
        let large = writes.iter().filter(|it| it.size() + OVERHEAD_BYTES_MAX > lowest);
        match large.map(|it| (request_bytes(&it.guarded(it.lease)), &it.key)).max() {
            Some((needed, key)) if lowest < needed => Err(Failure::error(format!(
                "the key {} needs --max-request-bytes={needed}, but a member has {lowest}; shorten \
                 its value, or restart the members with that flag. Nothing was changed",
                quote(key)
            ))),
            _ => Ok(()),
        }
    }
}

/// Returns the value of `--max-request-bytes` that allows a transaction.
pub(super) fn request_bytes(txn: &Txn) -> usize {
    txn.encoded_len() + ENVELOPE_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_with_the_longest_numbers_is_refused_one_byte_above_the_limit() {
        let key = bytes::Bytes::from(vec![b'k'; 3 << 20]);
        let value = Some(key.clone());
        let writes = [Write { key, value, lease: -1, seen_revision: i64::MAX, seen_bytes: 0 }];
        let needed = request_bytes(&writes[0].guarded(-1));
        let limits = |bytes: usize| Limits(vec![("max-request-bytes".into(), bytes.to_string())]);
        assert!(limits(needed).check_each(&writes).is_ok());
        assert!(limits(needed - 1).check_each(&writes).is_err());
    }
}
