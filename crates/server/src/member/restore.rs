//! Writes the data directory of a member of a restored cluster.

use crate::base::cluster::Cluster;
use crate::datadir::layout::{DataDir, FOLDER, GUARD};
use crate::datadir::text_files::{self, is_own_text};
use crate::datadir::write_behind::WriteBehind;
use crate::member::new_cluster::first_term;
use crate::settings::Config;
use crate::settings::bootstrap::founders;
use crate::settings::flags::{self, Invocation};
use replica::{Dataset, Pace, found_cluster};
use std::path::Path;
use std::{fs, io};
use wal::{FileDisk, Lockable as _, LockedDisk};

/// The entries that a directory may have and still count as empty. A new file system has the first,
/// and a restore that found the directory in use leaves the second.
const HARMLESS: [&str; 2] = ["lost+found", "LOCK"];

/// A member of a cluster that is yet to be restored.
#[derive(Debug)]
pub struct RestoreTarget {
    dir: DataDir,
    cluster: Cluster,
}

impl RestoreTarget {
    /// Reads a member's `flags` as its first start would, and checks that its directory is empty.
    ///
    /// # Errors
    /// The flag that cannot be used, or the state of the directory.
    pub fn new(flags: Vec<String>) -> Result<RestoreTarget, String> {
        let Invocation::Run(given) = flags::read(flags, []).map_err(|error| error.to_string())?
        else {
            return Err("expected the flags of a member".to_owned());
        };
        if given.given("data-dir") == Some("") {
            return Err("--data-dir is empty; name a directory".to_owned());
        }
        let cluster =
            founders(&given, given.value("name")).map_err(|error| error.to_string())?.cluster;
        let target = RestoreTarget { dir: DataDir::new(&Config::data_dir_of(&given)), cluster };
        check_empty(&target.dir.root).map_err(|error| target.failure(&error))?;
        Ok(target)
    }

    /// Returns the data directory.
    pub fn data_dir(&self) -> &Path {
        &self.dir.root
    }

    /// Returns the cluster that the member will be in.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Writes the directory, durably. `pace` receives the bytes of each step, and may abort.
    ///
    /// # Errors
    /// The disk's, or that of `pace`. Everything that was written is then removed.
    pub fn write(&self, dataset: Dataset, pace: Pace<'_>) -> Result<(), String> {
        let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
        let created: Vec<&Path> = self.dir.files.ancestors().take_while(is_missing).collect();
        let written = self.lock().and_then(|locked| {
            self.write_files(&locked, dataset, pace).inspect_err(|_| remove_files(&self.dir.files))
        });
        written.map_err(|error| {
            created.iter().for_each(|directory| _ = fs::remove_dir(directory));
            self.failure(&error)
        })
    }

    fn lock(&self) -> io::Result<LockedDisk<FileDisk>> {
        let locked = self.dir.create()?.locked().map_err(io::Error::other)?;
        // Again, because reading the backup may have taken minutes.
        check_empty(&self.dir.root).map(|()| locked)
    }

    fn write_files(
        &self,
        locked: &LockedDisk<FileDisk>,
        dataset: Dataset,
        pace: Pace<'_>,
    ) -> io::Result<()> {
        self.dir.guard()?;
        let log = (self.cluster.identity(), wal::Options::default());
        let files = WriteBehind::start(locked.disk().clone())?;
        let founders = self.cluster.first.clone();
        let known = found_cluster((locked, files), log, founders, dataset, first_term(), pace)?;
        // A --force-new-cluster that has stayed in the flags would expel the other founders.
        if self.cluster.first.len() > 1 {
            fs::write(self.dir.files.join(text_files::FORCED), "")?;
        }
        text_files::write_members(&self.dir.files, &Cluster { known, ..self.cluster.clone() })
    }

    fn failure(&self, error: &io::Error) -> String {
        format!("cannot restore into {}: {error}", self.dir.root.display())
    }
}

fn check_empty(path: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        let is_guard = (name == FOLDER || name == GUARD) && is_own_text(&path.join(&name));
        if name == FOLDER && path.join(FOLDER).is_dir() {
            check_empty(&path.join(FOLDER))?;
        } else if !is_guard && !HARMLESS.iter().any(|harmless| name == *harmless) {
            return Err(io::Error::other(format!(
                "the directory is not empty (it has {name:?}); move it away, or choose another \
                 --data-dir"
            )));
        }
    }
    Ok(())
}

/// Removes the files of a directory that was empty when this process locked it.
fn remove_files(path: &Path) {
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        let _ = fs::remove_file(entry.path());
    }
}
