//! A bucket as an object store that does not panic, and whose uploads satisfy Object Lock.

use super::failure;
use super::panics::{self, ClientRuntime};
use super::responses::{Connector, Download};
use super::settings::Settings;
use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::stream::BoxStream;
use md5::{Digest as _, Md5};
use object_store::aws::AmazonS3;
use object_store::client::HttpConnector as _;
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, GetResultPayload, HeaderMap, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::{fmt, io};

/// Maximum memory for a listing of one folder, which is returned whole.
const FOLDER_BYTES_MAX: usize = 32 << 20;

pub(super) struct Bucket {
    settings: Settings,
    client: AmazonS3,
    /// The connections that uploads with `Content-MD5` share.
    uploads: Connector,
    runtime: ClientRuntime,
}

impl Bucket {
    pub(super) fn new(settings: Settings) -> io::Result<Bucket> {
        let runtime = ClientRuntime::shared()?;
        let build = || {
            let client = settings.builder().with_http_connector(Connector::New).build()?;
            let uploads = Connector::Existing(Connector::New.connect(&settings.client_options())?);
            Ok(Bucket { settings, client, uploads, runtime })
        };
        panics::catch(build).flatten().map_err(io::Error::other)
    }

    /// Returns the client for one upload. Object Lock requires a checksum, and `Content-MD5` is the
    /// one that older stores know too. The client only signs it as one of its default headers.
    fn client_for(&self, payload: &PutPayload) -> Result<AmazonS3> {
        if !self.settings.sends_md5() {
            return Ok(self.client.clone());
        }
        let digest = payload.iter().fold(Md5::new(), Md5::chain_update).finalize();
        let digest = BASE64_STANDARD.encode(digest).try_into().expect("base64 is printable");
        let mut headers = HeaderMap::new();
        headers.insert("content-md5", digest);
        self.settings
            .builder()
            .with_client_options(self.settings.client_options().with_default_headers(headers))
            .with_credentials(self.client.credentials().clone())
            .with_http_connector(self.uploads.clone())
            .build()
    }
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let put = async { self.client_for(&payload)?.put_opts(path, payload, options).await };
        self.runtime.run(put).await
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Err(failure("an archive does not use multipart uploads".to_owned()))
    }

    async fn get_opts(&self, path: &Path, mut options: GetOptions) -> Result<GetResult> {
        options.extensions.insert(Download);
        let mut object = self.runtime.run(self.client.get_opts(path, options)).await?;
        if let GetResultPayload::Stream(parts) = object.payload {
            object.payload = GetResultPayload::Stream(self.runtime.stream(parts));
        }
        Ok(object)
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.runtime.stream(self.client.delete_stream(paths))
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.runtime.stream(self.client.list(prefix))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.runtime.stream(self.client.list_with_offset(prefix, offset))
    }

    /// Lists a folder page by page, because the client would collect any number of pages.
    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let prefix = prefix.filter(|it| !it.as_ref().is_empty()).map(|it| format!("{it}/"));
        let (mut common_prefixes, mut objects, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut options =
            PaginatedListOptions { delimiter: Some("/".into()), ..Default::default() };
        while bytes <= FOLDER_BYTES_MAX {
            let page = self.client.list_paginated(prefix.as_deref(), options.clone());
            let page = self.runtime.run(page).await?;
            bytes += memory_bytes(&page.result);
            common_prefixes.extend(page.result.common_prefixes);
            objects.extend(page.result.objects);
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if options.page_token.is_none() {
                common_prefixes.sort_unstable();
                common_prefixes.dedup();
                return Ok(ListResult { common_prefixes, objects, ..page.result });
            }
        }
        Err(failure("the listing is too large; give the archive a prefix of its own".to_owned()))
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.runtime.run(self.client.copy_opts(from, to, options)).await
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.client, f)
    }
}

/// Omits the settings, which hold secrets.
impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn memory_bytes(page: &ListResult) -> usize {
    let names = page.common_prefixes.iter().chain(page.objects.iter().map(|it| &it.location));
    let tags = page.objects.iter().filter_map(|it| it.e_tag.as_ref()).map(String::len);
    names.map(|name| size_of::<ObjectMeta>() + name.as_ref().len()).chain(tags).sum()
}
