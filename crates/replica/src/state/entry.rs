//! The payload of a log entry: a header, then the request's protobuf bytes as they came.
//!
//! | bytes | what |
//! |---|---|
//! | 0 | layout: 1, or 2 |
//! | 1 | [`RequestKind`] |
//! | 2..4 | bytes of the header; 0 in layout 1, where it has 32 |
//! | 4..8 | zero, kept for later use |
//! | 8..16 | origin: the member that took the request |
//! | 16..24 | origin: the boot id of its process |
//! | 24..32 | origin: which request of that process |
//! | 32.. | the request |
//!
//! In layout 2 the header continues with the [`Actor`]: the auth revision of its token (32..40), and
//! the user's name (40.. up to the header's end). An empty name stands for a member itself. An entry
//! of layout 1 is anonymous. Members read layout 2 since [`FeatureLevel`] 2.
//!
//! Numbers are little endian. The bytes are made once; the same buffer goes to the log, the disk,
//! the peers and the store.

use crate::state::auth::Actor;
use crate::state::command::parse;
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::{Part, RequestKind};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use raft::NodeId;
use std::fmt;
use store::{LeaseId, Orders};
use wire::log::ValueOrders;

/// The layout of anonymous requests.
const LAYOUT: u8 = 1;
/// The layout whose header says on whose behalf the request was made.
const LAYOUT_WITH_CALLER: u8 = 2;
const HEADER_BYTES: usize = 32;
/// The header of layout 2, if the user's name is empty.
const CALLER_HEADER_BYTES: usize = HEADER_BYTES + 8;

/// Where a request came from. No two requests of a cluster have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The member that took it from a client.
    pub member: NodeId,
    /// The boot id of its process: a random number, drawn at the start.
    pub boot_id: u64,
    /// The number of the request, from 1 at each start.
    pub sequence: u64,
}

/// The header of an entry, without what only encoding needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The kind of the request.
    pub kind: RequestKind,
    /// Where it came from.
    pub origin: Origin,
}

/// A request that is ready for the log but for its origin, which the replica fills in.
#[derive(Debug)]
pub struct Proposal {
    kind: RequestKind,
    buffer: BytesMut,
    /// A compaction gets a response when this member has removed what it gave up.
    pub(crate) physical: bool,
}

/// An entry of a version or kind that this release does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownEntry {
    /// The version of its layout.
    pub version: u8,
    /// The number of the request's kind.
    pub kind: u8,
}

impl Proposal {
    /// Encodes a request, once and for all.
    pub fn new(kind: RequestKind, request: &impl prost::Message) -> Proposal {
        let mut buffer = BytesMut::with_capacity(HEADER_BYTES + request.encoded_len());
        buffer.put_bytes(0, HEADER_BYTES);
        request.encode(&mut buffer).expect("the buffer is as large as the request");
        Proposal { kind, buffer, physical: false }
    }

    /// Takes a request's bytes as they came; whoever does this has decoded them once, so that they
    /// are known to be a message.
    pub fn encoded(kind: RequestKind, request: &[u8]) -> Proposal {
        let mut buffer = BytesMut::with_capacity(HEADER_BYTES + request.len());
        buffer.put_bytes(0, HEADER_BYTES);
        buffer.put_slice(request);
        Proposal { kind, buffer, physical: false }
    }

    /// Does as [`Proposal::encoded`] for a request on behalf of an actor.
    #[inline]
    pub fn encoded_for(actor: &Actor, kind: RequestKind, request: &[u8]) -> Proposal {
        let (name, revision) = match actor {
            Actor::Anonymous => return Proposal::encoded(kind, request),
            Actor::Member => (&[][..], 0),
            Actor::User { name, revision } => (&name[..], *revision),
        };
        assert!(name.is_empty() == (*actor == Actor::Member), "only a member has no name");
        let header_bytes =
            u16::try_from(CALLER_HEADER_BYTES + name.len()).expect("names are short");
        let mut buffer = BytesMut::with_capacity(usize::from(header_bytes) + request.len());
        buffer.put_slice(&[LAYOUT_WITH_CALLER, 0]);
        buffer.put_u16_le(header_bytes);
        buffer.put_bytes(0, HEADER_BYTES - 4);
        buffer.put_u64_le(revision);
        buffer.put_slice(name);
        buffer.put_slice(request);
        Proposal { kind, buffer, physical: false }
    }

