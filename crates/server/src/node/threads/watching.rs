//! The watchers of each network thread, and how it hears of new changes.
//!
//! The node wakes a thread after it has published a new state, unless nobody watches there, and goes on. Everything else
//! happens on the thread of the connection, without locks, and in steps between which the thread serves others.

use crate::base::limits::{
    CHUNKED_RESPONSE_BYTES_MAX, REQUEST_SLACK_BYTES, WATCH_CAUGHT_UP_INTERVAL, WATCH_LONG_BYTES,
    WATCH_RESPONSE_BYTES, WATCH_WORK_MAX,
};
use crate::base::metrics::Metrics;
use crate::node::setup::Setup;
use crate::rpc::call::Origin;
use arc_swap::ArcSwap;
use futures_util::task::AtomicWaker;
use proto::etcdserverpb::{WatchRequest, WatchResponse};
use replica::{ReadState, Watched};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use store::{Span, Unreadable, View};
use tokio::runtime::Handle;
use tokio::time::{Sleep, sleep};
use watchers::{Hub, Limits, Next, Now, StreamId};

/// The node's view of the threads that may have watchers.
pub struct WatchingThreads(Box<[WatchingThread]>);

/// The runtime and the waker of a thread, and the fields of its [`Watched`].
struct WatchingThread {
    runtime: OnceLock<Handle>,
    news: AtomicWaker,
    seen: AtomicI64,
    caught_up: AtomicI64,
}

impl WatchingThreads {
    /// Creates the view of so many threads without watchers.
    pub fn new(threads: usize) -> Arc<WatchingThreads> {
        let Watched { seen, caught_up } = Watched::UNWATCHED;
        let thread = |_| WatchingThread {
            runtime: OnceLock::new(),
            news: AtomicWaker::new(),
            seen: seen.into(),
            caught_up: caught_up.into(),
        };
        Arc::new(WatchingThreads((0..threads).map(thread).collect()))
    }

    /// Returns how far the watchers of all threads have come.
    pub fn watched(&self) -> Watched {
        self.0.iter().fold(Watched::UNWATCHED, |all, thread| Watched {
            seen: all.seen.min(thread.seen.load(Ordering::SeqCst)),
            caught_up: all.caught_up.min(thread.caught_up.load(Ordering::SeqCst)),
        })
    }

    /// Adds the watchers of all threads to a table, each with its client, its keys and its lag.
    pub async fn visit<T: Default + Send + 'static>(
        &self,
        published: &Arc<ArcSwap<ReadState>>,
        mut table: T,
        add: fn(&mut T, &Origin, Span<'_>, i64),
    ) -> T {
        for runtime in self.0.iter().filter_map(|thread| thread.runtime.get()) {
            let published = Arc::clone(published);
            let visit = runtime.spawn(async move {
                let mut position = Some((0, i64::MIN));
                while let Some(from) = position {
                    position = with(|watching| {
                        let add = &mut |origin: &_, span: Span<'_>, lag| {
                            add(&mut table, origin, span, lag)
                        };
                        watching.visit_some(from, &published.load().view, add)
                    });
                    tokio::task::yield_now().await;
                }
                table
            });
            // It fails only while the member stops.
            table = visit.await.unwrap_or_default();
        }
        table
    }

    /// Says that a new state is published. Costs next to nothing where nobody watches.
    pub fn wake(&self) {
        self.0.iter().for_each(|thread| thread.news.wake());
    }
}

/// The watchers of this thread.
struct Watching {
    hub: Hub,
    /// The tasks of streams that wait until there is something for them.
    streams: Vec<Option<Waker>>,
    /// The client of each stream that is not internal.
    origins: BTreeMap<usize, Arc<Origin>>,
    /// The task that looks at new changes.
    task: Option<Waker>,
    /// All threads, and the number of this one.
    threads: (Arc<WatchingThreads>, usize),
    /// The number of watchers as the metrics have it.
    counted: usize,
    metrics: Arc<Metrics>,
}

thread_local! {
    static WATCHING: RefCell<Option<Watching>> = const { RefCell::new(None) };
}

fn with<T>(act: impl FnOnce(&mut Watching) -> T) -> T {
    WATCHING.with_borrow_mut(|watching| act(watching.as_mut().expect("this thread has watchers")))
}

/// Drops this thread's watchers. Its runtime must have ended.
pub fn uninstall() {
    drop(WATCHING.take());
}

