//! The state of all members, arranged for the rules and for output.

use proto::members::HealthReport;
use proto::monitor::{OverviewResponse, Peer};
use proto::status::{Fault, GatherResponse, MemberPart};

/// The cluster as one member sees it.
#[derive(Default)]
pub struct Survey {
    /// The verdicts of the responding member.
    pub health: HealthReport,
    /// The overview of the responding member.
    pub overview: OverviewResponse,
    /// Sorted by name.
    pub members: Vec<Member>,
    /// The ailments and impairments of all members.
    pub faults: Vec<Fault>,
    /// 0 if it is unknown.
    pub feature_level: u32,
    /// Whether a test entry was not committed in time.
    pub has_failed_test: bool,
}

/// One member. Its part is empty if it has supplied none.
#[derive(Default)]
pub struct Member {
    /// The member's entry in the list. It has the id as its name until it has started.
    pub peer: Peer,
    /// The state that the member has supplied.
    pub part: MemberPart,
}

impl Survey {
    /// Returns the cluster's standbys, each as the member sees it that has had its last report.
    pub fn standbys(&self) -> Vec<&proto::follow::Standby> {
        let statuses = self.members.iter().filter_map(|it| it.part.following.as_ref());
        let mut all = Vec::from_iter(statuses.flat_map(|it| &it.standbys));
        all.sort_by_key(|it| (it.cluster_id, !it.has_reported, it.silent_milliseconds));
        all.dedup_by_key(|it| it.cluster_id);
        all
    }

    /// Pairs each member in the responding member's list with its part.
    pub fn of(response: &GatherResponse) -> Survey {
        let (health, parts) = (response.health.clone().unwrap_or_default(), &response.members);
        let part_of = |id: u64| parts.iter().find(|it| it.id == id).cloned().unwrap_or_default();
        let overview = part_of(health.member_id).overview.unwrap_or_default();
        let mut members = Vec::new();
        for mut peer in overview.members.iter().cloned() {
            if peer.name.is_empty() {
                peer.name = format!("{:x}", peer.id);
            }
            members.push(Member { part: part_of(peer.id), peer });
        }
        members.sort_by(|one, other| one.peer.name.cmp(&other.peer.name));
        Survey {
            health,
            overview,
            members,
            faults: response.faults.clone(),
            feature_level: response.feature_level,
            has_failed_test: response.has_failed_test,
        }
    }

    /// Returns the name of a member, or its id if it is not listed.
    pub fn name_of(&self, id: u64) -> String {
        let member = self.members.iter().find(|it| it.peer.id == id);
        member.map_or_else(|| format!("{id:x}"), |it| it.peer.name.clone())
    }

    /// Returns the leader's part.
    pub fn of_leader(&self) -> Option<&MemberPart> {
        self.members.iter().find(|it| it.peer.id == self.health.leader).map(|it| &it.part)
    }

    /// Returns whether a CA that is due for replacement ends at this Unix time. A certificate that
    /// ends with it cannot be renewed before that.
    pub fn has_ca_ending_at(&self, second: i64) -> bool {
        let mut all = self.members.iter().flat_map(|it| &it.part.expiring);
        all.any(|it| is_ca_flag(&it.flag) && it.expiry_second == second)
    }

    /// Returns whether any member that has responded has `--backup-url`.
    pub fn has_backup(&self) -> bool {
        let mut all = self.members.iter().filter_map(|it| backup_of(&it.part));
        all.any(|it| it.state() != proto::backup::State::Off)
    }
}

/// Returns whether the file of this flag, which is given without dashes, holds CAs.
pub fn is_ca_flag(flag: &str) -> bool {
    flag.ends_with("ca-file") || flag.ends_with("cacert")
}

/// Returns the state of a member's backup, if the member has supplied it.
pub fn backup_of(part: &MemberPart) -> Option<&proto::backup::StatusResponse> {
    part.overview.as_ref()?.backup.as_ref()
}
