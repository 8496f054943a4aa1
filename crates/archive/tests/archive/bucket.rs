//! An object store in memory that can be away, full or slow.

use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::*;
use std::sync::Mutex;
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    pub is_away: bool,
    pub capacity: Option<u64>,
    /// The time that an upload takes, and that of a data file.
    pub put_takes: Duration,
    pub data_takes: Duration,
}

#[derive(Debug, Default)]
pub struct Bucket {
    pub objects: InMemory,
    faults: Mutex<Faults>,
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
        if faults.is_away { Err(failure("connection refused")) } else { Ok(faults) }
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
        let Faults { capacity, put_takes, data_takes, .. } = self.reach()?;
        if let Some(capacity) = capacity
            && self.bytes().await + payload.content_length() as u64 > capacity
        {
            return Err(failure("no space left"));
        }
        let half = if path.as_ref().contains("/data/") { data_takes } else { put_takes } / 2;
        // An upload that is dropped in its second half has happened all the same.
        tokio::time::sleep(half).await;
        let result = self.objects.put_opts(path, payload, options).await;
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
        self.reach()?;
        self.objects.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        match self.reach() {
            Ok(_) => self.objects.delete_stream(paths),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.reach() {
            Ok(_) => self.objects.list(prefix),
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
