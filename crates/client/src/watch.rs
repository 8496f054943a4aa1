use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse};
use proto::mvccpb::{self, KeyValue, event::EventType};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::sleep;
use tokio_stream::Stream;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::namespace::Namespace;
use crate::request::start_or_first;
use crate::{Client, Error, Get, ToBytes};

/// Pause before a watch that broke is opened again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A watch of one key or a range of keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Watch {
    request: WatchCreateRequest,
    tells_progress: bool,
}

impl Watch {
    /// Watches one key.
    pub fn key(key: impl ToBytes) -> Watch {
        Watch::of(Get::key(key))
    }

    /// Watches the keys from `start` up to, but not including, `end`.
    pub fn range(start: impl ToBytes, end: impl ToBytes) -> Watch {
        Watch::of(Get::range(start, end))
    }

    /// Watches the keys that begin with `prefix`. An empty prefix matches all keys.
    pub fn prefix(prefix: impl ToBytes) -> Watch {
        Watch::of(Get::prefix(prefix))
    }

    /// Watches all keys greater than or equal to `start`.
    pub fn from_key(start: impl ToBytes) -> Watch {
        Watch::of(Get::from_key(start))
    }

    /// Starts at `revision` (inclusive) instead of at the next change.
    pub fn start_revision(mut self, revision: i64) -> Watch {
        self.request.start_revision = revision;
        self
    }

    /// Starts at the revision after `read`, so that no change is missed between the two.
    pub fn after(self, read: &RangeResponse) -> Watch {
        self.start_revision(read.header.map_or(0, |header| header.revision) + 1)
    }

    /// Includes the previous key-value pair in each event.
    pub fn prev_kv(mut self) -> Watch {
        self.request.prev_kv = true;
        self
    }

    /// Filters out deletions.
    pub fn only_puts(self) -> Watch {
        self.without(FilterType::Nodelete)
    }

    /// Filters out puts.
    pub fn only_deletes(self) -> Watch {
        self.without(FilterType::Noput)
    }

    /// Delivers periodic progress notifications, as [`Changes`] without events. The server's
    /// `--watch-progress-notify-interval` sets their frequency.
    pub fn progress_notify(mut self) -> Watch {
        self.tells_progress = true;
        self
    }

    fn of(get: Get) -> Watch {
        // A server reads the empty key as the first one of all, which lies outside of any namespace.
        let (key, range_end) = (start_or_first(get.request.key), get.request.range_end);
        // Progress keeps the revision from which a watch of quiet keys resumes ahead of compactions.
        let request =
            WatchCreateRequest { key, range_end, progress_notify: true, ..Default::default() };
        Watch { request, tells_progress: false }
    }

    fn without(mut self, filter: FilterType) -> Watch {
        self.request.filters = vec![filter.into()];
        self
    }
}

impl<K: ToBytes> From<K> for Watch {
    fn from(key: K) -> Watch {
        Watch::key(key)
    }
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A key was written.
    Put {
        /// The key with its new value.
        kv: KeyValue,
        /// The previous key-value pair, if there was one and [`Watch::prev_kv`] was set.
        prev_kv: Option<KeyValue>,
    },
    /// A key was deleted, explicitly or because its lease expired or was revoked.
    Delete {
        /// The key.
        key: Bytes,
        /// The revision of the deletion.
        revision: i64,
        /// The deleted key-value pair, if [`Watch::prev_kv`] was set.
        prev_kv: Option<KeyValue>,
    },
}

impl Event {
    /// Returns the key that changed.
    pub fn key(&self) -> &Bytes {
        match self {
            Event::Put { kv, .. } => &kv.key,
            Event::Delete { key, .. } => key,
        }
    }

    /// Returns the revision of the change.
    pub fn revision(&self) -> i64 {
        match self {
            Event::Put { kv, .. } => kv.mod_revision,
            Event::Delete { revision, .. } => *revision,
        }
    }

    fn new(event: mvccpb::Event, namespace: &Namespace) -> Event {
        let is_delete = event.r#type() == EventType::Delete;
        let (mut kv, mut prev_kv) = (event.kv.unwrap_or_default(), event.prev_kv);
        namespace.leave([&mut kv].into_iter().chain(&mut prev_kv));
        if is_delete {
            return Event::Delete { key: kv.key, revision: kv.mod_revision, prev_kv };
        }
        Event::Put { kv, prev_kv }
    }
}

/// A batch of changes to the watched keys.
#[derive(Clone, Debug, PartialEq)]
pub struct Changes {
    /// The revision up to which all changes have been delivered. A watch that starts at the next
    /// revision neither misses nor repeats an event.
    pub revision: i64,
    /// The events in revision order. The events of one revision are never split across batches.
    /// Empty only with [`Watch::progress_notify`].
    pub events: Vec<Event>,
}

/// A stream of the changes that a [`Watch`] selects, delivered exactly once and in order, across
/// endpoint failures and leader changes.
///
/// When an endpoint fails, the watch resumes at another one, after the last delivered revision. It
/// retries indefinitely, and ends only on a permanent error.
///
/// The stream buffers at most one HTTP/2 stream window (2 MiB) ahead of its consumer. Dropping it
/// cancels the watch on the server.
pub struct WatchStream {
    client: Client,
    /// Creates the watch anew, from the next revision that is needed.
    request: WatchCreateRequest,
    tells_progress: bool,
    state: State,
}

