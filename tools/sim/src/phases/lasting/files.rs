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

impl Cluster {
    /// Corrupts a value of a stopped member, which then has to apply entries that keep or compare it.
    pub(super) fn corrupts_value(&mut self) {
        let (ids, value) =
            (self.faults.shuffled(&self.ids()), Bytes::from("corrupt ".repeat(2100)));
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
        let disk = self.machine(victim).disk.clone();
        for (name, bytes, at) in holders(&disk, &value) {
            let offset = at.next_multiple_of(SECTOR);
            let sector = std::array::from_fn(|nth| bytes[offset + nth] ^ u8::from(nth == 0));
            disk.damage(&name, offset, &sector);
        }
        self.faults.hold_down([].into());
        self.start(victim);
        self.recovers(victim, has_copy);
    }

    /// Makes a file fail or hang, mostly one with values. Its member runs, or restarts beside peers.
    pub(super) fn makes_file_unreadable(&mut self) {
        let (ids, value) =
            (self.faults.shuffled(&self.ids()), Bytes::from("unreadable ".repeat(1500)));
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

/// Returns the data files that have a value, each with its bytes and the value's offset.
fn holders(disk: &MemoryDisk, value: &[u8]) -> Vec<(String, Vec<u8>, usize)> {
    let files = disk.files().into_iter().filter(|(name, _)| name.ends_with(DATA_SUFFIX));
    let find = |(name, bytes): (String, Vec<u8>)| {
        let at = bytes.windows(value.len()).position(|it| it[0] == value[0] && it == value)?;
        Some((name, bytes, at))
    };
    files.filter_map(find).collect()
}
