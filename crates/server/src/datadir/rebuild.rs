//! Rebuilds the contents of a corrupt or missing `MEMBERS` file from the checkpoint and the log.

use crate::base::cluster::Cluster;
use crate::base::identity::{Id, cluster_id};
use crate::datadir::layout::has_log;
use crate::datadir::text_files::read_members;
use raft::NodeId;
use replica::{Member, MemberHistory};
use std::io;
use std::path::Path;
use wal::FileDisk;

/// Maximum number of sets of members that are tested for being the founders.
const FOUNDER_SETS_MAX: usize = 1 << 20;

/// The cluster, as far as a data directory without `MEMBERS` describes it.
#[derive(Clone)]
pub struct Rebuilt {
    /// The cluster after all readable entries. It may lack founders and peer URLs, which is enough
    /// to force a new cluster.
    pub latest: Cluster,
    /// The cluster after the committed entries, if it is complete enough for a normal start.
    pub complete: Option<Cluster>,
}

/// Reads the cluster from the checkpoint and the log, and changes nothing. `from_flags` are the
/// members in `--initial-cluster`. One whose id is a founder's has that founder's original peer
/// URLs, because the id is their hash.
///
/// # Errors
/// When the log's metadata or the disk cannot be read.
pub fn rebuild(data_dir: &Path, from_flags: &[Member]) -> io::Result<Rebuilt> {
    let disk = FileDisk::open_read_only(data_dir)?;
    let owner = wal::owner(&disk).map_err(io::Error::other)?;
    let (id, own) = (Id(owner.cluster), Id(owner.member));
    let history = MemberHistory::read(&disk)?;
    let mut on_disk = history.possible_founders();
    let flagged: Vec<NodeId> = from_flags.iter().map(|member| member.id).collect();
    let candidates: Vec<NodeId> =
        (&on_disk | &flagged.iter().copied().collect()).into_iter().collect();
    let founders =
        if founded(id, &flagged) { Some(flagged) } else { find_founders(id, &candidates) };
    let are_founders_known = founders.is_some();
    if on_disk.is_empty() {
        on_disk.insert(own.into());
    }
    let founder = |id: NodeId| {
        let flagged = from_flags.iter().find(|member| member.id == id);
        flagged.cloned().unwrap_or_else(|| history.founder(id))
    };
    let ids = founders.unwrap_or_else(|| on_disk.into_iter().collect());
    let first = Cluster::new(id, own, ids.into_iter().map(founder).collect());
    let committed = Cluster { known: history.committed_list(&first.first), ..first.clone() };
    let latest = Cluster { known: history.latest_list(&first.first), ..first };
    let is_complete = are_founders_known
        && committed.is_valid()
        && has_needed_urls(&committed)
        // A corrupt log hides how much of it is committed.
        && (latest.is_alone() || !committed.is_alone());
    Ok(Rebuilt { latest, complete: is_complete.then_some(committed) })
}

/// Reads the members for a recovery: from `MEMBERS`, or else from the checkpoint and the log. A
/// rebuilt list may lack peer URLs, and is not suitable for a normal start.
///
/// # Errors
/// When neither source can be read.
pub fn read_members_for_recovery(path: &Path) -> io::Result<Cluster> {
    if let Ok(Some(cluster)) = read_members(path) {
        return Ok(cluster);
    }
    if !has_log(path)? {
        return Err(io::Error::other("the directory holds no member's log; check the path"));
    }
    Some(rebuild(path, &[])?.latest).filter(Cluster::is_valid).ok_or_else(|| {
        io::Error::other(
            "MEMBERS is corrupt or missing, and the log ends before this member joined; use the \
             directory of another member",
        )
    })
}

/// Returns whether all members have peer URLs, or none are needed. A sole member publishes its own.
fn has_needed_urls(Cluster { own, known, .. }: &Cluster) -> bool {
    known.is_gone((*own).into())
        || known.all.iter().all(|member| member.id == (*own).into())
        || known.all.iter().all(|member| !member.peer_urls.is_empty())
}

fn founded(cluster: Id, members: &[NodeId]) -> bool {
    !members.is_empty() && cluster_id(members.iter().map(|id| Id::from(*id))) == cluster
}

/// Finds the founders among `candidates`, by the cluster's id, which is the hash of theirs. A
/// manifest does not record which of its members joined later. Small sets are tested first.
fn find_founders(cluster: Id, candidates: &[NodeId]) -> Option<Vec<NodeId>> {
    if founded(cluster, candidates) {
        return Some(candidates.to_vec());
    }
    let count = candidates.len();
    let next = |set: &Vec<usize>| {
        let size = set.len();
        let raised = (0..size).rev().find(|place| set[*place] + size - place < count);
        let next: Vec<usize> = match raised {
            Some(place) => {
                set[..place].iter().copied().chain(set[place] + 1..).take(size).collect()
            }
            None => (0..=size).collect(),
        };
        (next.len() < count).then_some(next)
    };
    std::iter::successors(Some(Vec::new()), next)
        .take(FOUNDER_SETS_MAX)
        .map(|set| set.into_iter().map(|place| candidates[place]).collect::<Vec<_>>())
        .find(|set| founded(cluster, set))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_set_of_founders_is_found_by_the_cluster_id() {
        let candidates: Vec<NodeId> = (0..6).map(NodeId).collect();
        for bits in 1..64 {
            let mut founders = candidates.clone();
            founders.retain(|id| bits >> id.0 & 1 == 1);
            let cluster = cluster_id(founders.iter().map(|id| Id::from(*id)));
            assert_eq!(find_founders(cluster, &candidates), Some(founders));
        }
        assert_eq!(find_founders(Id(7), &candidates), None);
        assert_eq!(find_founders(Id(7), &[]), None);
    }
}
