//! The watchers of each network thread, and how it hears of new changes.
//!
//! The node wakes a thread after it has published a new state, unless nobody watches there, and goes on. Everything else
//! happens on the thread of the connection, without locks, and in steps between which the thread serves others.

use crate::config::Config;
use crate::limits::{
    ANSWER_BYTES_MAX, REQUEST_SLACK_BYTES, WATCH_LONG_BYTES, WATCH_RESPONSE_BYTES,
    WATCH_STALL_TIMEOUT, WATCH_WORK_MAX,
};
use arc_swap::ArcSwap;
use futures_util::task::AtomicWaker;
use proto::etcdserverpb::{WatchRequest, WatchResponse};
use replica::ReadState;
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use watchers::{Hub, Limits, Next, Now, StreamId};

/// Wakes the threads that have watchers.
pub struct WatchingThreads(Box<[AtomicWaker]>);

impl WatchingThreads {
    /// Creates the wakers of so many threads.
    pub fn new(threads: usize) -> Arc<WatchingThreads> {
        Arc::new(WatchingThreads((0..threads).map(|_| AtomicWaker::new()).collect()))
    }

    /// Says that a new state is published. Costs next to nothing where nobody watches.
    pub fn wake(&self) {
        self.0.iter().for_each(AtomicWaker::wake);
    }
}

/// The watchers of this thread.
struct Watching {
    hub: Hub,
    /// The tasks of streams that wait until there is something for them.
    streams: Vec<Option<Waker>>,
    /// The task that looks at new changes.
    task: Option<Waker>,
}

thread_local! {
    static WATCHING: RefCell<Option<Watching>> = const { RefCell::new(None) };
}

fn with<T>(act: impl FnOnce(&mut Watching) -> T) -> T {
    WATCHING.with_borrow_mut(|watching| act(watching.as_mut().expect("this thread has watchers")))
}

/// Lets this thread, the one of this number, have watchers. The tasks that serve them run on the current runtime, which
/// must be of one thread.
pub fn install(
    number: usize,
    threads: Arc<WatchingThreads>,
    published: Arc<ArcSwap<ReadState>>,
    config: &Config,
) {
    let hub = Hub::new(Limits {
        work_max: WATCH_WORK_MAX,
        response_bytes: WATCH_RESPONSE_BYTES,
        response_bytes_max: ANSWER_BYTES_MAX,
        fragment_bytes: config.request_bytes_max + REQUEST_SLACK_BYTES,
        long_bytes: WATCH_LONG_BYTES,
        watchers_bytes_max: config.memory.watchers / threads.0.len(),
    });
    WATCHING.set(Some(Watching { hub, streams: Vec::new(), task: None }));
    tokio::spawn(async move {
        let news = &threads.0[number];
        loop {
            poll_fn(|context| with(|watching| watching.poll_news(news, &published, context))).await;
            while with(|watching| watching.advance(&published)) {
                tokio::task::yield_now().await;
            }
        }
    });
}

impl Watching {
    /// Ready when there are changes to look at, or closed streams to be cleared away.
    fn poll_news(
        &mut self,
        news: &AtomicWaker,
        published: &ArcSwap<ReadState>,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        self.task = Some(context.waker().clone());
        if !self.hub.is_empty() {
            // Before the state is looked at: a later one wakes this task.
            news.register(context.waker());
        }
        if self.hub.has_work(&published.load().view) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Looks at some new changes, and wakes the streams that they are for. Returns whether there is more to do.
    fn advance(&mut self, published: &ArcSwap<ReadState>) -> bool {
        let has_more = self.hub.advance(&published.load().view);
        self.wake_ready();
        has_more
    }

    /// Wakes the streams that have something to do.
    fn wake_ready(&mut self) {
        while let Some(StreamId(stream)) = self.hub.pop_ready() {
            if let Some(task) = self.streams.get_mut(stream as usize).and_then(Option::take) {
                task.wake();
            }
        }
    }

    fn wake_task(&mut self) {
        if let Some(task) = self.task.take() {
            task.wake();
        }
    }
}

/// A stream of watchers on this thread. Dropped, it is closed.
pub struct WatchStream(StreamId);

impl WatchStream {
    /// Opens a stream.
    ///
    /// # Panics
    /// On a thread without [`install`].
    pub fn open() -> WatchStream {
        WatchStream(with(|watching| watching.hub.open()))
    }

    /// Takes a request, as [`Hub::handle`].
    pub fn handle(&self, request: WatchRequest, now: &Now<'_>) -> Option<WatchResponse> {
        with(|watching| {
            let was_empty = watching.hub.is_empty();
            let answer = watching.hub.handle(self.0, request, now);
            watching.wake_ready();
            if was_empty && !watching.hub.is_empty() {
                watching.wake_task();
            }
            answer
        })
    }

    /// Returns what there is to send, as [`Hub::next`].
    pub fn next(&self, now: &Now<'_>, work: &mut usize) -> Next {
        with(|watching| {
            let next = watching.hub.next(self.0, now, work);
            watching.wake_ready();
            next
        })
    }

    /// Waits for something that depends on the stream's client. If that takes long, others wait no longer for a long revision
    /// that this stream has begun to read.
    pub async fn wait_for_client<T>(&self, mut client: Pin<&mut impl Future<Output = T>>) -> T {
        if with(|watching| watching.hub.is_reading_long(self.0)) {
            if let Ok(done) = tokio::time::timeout(WATCH_STALL_TIMEOUT, &mut client).await {
                return done;
            }
            with(|watching| {
                watching.hub.rewind(self.0);
                watching.wake_ready();
            });
        }
        client.await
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
            let at = stream as usize;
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
                // The memory of a task is kept for as long as it could be woken.
                let StreamId(stream) = self.0;
                watching.streams.get_mut(stream as usize).and_then(Option::take);
                watching.hub.close(self.0);
                watching.wake_ready();
                watching.wake_task();
            }
        });
    }
}
