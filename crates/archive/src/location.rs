//! The URL of an archive, and the object store behind it.

use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};
use url::Url;

const FORMS: &str = "expected file:///absolute/path or s3://bucket/prefix";

/// The parameters that an S3 URL may have. Keys are not among them, because URLs are logged.
const S3_PARAMETERS: [&str; 2] = ["endpoint", "region"];

/// The place of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    url: Url,
    /// The directory of a `file:` URL.
    directory: Option<PathBuf>,
}

impl Location {
    /// Reads a URL. Contacts nothing.
    ///
    /// # Errors
    /// What is wrong with it. The text does not repeat the URL, which may hold a secret.
    pub fn parse(text: &str) -> Result<Location, String> {
        let url = Url::parse(text).map_err(|_| FORMS)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("the URL must not hold keys; set AWS_ACCESS_KEY_ID and \
                        AWS_SECRET_ACCESS_KEY"
                .to_owned());
        }
        if url.fragment().is_some() || url.scheme() == "file" && url.query().is_some() {
            return Err("write `#` as %23 and `?` as %3F in a path".to_owned());
        }
        let directory = match url.scheme() {
            // The parser would take `file:backup` for `/backup`.
            "file" if text.contains(":/") => Some(url.to_file_path().map_err(|()| FORMS)?),
            "s3" if url.host_str().is_some_and(|bucket| !bucket.is_empty()) => {
                check_s3(&url)?;
                None
            }
            _ => return Err(FORMS.to_owned()),
        };
        Ok(Location { url, directory })
    }

    /// Returns the directory, unless the archive is in a bucket.
    pub fn directory(&self) -> Option<&Path> {
        self.directory.as_deref()
    }

    pub(crate) fn connect(&self) -> io::Result<Arc<dyn ObjectStore>> {
        let Some(directory) = &self.directory else { return connect_s3(&self.url) };
        let in_directory =
            |error: io::Error| io::Error::other(format!("{}: {error}", directory.display()));
        std::fs::read_dir(directory).map_err(in_directory)?;
        let store = LocalFileSystem::new_with_prefix(directory).map_err(io::Error::other)?;
        Ok(Arc::new(store.with_fsync(true)))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}

fn check_s3(url: &Url) -> Result<(), String> {
    if !cfg!(feature = "s3") {
        return Err("this binary was built without the feature `s3`".to_owned());
    }
    if url.port().is_some() {
        return Err("a bucket has no port; write s3://bucket?endpoint=https://host:port".to_owned());
    }
    object_store::path::Path::from_url_path(url.path())
        .map_err(|_| "the prefix has an empty segment, or a control character")?;
    for (name, value) in url.query_pairs() {
        if !S3_PARAMETERS.contains(&&*name) {
            return Err(
                "the only parameters are `endpoint` and `region`; everything else is read \
                        from AWS_* variables"
                    .to_owned(),
            );
        }
        let is_endpoint = |url: Url| {
            matches!(url.scheme(), "http" | "https")
                && url.username().is_empty()
                && url.password().is_none()
        };
        if name == "endpoint" && !Url::parse(&value).is_ok_and(is_endpoint) {
            return Err("the endpoint must look like https://host:port".to_owned());
        }
    }
    Ok(())
}

#[cfg(feature = "s3")]
fn connect_s3(url: &Url) -> io::Result<Arc<dyn ObjectStore>> {
    use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
    use object_store::{ClientConfigKey, RetryConfig};
    use std::time::Duration;

    // By default an outage would stay unreported for three minutes.
    let retry_timeout = Duration::from_secs(10);
    let mut builder = AmazonS3Builder::from_env()
        .with_bucket_name(url.host_str().unwrap_or_default())
        .with_retry(RetryConfig { max_retries: 3, retry_timeout, ..RetryConfig::default() })
        // Each request has a shorter timeout, which depends on its size.
        .with_config(Key::Client(ClientConfigKey::Timeout), "1h");
    for (name, value) in url.query_pairs() {
        builder = match &*name {
            // This key takes precedence over every variable that names an endpoint.
            "endpoint" => builder.with_config(Key::S3Endpoint, value),
            _ => builder.with_region(value),
        };
    }
    let endpoint =
        [Key::S3Endpoint, Key::Endpoint].iter().find_map(|key| builder.get_config_value(key));
    if endpoint.is_some_and(|endpoint| endpoint.starts_with("http://")) {
        builder = builder.with_allow_http(true);
    }
    let prefix = object_store::path::Path::from_url_path(url.path()).map_err(io::Error::other)?;
    let bucket = builder.build().map_err(io::Error::other)?;
    Ok(Arc::new(object_store::prefix::PrefixStore::new(bucket, prefix)))
}

#[cfg(not(feature = "s3"))]
fn connect_s3(_: &Url) -> io::Result<Arc<dyn ObjectStore>> {
    unreachable!("no S3 URL is accepted without the feature")
}
