//! A rule for a running member that loses a file, while nothing else is wrong.

use crate::cluster::Cluster;
use crate::node::checkpoints::DATA_SUFFIX;
use crate::node::machine::{Machine, identity};
use crate::phases::catch_up::CHECKPOINT_BYTES_MAX;
use replica::Storage;
use wal::Disk as _;

impl Cluster {
    /// Deletes, truncates or replaces a file. Checks that the next checkpoints lead to a directory
    /// from which the member could start, without a restart and whether or not the scrubber runs.
    pub(crate) fn rewrites_lost_file(&mut self) {
        let are_short = self.scenario.members.checkpoint_bytes <= CHECKPOINT_BYTES_MAX;
        let Some(leader) = self.leader().filter(|_| are_short) else { return };
        let ids = self.ids();
        let id = self.faults.rng.pick(&ids);
        let Some(boot) = self.process(id).map(|process| process.boot) else { return };
        let (disk, rng) = (self.machine(id).disk.clone(), &mut self.faults.rng);
        let suffix = rng.pick(&[".wal", DATA_SUFFIX, ".checkpoint", "META.1"]);
        let mut names = disk.names().unwrap_or_default();
        names.retain(|name| name.ends_with(suffix));
        let Some(name) = names.get(rng.below(names.len() as u64) as usize) else { return };
        let bytes = disk.take(name).expect("the file was listed");
        match rng.below(3) {
            0 => {}
            1 => disk.put(name, bytes[..bytes.len() / 2].to_vec()),
            _ => disk.put(name, bytes),
        }
        self.machine(id).has_lost_file = true;
        let now = self.events.now();
        self.trace.line(now, || format!("n{id} loses {name}"));
        self.take_checkpoints(leader);
        let end = self.events.now() + 4 * self.scenario.members.election();
        while let Err(error) = Storage::start(disk.copy(), identity(id), self.options(), 1) {
            assert!(self.events.now() < end, "n{id} lost {name}, and cannot start: {error}");
            self.let_pass(7);
        }
        let is_same = self.process(id).is_some_and(|process| process.boot == boot);
        assert!(is_same, "n{id} restarted for a file that it could rewrite");
        self.converges(&ids, "everybody, after a lost file,");
    }
}

impl Machine {
    /// Returns whether a fault explains a missing or corrupt file.
    pub(crate) fn has_bad_files(&self) -> bool {
        self.has_lost_file || self.disk.is_damaged()
    }
}
