//! A rule for a cluster in which any number of members are corrupt: if every piece of the data is
//! intact at some member, the cluster recovers without an operator.

use crate::clients::workload::Probe;
use crate::cluster::Cluster;
use crate::faults::disks::{Rot, SECTOR};
use crate::marks::Mark;
use crate::node::checkpoints::DATA_SUFFIX;
use crate::node::machine::identity;
use crate::node::process::Death;
use raft::NodeId;
use replica::{Storage, StorageError};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use wal::{MemoryDisk, WalError};

const MANIFEST_SUFFIX: &str = ".checkpoint";

type Files = BTreeMap<String, Vec<u8>>;

/// The data that a corruption destroys.
#[derive(Debug, PartialEq)]
enum Piece {
    DataFile(String),
    /// All manifests of a member, the newest of which has this name.
    Manifests(String),
    /// The entries of one batch.
    Entries(RangeInclusive<u64>),
}

/// A stopped member: what its disk held when it was intact, and what is corrupt now.
struct Stopped {
    id: NodeId,
    intact: MemoryDisk,
    files: Files,
    entries: RangeInclusive<u64>,
    corrupt: Vec<Piece>,
}

impl Stopped {
    fn has(&self, piece: &Piece) -> bool {
        let destroys = |corrupt: &Piece| match (corrupt, piece) {
            (Piece::Entries(one), Piece::Entries(other)) => {
                one.start() <= other.end() && other.start() <= one.end()
            }
            (Piece::Manifests(_), Piece::Manifests(_)) => true,
            _ => corrupt == piece,
        };
        let had = match piece {
            Piece::DataFile(name) | Piece::Manifests(name) => self.files.contains_key(name),
            Piece::Entries(range) => {
                self.entries.contains(range.start()) && self.entries.contains(range.end())
            }
        };
        had && !self.corrupt.iter().any(destroys)
    }

    fn names(&self, suffix: &str) -> Vec<&String> {
        self.files.keys().filter(|name| name.ends_with(suffix)).collect()
    }
}

impl Cluster {
    /// Cuts the power of all members, corrupts their disks, and checks that they serve again.
    pub(crate) fn recovers_from_corruption_everywhere(&mut self) {
        let ids = self.ids();
        if ids.len() == 1 || !self.faults.rng.one_in(2) {
            return;
        }
        // Only batches written from now on are corrupted: older ones may hold replaced entries,
        // which no other member has.
        let before: Vec<Files> = ids.iter().map(|id| self.machine(*id).disk.files()).collect();
        for _ in 0..3 {
            self.gets_done(&ids, &[Probe::Write], "everybody");
        }
        self.cut_all_power(&ids);
        let mut members: Vec<Stopped> = ids.iter().map(|id| self.stopped(*id)).collect();
        for nth in (0..4 * ids.len()).map(|attempt| attempt % ids.len()) {
            let Some((piece, rots)) = self.draw_piece(&members[nth], &before[nth]) else {
                continue;
            };
            members[nth].corrupt.push(piece);
            let mut corrupt = members.iter().flat_map(|member| &member.corrupt);
            if corrupt.all(|piece| members.iter().any(|member| member.has(piece))) {
                let machine = self.machine(ids[nth]);
                machine.must_keep_log = false;
                rots.iter().for_each(|it| _ = machine.disk.damage(&it.name, it.offset, &it.sector));
            } else {
                members[nth].corrupt.pop();
            }
        }
        let now = self.events.now();
        for Stopped { id, corrupt, .. } in &members {
            self.trace.line(now, || format!("n{id} is corrupt in {corrupt:?}"));
        }
        let are_all_corrupt = ids.iter().all(|id| self.needs_repair(*id));
        self.marks.sometimes(Mark::AllCorrupt, are_all_corrupt);
        self.gets_done(&ids, &[Probe::Write], "a corrupt cluster with all its pieces");
        // The next phase expects sound disks, and harmless corruption may be left.
        ids.iter().for_each(|id| self.machine(*id).disk.repair());
    }

    /// Ends all processes. A follower may end first and miss the last write.
    fn cut_all_power(&mut self, ids: &[NodeId]) {
        let death = Death { of_power: true, operations: None };
        let early = self.faults.rng.pick(ids);
        if let Some(leader) = self.leader().filter(|leader| *leader != early && ids.len() > 2) {
            self.die(early, death);
            self.probe_once(leader, Probe::Write);
        }
        for id in ids {
            if self.is_alive(*id) {
                self.die(*id, death);
            }
        }
    }

    fn stopped(&mut self, id: NodeId) -> Stopped {
        let intact = self.machine(id).disk.copy();
        let started = Storage::start(intact.copy(), identity(id), self.options(), 1);
        let log = started.expect("the disk is sound").restored.log;
        let base = log.base.position.index.0;
        let entries = base + 1..=base + log.positions.len() as u64;
        Stopped { id, files: intact.files(), intact, entries, corrupt: Vec::new() }
    }

    /// Draws a piece of a member, and the changes that corrupt it.
    fn draw_piece(&mut self, member: &Stopped, before: &Files) -> Option<(Piece, Vec<Rot>)> {
        let (options, rng) = (self.options(), &mut self.faults.rng);
        let suffix = rng.pick(&[".wal", ".wal", ".wal", DATA_SUFFIX, DATA_SUFFIX, MANIFEST_SUFFIX]);
        let names = member.names(suffix);
        let newest = *names.last()?;
        if suffix == MANIFEST_SUFFIX {
            let rot = |name: &&String| Rot::of(name, &member.files[*name], 0, true, rng);
            return Some((Piece::Manifests(newest.clone()), names.iter().map(rot).collect()));
        }
        let name = rng.pick(&names);
        let bytes = &member.files[name];
        let old = before.get(name).filter(|_| suffix == ".wal");
        let is_new = |at: &usize| {
            let sector = &bytes[*at..at + SECTOR];
            sector != [0; SECTOR] && old.is_none_or(|old| old[*at..at + SECTOR] != *sector)
        };
        let offsets: Vec<usize> = (0..bytes.len()).step_by(SECTOR).filter(is_new).collect();
        let offset = *offsets.get(rng.below(offsets.len() as u64) as usize)?;
        let rot = Rot::of(name, bytes, offset, suffix == DATA_SUFFIX, rng);
        if suffix == DATA_SUFFIX {
            return Some((Piece::DataFile(name.clone()), vec![rot]));
        }
        let copy = member.intact.copy();
        copy.damage(name, offset, &rot.sector);
        match Storage::start(copy, identity(member.id), options, 1) {
            Err(StorageError::Wal(WalError::Damaged { first, last: Some(last), .. })) => {
                // Two corruptions of one batch could destroy both of its heads.
                let piece = Piece::Entries(first..=last);
                member.has(&piece).then(|| (piece, vec![rot]))
            }
            _ => None,
        }
    }
}
