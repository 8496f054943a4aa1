//! Replication from a leader to one peer.

use crate::core_state::Core;
use crate::entry::{Entry, NodeId};
use crate::log::Slice;
use crate::message::Body;
use crate::progress::Progress;
use crate::ready::FetchFor;

/// Sends a peer the entries that it lacks, as far as the limits allow.
///
/// One that was removed gets committed entries only. Its vote may still be needed by members that do not
/// know of the removal yet: with a longer log than theirs it would refuse them all.
pub(crate) fn replicate(core: &mut Core, progress: &mut Progress, peer: NodeId) {
    let base = core.log.base().index;
    let last = if progress.is_member { core.log.last().index } else { core.log.committed() };
    if progress.next() <= base {
        progress.probe_base(base);
    }
    while progress.may_send(core.config.inflight_bytes_max) {
        let next = progress.next();
        if next > last && !progress.is_probing() {
            break;
        }
        let has_window = progress.has_window(core.config.inflight_bytes_max);
        match core.log.slice(next, last, core.config.append_bytes_max) {
            Slice::OnDisk(to) if !progress.is_probing() => {
                progress.fetching = Some(next);
                core.fetch(FetchFor::Peer(peer), next, to);
            }
            Slice::Entries(entries) if has_window && !progress.may_lack_base(base) => {
                append(core, progress, peer, entries);
            }
            // Find out first where the logs part; then send entries, or read them from disk.
            Slice::Entries(_) | Slice::OnDisk(_) => append(core, progress, peer, Vec::new()),
        }
    }
    if progress.probe_due && !progress.is_probing() {
        append(core, progress, peer, Vec::new());
    }
}

pub(crate) fn append(core: &mut Core, progress: &mut Progress, peer: NodeId, entries: Vec<Entry>) {
    let prev = core.log.position(progress.next().prev()).expect("what is next follows the log");
    let last = entries.last().map_or(prev.index, |entry| entry.at.index);
    let bytes = entries.iter().map(Entry::bytes).sum();
    let commit = core.log.committed();
    progress.sent(last, bytes, commit);
    let prev_mark = core.log.lineage().at(prev.index);
    core.send(peer, Body::Append { prev, prev_mark, entries, commit });
}

/// Sends a peer the commit index of what it holds, if no append will.
pub(crate) fn announce_commit(core: &mut Core, progress: &mut Progress, peer: NodeId) {
    let commit = core.log.committed().min(progress.matched());
    if !progress.is_probing() && commit > progress.commit_sent {
        progress.commit_sent = commit;
        core.send(peer, Body::Commit { commit });
    }
}
