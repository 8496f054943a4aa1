//! Chooses the data directory of a member in the container image, whatever its entry point is.
//!
//! The same settings mean different directories in etcd's images, whose working directory has
//! changed, in Bitnami's and in this one. Of these *candidates*, a member uses the one that has data,
//! or else the first that is on a volume.

use super::bitnami;
use rustix::fs::{Access, access};
use server::ServerName;
use server::settings::flags::Flags;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// A file that only the image has. A variable would be lost with a cleared environment.
const MARK: &str = "/usr/local/bin/raft-kv-entrypoint";
/// The working directories of etcd's image since 3.5.7, and before.
const WORKING: [&str; 2] = ["/var/lib/etcd", "/"];
/// Further directories at which users of etcd's image and of Bitnami's mount a volume for the data.
const USUAL: [&str; 6] =
    [bitnami::DATA, bitnami::VOLUME, WORKING[0], "/var/etcd", "/etcd-data", "/default.etcd"];
/// The volume of the plain image, which is mounted even if the user has not asked for it.
const OWN_VOLUME: &str = "/var/lib/raft-kv";
const OWN_DATA: &str = "/var/lib/raft-kv/data";

/// A possible data directory, which may not exist.
#[derive(Clone)]
struct Place {
    path: PathBuf,
    has_data: bool,
    /// Whether the member may not read it. It then counts as having data.
    is_denied: bool,
    is_on_volume: bool,
    is_writable: bool,
}

/// Returns the data directory of a member in the image, and `None` elsewhere.
///
/// # Errors
/// When the member would miss its data, or write beside an unused volume.
pub fn choose(server: ServerName, given: &Flags) -> Result<Option<String>, String> {
    resolve(server, given.value("data-dir"), given.value("name"))
}

/// Does the same for a `directory`, which may be empty, and a member's `name`. A restore must write
/// where that member looks.
///
/// # Errors
/// Those of [`choose`].
pub fn resolve(server: ServerName, directory: &str, name: &str) -> Result<Option<String>, String> {
    // The data of a playground or a trial is meant to be temporary.
    if !Path::new(MARK).exists() || std::env::var_os(crate::playground::PARENT).is_some() {
        return Ok(None);
    }
    let (current, mounts) = (std::env::current_dir().unwrap_or_default(), mount_points());
    let examine = |path: PathBuf| Place::examine(&path, &mounts);
    let candidates = candidates(server, directory, name, &current).into_iter().map(examine);
    let folders = WORKING.map(Path::new).into_iter().chain([current.as_ref(), OWN_VOLUME.as_ref()]);
    let known = USUAL.into_iter().chain([OWN_DATA, OWN_VOLUME]).map(PathBuf::from);
    let known = known.chain(folders.flat_map(default_folders)).map(examine);
    let chosen = select(candidates.collect(), known.collect(), !directory.is_empty())?;
    Ok(Some(chosen.to_string_lossy().into_owned()))
}

/// Returns whether a volume is mounted where Bitnami's image has its data.
pub(super) fn has_volume_of_bitnami() -> bool {
    Place::examine(bitnami::DATA.as_ref(), &mount_points()).is_on_volume
}

/// Returns the directories that a member's settings can mean, in the order of preference.
fn candidates(server: ServerName, directory: &str, name: &str, current: &Path) -> Vec<PathBuf> {
    let mut working = vec![current];
    if WORKING.iter().any(|it| current == Path::new(it)) {
        working.extend(WORKING.map(Path::new));
    }
    if !directory.is_empty() {
        return working.iter().map(|folder| folder.join(directory)).collect();
    }
    let names = [server, ServerName::Etcd, ServerName::RaftKv].map(|it| it.default_data_dir(name));
    let own = working.iter().flat_map(|folder| names.iter().map(|name| folder.join(name)));
    own.chain([bitnami::DATA, OWN_DATA].map(PathBuf::from)).collect()
}

/// Selects one of the `candidates`, unless one of the `known` places is more likely to be meant.
fn select(candidates: Vec<Place>, known: Vec<Place>, is_given: bool) -> Result<PathBuf, String> {
    const REMEDY: &str = "set --data-dir, ETCD_DATA_DIR or the configuration file's data-dir";
    // A volume that the member cannot write to must fail the start, and not be passed over.
    let rank = |it: &&Place| (!it.has_data, !it.is_on_volume, !it.is_on_volume && !it.is_writable);
    let chosen = candidates.iter().min_by_key(rank).expect("the working directory gives one");
    // Bitnami's scripts ignore a given directory.
    let may_be_meant = |it: &&Place| !is_given || it.path == Path::new(bitnami::DATA);
    let mut rivals =
        candidates.iter().chain(known.iter().filter(may_be_meant).filter(|_| !chosen.has_data));
    if let Some(other) = rivals.find(|it| it.has_data && it.path != chosen.path) {
        if other.is_denied {
            return Err(format!(
                "cannot look for data in {}: permission denied; run as the owner of that volume, or \
                 let this user read and write it (`chown -R`)",
                other.path.display()
            ));
        }
        return Err(format!(
            "{} has a member's data, but this member would use {}; {REMEDY} to the absolute path \
             of the directory that it should use",
            other.path.display(),
            chosen.path.display()
        ));
    }
    let volumes = known.iter().filter(|it| it.is_on_volume && !it.path.starts_with(OWN_VOLUME));
    let may_be_anonymous = !is_given && !chosen.has_data && chosen.path.starts_with(OWN_VOLUME);
    match volumes.min_by_key(|it| !it.has_data) {
        Some(unused) if !chosen.is_on_volume || may_be_anonymous => Err(format!(
            "the data directory {} may end with this container, while the volume at {1} is \
             unused; {REMEDY} to {1}, or mount that volume elsewhere",
            chosen.path.display(),
            unused.path.display()
        )),
        _ => Ok(chosen.path.clone()),
    }
}

