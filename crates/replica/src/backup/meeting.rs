//! Makes one restore result in one cluster.
//!
//! A member that is restored alone serves only once a majority of the planned members are its
//! voters. Two such clusters cannot both have that majority, so at most one of them has writes, and
//! the other can be discarded.

use crate::state::cluster::members::Members;
use crate::state::revisions::{FirstRevision, Raise, first_revision};
use raft::Membership;

/// The data from which a cluster was restored. Equal values mean the same data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestoredData {
    /// The revision in the backup.
    pub revision: i64,
    /// The digest of its keys, leases and users.
    pub digest: u64,
}

/// A restored member that has never served clients.
#[derive(Clone, Copy, Debug)]
pub struct Waiting<'a> {
    name: &'a str,
    data: RestoredData,
    is_alone: bool,
}

/// A member of another cluster, which `--join` leads to.
#[derive(Clone, Debug, Default)]
pub struct Neighbour {
    /// The names of its cluster's members.
    pub members: Vec<String>,
    /// `None` if its cluster was not restored.
    pub data: Option<RestoredData>,
    /// See [`lacks_majority`].
    pub lacks_majority: bool,
}

/// The action of a waiting member. The numbers are places among its neighbours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meeting {
    /// The member keeps its cluster.
    Stay,
    /// The member discards its cluster, and joins that of a neighbour.
    Join(usize),
    /// A neighbour has other data.
    OtherData(usize),
    /// A neighbour's cluster has a member of this name, so it is left from before the restore.
    Listed(usize),
}

/// Returns whether a cluster's voters are no majority of its `planned` members. That number is 0 once
/// all have joined.
#[inline]
pub(crate) fn lacks_majority(planned: usize, membership: &Membership) -> bool {
    planned > 0 && membership.voter_count() <= planned / 2
}

impl RestoredData {
    /// Chooses the revision at which a cluster with this data begins to serve, if it is at `revision`.
    pub fn first_served(self, revision: i64, clock: i64, archived: i64) -> FirstRevision {
        // The restore has taken a clock that may be a little ahead of this one. A billion more would
        // put the cluster ahead of the next restore.
        if revision > self.revision && clock.max(archived) <= revision {
            return first_revision(revision, archived, Raise::By(0));
        }
        first_revision(revision, archived, Raise::ToClock(clock))
    }
}

impl Waiting<'_> {
    /// Describes a member, unless its list of `members` is, or may have been, a majority of the
    /// `planned` ones.
    pub fn of<'a>(
        name: &'a str,
        (data, planned): (RestoredData, usize),
        members: &Members,
    ) -> Option<Waiting<'a>> {
        let has_never_served = members.all.len() <= planned / 2 && members.removed.is_empty();
        has_never_served.then_some(Waiting { name, data, is_alone: members.all.len() == 1 })
    }

    /// Decides between this member's cluster and those of its neighbours.
    pub fn meet(self, neighbours: &[Neighbour]) -> Meeting {
        let find = |holds: &dyn Fn(&Neighbour) -> bool| neighbours.iter().position(holds);
        // Only a sole member may join a cluster that waits too. Any other would stay a voter of its
        // first cluster, and so count towards two majorities.
        let precedes = |it: &Neighbour| match &it.members[..] {
            [only] => self.is_alone && only.as_str() < self.name,
            _ => self.is_alone,
        };
        (find(&|it| it.data != Some(self.data)).map(Meeting::OtherData))
            .or(find(&|it| it.members.iter().any(|name| name == self.name)).map(Meeting::Listed))
            .or(find(&|it| !it.lacks_majority).or(find(&precedes)).map(Meeting::Join))
            .unwrap_or(Meeting::Stay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::cluster::members::Member;
    use raft::NodeId;

    const DATA: RestoredData = RestoredData { revision: 7, digest: 8 };

    fn members(count: u64) -> Members {
        let member = |id| {
            let (name, peer_urls, client_urls) = Default::default();
            Member { id: NodeId(id), name, peer_urls, client_urls, is_learner: false }
        };
        Members::first((1..=count).map(member).collect())
    }

    /// Each letter is a member. `!` marks a cluster that serves, `~` another digest, `+` another
    /// revision, and `?` a cluster that was not restored.
    fn neighbour(text: &str) -> Neighbour {
        let revision = DATA.revision + i64::from(text.contains('+'));
        let digest = DATA.digest + u64::from(text.contains('~'));
        Neighbour {
            members: text.matches(char::is_alphabetic).map(str::to_owned).collect(),
            data: (!text.contains('?')).then_some(RestoredData { revision, digest }),
            lacks_majority: !text.contains(['!', '?']),
        }
    }

    #[test]
    fn waiting_member_joins_a_cluster_that_serves_or_an_earlier_name_with_the_same_data() {
        use Meeting::*;
        for (own_members, neighbours, expected) in [
            (1, "", Stay),
            (1, "c", Stay),
            (1, "a", Join(0)),
            (1, "c a", Join(1)),
            (1, "c!", Join(0)),
            (1, "a cde!", Join(1)),
            (1, "cd", Join(0)),
            (2, "a", Stay),
            (2, "ad", Stay),
            (2, "ade!", Join(0)),
            (1, "a~", OtherData(0)),
            (1, "c+", OtherData(0)),
            (1, "a c?", OtherData(1)),
            (1, "b", Listed(0)),
            (1, "a bc!", Listed(1)),
        ] {
            let own = Waiting::of("b", (DATA, 5), &members(own_members)).unwrap();
            let found = Vec::from_iter(neighbours.split_whitespace().map(neighbour));
            assert_eq!(own.meet(&found), expected, "{own_members} beside {neighbours}");
        }
    }

    #[test]
    fn member_that_may_have_served_never_leaves_its_cluster() {
        let may_leave = |planned, list: &Members| Waiting::of("b", (DATA, planned), list).is_some();
        assert_eq!([0, 1, 2, 3].map(|it| may_leave(it, &members(1))), [false, false, true, true]);
        assert_eq!([3, 4].map(|it| may_leave(it, &members(2))), [false, true]);
        let removed = std::sync::Arc::new([NodeId(2)].into());
        assert!(!may_leave(3, &Members { removed, ..members(1) }));
    }

    #[test]
    fn joint_membership_has_a_majority_only_if_both_sets_have() {
        let ids = |count| (1..=count).map(NodeId);
        let lacks = |old, new| lacks_majority(3, &Membership::joint(ids(new), ids(old), []));
        assert_eq!([lacks(1, 2), lacks(2, 1), lacks(2, 3)], [true, true, false]);
    }
}
