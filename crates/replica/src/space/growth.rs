//! The bytes that a write adds to the store.

use crate::space::disk::DiskLevel;
use crate::state::cluster::following::Following;
use crate::state::entry::Proposal;
use crate::state::kind::RequestKind;
use bytes::Bytes;
use proto::fields;
use store::{Command, CostLimits, View};

/// Returns the bytes that a request counts against the quota, without the values that it keeps; 0 if
/// it adds no data.
pub(crate) fn quota_bytes(kind: RequestKind, request: &[u8]) -> u64 {
    let body = Bytes::copy_from_slice(request);
    match kind.decode_for_following(body.clone()) {
        Ok(step) if Following::adds_data(&step) => request.len() as u64,
        _ => kind.decode_command(body).map_or(0, |command| command.quota_bytes()),
    }
}

/// Returns whether a disk at this level refuses a request.
pub(super) fn is_refused_at(level: DiskLevel, kind: RequestKind, request: &[u8]) -> bool {
    match level {
        DiskLevel::Ample | DiskLevel::Low | DiskLevel::Short => false,
        DiskLevel::Full => quota_bytes(kind, request) > 0,
        DiskLevel::Exhausted => kind.is_of_store() || quota_bytes(kind, request) > 0,
    }
}

/// Returns the bytes of the stored values that a write keeps.
pub(crate) fn kept_bytes(write: &Proposal, view: &View) -> u64 {
    decode_if_keeping(write).map_or(0, |command| view.kept_bytes(&command))
}

/// Returns the bytes that it may keep once it is applied. Writes that this member has not seen yet
/// may have made each value as long as a request can be by default.
pub(crate) fn kept_bytes_max(write: &Proposal, view: &View) -> u64 {
    const VALUE_BYTES_MAX: u64 = 1536 << 10;
    let Some(command) = decode_if_keeping(write) else { return 0 };
    let values = command.puts().filter(|put| put.ignore_value).count() as u64;
    view.kept_bytes(&command).max(CostLimits::KEPT_BYTES_MAX.min(values * VALUE_BYTES_MAX))
}

/// Returns whether a write may exceed the quota of a prefix, or the limit on kept values.
pub(super) fn exceeds_limits(write: &Proposal, view: &View) -> bool {
    let command = write.kind().decode_command(Bytes::copy_from_slice(write.request()));
    command.is_ok_and(|command| view.puts_exceed_limits(&command))
}

/// Decodes a write, unless a glance at its fields shows that it keeps no value.
fn decode_if_keeping(write: &Proposal) -> Option<Command> {
    let may_keep = match write.kind() {
        RequestKind::Put => put_may_keep(write.request()),
        RequestKind::Txn | RequestKind::TxnWithOrders => txn_may_keep(write.request()),
        _ => false,
    };
    may_keep.then(|| write.kind().decode_command(Bytes::copy_from_slice(write.request())))?.ok()
}

fn put_may_keep(put: &[u8]) -> bool {
    const IGNORE_VALUE: u32 = 5;
    fields(put).any(|(number, _)| number == IGNORE_VALUE)
}

/// Does not recurse, because a peer may send any depth of nested transactions.
fn txn_may_keep(txn: &[u8]) -> bool {
    const BRANCHES: [u32; 2] = [2, 3];
    const PUT: u32 = 2;
    const TXN: u32 = 4;
    let (mut outermost, mut nested) = (Some(txn), Vec::new());
    while let Some(txn) = outermost.take().or_else(|| nested.pop()) {
        let ops = fields(txn).filter(|(number, _)| BRANCHES.contains(number));
        for (number, request) in ops.flat_map(|(_, op)| fields(op)) {
            match number {
                PUT if put_may_keep(request) => return true,
                TXN => nested.push(request),
                _ => {}
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::etcdserverpb::request_op::Request;
    use proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};

    #[test]
    fn transaction_is_decoded_only_if_a_put_at_any_depth_keeps_its_value() {
        for (depth, ignore_value) in [(0, false), (0, true), (3, false), (3, true)] {
            let ops = |request| vec![RequestOp { request: Some(request) }];
            let put = PutRequest { key: "key".into(), ignore_value, ..PutRequest::default() };
            let mut txn =
                TxnRequest { success: ops(Request::RequestPut(put)), ..Default::default() };
            for _ in 0..depth {
                txn = TxnRequest { failure: ops(Request::RequestTxn(txn)), ..Default::default() };
            }
            let decoded = decode_if_keeping(&Proposal::new(RequestKind::Txn, &txn));
            assert_eq!(decoded.is_some(), ignore_value, "at depth {depth}");
        }
    }
}