    /// Makes a request of a member itself, which needs no permission, for a log of this level.
    pub fn of_member(
        level: FeatureLevel,
        kind: RequestKind,
        request: &impl prost::Message,
    ) -> Proposal {
        let actor = if level >= FeatureLevel::CALLERS { Actor::Member } else { Actor::Anonymous };
        Proposal::encoded_for(&actor, kind, &request.encode_to_vec())
    }

    /// Returns whether this is a change of data or settings that would be lost with its cluster.
    /// Every restored member sets its root password and its key for tokens itself.
    pub(crate) fn is_change(&self) -> bool {
        match self.kind {
            RequestKind::AuthChange => self.actor() != Actor::Member,
            RequestKind::RevokeCertificates => true,
            kind => kind.is_of_primary() || kind.is_of_following(),
        }
    }

    /// A compaction that gets a response only when this member has removed what it gave up.
    pub fn physical(mut self) -> Proposal {
        self.physical = true;
        self
    }

    /// Adds the orders of a transaction's compares, if it has any and a log of this level may hold them.
    pub fn with_orders(mut self, orders: &Orders, level: FeatureLevel) -> Proposal {
        if !orders.is_empty() && level >= RequestKind::TxnWithOrders.level() {
            // The last field of a number counts, so a client cannot supply its own.
            let orders = ValueOrders { orders: orders.encode().into() };
            self.buffer.put_slice(&prost::Message::encode_to_vec(&orders));
            self.kind = RequestKind::TxnWithOrders;
        }
        self
    }

    /// Returns the kind of the request.
    pub fn kind(&self) -> RequestKind {
        self.kind
    }

    /// Bytes of the entry's payload.
    pub fn bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Bytes of the request.
    pub fn request_bytes(&self) -> usize {
        self.request().len()
    }

    /// Returns the request.
    pub fn request(&self) -> &[u8] {
        let header_bytes = u16::from_le_bytes([self.buffer[2], self.buffer[3]]);
        &self.buffer[HEADER_BYTES.max(header_bytes.into())..]
    }

    /// Returns the actor on whose behalf the request is made.
    pub(crate) fn actor(&self) -> Actor {
        let header = &self.buffer[..self.bytes() - self.request_bytes()];
        Actor::of_entry(&Bytes::copy_from_slice(header), &Bytes::new())
    }

    /// Completes the header.
    pub(crate) fn encode(mut self, origin: Origin) -> Bytes {
        let header = &mut self.buffer[..HEADER_BYTES];
        (header[0], header[1]) = (header[0].max(LAYOUT), self.kind as u8);
        let mut header = &mut header[8..];
        header.put_u64_le(origin.member.0);
        header.put_u64_le(origin.boot_id);
        header.put_u64_le(origin.sequence);
        self.buffer.freeze()
    }

    /// Takes back what was encoded, to be encoded anew; copies only what is still shared.
    pub(crate) fn reopen(kind: RequestKind, encoded: Bytes, physical: bool) -> Proposal {
        let buffer = encoded.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
        Proposal { kind, buffer, physical }
    }
}

