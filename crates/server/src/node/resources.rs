//! Keeps the budgets in step with the memory that the member has, and with its limit.

use crate::base::limits::{
    FIRST_RESPONSE_BYTES, FREED_MEMORY_BYTES, MEMORY_BASE_BYTES, MEMORY_MARGIN_MIN,
    MEMORY_MARGIN_PART, RESIZE_INTERVAL, SPACE_INTERVAL,
};
use crate::base::os::{freed_memory, memory, process_stats};
use crate::node::shared::Shared;
use crate::node::space::note_limits;
use crate::node::threads::inbox::NodeInbox;
use crate::settings::memory::{FLAG_SOURCE, MemoryBudgets};
use replica::{Input, NodeEvent};
use std::sync::Arc;
use std::time::Instant;
use store::Usage;

/// Runs for as long as the member does.
pub async fn follow(member: Arc<Shared>, inbox: NodeInbox) {
    let (mut limit_read_at, mut is_short) = (Instant::now(), false);
    loop {
        if limit_read_at.elapsed() >= RESIZE_INTERVAL {
            limit_read_at = Instant::now();
            follow_limit(&member, &inbox);
        }
        let free = free_memory(&member);
        member.resources.shares.set_free_memory(free);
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
fn free_memory(member: &Shared) -> isize {
    let (limit, view) = (member.setup.memory().limit, &member.published.load().view);
    let Usage { unwritten, cached, .. } = view.cache().usage();
    let estimate = || {
        let budgets = member.resources.shares.all_used() as u64;
        MEMORY_BASE_BYTES + view.memory() * 3 / 2 + unwritten + cached + budgets
    };
    let resident = process_stats::resident_bytes().unwrap_or_else(estimate);
    let expected = member.resources.shares.connections_before_a_response() * FIRST_RESPONSE_BYTES;
    let margin = MEMORY_MARGIN_MIN.clamp(limit / MEMORY_MARGIN_PART, limit / 5);
    let signed = |bytes: u64| isize::try_from(bytes).unwrap_or(isize::MAX);
    signed(limit - margin) - signed(resident + expected as u64)
}

fn follow_limit(member: &Shared, inbox: &NodeInbox) {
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
