//! The small files beside a member's log: above all, the members of the cluster.
//!
//! Flags name the members of the cluster at the first start, and the file `MEMBERS` at each later one: flags
//! may change, but not the members to whom this one has made promises. It has the first members and, once they have
//! changed, the newest list that is known: a member whose log is empty or damaged finds its peers by that.

use crate::base::cluster::{Cluster, peer_urls, voter};
use crate::base::identity::{Id, hex_digest};
use crate::base::urls::{Url, to_list};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use replica::{Member, Members};
use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// The file that lists the members.
const MEMBERS: &str = "MEMBERS";
/// The name of that file while it is written.
const UNFINISHED: &str = "MEMBERS.tmp";
/// The first line of that file.
const TITLE: &str = "raft-kv members 1";
/// The file that records `--initial-advertise-peer-urls`, so that a start can tell a changed value
/// from an outdated one.
const ADVERTISED: &str = "ADVERTISED";
/// The first line of that file.
const ADVERTISED_TITLE: &str = "raft-kv advertised 1\n";
/// The file that says that `--force-new-cluster` has had its effect, and was given at each start since.
pub const FORCED: &str = "FORCED";
/// The contents of that file after a restore of several members. Otherwise it is empty.
pub const RESTORED: &str = "restored\n";
/// The file that says that `--root-password` applies, because the member was founded with that flag,
/// restored or taken over, and has not been ready since.
pub const UNPROTECTED: &str = "UNPROTECTED";
/// The file that says that the restored state lacks the authentication that its cluster had later.
pub const NEEDS_AUTH: &str = "NEEDS_AUTH";
/// See [`RestoreRecord`](super::restore_record::RestoreRecord).
pub(super) const RESTORE: &str = "RESTORE";
/// The next version of that file, while it is written.
pub(super) const UNFINISHED_RESTORE: &str = "RESTORE.new";
/// The file that names the directory in which the member has last seen an archive.
const ARCHIVE: &str = "ARCHIVE";
/// The file that says that the member has no archive in clear to continue.
const NEEDS_KEY: &str = "NEEDS_KEY";
/// The file that has a copy of the members' key, for the time before the log is applied.
const MEMBER_KEY: &str = "MEMBER_KEY";
/// The first line of that file. The key and its SHA-1 digest follow.
const MEMBER_KEY_TITLE: &str = "raft-kv member key 1\n";
/// The text files of a member. Each begins with `raft-kv`.
pub(super) const TEXT_FILES: [&str; 10] = [
    MEMBERS,
    UNFINISHED,
    ADVERTISED,
    UNPROTECTED,
    NEEDS_AUTH,
    RESTORE,
    UNFINISHED_RESTORE,
    ARCHIVE,
    NEEDS_KEY,
    MEMBER_KEY,
];

