//! The FUSE file system whose files back the loop devices, and record what those receive.
//!
//! A loop device turns a flush into an `fsync` of its file. This process must never use a file
//! system on such a device itself: if it were killed, it would wait for its own response.

use crate::image::Image;
use crate::journal::{Event, Journal, Position};
use bytes::Bytes;
use fuser::{
    BackgroundSession, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags,
    Generation, INodeNo, LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyEmpty, ReplyEntry,
    ReplyOpen, ReplyWrite, Request, WriteFlags,
};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

const TTL: Duration = Duration::from_secs(3600);

/// A handle of all disks. A disk's number is both the name and the inode of its file.
#[derive(Clone, Default)]
pub struct Device(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    disks: BTreeMap<u64, Disk>,
    disks_added: u64,
    position: Position,
}

struct Disk {
    current: Image,
    journal: Journal,
    fuse: Fuse,
}

/// A cut that happens while other machines continue.
#[derive(Clone, Copy)]
enum Fuse {
    Absent,
    /// The process dies at the flush after this many.
    Armed(u64, Pid),
    Blown(Position),
}

impl Device {
    pub fn mount(&self, path: &Path) -> io::Result<BackgroundSession> {
        fuser::spawn_mount(self.clone(), path, &Config::default())
    }

    pub fn position(&self) -> Position {
        self.state().position
    }

    /// Adds a disk. Its number is new, so that no cache of the kernel outlasts a cut.
    pub fn add(&self, first: Image) -> u64 {
        let mut state = self.state();
        state.disks_added += 1;
        let (number, current) = (INodeNo::ROOT.0 + state.disks_added, first.clone());
        let journal = Journal { first, events: Vec::new() };
        state.disks.insert(number, Disk { current, journal, fuse: Fuse::Absent });
        number
    }

    pub fn remove(&self, number: u64) -> Option<Journal> {
        self.state().disks.remove(&number).map(|disk| disk.journal)
    }

    /// Makes the writes up to now durable, even if the file system sends no flush.
    pub fn make_durable(&self, number: u64) {
        let _ = self.record(number, Event::Flush);
    }

    /// Kills a process when the disk receives the flush after these `flushes`, before it responds.
    pub fn arm(&self, number: u64, flushes: u64, process: Pid) {
        if let Some(disk) = self.state().disks.get_mut(&number) {
            disk.fuse = Fuse::Armed(flushes, process);
        }
    }

    /// Returns the position of that flush, once it has come.
    pub fn blown_at(&self, number: u64) -> Option<Position> {
        match self.state().disks.get(&number)?.fuse {
            Fuse::Blown(position) => Some(position),
            Fuse::Absent | Fuse::Armed(..) => None,
        }
    }

    fn record(&self, number: u64, event: Event) -> Result<(), Errno> {
        let State { disks, position, .. } = &mut *self.state();
        let disk = disks.get_mut(&number).ok_or(Errno::EIO)?;
        match (&event, disk.fuse) {
            (Event::Write(offset, bytes), _) => disk.current.write(*offset, bytes),
            (Event::Flush, Fuse::Armed(0, process)) => {
                let _ = kill_process(process, Signal::KILL);
                disk.fuse = Fuse::Blown(*position);
            }
            (Event::Flush, Fuse::Armed(left, process)) => {
                disk.fuse = Fuse::Armed(left - 1, process)
            }
            (Event::Flush, _) => {}
        }
        disk.journal.events.push((*position, event));
        *position += 1;
        Ok(())
    }

    fn attributes(&self, ino: INodeNo) -> Option<FileAttr> {
        let (kind, size) = match ino {
            INodeNo::ROOT => (FileType::Directory, 0),
            _ => (FileType::RegularFile, self.state().disks.get(&ino.0)?.current.len),
        };
        Some(FileAttr {
            ino,
            size,
            blocks: size / 512,
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind,
            perm: 0o700,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: 512,
            flags: 0,
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Filesystem for Device {
    fn lookup(&self, _: &Request, _: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let number = name.to_str().and_then(|name| name.parse().ok());
        match number.and_then(|number| self.attributes(INodeNo(number))) {
            Some(attributes) => reply.entry(&TTL, &attributes, Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.attributes(ino) {
            Some(attributes) => reply.attr(&TTL, &attributes),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        // The page cache would hold writes back, and merge them.
        reply.opened(FileHandle(0), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        len: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.state().disks.get(&ino.0) {
            Some(disk) => reply.data(&disk.current.read(offset, len as usize)),
            None => reply.error(Errno::EIO),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        match self.record(ino.0, Event::Write(offset, Bytes::copy_from_slice(bytes))) {
            Ok(()) => reply.written(bytes.len() as u32),
            Err(errno) => reply.error(errno),
        }
    }

    fn fsync(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        match self.record(ino.0, Event::Flush) {
            Ok(()) => reply.ok(),
            Err(errno) => reply.error(errno),
        }
    }
}
