//! The history of the member list, read from a member's newest manifest and its log. It replaces a
//! list that was stored beside them and is lost.

use crate::checkpoint::files::reading::newest_readable_manifest;
use crate::disk::storage::{entry_id, from_wal, options_after};
use crate::state::cluster::ClusterState;
use crate::state::cluster::members::{Member, Members};
use crate::state::command::parse;
use crate::state::entry::Header;
use crate::state::kind::RequestKind;
use raft::{Entry, EntryKind, Index, Membership, NodeId, Position};
use raft::{decode_admission, decode_membership};
use std::collections::BTreeSet;
use std::io;
use wal::{Disk, Options, Wal, examine};
use wire::log::member_change::Change;
use wire::log::{MemberAttributes, MemberChange};

/// Bytes of the log that are read at once.
const READ_BYTES: usize = 4 << 20;

/// Everything that a member's disk records about the members of its cluster.
#[derive(Debug)]
pub struct MemberHistory {
    /// The list in the newest readable manifest, and the members that consensus counted there.
    checkpoint: Option<(Members, Option<Membership>)>,
    /// The events that the manifest covers, if the log still begins at its first entry.
    covered: Vec<(Index, Event)>,
    /// The events after the manifest, up to the first corruption.
    later: Vec<(Index, Event)>,
    /// An index that is known to be committed.
    commit: Index,
}

/// An entry that concerns the members.
#[derive(Debug)]
enum Event {
    Admitted(Vec<NodeId>),
    Counted(Membership),
    Attributes(MemberAttributes),
    Change(MemberChange),
}

impl MemberHistory {
    /// Reads the history without changing the disk. It needs none of the checkpoint's data files.
    ///
    /// # Errors
    /// When the log's metadata or the disk cannot be read.
    pub fn read<D: Disk>(disk: &D) -> io::Result<MemberHistory> {
        let cluster = wal::owner(disk).map_err(io::Error::other)?.cluster;
        let (base, state) = newest_readable_manifest(disk, cluster)?
            .map(|(base, manifest)| (base, ClusterState::decode(&manifest)))
            .unzip();
        let base = base.unwrap_or_default();
        let options = options_after(base.position, Options::default());
        let log = examine(disk, &options).map_err(io::Error::other)?.recovered;
        Ok(MemberHistory {
            covered: events(disk, Position::ORIGIN, base.position.index)?,
            later: events(disk, base.position, Index(u64::MAX))?,
            commit: Index(log.map_or(0, |log| log.commit)),
            checkpoint: state.map(|state| (state.members, base.membership)),
        })
    }

    /// Returns the members that the disk names and that may have founded the cluster.
    pub fn possible_founders(&self) -> BTreeSet<NodeId> {
        let (mut named, mut added) = (BTreeSet::new(), BTreeSet::new());
        if let Some((members, _)) = &self.checkpoint {
            named.extend(members.all.iter().map(|member| member.id));
            named.extend(members.removed.iter());
        }
        for event in self.all_events() {
            match event {
                Event::Admitted(members) => named.extend(members),
                Event::Counted(membership) => named.extend(membership.members()),
                Event::Attributes(attributes) => _ = named.insert(NodeId(attributes.member_id)),
                Event::Change(MemberChange { member_id, change, .. }) => match change {
                    Some(Change::Add(_)) => _ = added.insert(NodeId(*member_id)),
                    Some(Change::Refuse(_)) | None => {}
                    Some(_) => _ = named.insert(NodeId(*member_id)),
                },
            }
        }
        &named - &added
    }

    /// Returns a founder as the log begins with it. Its peer URLs are empty unless the manifest has
    /// them, because no entry holds them.
    pub fn founder(&self, id: NodeId) -> Member {
        let listed = self.checkpoint.as_ref().and_then(|(members, _)| members.get(id));
        let later_names = self.later.iter().rev().find_map(|(_, event)| match event {
            Event::Attributes(attributes) if attributes.member_id == id.0 => Some(&attributes.name),
            _ => None,
        });
        let name = later_names.or(listed.map(|member| &member.name)).cloned().unwrap_or_default();
        // A later URL could belong to another member earlier in the log, and fail its entry.
        let was_updated = self.covered.iter().any(|(_, event)| {
            matches!(event, Event::Change(MemberChange { member_id, change: Some(Change::Update(_)), .. })
                if *member_id == id.0)
        });
        let peer_urls = listed
            .filter(|_| !was_updated)
            .map_or_else(Vec::new, |member| member.peer_urls.clone());
        Member { id, name, peer_urls, client_urls: Vec::new(), is_learner: false }
    }

    /// Returns the list after the entries that are known to be committed.
    pub fn committed_list(&self, founders: &[Member]) -> Members {
        self.list_at(self.commit, founders)
    }

    /// Returns the list after all readable entries, committed or not.
    pub fn latest_list(&self, founders: &[Member]) -> Members {
        self.list_at(Index(u64::MAX), founders)
    }

    /// Applies the events as a replica does, so that equal versions are equal lists.
    fn list_at(&self, last: Index, founders: &[Member]) -> Members {
        let first = || (Members::first(founders.to_vec()), None);
        let (mut members, counted) = self.checkpoint.clone().unwrap_or_else(first);
        let mut counted =
            counted.unwrap_or_else(|| Membership::new(members.all.iter().map(|member| member.id)));
        for (_, event) in self.later.iter().take_while(|(index, _)| *index <= last) {
            match event {
                Event::Admitted(_) => {}
                Event::Counted(membership) => counted = membership.clone(),
                Event::Attributes(attributes) => members.set_attributes(attributes.clone()),
                Event::Change(change) => members = members.after(change).unwrap_or(members),
            }
            members.note_counted(&counted);
        }
        members
    }

    fn all_events(&self) -> impl Iterator<Item = &Event> {
        self.covered.iter().chain(&self.later).map(|(_, event)| event)
    }
}

/// Reads the events that follow `after` without a gap, up to the index `last`.
fn events<D: Disk>(disk: &D, after: Position, last: Index) -> io::Result<Vec<(Index, Event)>> {
    let (mut events, mut next) = (Vec::new(), after.index.next());
    if next > last {
        return Ok(events);
    }
    let (end, reader) = Wal::intact_after(entry_id(after), disk).map_err(io::Error::other)?;
    let last = end.index.min(last.0);
    while next.0 <= last {
        for entry in reader.read(next.0, last, READ_BYTES)? {
            let entry = from_wal(entry)?;
            next = entry.at.index.next();
            events.extend(event(&entry).map(|event| (entry.at.index, event)));
        }
    }
    Ok(events)
}

fn event(entry: &Entry) -> Option<Event> {
    match entry.kind {
        EntryKind::Admission => {
            Some(Event::Admitted(decode_admission(&entry.payload)?.into_keys().collect()))
        }
        EntryKind::Membership => decode_membership(&entry.payload).map(Event::Counted),
        EntryKind::Command => {
            let (Header { kind, .. }, body) = Header::decode(&entry.payload).ok()?;
            match kind {
                RequestKind::MemberAttributes => parse(body).ok().map(Event::Attributes),
                RequestKind::MemberChange => parse(body).ok().map(Event::Change),
                _ => None,
            }
        }
        _ => None,
    }
}