/// Reads the members of the cluster; `None` if the directory has no list.
///
/// # Errors
/// When the file is damaged or cannot be read.
pub fn read_members(path: &Path) -> io::Result<Option<Cluster>> {
    match read(path, MEMBERS) {
        Ok(bytes) => decode(&String::from_utf8_lossy(&bytes)).map(Some).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, format!("{MEMBERS} is corrupt"))
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads a file, and fails if it hangs.
pub(super) fn read(path: &Path, name: &str) -> io::Result<Vec<u8>> {
    wal::FileDisk::open_read_only(path)?.read_file(name)
}

/// Reads the peer URLs that an earlier start recorded, if it did.
pub fn read_advertised(path: &Path) -> Option<Vec<Url>> {
    let bytes = read(path, ADVERTISED).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let urls = text.strip_prefix(ADVERTISED_TITLE).and_then(|urls| Url::parse_list(urls).ok());
    Some(urls.unwrap_or_default())
}

/// Records the advertised peer URLs durably. A torn file is harmless: it counts as changed URLs,
/// which are tested before they are published.
///
/// # Errors
/// The system's error.
pub fn write_advertised(path: &Path, urls: &[Url]) -> io::Result<()> {
    if read_advertised(path).is_some_and(|recorded| recorded == urls) {
        return Ok(());
    }
    write_in_place(path, ADVERTISED, &format!("{ADVERTISED_TITLE}{}\n", to_list(urls)))
}

/// Reads the members' key. It is empty if the file is missing or corrupt, because a wrong key would
/// keep the member from its peers.
pub fn read_member_key(path: &Path) -> Bytes {
    let text = String::from_utf8(read(path, MEMBER_KEY).unwrap_or_default()).unwrap_or_default();
    let key = text.lines().nth(1).and_then(|it| STANDARD.decode(it).ok());
    key.filter(|key| member_key_text(key) == text).unwrap_or_default().into()
}

/// Records the members' key durably, unless it is there.
///
/// # Errors
/// The system's error.
pub fn write_member_key(path: &Path, key: &[u8]) -> io::Result<()> {
    if read_member_key(path) == key {
        return Ok(());
    }
    write_in_place(path, MEMBER_KEY, &member_key_text(key))
}

fn member_key_text(key: &[u8]) -> String {
    format!("{MEMBER_KEY_TITLE}{}\nsha1 {}\n", STANDARD.encode(key), hex_digest(key))
}

fn write_in_place(path: &Path, name: &str, text: &str) -> io::Result<()> {
    with_reserve(path, || write_synced(&path.join(name), text))?;
    whole_files::sync_directory(path)
}

/// Returns whether this is the directory in which the member has last seen an archive.
pub fn has_seen_archive(path: &Path, archive: &Path) -> bool {
    read(path, ARCHIVE).is_ok_and(|bytes| bytes == archive_text(archive).as_bytes())
}

/// Records that durably. A torn file counts as another archive.
///
/// # Errors
/// The system's error.
pub fn note_seen_archive(path: &Path, archive: &Path) -> io::Result<()> {
    write_in_place(path, ARCHIVE, &archive_text(archive))
}

fn archive_text(archive: &Path) -> String {
    format!("raft-kv archive 1\n{}\n", archive.display())
}

/// Creates or removes the file [`UNPROTECTED`], durably.
///
/// # Errors
/// The system's error.
pub fn set_unprotected(path: &Path, is_unprotected: bool) -> io::Result<()> {
    set_marker(path, UNPROTECTED, "raft-kv has yet to apply --root-password\n", is_unprotected)
}

/// Does the same to the file [`NEEDS_AUTH`].
///
/// # Errors
/// The system's error.
pub fn set_needs_auth(path: &Path, needs_auth: bool) -> io::Result<()> {
    set_marker(path, NEEDS_AUTH, "raft-kv was restored without authentication\n", needs_auth)
}

/// Returns whether the directory has the file `NEEDS_KEY`.
pub fn needs_key(path: &Path) -> bool {
    path.join(NEEDS_KEY).exists()
}

/// Creates or removes that file, durably.
///
/// # Errors
/// The system's error.
pub fn set_needs_key(path: &Path, needs_key: bool) -> io::Result<()> {
    set_marker(path, NEEDS_KEY, "raft-kv has no archive in clear\n", needs_key)
}

fn set_marker(path: &Path, name: &str, text: &str, is_set: bool) -> io::Result<()> {
    let file = path.join(name);
    match (is_set, file.exists()) {
        (true, _) => write_synced(&file, text)?,
        (false, true) => fs::remove_file(file)?,
        (false, false) => return Ok(()),
    }
    whole_files::sync_directory(path)
}

/// Writes the members of the cluster, durably, unless they are there: a crash leaves the whole new file or the old one.
///
/// # Errors
/// The system's error.
pub fn write_members(path: &Path, cluster: &Cluster) -> io::Result<()> {
    replace(path, (MEMBERS, UNFINISHED), &encode(cluster))
}

/// Replaces a file like that, by way of an `unfinished` one.
pub(super) fn replace(path: &Path, (name, unfinished): (&str, &str), text: &str) -> io::Result<()> {
    if read(path, name).is_ok_and(|kept| kept == text.as_bytes()) {
        return Ok(());
    }
    let unfinished = path.join(unfinished);
    with_reserve(path, || {
        write_synced(&unfinished, text)?;
        fs::rename(&unfinished, path.join(name))
    })?;
    whole_files::sync_directory(path)
}

/// Writes a small file in this directory, with space from the reserve if the disk is full.
///
/// # Errors
/// Those of `write`.
pub fn with_reserve<T>(path: &Path, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    match write() {
        Err(error) if wal::is_full(&error) => {
            wal::with_reserve(&wal::FileDisk::open(path)?, 0, write)
        }
        written => written,
    }
}

/// Returns whether a file is empty or begins like the text files of a member, and may be replaced.
pub fn is_own_text(path: &Path) -> bool {
    const START: &[u8] = b"raft-kv ";
    let mut start = Vec::new();
    let read = |file: File| file.take(START.len() as u64).read_to_end(&mut start);
    path.is_file() && File::open(path).and_then(read).is_ok() && START.starts_with(&start)
}

fn write_synced(path: &Path, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.create(true).write(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn encode(cluster: &Cluster) -> String {
    let mut text = format!("{TITLE}\ncluster {}\nmember {}\n", cluster.id, cluster.own);
    let line = |role: &str, member: &Member| {
        let urls: Vec<String> = peer_urls(member).iter().map(Url::to_string).collect();
        let name = member.name.replace(char::is_control, " ");
        format!("{role}{} {} {name}\n", Id::from(member.id), urls.join(","))
    };
    text.extend(cluster.first.iter().map(|member| line("", member)));
    let Members { version, all, leaving, removed } = &cluster.known;
    if *version > 0 {
        text += &format!("version {version}\n");
        let role = |member: &Member| if member.is_learner { "learner " } else { "voter " };
        text.extend(all.iter().map(|member| line(role(member), member)));
        text.extend(leaving.iter().map(|member| line("leaving ", member)));
        text.extend(removed.iter().map(|id| format!("removed {}\n", Id::from(*id))));
    }
    let digest = hex_digest(text.as_bytes());
    text + &format!("sha1 {digest}\n")
}

fn decode(text: &str) -> Option<Cluster> {
    let (body, digest) = text.split_at(text.rfind("sha1 ")?);
    if digest != format!("sha1 {}\n", hex_digest(body.as_bytes())) {
        return None;
    }
    let id = |text: &str| u64::from_str_radix(text, 16).ok().map(Id);
    let mut lines = body.lines();
    lines.next().filter(|title| *title == TITLE)?;
    let cluster = id(lines.next()?.strip_prefix("cluster ")?)?;
    let own = id(lines.next()?.strip_prefix("member ")?)?;
    let member = |line: &str| {
        let mut words = line.splitn(3, ' ');
        let (member, urls, name) = (id(words.next()?)?, words.next()?, words.next()?);
        Some(voter(member, name, &Url::parse_list(urls).ok()?))
    };
    let (mut first, mut all, mut leaving) = (Vec::new(), Vec::new(), Vec::new());
    let (mut version, mut removed) = (0, BTreeSet::new());
    for line in lines {
        match line.split_once(' ')? {
            ("version", number) => version = number.parse().ok()?,
            ("voter", rest) => all.push(member(rest)?),
            ("learner", rest) => all.push(Member { is_learner: true, ..member(rest)? }),
            ("leaving", rest) => leaving.push(member(rest)?),
            ("removed", rest) => _ = removed.insert(id(rest)?.into()),
            _ => first.push(member(line)?),
        }
    }
    let mut cluster = Cluster::new(cluster, own, first);
    if version > 0 {
        cluster.known =
            Members { version, all: all.into(), leaving: leaving.into(), removed: removed.into() };
    }
    cluster.is_valid().then_some(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> Cluster {
        let member = |id, name, urls| voter(Id(id), name, &Url::parse_list(urls).unwrap());
        let own = member(0xa, "a b/c", "http://a:1,http://[::1]:2");
        let other = member(u64::MAX, "sha1 ", "http://b:1");
        let known = Members {
            version: 2,
            all: [own.clone(), Member { is_learner: true, ..member(0xb, "", "http://c:1") }].into(),
            leaving: [other.clone()].into(),
            removed: BTreeSet::from([other.id]).into(),
        };
        Cluster { id: Id(7), own: Id(0xa), first: vec![own, other], known }
    }

    #[test]
    fn torn_record_of_advertised_urls_differs_from_a_missing_one() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read_advertised(folder.path()), None);
        fs::write(folder.path().join(ADVERTISED), "").unwrap();
        assert_eq!(read_advertised(folder.path()), Some(Vec::new()));
    }

    #[test]
    fn corrupt_member_key_is_read_as_none() {
        let folder = tempfile::tempdir().unwrap();
        write_member_key(folder.path(), b"secret").unwrap();
        assert_eq!(read_member_key(folder.path()), "secret");
        let text = fs::read(folder.path().join(MEMBER_KEY)).unwrap();
        for at in 0..text.len() {
            let mut corrupt = text.clone();
            corrupt[at] ^= 1;
            fs::write(folder.path().join(MEMBER_KEY), corrupt).unwrap();
            assert_eq!(read_member_key(folder.path()), "", "at {at}");
        }
    }

    #[test]
    fn members_are_read_as_they_were_written() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read_members(folder.path()).unwrap(), None);
        write_members(folder.path(), &cluster()).unwrap();
        assert_eq!(read_members(folder.path()).unwrap(), Some(cluster()));
        let text = fs::read_to_string(folder.path().join(MEMBERS)).unwrap();
        for at in 0..text.len() {
            let mut damaged = text.clone().into_bytes();
            damaged[at] ^= 1;
            assert_eq!(decode(&String::from_utf8(damaged).unwrap()), None, "at {at}");
            assert_eq!(decode(&text[..at]), None, "up to {at}");
        }
    }
}