impl Place {
    fn examine(path: &Path, mounts: &[PathBuf]) -> Place {
        let member = path.join("member");
        // A link or a mount can lead elsewhere from any folder, even from `member`.
        let nearest = member.ancestors().find_map(|it| it.canonicalize().ok()).unwrap_or_default();
        let is_denied = member.metadata().is_err_and(|it| it.kind() == ErrorKind::PermissionDenied);
        Place {
            path: path.canonicalize().unwrap_or_else(|_| path.to_owned()),
            has_data: is_denied || member.is_dir() || path.join("MEMBERS").is_file(),
            is_denied,
            is_on_volume: mounts.iter().any(|mount| nearest.starts_with(mount)),
            is_writable: access(&nearest, Access::WRITE_OK).is_ok(),
        }
    }
}

/// Returns the mount points other than the container's own layer.
fn mount_points() -> Vec<PathBuf> {
    let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    let table = String::from_utf8_lossy(&table);
    let points = table.lines().filter_map(|line| line.split(' ').nth(4)).filter(|it| *it != "/");
    points.map(|it| it.replace("\\040", " ").into()).collect()
}

/// Returns the entries of a folder that are named like a member's default data directory.
fn default_folders(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path());
    paths.filter(|it| it.extension().is_some_and(|it| it == "raft-kv" || it == "etcd")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Chooses for `etcd --name a`. The lists of mount points and of directories with data have spaces.
    fn outcome(current: &str, directory: &str, mounts: &str, data: &str) -> String {
        let place = |path: PathBuf| Place {
            has_data: data.split(' ').any(|it| path == Path::new(it)),
            is_on_volume: mounts.split_whitespace().any(|it| path.starts_with(it)),
            is_denied: false,
            is_writable: !path.starts_with("/bitnami"),
            path,
        };
        let candidates = candidates(ServerName::Etcd, directory, "a", current.as_ref());
        let known = USUAL.into_iter().chain(data.split_whitespace()).map(|it| place(it.into()));
        let candidates = candidates.into_iter().map(place).collect();
        let chosen = select(candidates, known.collect(), !directory.is_empty());
        chosen.map_or_else(|why| format!("refused: {why}"), |it| it.display().to_string())
    }

    #[test]
    fn candidate_with_data_wins_and_then_the_first_on_a_volume() {
        let etcd = WORKING[0];
        for (current, directory, mounts, data, expected) in [
            (etcd, "", "", "", "/var/lib/etcd/a.etcd"),
            (etcd, "", "/a.etcd", "", "/a.etcd"),
            (etcd, "", "/bitnami", "", bitnami::DATA),
            (etcd, "", OWN_VOLUME, "", OWN_DATA),
            ("/", "", "/var/lib/raft-kv /bitnami", "", bitnami::DATA),
            (etcd, "", etcd, "/var/lib/etcd/a.raft-kv", "/var/lib/etcd/a.raft-kv"),
            (etcd, "", "/var/lib", OWN_DATA, OWN_DATA),
            (etcd, "store", etcd, "", "/var/lib/etcd/store"),
            (etcd, "store", "/store /var/lib/etcd", "/store", "/store"),
            (etcd, "/data", "/data /var/lib/etcd", "/var/lib/etcd/a.etcd", "/data"),
            ("/", "", "/var/lib/raft-kv /var/lib/etcd", "", "/var/lib/etcd/a.etcd"),
            ("/", "/tmp/store", OWN_VOLUME, "", "/tmp/store"),
            ("/work", "store", "/work /store", "/store", "/work/store"),
        ] {
            assert_eq!(outcome(current, directory, mounts, data), expected, "{mounts}");
        }
    }

    #[test]
    fn data_and_default_directories_are_recognized_by_their_names() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        for name in ["a.etcd/member", "b.raft-kv", "c.other"] {
            std::fs::create_dir_all(path(name)).unwrap();
        }
        std::fs::write(path("b.raft-kv/MEMBERS"), "").unwrap();
        let has_data = |name| Place::examine(&path(name), &[]).has_data;
        let names = ["a.etcd", "b.raft-kv", "c.other", "absent"];
        assert_eq!(names.map(has_data), [true, true, false, false]);
        let mut found = default_folders(folder.path());
        found.sort();
        assert_eq!(found, ["a.etcd", "b.raft-kv"].map(path));
    }

    #[test]
    fn member_is_refused_beside_other_data_or_an_unused_volume() {
        let etcd = WORKING[0];
        for (directory, mounts, data, expected) in [
            ("", etcd, "/var/lib/etcd/b.etcd", "/var/lib/etcd/b.etcd has a member's data"),
            ("", etcd, etcd, "/var/lib/etcd has a member's data"),
            ("store", "/store /var/lib/etcd", "/store /var/lib/etcd/store", "/store has a"),
            (bitnami::VOLUME, "/bitnami", bitnami::DATA, "/bitnami/etcd/data has a member's data"),
            ("", "/var/lib/raft-kv /etcd-data", "", "the volume at /etcd-data is unused"),
            ("", "/var/etcd", "", "the volume at /var/etcd is unused"),
            ("/data", "/bitnami/etcd", "", "the volume at /bitnami/etcd/data is unused"),
            ("/data", etcd, "/data", "the volume at /var/lib/etcd is unused"),
        ] {
            let outcome = outcome(etcd, directory, mounts, data);
            assert!(outcome.starts_with("refused") && outcome.contains(expected), "{outcome}");
        }
    }
}
