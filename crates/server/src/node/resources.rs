//! Keeps the budgets in step with the memory that the member has, and with its limit.

use crate::base::limits::{MEMORY_BASE_BYTES, MEMORY_MARGIN_PART, RESIZE_INTERVAL, SPACE_INTERVAL};
use crate::base::os::{memory, process_stats};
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
    let mut limit_read_at = Instant::now();
    loop {
        if limit_read_at.elapsed() >= RESIZE_INTERVAL {
            limit_read_at = Instant::now();
            follow_limit(&member, &inbox);
        }
        note_free_memory(&member);
        member.access.rates().prune();
        tokio::time::sleep(SPACE_INTERVAL).await;
    }
}

/// Measures the process, because the store's real memory is between once and twice its size.
fn note_free_memory(member: &Shared) {
    let (limit, shares) = (member.setup.memory().limit, &member.resources.shares);
    let estimate = || {
        let view = &member.published.load().view;
        let Usage { unwritten, cached, .. } = view.cache().usage();
        MEMORY_BASE_BYTES + view.memory() * 3 / 2 + unwritten + cached + shares.all_used() as u64
    };
    let resident = process_stats::resident_bytes().unwrap_or_else(estimate);
    let signed = |bytes: u64| isize::try_from(bytes).unwrap_or(isize::MAX);
    shares.set_free_memory(signed(limit - limit / MEMORY_MARGIN_PART) - signed(resident));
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
