//! The settings of a bucket, from its URL and the `AWS_*` variables.
//!
//! The S3 client first uses most values when it signs a request, which only a leader does. They are
//! checked here so that every member finds a mistake at its start. No error repeats a value.

use super::panics;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::{ClientConfigKey, ClientOptions, RetryConfig};
use std::time::Duration;
use url::Url;

#[derive(Clone)]
struct Setting {
    /// The variable or parameter, as a message names it.
    origin: String,
    key: Key,
    value: String,
}

/// Settings whose values are well-formed.
#[derive(Clone)]
pub(super) struct Settings {
    bucket: String,
    /// A later value overrides an earlier one.
    values: Vec<Setting>,
}

impl Settings {
    /// Reads the URL and the environment, and checks each value by itself.
    pub(super) fn read(url: &Url) -> Result<Settings, String> {
        let bucket = url.host_str().unwrap_or_default().to_owned();
        if !is_name(&bucket) {
            return Err("a bucket's name has only letters, digits, `-`, `_` and `.`".to_owned());
        }
        let mut values = variables()?;
        for (name, value) in url.query_pairs() {
            // Access keys are no parameters, because URLs are logged.
            let key = match &*name {
                // This key takes precedence over every variable that names an endpoint.
                "endpoint" => Key::S3Endpoint,
                "region" => Key::Region,
                _ => {
                    return Err("the only parameters are `endpoint` and `region`; everything \
                                else is read from AWS_* variables"
                        .to_owned());
                }
            };
            values.push(Setting { origin: format!("the {name}"), key, value: value.into() });
        }
        for Setting { origin, key, value } in &values {
            check_value(*key, value).map_err(|why| format!("{origin} {why}"))?;
        }
        values.retain(|setting| !setting.value.is_empty());
        Ok(Settings { bucket, values })
    }

    /// Checks that the client accepts the values together. Sends no request.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.get(Key::AccessKeyId).is_some() != self.get(Key::SecretAccessKey).is_some() {
            return Err("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither".into());
        }
        // The client would fall back to the instance's role, which may belong to another account.
        let is_set = |key| self.get(key).is_some();
        let others =
            [Key::AccessKeyId, Key::WebIdentityTokenFile, Key::ContainerCredentialsRelativeUri];
        if is_set(Key::ContainerCredentialsFullUri)
            && !is_set(Key::ContainerAuthorizationTokenFile)
            && !others.into_iter().any(is_set)
        {
            return Err(
                "AWS_CONTAINER_CREDENTIALS_FULL_URI needs AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE; \
                        set both, or neither"
                    .into(),
            );
        }
        let Some(error) = self.build_error() else { return Ok(()) };
        // The client's error shows the value and not the variable, so each is left out in turn.
        let is_cause = |setting: &&Setting| {
            let mut others = self.clone();
            others.values.retain(|other| other.key != setting.key);
            !matches!(setting.key, Key::AccessKeyId | Key::SecretAccessKey)
                && others.build_error().as_ref() != Some(&error)
        };
        let causes: Vec<_> = self.values.iter().filter(is_cause).map(|it| &*it.origin).collect();
        if causes.is_empty() {
            // A fault of the system, such as missing CA certificates, only fails the backup.
            return Ok(());
        }
        Err(format!("{} has an unusable value; correct or unset it", causes.join(" or ")))
    }

    pub(super) fn builder(&self) -> AmazonS3Builder {
        // By default an outage would stay unreported for three minutes.
        let retry_timeout = Duration::from_secs(10);
        let add = |builder: AmazonS3Builder, it: &Setting| builder.with_config(it.key, &it.value);
        let builder = self.values.iter().fold(AmazonS3Builder::new(), add);
        builder
            .with_bucket_name(&self.bucket)
            .with_retry(RetryConfig { max_retries: 3, retry_timeout, ..RetryConfig::default() })
            .with_client_options(self.client_options())
    }

    pub(super) fn client_options(&self) -> ClientOptions {
        let mut options = ClientOptions::new();
        for setting in &self.values {
            if let Key::Client(key) = setting.key {
                options = options.with_config(key, &setting.value);
            }
        }
        let endpoint = self.get(Key::S3Endpoint).or(self.get(Key::Endpoint));
        if endpoint.and_then(http_url).is_some_and(|url| url.scheme() == "http") {
            options = options.with_allow_http(true);
        }
        // Each request has a shorter timeout, which depends on its size.
        options.with_timeout(Duration::from_secs(3600))
    }

    /// Returns whether uploads carry `Content-MD5`, which directory buckets do not support.
    pub(super) fn sends_md5(&self) -> bool {
        let is_directory_bucket = ["--x-s3", "--xa-s3"].iter().any(|it| self.bucket.ends_with(it));
        self.get(Key::Checksum).is_none() && !is_directory_bucket
    }

    fn get(&self, key: Key) -> Option<&str> {
        self.values.iter().rfind(|setting| setting.key == key).map(|setting| &*setting.value)
    }

    fn build_error(&self) -> Option<String> {
        panics::catch(|| self.builder().build()).flatten().err().map(|error| format!("{error:?}"))
    }
}

/// Returns the variables that the client knows.
fn variables() -> Result<Vec<Setting>, String> {
    let mut settings = Vec::new();
    for (name, value) in std::env::vars_os() {
        let Some(name) = name.to_str().filter(|name| name.starts_with("AWS_")) else { continue };
        let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
        let origin = format!("the variable {name}");
        let value = value.into_string().map_err(|_| format!("{origin} must be UTF-8"))?;
        settings.push(Setting { origin, key, value });
    }
    Ok(settings)
}

fn check_value(key: Key, value: &str) -> Result<(), &'static str> {
    let require = |is_valid: bool, why| if is_valid { Ok(()) } else { Err(why) };
    match key {
        Key::Client(ClientConfigKey::ProxyCaCertificate) => Ok(()),
        _ if value.contains(char::is_control) || value.trim() != value => {
            Err("has a line break, a control character, or a blank at either end; remove it")
        }
        // If these counted as unset when empty, the backup could go to another account or store.
        Key::AccessKeyId | Key::SecretAccessKey => {
            require(!value.is_empty(), "is empty; give it a value, or unset it")
        }
        Key::Endpoint | Key::S3Endpoint | Key::MetadataEndpoint => require(
            http_url(value).is_some_and(|url| url.query().is_none()),
            "must look like https://host:port",
        ),
        _ if value.is_empty() => Ok(()),
        Key::StsEndpoint => require(
            http_url(value).is_some_and(|url| url.scheme() == "https"),
            "must look like https://host:port",
        ),
        Key::ContainerCredentialsFullUri => {
            require(http_url(value).is_some(), "must look like http://host:port/path")
        }
        Key::ContainerCredentialsRelativeUri => require(
            value.starts_with('/') && value.parse::<http::Uri>().is_ok(),
            "must look like /path",
        ),
        Key::Region | Key::DefaultRegion => require(is_name(value), "must look like eu-west-1"),
        _ => Ok(()),
    }
}

/// Reads a URL without keys. The client passes it through two parsers, so both must accept it.
fn http_url(text: &str) -> Option<Url> {
    text.parse::<http::Uri>().ok()?.scheme()?;
    Url::parse(text).ok().filter(|url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().is_none()
            && url.fragment().is_none()
    })
}

fn is_name(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
