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
    may_keep.then(|| write.kind().decode_command(Bytes::copy_from_slice(write.request())))?.ok()
}