#[expect(clippy::large_enum_variant, reason = "it is open nearly always")]
enum State {
    /// A watch, with the index of its endpoint.
    Open(usize, Open),
    Opening(Opening),
    Ended,
}

type Opening = Pin<Box<dyn Future<Output = Result<(usize, Open), Error>> + Send>>;

/// A watch at one endpoint.
struct Open {
    responses: Streaming<WatchResponse>,
    /// The revision at which it was created.
    revision: i64,
    /// Keeps the requests from ending. Once this is dropped, and the responses are, the server is told.
    _requests: UnboundedSender<WatchRequest>,
}

impl WatchStream {
    pub(crate) async fn new(client: Client, watch: Watch) -> Result<WatchStream, Error> {
        let Watch { mut request, tells_progress } = watch;
        client.namespace.enter(&mut request.key, &mut request.range_end);
        let (endpoint, open) = open(client.clone(), request.clone()).await?;
        if request.start_revision == 0 {
            // "Now" is when it was created, also if it breaks before the first change.
            request.start_revision = open.revision + 1;
        }
        Ok(WatchStream { client, request, tells_progress, state: State::Open(endpoint, open) })
    }

    /// Waits for the next batch of changes. An error ends the watch. This method is cancel safe.
    pub async fn changes(&mut self) -> Result<Changes, Error> {
        let ended = || Error::Refused {
            code: Code::Cancelled,
            message: "the watch has already ended".into(),
        };
        let next = poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await;
        next.unwrap_or_else(|| Err(ended()))
    }

    /// Returns the revision up to which all changes have been delivered. Initially this is the
    /// revision before the start revision.
    pub fn revision(&self) -> i64 {
        self.request.start_revision - 1
    }

    /// Takes a response; returns what the consumer has to know of it.
    fn on_response(&mut self, response: WatchResponse) -> Result<Option<Changes>, Error> {
        if response.compact_revision != 0 {
            return Err(Error::Compacted { revision: response.compact_revision });
        }
        if response.canceled {
            let message = response.cancel_reason;
            return Err(Error::Refused { code: Code::Cancelled, message });
        }
        let events = response.events.into_iter();
        let mut events: Vec<Event> =
            events.map(|event| Event::new(event, &self.client.namespace)).collect();
        // Behind changes, more may follow up to the revision in the header.
        let revision = match events.last() {
            Some(event) => event.revision(),
            None => response.header.map_or(0, |header| header.revision),
        };
        // A change just before the revision of the watch's creation can be told, too.
        events.retain(|event| event.revision() >= self.request.start_revision);
        self.request.start_revision = self.request.start_revision.max(revision + 1);
        let is_news = !events.is_empty() || self.tells_progress;
        Ok(is_news.then_some(Changes { revision, events }))
    }
}

impl Stream for WatchStream {
    type Item = Result<Changes, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let error = loop {
            match &mut this.state {
                State::Open(endpoint, open) => {
                    match ready!(Pin::new(&mut open.responses).poll_next(context)) {
                        Some(Ok(response)) => match this.on_response(response) {
                            Ok(Some(changes)) => return Poll::Ready(Some(Ok(changes))),
                            Ok(None) => {}
                            Err(error) => break error,
                        },
                        Some(Err(_)) | None => {
                            this.client.endpoints.move_on_from(*endpoint);
                            this.state = State::reopening(&this.client, &this.request);
                        }
                    }
                }
                State::Opening(opening) => match ready!(opening.as_mut().poll(context)) {
                    Ok((endpoint, open)) => this.state = State::Open(endpoint, open),
                    Err(error) if error.is_transient() => {
                        this.state = State::reopening(&this.client, &this.request);
                    }
                    Err(error) => break error,
                },
                State::Ended => return Poll::Ready(None),
            }
        };
        this.state = State::Ended;
        Poll::Ready(Some(Err(error)))
    }
}

impl State {
    fn reopening(client: &Client, request: &WatchCreateRequest) -> State {
        let opening = open(client.clone(), request.clone());
        State::Opening(Box::pin(async {
            sleep(RETRY_PAUSE).await;
            opening.await
        }))
    }
}

/// Creates a watch at the first endpoint that answers, and returns its index, too.
async fn open(client: Client, request: WatchCreateRequest) -> Result<(usize, Open), Error> {
    // The deadline of the call is that of its first answer: what follows has none.
    let rpc = |channel, request: Request<_>| create(channel, request.into_inner());
    client.endpoints.open(request, rpc).await
}

/// Creates a watch at one endpoint.
async fn create(channel: Channel, request: WatchCreateRequest) -> Result<Response<Open>, Status> {
    let (sender, requests) = unbounded_channel();
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) };
    sender.send(create).expect("the receiver is there");
    let mut requests = Request::new(UnboundedReceiverStream::new(requests));
    // A member without a leader ends the watch then, and does not just fall silent.
    requests.metadata_mut().insert("hasleader", "true".parse().expect("it is ASCII"));
    let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
    let mut responses = client.watch(requests).await?.into_inner();
    let created = responses.message().await?;
    let created =
        created.ok_or_else(|| Status::unavailable("the server closed the watch stream"))?;
    if created.canceled {
        return Err(Status::invalid_argument(created.cancel_reason));
    }
    let revision = created.header.map_or(0, |header| header.revision);
    Ok(Response::new(Open { responses, revision, _requests: sender }))
}
