//! Listing, reading, writing and removing the objects of an archive.

use crate::location::Location;
use crate::names::{BaseName, DataName, GapName, Name, SegmentName};
use crate::objects::{self, corrupt};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use prost::Message as _;
use raft::{Entry, EntryKind, Index, Mark, Position, Term};
use replica::CheckpointManifest;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use wire::archive as pb;

/// The time in which a request, or the next part of a response, must arrive.
const TIMEOUT: Duration = Duration::from_secs(20);
/// An upload gets one more second for each of these bytes.
const UPLOAD_BYTES_PER_SECOND_MIN: usize = 32 << 10;
/// The age at which the temporary file of an upload must be that of a killed member.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

/// The length at which the error of an object store is cut.
const ERROR_CHARS_MAX: usize = 800;

/// A directory or a bucket with histories.
#[derive(Clone, Debug)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    directory: Option<PathBuf>,
}

/// The objects of one cluster from its founding or restore on.
#[derive(Clone, Debug)]
pub struct History {
    archive: Archive,
    name: String,
}

/// A base that was read.
pub(crate) struct Base {
    pub(crate) manifest: CheckpointManifest,
    /// The objects of the manifest's files, in their order.
    pub(crate) files: Vec<DataName>,
}

impl Archive {
    /// Prepares the use of an archive. Changes nothing, and sends no request.
    ///
    /// # Errors
    /// When the directory cannot be read, or the `AWS_*` variables are invalid.
    pub fn open(location: &Location) -> io::Result<Archive> {
        Ok(Archive { store: location.connect()?, directory: location.directory().map(Into::into) })
    }

    /// Uses any object store as an archive.
    pub fn in_store(store: Arc<dyn ObjectStore>) -> Archive {
        Archive { store, directory: None }
    }

    /// Returns the names of all histories, oldest first.
    ///
    /// # Errors
    /// When the archive cannot be listed.
    pub async fn histories(&self) -> io::Result<Vec<String>> {
        let listed = request(TIMEOUT, self.store.list_with_delimiter(None)).await;
        let folders =
            listed.map_err(|error| at("cannot list the archive", &error))?.common_prefixes;
        let names = folders.iter().filter_map(Path::filename);
        let mut names: Vec<String> =
            names.filter(|name| cluster_of(name).is_some()).map(str::to_owned).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Returns the history with this name, which need not exist.
    pub fn history(&self, name: &str) -> History {
        History { archive: self.clone(), name: name.to_owned() }
    }

    /// Returns a history that a leader begins now. Its mark makes the name unique.
    pub(crate) fn new_history(&self, second: u64, cluster: u64, mark: Mark) -> History {
        let time = crate::format_as(second, "%Y%m%dT%H%M%SZ");
        self.history(&format!("{time}-{cluster:x}-{:x}", mark.0))
    }
}

/// Returns the cluster id in the name of a history; `None` for any other name.
pub(crate) fn cluster_of(history: &str) -> Option<u64> {
    let &[time, cluster, mark] = &history.split('-').collect::<Vec<_>>()[..] else { return None };
    u64::from_str_radix(mark, 16).ok().filter(|_| time.ends_with('Z'))?;
    u64::from_str_radix(cluster, 16).ok()
}

impl History {
    /// Returns the name of its folder.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the objects of one kind from an index on, ascending, with their lengths in bytes.
    pub(crate) async fn list<N: Name + Ord>(&self, from: Index) -> io::Result<Vec<(N, u64)>> {
        let folder = self.path(N::FOLDER);
        let offset = folder.clone().join(format!("{:016x}", from.0));
        let (mut listing, mut found) =
            (self.archive.store.list_with_offset(Some(&folder), &offset), Vec::new());
        while let Some(object) = request(TIMEOUT, async { listing.next().await.transpose() })
            .await
            .map_err(|error| at(&format!("cannot list {folder}"), &error))?
        {
            let name = object.location.filename().and_then(N::parse);
            found.extend(name.map(|name| (name, object.size)));
        }
        found.sort_unstable();
        Ok(found)
    }