impl Header {
    /// Reads the header of an entry; what remains is the request.
    ///
    /// # Errors
    /// [`UnknownEntry`] if this release cannot know what the entry means.
    pub fn decode(entry: &Bytes) -> Result<(Header, Bytes), UnknownEntry> {
        let (version, kind) =
            (entry.first().copied().unwrap_or(0), entry.get(1).copied().unwrap_or(0));
        let unknown = UnknownEntry { version, kind };
        // The reserved bytes are checked, or no later release could give them a meaning.
        if entry.len() < HEADER_BYTES || entry[4..8] != [0; 4] {
            return Err(unknown);
        }
        let header_bytes = usize::from(u16::from_le_bytes([entry[2], entry[3]]));
        let header_bytes = match (version, header_bytes) {
            (LAYOUT, 0) => HEADER_BYTES,
            (LAYOUT_WITH_CALLER, CALLER_HEADER_BYTES..) if header_bytes <= entry.len() => {
                header_bytes
            }
            _ => return Err(unknown),
        };
        let kind = RequestKind::of_number(kind).ok_or(unknown)?;
        let mut rest = &entry[8..HEADER_BYTES];
        let origin = Origin {
            member: NodeId(rest.get_u64_le()),
            boot_id: rest.get_u64_le(),
            sequence: rest.get_u64_le(),
        };
        Ok((Header { kind, origin }, entry.slice(header_bytes..)))
    }
}

impl Actor {
    /// Reads the actor of an entry whose request, as [`Header::decode`] returns it, is `body`.
    pub fn of_entry(entry: &Bytes, body: &Bytes) -> Actor {
        match entry.len() - body.len() {
            ..CALLER_HEADER_BYTES => Actor::Anonymous,
            CALLER_HEADER_BYTES => Actor::Member,
            end => Actor::User {
                name: entry.slice(CALLER_HEADER_BYTES..end),
                revision: (&entry[HEADER_BYTES..]).get_u64_le(),
            },
        }
    }
}

/// Returns the orders that an entry has.
pub(crate) fn orders_of(entry: &Bytes) -> Orders {
    let decoded = Header::decode(entry).ok().filter(|it| it.0.kind == RequestKind::TxnWithOrders);
    let orders: Option<ValueOrders> = decoded.and_then(|(_, body)| parse(body).ok());
    orders.map(|it| Orders::decode(&it.orders)).unwrap_or_default()
}

/// Returns the lease that an entry revokes, if it does.
pub(crate) fn revoked_lease(entry: &Bytes) -> Option<LeaseId> {
    if entry.get(1) != Some(&(RequestKind::LeaseRevoke as u8)) {
        return None;
    }
    let (_, body) = Header::decode(entry).ok()?;
    parse(body).ok().map(|request: LeaseRevokeRequest| LeaseId(request.id))
}

/// Returns the lease that an entry grants, if it does.
pub(crate) fn granted_lease(entry: &Bytes) -> Option<LeaseId> {
    if entry.get(1) != Some(&(RequestKind::LeaseGrant as u8)) {
        return None;
    }
    let (_, body) = Header::decode(entry).ok()?;
    parse(body).ok().map(|request: LeaseGrantRequest| LeaseId(request.id))
}

/// Returns whether an entry is a step of following, such as a fence.
pub(crate) fn is_of_following(entry: &Bytes) -> bool {
    let kind = entry.get(1).copied().and_then(RequestKind::of_number);
    kind.is_some_and(|kind| kind.part() == Part::Following)
}

/// Returns whether an entry is of a layout and kind that the log may hold at this feature level.
pub(crate) fn is_of_level(entry: &Bytes, level: FeatureLevel) -> bool {
    let kind = entry.get(1).copied().and_then(RequestKind::of_number);
    let has_caller = entry.first() == Some(&LAYOUT_WITH_CALLER);
    kind.is_some_and(|kind| kind.level() <= level)
        && (!has_caller || FeatureLevel::CALLERS <= level)
}

/// Returns an entry with the header of this one, whose request is `body`, and another request.
pub(crate) fn with_request(entry: &Bytes, body: &Bytes, request: &impl prost::Message) -> Bytes {
    let header = &entry[..entry.len() - body.len()];
    [header, &request.encode_to_vec()].concat().into()
}

