//! The lock of a data directory, as a value that its holder passes on.

use std::io;
use std::sync::Arc;

use crate::disk::Disk;
use crate::error::WalError;

/// A data directory whose lock is held until the last clone of this value is dropped.
///
/// A caller that reads other files before it opens the log takes the lock first and passes this
/// value on, so that no other process can change the directory in between.
pub struct LockedDisk<D: Disk> {
    disk: D,
    lock: Arc<D::Lock>,
}

impl<D: Disk> LockedDisk<D> {
    /// Returns the directory. Clones of it do not hold the lock.
    pub fn disk(&self) -> &D {
        &self.disk
    }
}

// A derived implementation would require the lock itself to be `Clone`.
impl<D: Disk> Clone for LockedDisk<D> {
    fn clone(&self) -> LockedDisk<D> {
        LockedDisk { disk: self.disk.clone(), lock: Arc::clone(&self.lock) }
    }
}

/// A data directory that is either locked already or locked on demand.
pub trait Lockable {
    /// The directory.
    type Disk: Disk;

    /// Takes the lock without waiting, unless this value holds it.
    ///
    /// # Errors
    /// [`WalError::Locked`] if another holder has it.
    fn locked(self) -> Result<LockedDisk<Self::Disk>, WalError>;
}

impl<D: Disk> Lockable for D {
    type Disk = D;

    fn locked(self) -> Result<LockedDisk<D>, WalError> {
        let lock = self.lock().map_err(|source| match source.kind() {
            io::ErrorKind::WouldBlock => WalError::Locked,
            _ => WalError::Io { what: "locking the data directory".into(), source },
        })?;
        Ok(LockedDisk { disk: self, lock: Arc::new(lock) })
    }
}

impl<D: Disk> Lockable for LockedDisk<D> {
    type Disk = D;

    fn locked(self) -> Result<LockedDisk<D>, WalError> {
        Ok(self)
    }
}
