//! Listing, reading, writing and removing the objects of an archive.

use crate::keys::{KeyId, Keys};
use crate::location::Location;
use crate::names::{BaseName, DataName, GapName, Name, SegmentName};
use crate::objects::{self, Object, corrupt};
use crate::requests::{Retries, TIMEOUT, at, on_mount, request};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _};
use prost::Message as _;
use raft::{Entry, EntryKind, Index, Mark, Position, Term};
use replica::CheckpointManifest;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fs, io};
use wire::archive as pb;

const TIME_IN_NAME: &str = "%Y%m%dT%H%M%SZ";
/// The memory that is reserved for a download before its bytes arrive.
const RESERVED_BYTES_MAX: u64 = 16 << 20;
/// An upload gets one more second for each of these bytes.
const UPLOAD_BYTES_PER_SECOND_MIN: usize = 32 << 10;
/// The age at which the temporary file of an upload must be that of a killed member.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);
/// The time for a look at an archive that the caller can do without.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Objects of this length are decoded in another thread, so that a restore can replay meanwhile.
const LONG_OBJECT_BYTES: usize = 256 << 10;
/// Maximum number of objects in a member's listing, which takes up to 56 bytes for each.
const LISTED_MAX: u64 = 1 << 22;

/// A function that receives the name of a step, and how many of its parts are done of how many.
/// The total is 0 if it is unknown.
pub type Progress<'a> = &'a mut dyn FnMut(&'static str, u64, u64);

/// A directory or a bucket with histories.
#[derive(Clone, Debug)]
pub struct Archive {
    /// Taken to copy or replace the pointer.
    store: Arc<Mutex<Arc<dyn ObjectStore>>>,
    directory: Option<PathBuf>,
    keys: Keys,
    retries: Option<Arc<Retries>>,
    /// The cache for the values of the states that are loaded.
    cache: Arc<store::Cache>,
}

/// The objects of one cluster from its founding or restore on.
#[derive(Clone, Debug)]
pub struct History {
    archive: Archive,
    name: String,
}

/// The error inside an [`io::Error`] if objects cannot be removed, which an operator may have forbidden.
#[derive(Debug)]
pub(crate) struct RemovalFailure(String);

impl std::fmt::Display for RemovalFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for RemovalFailure {}

/// A base that was read.
pub(crate) struct Base {
    pub(crate) manifest: CheckpointManifest,
    /// The objects of the manifest's files, in their order.
    pub(crate) files: Vec<DataName>,
    /// The key of the base and of these objects.
    pub(crate) key: Option<KeyId>,
}

impl Archive {
    /// Prepares the use of an archive. Changes nothing, and sends no request.
    ///
    /// # Errors
    /// When the directory cannot be read, or the `AWS_*` variables are invalid.
    pub fn open(location: &Location) -> io::Result<Archive> {
        let directory = location.directory().map(Into::into);
        Ok(Archive { directory, ..Archive::in_store(location.connect()?) })
    }

    /// Uses any object store as an archive.
    pub fn in_store(store: Arc<dyn ObjectStore>) -> Archive {
        Archive {
            store: Arc::new(Mutex::new(store)),
            directory: None,
            keys: Keys::default(),
            retries: None,
            cache: Arc::default(),
        }
    }

    /// Encrypts and decrypts with these keys.
    pub fn with_keys(self, keys: Keys) -> Archive {
        Archive { keys, ..self }
    }

    /// Keeps the long values of loaded states in this cache and its scratch space.
    pub fn with_cache(self, cache: Arc<store::Cache>) -> Archive {
        Archive { cache, ..self }
    }

    /// Repeats reads during throttling and outages, and reports their cause from time to time.
    pub fn with_retries(self, report: fn(&io::Error)) -> Archive {
        Archive { retries: Some(Arc::new(Retries::new(report))), ..self }
    }

    /// Returns the names of all histories, oldest first.
    ///
    /// # Errors
    /// When the archive cannot be listed.
    pub async fn histories(&self) -> io::Result<Vec<String>> {
        let listed = self
            .read(async || request(TIMEOUT, self.store().list_with_delimiter(None)).await)
            .await;
        let folders =
            listed.map_err(|error| at("cannot list the archive", &error))?.common_prefixes;
        let names = folders.iter().filter_map(Path::filename);
        let mut names: Vec<String> =
            names.filter(|name| cluster_of(name).is_some()).map(str::to_owned).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Returns the highest revision of any history.
    ///
    /// # Errors
    /// When the archive cannot be listed.
    pub async fn highest_revision(&self) -> io::Result<i64> {
        let mut highest = 0;
        for name in self.histories().await? {
            highest = highest.max(self.history(&name).highest_revision().await?.0);
        }
        Ok(highest)
    }

    /// Returns whether any history has a base.
    ///
    /// # Errors
    /// When the archive cannot be listed.
    pub async fn has_base(&self) -> io::Result<bool> {
        for name in self.histories().await?.iter().rev() {
            if self.history(name).has_base().await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Opens an archive and returns its highest revision, for a caller that can do without it.
    /// `report` is that of [`Archive::with_retries`].
    ///
    /// # Errors
    /// When the archive cannot be listed in time, or is empty although it `was_used`.
    pub async fn highest_revision_at(
        location: Location,
        was_used: bool,
        report: fn(&io::Error),
    ) -> io::Result<i64> {
        let highest = async {
            // Opening blocks on a dead mount.
            let archive = tasks::spawn_blocking(move || Archive::open(&location)).await??;
            archive.with_retries(report).highest_revision().await
        };
        let highest = tokio::time::timeout(OPTIONAL_TIMEOUT, highest).await;
        match highest.map_err(|_| io::Error::other("the archive does not respond"))?? {
            0 if was_used => Err(io::Error::other("it is empty, so its volume may not be mounted")),
            highest => Ok(highest),
        }
    }

    /// Lists the archive, and writes and removes an empty object outside of all histories.
    ///
    /// # Errors
    /// When listing or writing fails. An operator may have forbidden removals.
    pub async fn check_access(&self) -> io::Result<()> {
        self.histories().await?;
        // A new name, because some buckets replace no object.
        let time = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let (store, path) = (self.store(), Path::from(format!("write-check-{time}")));
        request(TIMEOUT, store.put(&path, Bytes::new().into())).await?;
        let _ = request(TIMEOUT, store.delete(&path)).await;
        Ok(())
    }

    /// Returns the history with this name, which need not exist.
    pub fn history(&self, name: &str) -> History {
        History { archive: self.clone(), name: name.to_owned() }
    }

    /// Returns a history that a leader begins now. Its mark makes the name unique.
    pub(crate) fn new_history(&self, second: u64, cluster: u64, mark: Mark) -> History {
        let time = crate::format_as(second, TIME_IN_NAME);
        self.history(&format!("{time}-{cluster:x}-{:x}", mark.0))
    }

    fn store(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.store.lock().unwrap_or_else(PoisonError::into_inner))
    }

    async fn read<T>(&self, mut attempt: impl AsyncFnMut() -> io::Result<T>) -> io::Result<T> {
        match &self.retries {
            Some(retries) => retries.run(attempt).await,
            None => attempt().await,
        }
    }
}

/// Returns the cluster id in the name of a history; `None` for any other name.
pub fn cluster_of(history: &str) -> Option<u64> {
    let &[time, cluster, mark] = &history.split('-').collect::<Vec<_>>()[..] else { return None };
    u64::from_str_radix(mark, 16).ok().filter(|_| time.ends_with('Z'))?;
    u64::from_str_radix(cluster, 16).ok()
}

impl History {
    pub(crate) fn cache(&self) -> &Arc<store::Cache> {
        &self.archive.cache
    }

    /// Returns the name of its folder.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether its first leader began to upload after this second.
    pub fn began_after(&self, second: u64) -> bool {
        self.name > crate::format_as(second.saturating_add(1), TIME_IN_NAME)
    }

    /// Sends later requests through another client of the same archive.
    pub(crate) fn reconnect(&self, archive: &Archive) {
        *self.archive.store.lock().unwrap_or_else(PoisonError::into_inner) = archive.store();
    }

    /// Returns the key that encrypts new objects.
    pub(crate) fn key(&self) -> Option<KeyId> {
        self.archive.keys.current_id()
    }

    /// Returns the objects of one kind from an index on, ascending, with their lengths in bytes.
    pub(crate) async fn list<N: Name + Ord>(&self, from: Index) -> io::Result<Vec<(N, u64)>> {
        self.list_with(from, |object| object.size).await
    }

    /// Does the same with any number that describes an object.
    pub(crate) async fn list_with<N: Name + Ord>(
        &self,
        from: Index,
        mut describe: impl FnMut(&ObjectMeta) -> u64,
    ) -> io::Result<Vec<(N, u64)>> {
        let folder = self.path(N::FOLDER);
        let prefix = format!("{folder}/");
        let offset = folder.clone().join(format!("{:016x}", from.0));
        let attempt = async || {
            let mut listing = self.archive.store().list_with_offset(Some(&folder), &offset);
            let (mut found, mut count, mut earlier) = (Vec::new(), 0u64, None);
            while let Some(object) =
                request(TIMEOUT, async { listing.next().await.transpose() }).await?
            {
                count += 1;
                if earlier.as_ref() == Some(&object.location) {
                    return Err(io::Error::other("the store repeats a page; check the endpoint"));
                }
                if count > LISTED_MAX && self.archive.retries.is_none() {
                    return Err(io::Error::other(format!(
                        "it has over {LISTED_MAX} objects; begin a new archive"
                    )));
                }
                let name = object.location.as_ref().strip_prefix(&prefix).and_then(N::parse);
                found.extend(name.map(|name| (name, describe(&object))));
                // Brent's method finds a cycle of any length.
                if count.is_power_of_two() {
                    earlier = Some(object.location);
                }
            }
            found.sort_unstable();
            Ok(found)
        };
        self.archive
            .read(attempt)
            .await
            .map_err(|error| at(&format!("cannot list {folder}"), &error))
    }

    /// Returns the names of all objects of one kind, ascending.
    pub(crate) async fn names<N: Name + Ord>(&self) -> io::Result<Vec<N>> {
        Ok(self.list(Index(0)).await?.into_iter().map(|(name, _)| name).collect())
    }

    /// Checks that an object exists.
    pub(crate) async fn check_presence(&self, name: impl Name) -> io::Result<()> {
        let found = request(TIMEOUT, self.archive.store().head(&self.path(&name.path()))).await;
        found.map(drop).map_err(|error| self.about(name, &error))
    }

    /// Reads and verifies an object.
    pub(crate) async fn get(&self, name: impl Name) -> io::Result<Object> {
        self.decode(name, self.download(name).await?).await
    }

    pub(crate) async fn download<N: Name>(&self, name: N) -> io::Result<Bytes> {
        let path = self.path(&name.path());
        let read = self.archive.read(async || self.download_once(&path, N::BYTES_MAX).await).await;
        read.map_err(|error| self.about(name, &error))
    }

    pub(crate) async fn decode(&self, name: impl Name, object: Bytes) -> io::Result<Object> {
        let (path, keys, is_long) =
            (name.path(), self.archive.keys.clone(), object.len() >= LONG_OBJECT_BYTES);
        let decode = move || objects::decode(&path, object, &keys);
        let decoded = if is_long { tasks::spawn_blocking(decode).await? } else { decode() };
        decoded.map_err(|error| self.about(name, &error))
    }

    pub(crate) async fn get_base(&self, name: BaseName) -> io::Result<Base> {
        let decode = |Object { content, key }| {
            let pb::Base { manifest, file_indexes } = pb::Base::decode(content).map_err(corrupt)?;
            let manifest = CheckpointManifest::decode(manifest)?;
            if manifest.files().len() != file_indexes.len() || manifest.index() != name.index {
                return Err(corrupt("it contradicts its manifest"));
            }
            let files = manifest.files().iter().zip(file_indexes);
            let files = files.map(|(file, at)| DataName { index: Index(at), digest: file.digest });
            Ok(Base { files: files.collect(), manifest, key })
        };
        decode(self.get(name).await?).map_err(|error| self.about(name, &error))
    }

    pub(crate) async fn get_segment(&self, name: SegmentName) -> io::Result<Vec<Entry>> {
        self.entries_of(name, self.get(name).await?.content)
    }

    pub(crate) fn entries_of(&self, name: SegmentName, content: Bytes) -> io::Result<Vec<Entry>> {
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
        decode(content).map_err(|error| self.about(name, &error))
    }

    /// Writes an object, durably and atomically.
    pub(crate) async fn put(
        &self,
        name: impl Name,
        content: Bytes,
        compresses: bool,
    ) -> io::Result<()> {
        // The library would create the directories of an archive that is not mounted.
        if let Some(path) = self.directory() {
            let checked = on_mount(|| fs::metadata(path).map(drop)).await;
            checked.map_err(|error| at(&format!("cannot write to {}", self.name), &error))?;
        }
        let object = objects::encode(&name.path(), content, &self.archive.keys, compresses)?;
        let (bytes, path) = (object.content_length(), self.path(&name.path()));
        let timeout = TIMEOUT + Duration::from_secs((bytes / UPLOAD_BYTES_PER_SECOND_MIN) as u64);
        let put = request(timeout, self.archive.store().put(&path, object)).await;
        put.map(drop).map_err(|error| at(&format!("cannot write {path}"), &error))
    }

    /// Removes objects. Those that are gone already are no error.
    pub(crate) async fn remove<N: Name>(&self, names: impl Iterator<Item = N>) -> io::Result<()> {
        let paths: Vec<_> = names.map(|name| Ok(self.path(&name.path()))).collect();
        let mut removed = self.archive.store().delete_stream(stream::iter(paths).boxed());
        loop {
            match request(TIMEOUT, async { removed.next().await.transpose() }).await {
                Ok(None) => return Ok(()),
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    let text = format!("cannot remove from {}: {error}", self.name);
                    return Err(io::Error::new(error.kind(), RemovalFailure(text)));
                }
                Ok(Some(_)) | Err(_) => {}
            }
        }
    }

    /// Creates the directory of a new history for its owner alone, because it will hold secrets.
    pub(crate) async fn create_directory(&self) -> io::Result<()> {
        let Some(path) = self.directory() else { return Ok(()) };
        let place = format!("cannot create {}", path.display());
        let create = move || whole_files::create_directory(&path, 0o700);
        on_mount(create).await.map_err(|error| at(&place, &error))
    }

    /// Removes the temporary files of uploads that were killed. No listing shows them.
    pub(crate) async fn remove_abandoned_uploads(&self) -> io::Result<()> {
        let Some(path) = self.directory() else { return Ok(()) };
        let folders = [BaseName::FOLDER, DataName::FOLDER, SegmentName::FOLDER, GapName::FOLDER];
        let remove = move || {
            let folders = folders.map(|folder| fs::read_dir(path.join(folder)));
            for file in folders.into_iter().flatten().flatten().flatten() {
                let age = || file.metadata().ok()?.modified().ok()?.elapsed().ok();
                if file.file_name().as_encoded_bytes().contains(&b'#')
                    && age() > Some(ABANDONED_AFTER)
                {
                    let _ = fs::remove_file(file.path());
                }
            }
            Ok(())
        };
        on_mount(remove).await
    }

    /// Adds the path of an object to an error.
    pub(crate) fn about(&self, name: impl Name, error: &io::Error) -> io::Error {
        at(&format!("{}/{}", self.name, name.path()), error)
    }

    async fn download_once(&self, path: &Path, bytes_max: u64) -> io::Result<Bytes> {
        let response = request(TIMEOUT, self.archive.store().get(path)).await?;
        let len = response.meta.size;
        if len > bytes_max {
            return Err(corrupt("it is too long"));
        }
        if self.archive.directory.is_some() {
            // A file would be streamed in parts of 8 KiB.
            return request(TIMEOUT, response.bytes()).await;
        }
        let (mut parts, mut object) =
            (response.into_stream(), Vec::with_capacity(len.min(RESERVED_BYTES_MAX) as usize));
        while let Some(part) = request(TIMEOUT, async { parts.next().await.transpose() }).await? {
            if (object.len() + part.len()) as u64 > len {
                return Err(io::Error::other("the response is longer than its header says"));
            }
            object.extend_from_slice(&part);
        }
        Ok(object.into())
    }

    fn directory(&self) -> Option<PathBuf> {
        self.archive.directory.as_ref().map(|root| root.join(&self.name))
    }

    fn path(&self, within: &str) -> Path {
        Path::from_iter(std::iter::once(&*self.name).chain(within.split('/')))
    }
}

/// Returns the content of a base, given the objects of the manifest's files.
pub(crate) fn base_content(
    manifest: &CheckpointManifest,
    files: impl Iterator<Item = DataName>,
) -> Bytes {
    let file_indexes = files.map(|file| file.index.0).collect();
    pb::Base { manifest: manifest.encoded().clone(), file_indexes }.encode_to_vec().into()
}

/// Returns the content of a segment.
pub(crate) fn segment_content(entries: Vec<Entry>) -> Bytes {
    let stored = |Entry { at, kind, payload }| pb::Entry {
        term: at.term.0,
        kind: kind.number().into(),
        payload,
    };
    pb::Segment { entries: entries.into_iter().map(stored).collect() }.encode_to_vec().into()
}
