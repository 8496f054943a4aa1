//! Bounds and filters the responses of stores and credentials endpoints for the S3 client.

use async_trait::async_trait;
use futures_util::TryStreamExt as _;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService, ReqwestConnector,
};
use object_store::path::Path;

/// Maximum length of a response other than an object. A page of a listing has about 400 KiB.
const BODY_BYTES_MAX: usize = 8 << 20;
/// Maximum number of XML tags in a response, because the parser buffers 100 bytes for `<a/>`.
const TAGS_MAX: usize = 250_000;
/// The length at which the body of an error response is cut.
const ERROR_BYTES_MAX: usize = 16 << 10;
/// Maximum length of a key in S3.
const KEY_BYTES_MAX: usize = 1024;

/// Marks the request for an object, whose body the caller streams and bounds.
#[derive(Clone)]
pub(super) struct Download;

/// The source of HTTP clients whose responses are bounded.
#[derive(Clone, Debug)]
pub(super) enum Connector {
    New,
    /// Shares the connections of a client that `New` has made.
    Existing(HttpClient),
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(match self {
            Connector::New => HttpClient::new(Bounded(ReqwestConnector {}.connect(options)?)),
            Connector::Existing(client) => client.clone(),
        })
    }
}

#[derive(Debug)]
struct Bounded(HttpClient);

#[async_trait]
impl HttpService for Bounded {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_download = request.extensions().get::<Download>().is_some();
        let is_listing = request.uri().query().is_some_and(|it| it.contains("list-type=2"));
        let (head, body) = self.0.execute(request).await?.into_parts();
        if !head.status.is_success() {
            // The status decides about retries, so a broken body must not replace it.
            let text = read_start(body, ERROR_BYTES_MAX).await.unwrap_or_default();
            return Ok(HttpResponse::from_parts(head, text.into()));
        }
        if is_download {
            return Ok(HttpResponse::from_parts(head, body));
        }
        let mut text = read_start(body, BODY_BYTES_MAX + 1).await?;
        if text.len() > BODY_BYTES_MAX || text.matches('<').count() > TAGS_MAX {
            let why = "the response is too large; check the endpoint";
            return Err(HttpError::new_boxed(HttpErrorKind::Decode, why.into()));
        }
        if is_listing {
            text = without_foreign(&text, "Contents", "Key");
            text = without_foreign(&text, "CommonPrefixes", "Prefix");
        }
        Ok(HttpResponse::from_parts(head, text.into()))
    }
}

/// Reads a body up to a length. The client itself would allocate any announced length at once.
async fn read_start(body: HttpResponseBody, bytes_max: usize) -> Result<String, HttpError> {
    let (mut parts, mut start) = (body.bytes_stream(), Vec::new());
    while start.len() < bytes_max
        && let Some(part) = parts.try_next().await?
    {
        start.extend_from_slice(&part[..part.len().min(bytes_max - start.len())]);
    }
    Ok(String::from_utf8_lossy(&start).into_owned())
}

/// Removes each `element` of a listing whose `field` is no valid [`Path`], such as `a//b`. No archive
/// has such a name, and the client would reject the whole page.
fn without_foreign(listing: &str, element: &str, field: &str) -> String {
    let tags = |name| (format!("<{name}>"), format!("</{name}>"));
    let ((open, close), (open_field, close_field)) = (tags(element), tags(field));
    let start_of_foreign = |piece: &str| {
        let start = piece.strip_suffix(&close)?.find(&open)?;
        let name = piece[start..].split_once(&open_field)?.1.split_once(&close_field)?.0;
        let is_valid = quick_xml::escape::unescape(name)
            .is_ok_and(|name| name.len() <= KEY_BYTES_MAX && Path::parse(name).is_ok());
        (!is_valid).then_some(start)
    };
    let pieces = listing.split_inclusive(&close);
    pieces.map(|piece| &piece[..start_of_foreign(piece).unwrap_or(piece.len())]).collect()
}
