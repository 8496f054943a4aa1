//! A directory whose changes stay in memory, to predict the result of a repair.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::disk::{Disk, DiskFile};

/// Reads another [`Disk`], and never changes or locks it. A clone is another handle.
#[derive(Clone)]
pub struct OverlayDisk<D: Disk> {
    base: D,
    /// The files that were opened or created; `None` for a name that was removed.
    files: Arc<Mutex<BTreeMap<String, Option<OverlayFile<D>>>>>,
}

/// An open file of an [`OverlayDisk`].
#[derive(Clone)]
pub struct OverlayFile<D: Disk> {
    base: D,
    /// The file's name in `base`, unless it was created in the overlay. It is opened for each
    /// read, because a large checkpoint has more files than a process may keep open.
    base_name: Option<String>,
    /// All writes, oldest first.
    writes: Arc<Mutex<Vec<Write>>>,
}

/// The offset and the bytes of a write.
type Write = (u64, Vec<u8>);

impl<D: Disk> OverlayDisk<D> {
    /// Creates an overlay without changes.
    pub fn new(base: D) -> OverlayDisk<D> {
        OverlayDisk { base, files: Arc::default() }
    }

    fn insert(&self, name: &str, base_name: Option<String>) -> OverlayFile<D> {
        let file = OverlayFile { base: self.base.clone(), base_name, writes: Arc::default() };
        lock(&self.files).insert(name.to_owned(), Some(file.clone()));
        file
    }
}

impl<D: Disk> Disk for OverlayDisk<D> {
    type File = OverlayFile<D>;
    type Lock = ();

    fn lock(&self) -> io::Result<()> {
        Ok(())
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let (mut names, files) = (self.base.names()?, lock(&self.files));
        names.retain(|name| !files.contains_key(name));
        names.extend(files.iter().filter(|(_, file)| file.is_some()).map(|(name, _)| name.clone()));
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<OverlayFile<D>> {
        Ok(self.insert(name, None))
    }

    fn open(&self, name: &str) -> io::Result<OverlayFile<D>> {
        let known = lock(&self.files).get(name).cloned();
        match known {
            Some(file) => file.ok_or_else(|| io::ErrorKind::NotFound.into()),
            None => self.base.open(name).map(|_| self.insert(name, Some(name.to_owned()))),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let file = self.open(from)?;
        lock(&self.files).extend([(from.to_owned(), None), (to.to_owned(), Some(file))]);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.open(name)?;
        lock(&self.files).insert(name.to_owned(), None);
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Ok(())
    }

    fn unique_number(&self) -> io::Result<u64> {
        self.base.unique_number()
    }
}

impl<D: Disk> OverlayFile<D> {
    /// Opens the file in the base directory, and returns it with its length.
    fn open_base(&self) -> io::Result<Option<(D::File, u64)>> {
        let Some(name) = &self.base_name else { return Ok(None) };
        let file = self.base.open(name)?;
        let len = file.len()?;
        Ok(Some((file, len)))
    }
}

impl<D: Disk> DiskFile for OverlayFile<D> {
    fn len(&self) -> io::Result<u64> {
        let base_len = self.open_base()?.map_or(0, |(_, len)| len);
        let writes = lock(&self.writes);
        Ok(writes.iter().map(|(at, bytes)| at + bytes.len() as u64).fold(base_len, u64::max))
    }

    fn identity(&self) -> io::Result<u64> {
        // All handles of a file share its writes.
        Ok(Arc::as_ptr(&self.writes).addr() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let end = offset + buffer.len() as u64;
        if end > self.len()? {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (base, writes) = (self.open_base()?, lock(&self.writes));
        let mut written: Vec<_> =
            writes.iter().map(|(at, bytes)| (*at, at + bytes.len() as u64)).collect();
        written.sort_unstable();
        buffer.fill(0);
        // Only the parts between the writes, because the disk may be unable to read the others.
        if let Some((file, len)) = base {
            let mut from = offset;
            for (write_start, write_end) in written.into_iter().chain([(end, end)]) {
                let to = write_start.min(end).min(len);
                if from < to {
                    file.read_at(
                        &mut buffer[(from - offset) as usize..][..(to - from) as usize],
                        from,
                    )?;
                }
                from = from.max(write_end);
            }
        }
        for (at, bytes) in writes.iter() {
            let (from, to) = (offset.max(*at), end.min(at + bytes.len() as u64));
            if from < to {
                let part = &bytes[(from - at) as usize..(to - at) as usize];
                buffer[(from - offset) as usize..][..part.len()].copy_from_slice(part);
            }
        }
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        lock(&self.writes).push((offset, bytes.to_vec()));
        Ok(())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.write_at(&[], len)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

/// Locks a value. Every change is a single call, so a panic elsewhere leaves it consistent.
fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDisk;

    #[test]
    fn changes_are_visible_in_the_overlay_only() {
        let base = MemoryDisk::default();
        base.put("old", vec![1, 2, 3, 4]);
        base.put("removed", vec![5]);
        let (before, overlay) = (base.files(), OverlayDisk::new(base.clone()));
        let file = overlay.open("old").unwrap();
        for (byte, offset) in [(7, 1), (8, 5), (9, 1)] {
            file.write_at(&[byte], offset).unwrap();
        }
        overlay.rename("old", "new").unwrap();
        overlay.remove("removed").unwrap();
        assert_eq!(overlay.names().unwrap(), ["new"]);
        let mut bytes = [0xff; 6];
        overlay.open("new").unwrap().read_at(&mut bytes, 0).unwrap();
        assert_eq!(bytes, [1, 9, 3, 4, 0, 8]);
        assert!(file.read_at(&mut bytes, 1).is_err() && overlay.open("old").is_err());
        assert_eq!(base.files(), before);
    }
}
