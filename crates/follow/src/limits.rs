//! Finds the settings of the source that this cluster lacks, and that clients would miss after a
//! promotion. While it relays, the source's limits apply.

use crate::error::Error;
use crate::host::Host;
use crate::state::State;
use bytes::Bytes;
use replica::Following;
use store::Range;
use wire::checkpoint::RequestSizes;

/// The keys between two pauses for other tasks.
const STEP_KEYS: usize = 1024;
/// The bytes that a request needs beside its key and value, generously.
const ENVELOPE_BYTES: u64 = 1024;

/// Fails if a relayed request or a copied value exceeds this member's limits.
pub(crate) async fn refuse_lower_limits(host: &impl Host) -> Result<(), Error> {
    let (state, own) = (host.state(), host.settings().limits);
    let (relayed, stored) = (
        state.following().standby().and_then(|it| it.relayed).unwrap_or_default(),
        longest_put(state).await,
    );
    let bytes = relayed.bytes.max(if stored > own.bytes { stored + ENVELOPE_BYTES } else { 0 });
    let Some(flags) = lacking_flags(own, RequestSizes { bytes, ..relayed }) else { return Ok(()) };
    Err(Error::Obstacle(format!(
        "a relayed request or a copied value exceeds this cluster's limits, so such a write would fail \
         after the promotion. Restart all members with the source's limits, at least {flags}; \
         --force promotes anyway"
    )))
}

/// Returns the flags that raise the `own` limits to the `needed` ones; `None` if they suffice.
fn lacking_flags(own: RequestSizes, needed: RequestSizes) -> Option<String> {
    let limits = [
        ("max-txn-ops", needed.txn_ops, own.txn_ops),
        ("max-request-bytes", needed.bytes, own.bytes),
    ];
    let exceeded = limits.into_iter().filter(|(_, needed, own)| needed > own);
    let flags: Vec<_> = exceeded.map(|(flag, needed, _)| format!("--{flag}={needed}")).collect();
    (!flags.is_empty()).then(|| flags.join(" and "))
}

/// Returns the learned limits of the source, while this cluster is a copy that may take its place.
pub(crate) fn source_limits(following: &Following) -> Option<RequestSizes> {
    following
        .learned
        .limits
        .filter(|_| following.standby().is_some() || following.detached_at() > 0)
}

/// Returns a line to append to the result of a promotion, if the source accepts larger requests.
pub(crate) fn lower_limits(host: &impl Host) -> String {
    let needed = source_limits(host.state().following()).unwrap_or_default();
    lacking_flags(host.settings().limits, needed).map_or_else(String::new, |flags| {
        format!(
            "\nWarning: this cluster refuses large requests that the source accepts. Restart all \
             members with {flags}."
        )
    })
}

/// Returns the bytes of the longest key with its value. Reads no value.
async fn longest_put(State { store, .. }: State) -> u64 {
    let all = Bytes::from_static(b"\0");
    let (mut rest, mut longest) =
        (Range { key: all.clone(), range_end: all, ..Range::default() }, 0);
    loop {
        let page = store.first_keys(&rest, STEP_KEYS, usize::MAX);
        let Some(last) = page.last() else { return longest as u64 };
        rest.key = [&last.key[..], b"\0"].concat().into();
        longest = page.iter().map(|kv| kv.key.len() + kv.value.len()).fold(longest, usize::max);
        tokio::task::yield_now().await;
    }
}

/// The warning for [`Contact::has_open_member_list`](crate::Contact::has_open_member_list).
pub const OPEN_MEMBER_LIST: &str = "the source lists its members without a login, but this cluster does \
    not, like etcd 3.7. Patroni up to 4.1.0 asks for that list before it logs in, so upgrade such clients \
    before they use this cluster";

/// Returns the lines to append to the result of a promotion.
pub(crate) fn warnings(host: &impl Host) -> String {
    if host.contact().has_open_member_list {
        format!("\nWarning: {OPEN_MEMBER_LIST}.")
    } else {
        String::new()
    }
}