/// Lets this thread, the one of this number, have watchers. The tasks that serve them run on the current runtime, which
/// must be of one thread.
pub fn install(
    number: usize,
    threads: Arc<WatchingThreads>,
    published: Arc<ArcSwap<ReadState>>,
    Setup { config, metrics, .. }: &Setup,
) {
    let hub = Hub::new(Limits {
        work_max: WATCH_WORK_MAX,
        response_bytes: WATCH_RESPONSE_BYTES,
        response_bytes_max: CHUNKED_RESPONSE_BYTES_MAX,
        fragment_bytes: config.request_bytes_max + REQUEST_SLACK_BYTES,
        long_bytes: WATCH_LONG_BYTES,
    });
    let _ = threads.0[number].runtime.set(Handle::current());
    WATCHING.set(Some(Watching {
        hub,
        streams: Vec::new(),
        origins: BTreeMap::new(),
        task: None,
        threads: (threads, number),
        counted: 0,
        metrics: Arc::clone(metrics),
    }));
    tasks::spawn(async move {
        let mut retry = None;
        loop {
            poll_fn(|context| with(|it| it.poll_news(&published, &mut retry, context))).await;
            while with(|watching| watching.advance(&published)) {
                tokio::task::yield_now().await;
            }
        }
    });
}

impl Watching {
    /// Ready when there are changes to look at, or closed streams to be cleared away. `retry` is the
    /// timer that runs while watchers keep a sweep waiting.
    fn poll_news(
        &mut self,
        published: &ArcSwap<ReadState>,
        retry: &mut Option<Pin<Box<Sleep>>>,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        self.task = Some(context.waker().clone());
        if !self.hub.has_streams() {
            self.report(Watched::UNWATCHED);
            return Poll::Pending;
        }
        // Before the state is looked at: a later one wakes this task.
        self.thread().news.register(context.waker());
        let view = &published.load().view;
        while retry.as_mut().is_none_or(|timer| timer.as_mut().poll(context).is_ready()) {
            let caught_up = self.hub.caught_up(view);
            self.thread().caught_up.store(caught_up, Ordering::SeqCst);
            *retry =
                (caught_up < view.compacted()).then(|| Box::pin(sleep(WATCH_CAUGHT_UP_INTERVAL)));
            if retry.is_none() {
                break;
            }
        }
        self.thread().seen.store(self.hub.seen(view), Ordering::SeqCst);
        if self.hub.has_work(view) { Poll::Ready(()) } else { Poll::Pending }
    }

    fn thread(&self) -> &WatchingThread {
        &self.threads.0.0[self.threads.1]
    }

    fn report(&self, Watched { seen, caught_up }: Watched) {
        self.thread().seen.store(seen, Ordering::SeqCst);
        self.thread().caught_up.store(caught_up, Ordering::SeqCst);
    }

    /// Looks at some new changes, and wakes the streams that they are for. Returns whether there is more to do.
    fn advance(&mut self, published: &ArcSwap<ReadState>) -> bool {
        let view = &published.load().view;
        let has_more = self.hub.advance(view);
        if has_more {
            // The task may not get back to `poll_news` for long.
            self.thread().seen.store(self.hub.seen(view), Ordering::SeqCst);
        }
        self.wake_ready();
        has_more
    }

    /// Wakes the streams that have something to do, and updates the metrics. Follows each change of
    /// the hub.
    fn wake_ready(&mut self) {
        let (count, _) = self.hub.size();
        if count != self.counted {
            self.metrics.clients.watchers.add(count as i64 - self.counted as i64);
            self.counted = count;
        }
        while let Some(StreamId(stream)) = self.hub.pop_ready() {
            if let Some(task) = self.streams.get_mut(stream).and_then(Option::take) {
                task.wake();
            }
        }
    }

    /// Visits some watchers, from a stream and a watcher's id on. Returns the next of these.
    fn visit_some(
        &self,
        from: (usize, i64),
        view: &View,
        visit: &mut dyn FnMut(&Origin, Span<'_>, i64),
    ) -> Option<(usize, i64)> {
        let mut watchers = self.origins.range(from.0..).flat_map(|(stream, origin)| {
            let first = if *stream == from.0 { from.1 } else { i64::MIN };
            self.hub
                .spans(StreamId(*stream), first, view)
                .map(move |(id, span, lag)| ((*stream, id), origin, span, lag))
        });
        for (_, origin, span, lag) in watchers.by_ref().take(WATCH_WORK_MAX) {
            visit(origin, span, lag);
        }
        watchers.next().map(|(position, ..)| position)
    }

    fn wake_task(&mut self) {
        if let Some(task) = self.task.take() {
            task.wake();
        }
    }
}

/// A stream of watchers on this thread. Dropped, it is closed. It counts its watchers' bytes.
pub struct WatchStream(StreamId, AtomicUsize);

impl WatchStream {
    /// Opens a stream, for a client or for the member itself.
    ///
    /// # Panics
    /// On a thread without [`install`].
    pub fn open(origin: Option<Arc<Origin>>) -> WatchStream {
        with(|watching| {
            if !watching.hub.has_streams() {
                // Before any view is loaded, so that no sweep passes the first watcher's start.
                watching.report(Watched { seen: -1, caught_up: -1 });
                watching.wake_task();
            }
            watching.metrics.clients.watch_streams.inc();
            let stream = watching.hub.open();
            watching.origins.extend(origin.map(|origin| (stream.0, origin)));
            WatchStream(stream, AtomicUsize::new(0))
        })
    }

