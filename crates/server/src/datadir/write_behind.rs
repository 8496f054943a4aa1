//! A disk whose durable writes run on a second thread, so that a restore encodes one part of a
//! checkpoint while the last one is written.
//!
//! Such a write is complete only when the directory is synced or a file is opened, and either reports
//! its failure. A checkpoint does both before it names a data file in a manifest.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use wal::{Disk, DiskFile};

/// Writes that may be queued. Each has at most 4 MiB.
const QUEUED_MAX: usize = 4;

/// The disk.
pub struct WriteBehind<D: Disk> {
    disk: D,
    queue: SyncSender<Work<D::File>>,
}

/// A file on it.
pub struct QueuedFile<F> {
    file: Arc<F>,
    queue: SyncSender<Work<F>>,
}

enum Work<F> {
    Write(Arc<F>, Vec<u8>, u64),
    /// Reports the first failure of any earlier write.
    Report(SyncSender<io::Result<()>>),
}

impl<D: Disk> WriteBehind<D> {
    /// Starts the thread, which ends with the last handle.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn start(disk: D) -> io::Result<WriteBehind<D>> {
        let (queue, queued) = sync_channel(QUEUED_MAX);
        tasks::spawn_thread("write", move || write(&queued))?;
        Ok(WriteBehind { disk, queue })
    }

    fn queued(&self, file: D::File) -> QueuedFile<D::File> {
        QueuedFile { file: Arc::new(file), queue: self.queue.clone() }
    }
}

// A derived one would require files to be `Clone`.
impl<D: Disk> Clone for WriteBehind<D> {
    fn clone(&self) -> WriteBehind<D> {
        WriteBehind { disk: self.disk.clone(), queue: self.queue.clone() }
    }
}

fn write<F: DiskFile>(queued: &Receiver<Work<F>>) {
    let mut failure: Option<io::Error> = None;
    for work in queued {
        match (work, &failure) {
            (Work::Write(file, bytes, offset), None) => {
                failure = file.write_durably(&bytes, offset).err();
            }
            (Work::Write(..), Some(_)) => {}
            (Work::Report(to), failure) => {
                let copy = failure.as_ref().map(|it| io::Error::new(it.kind(), it.to_string()));
                let _ = to.send(copy.map_or(Ok(()), Err));
            }
        }
    }
}

/// Waits for all queued writes.
fn drain<F>(queue: &SyncSender<Work<F>>) -> io::Result<()> {
    let (report, reported) = sync_channel(1);
    queue.send(Work::Report(report)).map_err(|_| has_ended())?;
    reported.recv().map_err(|_| has_ended())?
}

fn has_ended() -> io::Error {
    io::Error::other("the thread that writes has ended")
}

impl<D: Disk> Disk for WriteBehind<D> {
    type File = QueuedFile<D::File>;
    type Lock = D::Lock;

    fn lock(&self) -> io::Result<D::Lock> {
        self.disk.lock()
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.disk.names()
    }

    fn create(&self, name: &str) -> io::Result<Self::File> {
        self.disk.create(name).map(|file| self.queued(file))
    }

    fn open(&self, name: &str) -> io::Result<Self::File> {
        drain(&self.queue)?;
        self.disk.open(name).map(|file| self.queued(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync_directory(&self) -> io::Result<()> {
        drain(&self.queue)?;
        self.disk.sync_directory()
    }

    fn free_bytes(&self) -> u64 {
        self.disk.free_bytes()
    }

    fn unique_number(&self) -> io::Result<u64> {
        self.disk.unique_number()
    }
}

impl<F: DiskFile> QueuedFile<F> {
    fn drained(&self) -> io::Result<&F> {
        drain(&self.queue).map(|()| &*self.file)
    }
}

impl<F: DiskFile> DiskFile for QueuedFile<F> {
    fn len(&self) -> io::Result<u64> {
        self.drained()?.len()
    }

    fn identity(&self) -> io::Result<u64> {
        self.file.identity()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.drained()?.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.drained()?.write_at(bytes, offset)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.drained()?.allocate(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.drained()?.sync()
    }

    fn write_durably(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let write = Work::Write(Arc::clone(&self.file), bytes.to_vec(), offset);
        self.queue.send(write).map_err(|_| has_ended())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wal::{Fault, MemoryDisk};

    #[test]
    fn failed_write_fails_every_later_sync_of_the_directory() {
        let memory = MemoryDisk::default();
        let disk = WriteBehind::start(memory.clone()).unwrap();
        let file = disk.create("file").unwrap();
        file.write_durably(&[7; 512], 0).unwrap();
        disk.sync_directory().unwrap();
        assert_eq!(memory.open("file").unwrap().len().unwrap(), 512);
        memory.schedule_fault(0, Fault::Error);
        file.write_durably(&[7; 512], 512).unwrap();
        assert!(disk.sync_directory().is_err() && disk.sync_directory().is_err());
    }
}
