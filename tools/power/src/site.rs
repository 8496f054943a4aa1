//! The disks of a scenario between two power cuts, and what was acknowledged when.

use crate::device::Device;
use crate::image::{BLOCK, Image};
use crate::journal::{Journal, Loss, Position};
use crate::shell::{HOME, Result, run};
use rustix::process::Pid;
use splitmix64::SplitMix64;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum FileSystem {
    Ext4,
    Xfs,
    Btrfs,
}

/// The parts that all sites share.
pub struct Rig {
    pub device: Device,
    pub file_system: FileSystem,
    pub mount_options: String,
    pub runtime: tokio::runtime::Runtime,
}

/// A kind of acknowledgement. Each has a number that must not go back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// The revision of a response.
    Revision,
    /// The Raft term of a response to a write.
    Term,
    /// The revision that `backup now` has uploaded.
    Archived,
    /// The number of the scenario's commands that have exited with 0.
    Commands,
}

/// Disks that are mounted at `disk0`, `disk1` and so on.
pub struct Site<'a> {
    pub rig: &'a Rig,
    pub random: SplitMix64,
    disks: Vec<u64>,
    /// The first position that may be cut.
    start: Position,
    promises: RefCell<Vec<(Position, Promise, i64)>>,
    /// The cuts of single disks.
    pub single_cuts: usize,
}

/// The life of a site.
pub struct Recording {
    pub journals: Vec<Journal>,
    pub span: (Position, Position),
    promises: Vec<(Position, Promise, i64)>,
}

/// The state after a cut.
#[derive(Clone, Default)]
pub struct Remains {
    pub images: Vec<Image>,
    pub promised: BTreeMap<Promise, i64>,
}

impl Rig {
    /// Returns new file systems.
    pub fn format(&self, disks: usize, mebibytes: u64) -> Result<Remains> {
        let mkfs = match self.file_system {
            // The defaults of a large volume.
            FileSystem::Ext4 => "mkfs.ext4 -q -T default -E lazy_itable_init=0,lazy_journal_init=0",
            FileSystem::Xfs => "mkfs.xfs -q",
            FileSystem::Btrfs => "mkfs.btrfs -q",
        };
        let format = |_| {
            run(&format!("rm -f image; truncate -s {mebibytes}M image; {mkfs} image"))?;
            Image::load(Path::new("image")).map_err(|error| error.to_string())
        };
        Ok(Remains { images: (0..disks).map(format).collect::<Result<_>>()?, ..Remains::default() })
    }

    /// Mounts the disks, and empties `scratch`.
    pub fn power_on(&self, remains: &Remains, seed: u64) -> Result<Site<'_>> {
        let start = self.device.position();
        let promises = remains.promised.iter().map(|(kind, number)| (start, *kind, *number));
        let (promises, random) = (RefCell::new(promises.collect()), SplitMix64::new(seed));
        let mut site =
            Site { rig: self, random, disks: Vec::new(), start, promises, single_cuts: 0 };
        run("rm -rf scratch; mkdir -m 777 scratch")?;
        for (nth, image) in remains.images.iter().enumerate() {
            site.disks.push(self.mount(nth, image.clone())?);
        }
        Ok(site)
    }

    fn mount(&self, nth: usize, image: Image) -> Result<u64> {
        let (number, options) = (self.device.add(image), &self.mount_options);
        let kind = format!("{:?}", self.file_system).to_lowercase();
        run(&format!("mount -m -t {kind} -o loop,{options} {HOME}/devices/{number} disk{nth}"))
            .map_err(|error| format!("the volume does not mount: {error}"))?;
        Ok(number)
    }

    fn unmount(&self, nth: usize, number: u64) -> Result<Journal> {
        run(&format!("umount disk{nth}"))?;
        self.device.remove(number).ok_or_else(|| format!("disk {nth} is missing"))
    }

    fn draw_loss(&self, random: &mut SplitMix64) -> Loss {
        // btrfs assumes that its superblock of 4 KiB is never torn.
        let shortest = if self.file_system == FileSystem::Btrfs { BLOCK } else { 512 };
        let torn = [shortest, BLOCK].map(Loss::Sectors);
        *random.pick(&[Loss::All, Loss::Nothing, Loss::Writes, torn[0], torn[1]])
    }
}

impl Site<'_> {
    /// Gives the disks to the service, and makes all preparations durable. Only later moments are cut.
    pub fn begin(&mut self) -> Result {
        run("chown -R 65534:65534 disk*; sync -f disk*")?;
        self.disks.iter().for_each(|disk| self.rig.device.make_durable(*disk));
        self.skip_cuts();
        Ok(())
    }

    /// Exempts all moments up to now from cuts.
    pub fn skip_cuts(&mut self) {
        self.start = self.rig.device.position();
    }

    /// Notes an acknowledgement that has just arrived.
    pub fn promise(&self, kind: Promise, number: i64) {
        self.promises.borrow_mut().push((self.rig.device.position(), kind, number));
    }

    /// Returns the highest number that was acknowledged, or 0.
    pub fn promised(&self, kind: Promise) -> i64 {
        let promises = self.promises.borrow();
        promises.iter().filter(|it| it.1 == kind).map(|it| it.2).max().unwrap_or(0)
    }

    /// Has the power of one disk and its `process` fail after some flushes.
    pub fn arm(&self, nth: usize, flushes: u64, process: Pid) {
        self.rig.device.arm(self.disks[nth], flushes, process);
    }

    pub fn has_failed(&self, nth: usize) -> bool {
        self.rig.device.blown_at(self.disks[nth]).is_some()
    }

    /// Mounts what the failure has left of that disk. Its process must have ended.
    pub fn restore_power(&mut self, nth: usize) -> Result {
        let cut = self.rig.device.blown_at(self.disks[nth]).ok_or("the power has not failed")?;
        let (journal, loss) =
            (self.rig.unmount(nth, self.disks[nth])?, self.rig.draw_loss(&mut self.random));
        self.single_cuts += 1;
        self.disks[nth] = self.rig.mount(nth, journal.image_at(cut, loss, &mut self.random))?;
        Ok(())
    }

    /// Unmounts the disks. What that writes is after every cut.
    pub fn power_off(self) -> Result<Recording> {
        let span = (self.start, self.rig.device.position());
        let journals = self.disks.iter().enumerate().map(|(nth, it)| self.rig.unmount(nth, *it));
        let journals = journals.collect::<Result<_>>()?;
        Ok(Recording { journals, span, promises: self.promises.into_inner() })
    }
}

impl Recording {
    /// Cuts the power of all disks at once. Also returns what each has lost.
    pub fn cut(&self, rig: &Rig, cut: Position, random: &mut SplitMix64) -> (Remains, Vec<Loss>) {
        let (mut remains, mut losses) = (Remains::default(), Vec::new());
        for journal in &self.journals {
            // After the last acknowledgement, a missing sync shows best if nothing pending stays.
            let loss = if cut == self.span.1 { Loss::All } else { rig.draw_loss(random) };
            remains.images.push(journal.image_at(cut, loss, random));
            losses.push(loss);
        }
        for (_, kind, number) in self.promises.iter().filter(|(at, ..)| *at <= cut) {
            let highest = remains.promised.entry(*kind).or_default();
            *highest = *number.max(highest);
        }
        (remains, losses)
    }
}