    /// Returns the memory of the stream's watchers.
    pub fn bytes(&self) -> usize {
        self.1.load(Ordering::Relaxed)
    }

    /// Runs an action that may add or remove watchers of this stream.
    fn change<T>(&self, act: impl FnOnce(&mut Watching) -> T) -> T {
        with(|watching| {
            let (_, before) = watching.hub.size();
            let result = act(watching);
            let bytes = (self.bytes() + watching.hub.size().1).saturating_sub(before);
            self.1.store(bytes, Ordering::Relaxed);
            result
        })
    }

    /// Sizes the responses that follow on this thread, and the revisions that are sent in chunks.
    pub fn set_sizes(&self, response_bytes: usize, chunk_bytes: usize) {
        let long_bytes = WATCH_LONG_BYTES / WATCH_RESPONSE_BYTES * chunk_bytes;
        with(|watching| watching.hub.set_response_bytes(response_bytes, long_bytes));
    }

    /// Takes a request, as [`Hub::handle`].
    pub fn handle(&self, request: WatchRequest, now: &Now<'_>) -> Option<WatchResponse> {
        self.change(|watching| {
            let was_empty = watching.hub.is_empty();
            let response = watching.hub.handle(self.0, request, now);
            watching.wake_ready();
            if was_empty && !watching.hub.is_empty() {
                watching.wake_task();
            }
            response
        })
    }

    /// Returns what there is to send, as [`Hub::next`].
    pub fn next(&self, now: &Now<'_>, work: &mut usize) -> Next {
        self.change(|watching| {
            let next = watching.hub.next(self.0, now, work);
            watching.wake_ready();
            next
        })
    }

    /// Cancels a watcher, as [`Hub::cancel_unsendable`].
    pub fn cancel_unsendable(
        &self,
        why: (i64, Option<Unreadable>),
        now: &Now<'_>,
    ) -> Option<WatchResponse> {
        self.change(|watching| watching.hub.cancel_unsendable(self.0, why, now))
    }

    /// Checks the keys of all watchers, as [`Hub::all_spans`].
    pub fn all_spans(&self, holds: impl Fn(Span<'_>) -> bool) -> bool {
        with(|watching| watching.hub.all_spans(self.0, holds))
    }

    /// Tells quiet watchers of their progress, as [`Hub::notify_progress`].
    pub fn notify_progress(&self) {
        with(|watching| watching.hub.notify_progress(self.0));
    }

    /// Ready when [`WatchStream::next`] may have something.
    pub fn poll_ready(&self, context: &mut Context<'_>) -> Poll<()> {
        let StreamId(stream) = self.0;
        with(|watching| {
            if !watching.hub.is_waiting(self.0) {
                return Poll::Ready(());
            }
            let at = stream;
            if watching.streams.len() <= at {
                watching.streams.resize(at + 1, None);
            }
            watching.streams[at] = Some(context.waker().clone());
            Poll::Pending
        })
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        // While the thread ends, its watchers may be gone.
        let _ = WATCHING.try_with(|watching| {
            if let Ok(mut watching) = watching.try_borrow_mut()
                && let Some(watching) = watching.as_mut()
            {
                watching.metrics.clients.watch_streams.dec();
                // The memory of a task is kept for as long as it could be woken.
                let StreamId(stream) = self.0;
                watching.streams.get_mut(stream).and_then(Option::take);
                watching.origins.remove(&stream);
                watching.hub.close(self.0);
                watching.wake_ready();
                watching.wake_task();
            }
        });
    }
}

/// Makes a long response unsendable if it exceeds `bytes`. No stream may be open.
#[cfg(test)]
pub fn limit_long_responses(bytes: usize) {
    let hub = Hub::new(Limits {
        work_max: WATCH_WORK_MAX,
        response_bytes: bytes,
        response_bytes_max: bytes,
        fragment_bytes: bytes,
        long_bytes: bytes,
    });
    with(|watching| watching.hub = hub);
}