    /// Returns the names of all objects of one kind, ascending.
    pub(crate) async fn names<N: Name + Ord>(&self) -> io::Result<Vec<N>> {
        Ok(self.list(Index(0)).await?.into_iter().map(|(name, _)| name).collect())
    }

    /// Checks that an object exists.
    pub(crate) async fn check_presence(&self, name: impl Name) -> io::Result<()> {
        let found = request(TIMEOUT, self.archive.store.head(&self.path(&name.path()))).await;
        found.map(drop).map_err(|error| self.about(name, &error))
    }

    /// Reads and verifies an object, and returns its content.
    pub(crate) async fn get(&self, name: impl Name) -> io::Result<Bytes> {
        let path = name.path();
        let read = async {
            let object = self.download(&self.path(&path)).await?;
            // On another thread, so that a restore hashes and replays at the same time.
            tokio::task::spawn_blocking(move || objects::decode(&path, object)).await?
        };
        read.await.map_err(|error| self.about(name, &error))
    }

    pub(crate) async fn get_base(&self, name: BaseName) -> io::Result<Base> {
        let decode = |content| {
            let pb::Base { manifest, file_indexes } = pb::Base::decode(content).map_err(corrupt)?;
            let manifest = CheckpointManifest::decode(manifest)?;
            if manifest.files().len() != file_indexes.len() || manifest.index() != name.index {
                return Err(corrupt("it contradicts its manifest"));
            }
            let files = manifest.files().iter().zip(file_indexes);
            let files = files.map(|(file, at)| DataName { index: Index(at), digest: file.digest });
            Ok(Base { files: files.collect(), manifest })
        };
        decode(self.get(name).await?).map_err(|error| self.about(name, &error))
    }

    pub(crate) async fn get_segment(&self, name: SegmentName) -> io::Result<Vec<Entry>> {
        let entry = |(entry, index): (pb::Entry, u64)| {
            let kind = u8::try_from(entry.kind).ok().and_then(EntryKind::of_number)?;
            let at = Position::new(Term(entry.term), Index(index));
            Some(Entry { at, kind, payload: entry.payload })
        };
        let decode = |content| {
            let stored = pb::Segment::decode(content).map_err(corrupt)?.entries;
            let entries: Option<Vec<_>> =
                stored.into_iter().zip(name.first.0..).map(entry).collect();
            let is_whole = |all: &Vec<Entry>| all.last().map(|it| it.at.index) == Some(name.last);
            entries.filter(is_whole).ok_or_else(|| corrupt("its entries contradict its name"))
        };
        decode(self.get(name).await?).map_err(|error| self.about(name, &error))
    }

    /// Writes an object, durably and atomically. Returns its length in bytes.
    pub(crate) async fn put(&self, name: impl Name, content: Bytes) -> io::Result<u64> {
        let object = objects::encode(&name.path(), content);
        let (bytes, path) = (object.content_length(), self.path(&name.path()));
        let timeout = TIMEOUT + Duration::from_secs((bytes / UPLOAD_BYTES_PER_SECOND_MIN) as u64);
        let put = request(timeout, self.archive.store.put(&path, object)).await;
        put.map(|_| bytes as u64).map_err(|error| at(&format!("cannot write {path}"), &error))
    }

    pub(crate) async fn put_base(&self, name: BaseName, base: &Base) -> io::Result<u64> {
        let file_indexes = base.files.iter().map(|file| file.index.0).collect();
        let base = pb::Base { manifest: base.manifest.encoded().clone(), file_indexes };
        self.put(name, base.encode_to_vec().into()).await
    }

    pub(crate) async fn put_segment(
        &self,
        name: SegmentName,
        entries: Vec<Entry>,
    ) -> io::Result<u64> {
        let stored = |Entry { at, kind, payload }| pb::Entry {
            term: at.term.0,
            kind: kind.number().into(),
            payload,
        };
        let segment = pb::Segment { entries: entries.into_iter().map(stored).collect() };
        let content = segment.encode_to_vec().into();
        drop(segment);
        self.put(name, content).await
    }

