//! Keeps the budgets and the cache in step with the memory that the member has, and with its limit.

use crate::base::limits::{
    CONNECTION_BYTES, CONNECTIONS_KEPT, FIRST_RESPONSE_BYTES, FREED_MEMORY_BYTES,
    MEMORY_BASE_BYTES, MEMORY_MARGIN_MIN, MEMORY_MARGIN_PART, RESIZE_INTERVAL, SHEDDING_INTERVAL,
    SPACE_INTERVAL,
};
use crate::base::logging::warnings::WarnInterval;
use crate::base::os::{freed_memory, memory, process_stats};
use crate::net::budget::shares::Resource;
use crate::node::handle::MemberHandle;
use crate::node::monitors::space::note_limits;
use crate::node::threads::inbox::NodeInbox;
use crate::settings::memory::{FLAG_SOURCE, MemoryBudgets};
use replica::{Input, NodeEvent};
use std::sync::Arc;
use std::time::Instant;
use store::Usage;
use tracing::warn;

/// Runs for as long as the member does.
pub async fn follow(member: Arc<MemberHandle>, inbox: NodeInbox) {
    let (mut limit_read_at, mut is_short, mut for_values) = (Instant::now(), false, u64::MAX);
    loop {
        if limit_read_at.elapsed() >= RESIZE_INTERVAL {
            limit_read_at = Instant::now();
            follow_limit(&member, &inbox);
        }
        let free = free_memory(&member);
        member.resources.shares.set_free_memory(free);
        let before = std::mem::replace(&mut for_values, memory_for_values(&member, free));
        if for_values != before {
            let _ = inbox.send(NodeEvent::Inputs(vec![Input::MemoryForValues(for_values)]).into());
        }
        // It stays short a little longer, or the returned memory itself would end the shortage.
        if is_short != (free < FREED_MEMORY_BYTES << u8::from(is_short)) {
            is_short = !is_short;
            freed_memory::return_at_once(is_short);
        }
        member.access.rates().prune();
        tokio::time::sleep(SPACE_INTERVAL).await;
    }
}

/// Returns the memory that budgets may take. Measures the process, because the store's real memory is
/// between once and twice its size.
fn free_memory(member: &MemberHandle) -> isize {
    let (limit, view) = (member.setup.memory().limit, &member.published.load().view);
    let Usage { unwritten, cached, headers, .. } = view.cache().usage();
    let estimate = || {
        let budgets = member.resources.shares.all_used() as u64;
        MEMORY_BASE_BYTES + view.memory() * 3 / 2 + unwritten + cached + headers + budgets
    };
    let resident = process_stats::resident_bytes().unwrap_or_else(estimate);
    let expected = member.resources.shares.connections_before_a_response() * FIRST_RESPONSE_BYTES;
    let signed = |bytes: u64| isize::try_from(bytes).unwrap_or(isize::MAX);
    signed(limit - margin(limit)) - signed(resident + expected as u64)
}

/// Returns the memory that long values may take. Budgets may have taken the unused part of the store's
/// share, and a client that does not read keeps it.
fn memory_for_values(member: &MemberHandle, free: isize) -> u64 {
    let published = member.published.load();
    let cache = published.view.cache();
    let Usage { unwritten, cached, headers, .. } = cache.usage();
    let used = unwritten + cached + headers + cache.retention.bytes();
    // With ample memory the result is constant, so nothing is sent.
    used.saturating_add_signed(free as i64).min(member.setup.memory().store)
}

fn margin(limit: u64) -> u64 {
    MEMORY_MARGIN_MIN.clamp(limit / MEMORY_MARGIN_PART, limit / 5)
}

/// Closes connections while the process grows beyond a quarter of its margin. A connection is
/// admitted with the memory that it needs when idle, and its buffers take three times that under
/// load. No budget can stop hundreds of them that become busy together.
pub async fn shed_connections(member: Arc<MemberHandle>) {
    let (shares, warnings, mut peak) = (&member.resources.shares, WarnInterval::new(), 0);
    loop {
        if shares.level(Resource::Connections).used <= CONNECTIONS_KEPT * CONNECTION_BYTES {
            peak = 0;
            tokio::time::sleep(SPACE_INTERVAL).await;
            continue;
        }
        let limit = member.setup.memory().limit;
        let resident = process_stats::resident_bytes().unwrap_or_default();
        let excess = resident.saturating_sub(limit - margin(limit) / 4 * 3) as usize;
        // Only growth counts, because the allocator keeps much of the freed memory for reuse.
        if excess > peak
            && let Some((user, closed)) =
                shares.shed_connections((excess - peak).div_ceil(CONNECTION_BYTES))
            && warnings.count(Instant::now()).is_some()
        {
            warn!(
                user = &*String::from_utf8_lossy(&user),
                closed,
                "closing connections of the user with the most, because the member is about to \
                 exceed its memory limit. Use fewer connections, or raise the limit"
            );
        }
        peak = if excess == 0 { 0 } else { peak.max(excess) };
        tokio::time::sleep(SHEDDING_INTERVAL).await;
    }
}

fn follow_limit(member: &MemberHandle, inbox: &NodeInbox) {
    let (before, volume_bytes) = (member.setup.sizes.load(), member.setup.disk.volume_bytes());
    let memory = resized(before.memory, member.config.request_bytes_max);
    // Some file systems, such as ZFS, report a size that changes with each write of a neighbour.
    if memory == before.memory
        && volume_bytes.abs_diff(before.volume_bytes) <= before.volume_bytes / 32
    {
        return;
    }
    let sizes = before.with(memory, volume_bytes);
    member.setup.sizes.store(Arc::new(sizes));
    member.resources.shares.resize(&memory);
    let resized = Input::Resized { space: sizes.space, admitted_bytes_max: memory.admitted };
    let _ = inbox.send(NodeEvent::Inputs(vec![resized]).into());
    note_limits(&sizes);
}

fn resized(before: MemoryBudgets, request_bytes_max: usize) -> MemoryBudgets {
    if before.source == FLAG_SOURCE {
        return before;
    }
    let (limit, source) = memory::limit();
    if limit == before.limit || source == memory::ASSUMED {
        return before;
    }
    let new = MemoryBudgets::new(limit, request_bytes_max);
    // A store that is loaded already is no reason to exit. It raises NOSPACE instead.
    MemoryBudgets { source, store_max: new.store_max.max(before.store_max), ..new }
}
