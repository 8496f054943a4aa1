//! An object store in memory that can be away, full or slow.

use crate::member::{below, true_time};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::*;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    pub is_away: bool,
    /// The share of requests that fail.
    pub failing_percent: u64,
    pub get_takes: Duration,
    pub refuses_deletes: bool,
    /// The seconds by which the clock of the store is ahead.
    pub skew: u64,
    pub capacity: Option<u64>,
    /// The time that an upload takes, and that of a data file.
    pub put_takes: Duration,
    pub data_takes: Duration,
}

#[derive(Debug, Default)]
pub struct Bucket {
    pub objects: Arc<InMemory>,
    faults: Mutex<Faults>,
    /// An object that is listed but cannot be read, and whether it is reported as missing.
    pub unreadable: Mutex<Option<(Path, bool)>>,
    /// The simulated Unix time of each upload.
    modified: Arc<Mutex<BTreeMap<Path, u64>>>,
    /// The list requests that S3 would have received.
    pub pages: Arc<AtomicU64>,
    /// The objects that were read, in order.
    pub reads: Mutex<Vec<Path>>,
}

impl Bucket {
    pub fn set(&self, faults: Faults) {
        *self.faults.lock().unwrap() = faults;
    }

    /// Returns the paths of the objects in a folder of any history, ascending.
    pub async fn paths(&self, folder: &str) -> Vec<Path> {
        let paths = self.all().await.into_iter().map(|object| object.location);
        paths.filter(|path| path.as_ref().contains(&format!("/{folder}/"))).collect()
    }

    pub async fn bytes(&self) -> u64 {
        self.all().await.iter().map(|object| object.size).sum()
    }

    pub async fn read(&self, path: &Path) -> Vec<u8> {
        self.objects.get(path).await.unwrap().bytes().await.unwrap().into()
    }

    pub async fn write(&self, path: &Path, content: Vec<u8>) {
        self.objects.put(path, content.into()).await.unwrap();
    }

    pub async fn remove(&self, path: &Path) {
        self.objects.delete(path).await.unwrap();
    }

    async fn all(&self) -> Vec<ObjectMeta> {
        self.objects.list(None).try_collect().await.unwrap()
    }

    fn reach(&self) -> Result<Faults> {
        let faults = *self.faults.lock().unwrap();
        if faults.is_away || below(100) < faults.failing_percent {
            Err(failure("connection refused"))
        } else {
            Ok(faults)
        }
    }
}

fn failure(why: &str) -> Error {
    Error::Generic { store: "bucket", source: why.into() }
}

impl std::fmt::Display for Bucket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("bucket")
    }
}

#[tonic::async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let Faults { capacity, put_takes, data_takes, skew, .. } = self.reach()?;
        if let Some(capacity) = capacity
            && self.bytes().await + payload.content_length() as u64 > capacity
        {
            return Err(failure("no space left"));
        }
        let half = if path.as_ref().contains("/data/") { data_takes } else { put_takes } / 2;
        // An upload that is dropped in its second half has happened all the same.
        tokio::time::sleep(half).await;
        let result = self.objects.put_opts(path, payload, options).await;
        self.modified.lock().unwrap().insert(path.clone(), true_time().as_secs() + skew);
        tokio::time::sleep(half).await;
        self.reach().and(result)
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Err(failure("an archive needs no multipart uploads"))
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let takes = self.reach()?.get_takes;
        if !takes.is_zero() {
            tokio::time::sleep(takes).await;
        }
        if let Some((_, is_missing)) =
            self.unreadable.lock().unwrap().clone().filter(|it| it.0 == *path)
        {
            let missing = Error::NotFound { path: path.to_string(), source: "lost".into() };
            return Err(if is_missing { missing } else { failure("internal error") });
        }
        self.reads.lock().unwrap().extend((!options.head).then(|| path.clone()));
        self.objects.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        match self.reach() {
            Ok(faults) if faults.refuses_deletes => {
                stream::iter([Err(failure("access denied"))]).boxed()
            }
            Ok(_) => self.objects.delete_stream(paths),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(prefix, &Path::default())
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let (modified, pages, mut count) = (self.modified.clone(), self.pages.clone(), 0);
        pages.fetch_add(1, Ordering::Relaxed);
        let describe = move |object: ObjectMeta| {
            count += 1;
            pages.fetch_add(u64::from(count % 1000 == 0), Ordering::Relaxed);
            let second = modified.lock().unwrap()[&object.location];
            ObjectMeta {
                last_modified: (std::time::UNIX_EPOCH + Duration::from_secs(second)).into(),
                ..object
            }
        };
        match self.reach() {
            Ok(_) => self.objects.list_with_offset(prefix, offset).map_ok(describe).boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.reach()?;
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(failure("an archive needs no copies"))
    }
}
