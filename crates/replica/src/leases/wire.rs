//! The messages about leases, as they are on the wire.

use super::ages::{CHANGES_MAX, LeaseAge, LeaseAges, LeaseAgesRequest, Remembers};
use super::renewals::{Relay, Renew, Renewed};
use super::times::RenewalId;
use bytes::Bytes;
use raft::{Index, Membership, NodeId, Term, decode_membership, encode_membership};
use std::time::Duration;
use store::LeaseId;
use wire::peer as pb;

impl Renew {
    /// Returns a bound of the message's length.
    pub(crate) fn bytes(&self) -> usize {
        8 * (self.leases.len() + self.asked.len()) + 80
    }

    pub(crate) fn encode(self) -> pb::Renew {
        let ids = |leases: Vec<LeaseId>| leases.into_iter().map(|lease| lease.0).collect();
        let Renew { term, round, leases, asked, renewal, origin } = self;
        let (renewal, origin) = (renewal.map(encode_id), origin.map_or(0, |id| id.0));
        pb::Renew { term: term.0, round, leases: ids(leases), asked: ids(asked), renewal, origin }
    }

    pub(crate) fn decode(message: pb::Renew) -> Renew {
        let ids = |leases: Vec<i64>| leases.into_iter().map(LeaseId).collect();
        let pb::Renew { term, round, leases, asked, renewal, origin } = message;
        let (renewal, origin) = (renewal.map(decode_id), member(origin));
        Renew { term: Term(term), round, leases: ids(leases), asked: ids(asked), renewal, origin }
    }
}

impl Renewed {
    /// Returns a bound of the message's length.
    pub(crate) fn bytes(&self) -> usize {
        let statuses = self.statuses.as_ref().map_or(0, Vec::len);
        10 * statuses + self.membership.as_ref().map_or(0, membership_bytes) + 96
    }

    pub(crate) fn encode(self) -> pb::Renewed {
        pb::Renewed {
            term: self.term.0,
            round: self.round,
            leads: self.statuses.is_some(),
            statuses: self.statuses.unwrap_or_default(),
            membership: self.membership.as_ref().map_or_else(Bytes::new, encode_membership),
            renewal: self.renewal.map(encode_id),
            origin: self.relay.map_or(0, |relay| relay.origin.0),
            noted_by: self.relay.map_or(0, |relay| relay.noted_by.0),
        }
    }

    pub(crate) fn decode(message: pb::Renewed) -> Renewed {
        Renewed {
            term: Term(message.term),
            round: message.round,
            statuses: message.leads.then_some(message.statuses),
            membership: decode_membership(&message.membership),
            renewal: message.renewal.map(decode_id),
            relay: member(message.origin)
                .map(|origin| Relay { origin, noted_by: NodeId(message.noted_by) }),
        }
    }
}

impl LeaseAgesRequest {
    pub(crate) fn encode(self) -> pb::LeaseAgesRequest {
        let LeaseAgesRequest { term: Term(term), round, applied: Index(applied), after } = self;
        pb::LeaseAgesRequest { term, round, applied, after: after.map(|lease| lease.0) }
    }

    pub(crate) fn decode(message: pb::LeaseAgesRequest) -> LeaseAgesRequest {
        let pb::LeaseAgesRequest { term, round, applied, after } = message;
        let (term, applied, after) = (Term(term), Index(applied), after.map(LeaseId));
        LeaseAgesRequest { term, round, applied, after }
    }
}

impl LeaseAges {
    /// Returns a bound of the message's length.
    pub(crate) fn bytes(&self) -> usize {
        let changes = match &self.remembers {
            Remembers::Told(changes) => changes.iter().map(membership_bytes).sum(),
            _ => 0,
        };
        38 * self.ages.len() + changes + 96
    }

    pub(crate) fn encode(self) -> pb::LeaseAges {
        use pb::lease_ages::Remembers as Wire;
        let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let remembers = match self.remembers {
            Remembers::Nothing => None,
            Remembers::Own => Some(Wire::Own(true)),
            Remembers::Told(changes) => {
                let changes = changes.iter().map(encode_membership).collect();
                Some(Wire::Told(pb::VoterChanges { changes }))
            }
            Remembers::All(term) => Some(Wire::All(term.0)),
        };
        pb::LeaseAges {
            term: self.term.0,
            round: self.round,
            after: self.after.map(|lease| lease.0),
            leases: self.ages.iter().map(|one| one.lease.0).collect(),
            ages: self.ages.iter().map(|one| millis(one.age)).collect(),
            indexes: self.ages.iter().map(|one| one.renewal.index.0).collect(),
            sequences: self.ages.iter().map(|one| one.renewal.sequence).collect(),
            is_last: self.is_last,
            leaderless: self.leaderless.map(millis),
            remembers,
        }
    }

    pub(crate) fn decode(message: pb::LeaseAges) -> LeaseAges {
        use pb::lease_ages::Remembers as Wire;
        let remembers = match message.remembers {
            None => Remembers::Nothing,
            Some(Wire::Told(pb::VoterChanges { changes })) if changes.len() <= CHANGES_MAX => {
                let changes = changes.iter().map(|joint| decode_membership(joint));
                changes.collect::<Option<_>>().map_or(Remembers::Own, Remembers::Told)
            }
            Some(Wire::Own(_) | Wire::Told(_)) => Remembers::Own,
            Some(Wire::All(term)) => Remembers::All(Term(term)),
        };
        let ids = message.indexes.into_iter().zip(message.sequences);
        let age = |((lease, age), (index, sequence))| LeaseAge {
            lease: LeaseId(lease),
            renewal: RenewalId { index: Index(index), sequence },
            age: Duration::from_millis(age),
        };
        LeaseAges {
            term: Term(message.term),
            round: message.round,
            after: message.after.map(LeaseId),
            ages: message.leases.into_iter().zip(message.ages).zip(ids).map(age).collect(),
            is_last: message.is_last,
            remembers,
            leaderless: message.leaderless.map(Duration::from_millis),
        }
    }
}

fn member(id: u64) -> Option<NodeId> {
    (id != 0).then_some(NodeId(id))
}

fn membership_bytes(membership: &Membership) -> usize {
    9 * membership.members().count() + 4
}

fn encode_id(RenewalId { index: Index(index), sequence }: RenewalId) -> pb::RenewalId {
    pb::RenewalId { index, sequence }
}

fn decode_id(pb::RenewalId { index, sequence }: pb::RenewalId) -> RenewalId {
    RenewalId { index: Index(index), sequence }
}