impl fmt::Display for UnknownEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UnknownEntry { version, kind } = self;
        write!(
            f,
            "the log holds an entry of layout {version}, kind {kind}, which this release does not know: \
             start the newer release that wrote it"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_sealed_is_read_back() {
        let request = proto::etcdserverpb::CompactionRequest { revision: 7, physical: true };
        let origin = Origin { member: NodeId(0xfedc), boot_id: u64::MAX, sequence: 3 };
        let encoded = Proposal::new(RequestKind::Compact, &request).encode(origin);
        let (header, body) = Header::decode(&encoded).expect("known");
        assert_eq!(header, Header { kind: RequestKind::Compact, origin });
        assert_eq!(body, prost::Message::encode_to_vec(&request));
    }

    #[test]
    fn what_is_sealed_anew_leaves_copies_alone() {
        let request = proto::etcdserverpb::CompactionRequest { revision: 7, physical: true };
        let origin = Origin { member: NodeId(1), boot_id: 2, sequence: 3 };
        let first = Proposal::new(RequestKind::Compact, &request).encode(origin);
        let copy = first.clone();
        let again = Origin { sequence: 4, ..origin };
        let second = Proposal::reopen(RequestKind::Compact, first, false).encode(again);
        let (header, body) = Header::decode(&copy).expect("known");
        assert_eq!(header.origin, origin);
        assert_eq!(Header::decode(&second), Ok((Header { origin: again, ..header }, body)));
    }

    #[test]
    fn the_request_follows_a_header_that_names_a_caller() {
        let origin = Origin { member: NodeId(1), boot_id: 2, sequence: 3 };
        let encoded = Proposal::encoded(RequestKind::Put, b"a request").encode(origin);
        let with_caller = |header_bytes: u8, caller: &[u8]| {
            let mut entry = encoded[..HEADER_BYTES].to_vec();
            (entry[0], entry[2]) = (2, header_bytes);
            entry.extend_from_slice(caller);
            entry.extend_from_slice(b"a request");
            Header::decode(&entry.into())
        };
        let header = Header { kind: RequestKind::Put, origin };
        let request = Bytes::from_static(b"a request");
        assert_eq!(with_caller(44, b"\x07\0\0\0\0\0\0\0root"), Ok((header, request.clone())));
        assert_eq!(with_caller(40, &[0; 8]), Ok((header, request)));
        for header_bytes in [0, 32, 39, 50] {
            assert!(with_caller(header_bytes, &[]).is_err(), "{header_bytes}");
        }
    }

    #[test]
    fn actor_survives_encoding_and_encoding_again() {
        let origin = Origin { member: NodeId(1), boot_id: 2, sequence: 3 };
        let user = Actor::User { name: "alice".into(), revision: 7 };
        for actor in [Actor::Anonymous, Actor::Member, user] {
            let first = Proposal::encoded_for(&actor, RequestKind::Put, b"a put").encode(origin);
            let again = Proposal::reopen(RequestKind::Put, first, false);
            assert_eq!(again.request(), b"a put");
            let entry = again.encode(origin);
            let (_, body) = Header::decode(&entry).expect("known");
            assert_eq!((Actor::of_entry(&entry, &body), &body[..]), (actor, &b"a put"[..]));
        }
    }

    #[test]
    fn what_is_unknown_is_said() {
        for (bytes, version, kind) in
            [(&[][..], 0, 0), (&[1, 1], 1, 1), (&[2; 40], 2, 2), (&[1; 31], 1, 1)]
        {
            let unknown = Header::decode(&Bytes::copy_from_slice(bytes));
            assert_eq!(unknown, Err(UnknownEntry { version, kind }));
        }
        let mut entry = [0; 40];
        (entry[0], entry[1]) = (1, 99);
        let unknown = Header::decode(&Bytes::copy_from_slice(&entry));
        assert_eq!(unknown, Err(UnknownEntry { version: 1, kind: 99 }));
        (entry[1], entry[7]) = (1, 1);
        let unknown = Header::decode(&Bytes::copy_from_slice(&entry));
        assert_eq!(unknown, Err(UnknownEntry { version: 1, kind: 1 }), "reserved bytes are zero");
    }
}
