//! The bytes that a write adds to the store.

use crate::state::entry::Proposal;
use crate::state::kind::RequestKind;
use bytes::Bytes;
use proto::fields;
use store::View;
use wire::log::follow_change::Step;

/// Returns the bytes that a request counts against the quota, without the values that it keeps; 0 if
/// it adds no data.
pub(crate) fn quota_bytes(kind: RequestKind, request: &[u8]) -> u64 {
    let body = Bytes::copy_from_slice(request);
    match kind.decode_for_following(body.clone()) {
        Ok(Step::Copy(_)) => request.len() as u64,
        _ => kind.decode_command(body).map_or(0, |command| command.quota_bytes()),
    }
}

/// Returns the bytes of the stored values that a write keeps. Decodes only a write that may keep any.
pub(crate) fn kept_bytes(write: &Proposal, view: &View) -> u64 {
    // The numbers of `ignore_value`, of `request_put` and `request_txn`, and of the branches.
    let in_put = |put: &[u8]| fields(put).any(|(number, _)| number == 5);
    let in_op = |op: &[u8]| fields(op).any(|(number, it)| number == 2 && in_put(it) || number == 4);
    let may_keep = match write.kind() {
        RequestKind::Put => in_put(write.request()),
        RequestKind::Txn | RequestKind::TxnWithOrders => {
            fields(write.request()).any(|(number, op)| matches!(number, 2 | 3) && in_op(op))
        }
        _ => false,
    };
    if !may_keep {
        return 0;
    }
    write
        .kind()
        .decode_command(Bytes::copy_from_slice(write.request()))
        .map_or(0, |it| view.kept_bytes(&it))
}