    /// Removes objects. Those that are gone already are no error.
    pub(crate) async fn remove<N: Name>(&self, names: impl Iterator<Item = N>) -> io::Result<()> {
        let paths: Vec<_> = names.map(|name| Ok(self.path(&name.path()))).collect();
        let mut removed = self.archive.store.delete_stream(stream::iter(paths).boxed());
        loop {
            match request(TIMEOUT, async { removed.next().await.transpose() }).await {
                Ok(None) => return Ok(()),
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(at(&format!("cannot remove from {}", self.name), &error));
                }
                Ok(Some(_)) | Err(_) => {}
            }
        }
    }

    /// Creates the directory of a new history for its owner alone, because it will hold secrets.
    pub(crate) fn create_directory(&self) -> io::Result<()> {
        let Some(root) = &self.archive.directory else { return Ok(()) };
        let path = root.join(&self.name);
        match fs::DirBuilder::new().mode(0o700).create(&path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => fs::File::open(root).and_then(|root| root.sync_all()),
        }
        .map_err(|error| at(&format!("cannot create {}", path.display()), &error))
    }

    /// Removes the temporary files of uploads that were killed. No listing shows them.
    pub(crate) fn remove_abandoned_uploads(&self) {
        let Some(root) = &self.archive.directory else { return };
        let folders = [BaseName::FOLDER, DataName::FOLDER, SegmentName::FOLDER, GapName::FOLDER];
        let folders = folders.map(|folder| fs::read_dir(root.join(&self.name).join(folder)));
        for file in folders.into_iter().flatten().flatten().flatten() {
            let age = || file.metadata().ok()?.modified().ok()?.elapsed().ok();
            if file.file_name().as_encoded_bytes().contains(&b'#') && age() > Some(ABANDONED_AFTER)
            {
                let _ = fs::remove_file(file.path());
            }
        }
    }

    /// Adds the path of an object to an error.
    pub(crate) fn about(&self, name: impl Name, error: &io::Error) -> io::Error {
        at(&format!("{}/{}", self.name, name.path()), error)
    }

    async fn download(&self, path: &Path) -> io::Result<Bytes> {
        let response = request(TIMEOUT, self.archive.store.get(path)).await?;
        if self.archive.directory.is_some() {
            // A file would be streamed in parts of 8 KiB.
            return request(TIMEOUT, response.bytes()).await;
        }
        let (mut parts, mut object) = (response.into_stream(), Vec::new());
        while let Some(part) = request(TIMEOUT, async { parts.next().await.transpose() }).await? {
            object.extend_from_slice(&part);
        }
        Ok(object.into())
    }

    fn path(&self, within: &str) -> Path {
        Path::from_iter(std::iter::once(&*self.name).chain(within.split('/')))
    }
}

async fn request<T>(
    timeout: Duration,
    response: impl Future<Output = object_store::Result<T>>,
) -> io::Result<T> {
    match tokio::time::timeout(timeout, response).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(object_store::Error::NotFound { .. })) => Err(missing()),
        Ok(Err(error)) => Err(io::Error::other(with_cause(&error))),
        Err(_) => {
            let why = format!("no response within {} s", timeout.as_secs());
            Err(io::Error::new(io::ErrorKind::TimedOut, why))
        }
    }
}

pub(crate) fn missing() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the object is missing")
}

/// Returns one line with the innermost cause, such as a refused connection, which the library omits.
fn with_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let cause = std::iter::successors(Some(error), |error| error.source()).last();
    let (text, cause) = (error.to_string(), cause.map(ToString::to_string).unwrap_or_default());
    let text = if text.contains(&cause) { text } else { format!("{text}: {cause}") };
    // The rest of an S3 error may repeat the request with its session token.
    let text = text.split("</Message>").next().unwrap_or_default();
    text.replace(char::is_control, " ").chars().take(ERROR_CHARS_MAX).collect()
}

fn at(place: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{place}: {error}"))
}
