//! Writes the data directory of a member of a restored cluster.

use crate::base::cluster::Cluster;
use crate::datadir::layout::{DataDir, FOLDER, GUARD, GUARD_TEXT};
use crate::datadir::restore_record::RestoreRecord;
use crate::datadir::text_files::{self, is_own_text};
use crate::datadir::write_behind::WriteBehind;
use crate::member::new_cluster::first_term;
use crate::settings::Config;
use crate::settings::bootstrap::founders;
use crate::settings::flags::{self, Invocation};
use crate::settings::monitoring::AUDIT_FOLDER;
use replica::{Dataset, FeatureLevel, Pace, found_cluster};
use std::path::{Path, PathBuf};
use std::{fs, io};
use wal::{FileDisk, Lockable as _, LockedDisk};
use whole_files::Part;

/// The file that a member creates and locks before it writes any other.
const LOCK: &str = "LOCK";
/// The entries that a directory may have and still count as empty. A new file system has the first,
/// a member that could not join leaves the second, and one that is being wiped may leave the others.
const HARMLESS: [&str; 4] = ["lost+found", LOCK, wal::RESERVE_NAME, AUDIT_FOLDER];
/// The beginning of a name for the earlier `member/`, so that it can stay on a disk of its own.
const SET_ASIDE: &str = "member.old";

/// Gives a path and everything below it to their final owner.
type Give<'a> = &'a dyn Fn(&Path) -> io::Result<()>;

/// A member of a cluster that is yet to be restored.
#[derive(Debug)]
pub struct RestoreTarget {
    dir: DataDir,
    cluster: Cluster,
    /// The record for the directory, unless the cluster is new or a trial.
    pub record: Option<RestoreRecord>,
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
        let dir = DataDir::new(&Config::data_dir_of(&given));
        let target = RestoreTarget { dir, cluster, record: None };
        target.check_empty().map_err(|error| target.failure(&error))?;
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

    /// Writes the directory. Its files appear together and durably, after `give` has been called
    /// with a path that holds them. `pace` receives the bytes of each step, and may abort.
    ///
    /// # Errors
    /// The disk's, or that of `pace` or `give`. The directory then has all files or none.
    pub fn write(&self, dataset: Dataset, pace: Pace<'_>, give: Give<'_>) -> Result<(), String> {
        let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
        let created: Vec<&Path> = self.dir.root.ancestors().take_while(is_missing).collect();
        let written = self.lock_folder().and_then(|present| {
            let written = self.write_part(dataset, pace, give);
            if written.is_err() && present.is_some() && self.check_empty().is_ok() {
                // The service could not open a lock of root's.
                let _ = fs::remove_file(self.dir.files.join(LOCK));
            }
            written
        });
        written.map_err(|error| {
            created.iter().for_each(|directory| _ = fs::remove_dir(directory));
            self.failure(&error)
        })
    }

    /// Creates the data directory, and locks `member/` if that exists.
    fn lock_folder(&self) -> io::Result<Option<LockedDisk<FileDisk>>> {
        whole_files::create_directories(&self.dir.root, 0o700)?;
        self.dir.files.is_dir().then(|| lock(&self.dir.files)).transpose()
    }

    fn write_part(&self, dataset: Dataset, pace: Pace<'_>, give: Give<'_>) -> io::Result<()> {
        let part = Part::files_in(&self.dir.files, 0o700)?;
        // Again, because reading the backup may have taken minutes.
        self.check_empty()?;
        for folder in [&self.dir.root, &self.dir.files] {
            let _ = fs::remove_file(folder.join(wal::RESERVE_NAME));
        }
        let _locked = fill_part(&part, &self.cluster, dataset, pace)?;
        self.record.map_or(Ok(()), |record| record.write(&part.contents()))?;
        give(part.root())?;
        self.dir.remove_old_guard()?;
        part.publish()
    }

    fn check_empty(&self) -> io::Result<()> {
        check_empty(&self.dir.root, &whole_files::unfinished(&self.dir.files))
    }

    fn failure(&self, error: &io::Error) -> String {
        format!("cannot restore into {}: {error}", self.dir.root.display())
    }
}

/// Writes the files of a founder of `cluster` that begins with `dataset`. Returns the cluster as they
/// describe it, and their lock. The caller holds that to the end, because it replaces a present one.
pub(super) fn fill_part(
    part: &Part,
    cluster: &Cluster,
    dataset: Dataset,
    pace: Pace<'_>,
) -> io::Result<(Cluster, LockedDisk<FileDisk>)> {
    let path = part.contents();
    // Without the file, the part's own lock would look like that of a running member.
    fs::File::create(path.join(LOCK))?;
    let locked = lock(&path)?;
    fs::write(path.join(GUARD), GUARD_TEXT)?;
    let log = (cluster.identity(), wal::Options::default());
    let files = WriteBehind::start(locked.disk().clone())?;
    let founders = cluster.first.clone();
    if !dataset.auth.is_enabled() {
        text_files::set_unprotected(&path, true)?;
        text_files::set_needs_auth(&path, dataset.needs_auth)?;
    }
    // Data of etcd has the first level. Other data may have been archived in clear.
    let is_new = dataset.source_level.is_none_or(|it| it == FeatureLevel::FIRST);
    text_files::set_needs_key(&path, is_new || dataset.needs_backup_key)?;
    let known = found_cluster((&locked, files), log, founders, dataset, first_term(), pace)?;
    // A --force-new-cluster that has stayed in the flags would expel the other founders.
    if cluster.first.len() > 1 {
        fs::write(path.join(text_files::FORCED), text_files::RESTORED)?;
    }
    let cluster = Cluster { known, ..cluster.clone() };
    text_files::write_members(&path, &cluster).map(|()| (cluster, locked))
}

fn lock(path: &Path) -> io::Result<LockedDisk<FileDisk>> {
    FileDisk::open(path)?.locked().map_err(io::Error::other)
}

/// Checks that a directory has nothing but harmless entries, and the `unfinished` files of a restore.
fn check_empty(path: &Path, unfinished: &[PathBuf]) -> io::Result<()> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        let entry = path.join(&name);
        let is_guard = (name == FOLDER || name == GUARD) && is_own_text(&entry);
        // The links to unfinished files lead nowhere yet.
        let is_unfinished = unfinished.iter().any(|part| entry == *part || !entry.exists());
        let is_harmless = HARMLESS.iter().any(|it| name == *it)
            || name.as_encoded_bytes().starts_with(SET_ASIDE.as_bytes());
        if name == FOLDER && entry.is_dir() {
            check_empty(&entry, unfinished)?;
        } else if !is_guard && !is_unfinished && !is_harmless {
            return Err(io::Error::other(format!(
                "the directory is not empty (it has {name:?}); move it away, or choose another \
                 --data-dir"
            )));
        }
    }
    Ok(())
}
