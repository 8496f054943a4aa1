//! Values that stay corrupt, and files that stay unreadable.

use super::KEY;
use super::requests::{compare, delete, get, keep, put};
use crate::clients::pending::Purpose;
use crate::cluster::Cluster;
use crate::faults::disks::SECTOR;
use crate::marks::Mark;
use crate::node::checkpoints::DATA_SUFFIX;
use crate::node::machine::identity;
use bytes::Bytes;
use raft::NodeId;
use replica::{Impairment, Input, Storage};
use wal::MemoryDisk;

/// Linux's EIO, ENXIO, EACCES, ENODATA, EBADMSG and EUCLEAN; and ETIMEDOUT, with which the real disk
/// ends a read that hangs.
const ERRORS: [i32; 7] = [5, 6, 13, 61, 74, 117, 110];
const PRECIOUS: &str = "a precious key";
/// A part of the precious value that every file has as it is: it is random, and beyond a dictionary.
const VERBATIM: std::ops::Range<usize> = 7000..7100;
/// The magic number of Zstandard. The first frame of a data file is its header.
const FRAME: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

impl Cluster {
    /// Corrupts a value of a stopped member, which then has to apply entries that keep or compare it.
    pub(super) fn corrupts_value(&mut self) {
        let (ids, value) = (self.faults.shuffled(&self.ids()), self.draw_value());
        let (victim, via) = (ids[0], ids[ids.len() - 1]);
        self.stores_in_file(victim, &value);
        self.faults.hold_down([victim].into());
        if via != victim {
            self.crash(victim);
        }
        for _ in 0..self.faults.rng.below(4) {
            let given =
                [value.clone(), "b".into(), "d".into()][self.faults.rng.below(3) as usize].clone();
            let request = match self.faults.rng.below(6) {
                result @ 0..4 => compare(PRECIOUS, result as i32, given),
                _ => keep(PRECIOUS),
            };
            self.must_do(via, &request);
        }
        self.must_do(via, &put(KEY, "later"));
        if self.faults.rng.one_in(2) {
            self.compacts(via);
        }
        let has_copy = via != victim || self.has_whole_log(victim);
        if via == victim {
            self.crash(victim);
        }
        let is_intact = self.corrupt_holders(victim, &value);
        self.faults.hold_down([].into());
        self.start(victim);
        self.recovers(victim, has_copy || is_intact);
    }

    /// Flips a bit in each file that has a value: in the value, or in the first header of a compressed
    /// file. Returns whether all are in headers, which costs no value.
    fn corrupt_holders(&mut self, id: NodeId, value: &[u8]) -> bool {
        let (disk, prefers_header) = (self.machine(id).disk.clone(), self.faults.rng.one_in(2));
        let mut are_in_headers = true;
        for (name, bytes, at) in holders(&disk, value) {
            let header =
                bytes[..at].windows(4).position(|it| it == FRAME).filter(|_| prefers_header);
            self.marks.sometimes(Mark::CompressedHeaderCorrupt, header.is_some());
            are_in_headers &= header.is_some();
            let at = header.unwrap_or(at);
            let offset = at - at % SECTOR;
            let sector =
                std::array::from_fn(|nth| bytes[offset + nth] ^ u8::from(offset + nth == at));
            disk.damage(&name, offset, &sector);
        }
        are_in_headers
    }

    /// Draws a value that fills a block, and that compresses in half of the cases.
    fn draw_value(&mut self) -> Bytes {
        let mut value = self.faults.rng.bytes(16_800);
        if self.faults.rng.one_in(2) {
            value[..6000].fill(b'.');
            value[12_000..].fill(b'.');
        }
        // Between the operands of the compares.
        value[0] = b'c';
        value.into()
    }

    /// Makes a file fail or hang, mostly one with values. Its member runs, or restarts beside peers.
    pub(super) fn makes_file_unreadable(&mut self) {
        let (ids, value) = (self.faults.shuffled(&self.ids()), self.draw_value());
        let (victim, disk) = (ids[0], self.machine(ids[0]).disk.clone());
        self.stores_in_file(victim, &value);
        let name = match self.faults.rng.pick(&[
            DATA_SUFFIX,
            DATA_SUFFIX,
            DATA_SUFFIX,
            ".wal",
            ".checkpoint",
            "META.2",
        ]) {
            DATA_SUFFIX => holders(&disk, &value).pop().map(|(name, ..)| name),
            suffix => disk.files().into_keys().rfind(|name| name.ends_with(suffix)),
        };
        let name = name.expect("a member with a checkpoint has such a file");
        self.trace.line(self.events.now(), || format!("n{victim} cannot read {name}"));
        disk.make_unreadable(&name, self.faults.rng.pick(&ERRORS));
        self.machine(victim).has_lost_file = true;
        let has_copy = ids.len() > 1 || self.has_whole_log(victim);
        if ids.len() > 1 && self.faults.rng.one_in(3) {
            self.crash(victim);
        }
        self.recovers(victim, has_copy);
        let (options, end) = (self.options(), self.events.now() + 4 * self.good_time());
        while !Storage::start(disk.copy(), identity(victim), options.clone(), 1)
            .is_ok_and(|it| it.warnings.is_empty())
        {
            assert!(self.events.now() < end, "n{victim} still depends on {name}");
            self.run_until(self.events.now() + 6 * self.scenario.members.election());
        }
    }

    /// Has a member write a value to a data file, and at times cut its log beyond that write.
    fn stores_in_file(&mut self, id: NodeId, value: &Bytes) {
        self.must_do(id, &put(PRECIOUS, value.clone()));
        if self.faults.rng.one_in(2) {
            self.must_do(id, &put(KEY, vec![b'.'; self.scenario.members.segment_bytes as usize]));
        }
        let request = self.request(id, Purpose::Cancelled);
        self.push(id, Input::Defragment { request });
        let is_done = |cluster: &Cluster| !cluster.requests.pending.contains_key(&request);
        self.wait_for(self.good_time(), is_done, "a checkpoint is written");
    }

    /// Returns whether a member's log was never cut, and no load will cut it.
    fn has_whole_log(&self, id: NodeId) -> bool {
        !self.is_loaded
            && self.process(id).is_some_and(|it| it.writer.storage().segment_numbers().0 <= 1)
    }

    /// Checks that a member serves, and that it has the value again unless no copy is left.
    fn recovers(&mut self, id: NodeId, has_copy: bool) {
        self.must_do(id, &put(KEY, "applied"));
        if has_copy {
            self.must_do(id, &get(PRECIOUS));
            self.marks.sometimes(Mark::SoleMemberKeepsValue, self.ids().len() == 1);
        } else if !self.try_once(id, &get(PRECIOUS)) {
            self.names(id, id, "the lost value", |_, it| {
                it.impairments.contains(Impairment::ValuesLost)
            });
            self.must_do(id, &delete(PRECIOUS));
        }
        self.gets_done_by_majority();
    }
}

/// Returns the data files that have a value, each with its bytes and an offset within the value.
fn holders(disk: &MemoryDisk, value: &[u8]) -> Vec<(String, Vec<u8>, usize)> {
    let value = &value[VERBATIM];
    let files = disk.files().into_iter().filter(|(name, _)| name.ends_with(DATA_SUFFIX));
    let find = |(name, bytes): (String, Vec<u8>)| {
        let at = bytes.windows(value.len()).position(|it| it[0] == value[0] && it == value)?;
        Some((name, bytes, at))
    };
    files.filter_map(find).collect()
}
