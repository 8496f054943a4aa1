//! Turns panics of the S3 client into errors, because it unwraps parts of settings and responses.
//!
//! The client shares no state with the member, so the member's invariants hold after such a panic.

use super::{IS_IN_CLIENT, failure};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use object_store::Result;
use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::OnceLock;
use std::task::Poll;
use std::{io, thread};
use tokio::runtime::{Builder, Handle};

#[cfg(panic = "abort")]
compile_error!("the feature `s3` needs panic = \"unwind\", or a response could end a member");

/// Threads that resolve host names and read token files.
const BLOCKING_THREADS_MAX: usize = 4;

/// Calls the client, and returns its panic as an error.
pub(super) fn catch<T>(call: impl FnOnce() -> T) -> Result<T> {
    let was_in_client = IS_IN_CLIENT.replace(true);
    let outcome = catch_unwind(AssertUnwindSafe(call));
    IS_IN_CLIENT.set(was_in_client);
    outcome.map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref().copied()).unwrap_or("no message");
        failure(format!("the S3 client cannot handle a response, credential or setting: {text}"))
    })
}

/// The runtime for the tasks that the client spawns, such as connections. No other code runs on its
/// threads, so a panic there only ends a task and fails the requests that depend on it.
#[derive(Clone, Copy)]
pub(super) struct ClientRuntime(&'static Handle);

impl ClientRuntime {
    /// Returns the runtime of the process, which the first call starts.
    pub(super) fn shared() -> io::Result<ClientRuntime> {
        static HANDLE: OnceLock<Handle> = OnceLock::new();
        if let Some(handle) = HANDLE.get() {
            return Ok(ClientRuntime(handle));
        }
        // Built on its thread, because dropping a runtime after a failed spawn could panic here.
        let (send, started) = std::sync::mpsc::channel();
        thread::Builder::new().name("s3".to_owned()).spawn(move || {
            IS_IN_CLIENT.set(true);
            let built = Builder::new_current_thread()
                .enable_all()
                .max_blocking_threads(BLOCKING_THREADS_MAX)
                .thread_name("s3-io")
                .on_thread_start(|| IS_IN_CLIENT.set(true))
                .build();
            match built {
                Ok(runtime) => {
                    let _ = send.send(Ok(HANDLE.get_or_init(|| runtime.handle().clone())));
                    runtime.block_on(pending::<()>());
                }
                Err(error) => drop(send.send(Err(error))),
            }
        })?;
        started.recv().map_err(io::Error::other)?.map(ClientRuntime)
    }

    /// Runs a request, which fails if it panics.
    pub(super) async fn run<T>(self, request: impl Future<Output = Result<T>>) -> Result<T> {
        let mut request = pin!(request);
        poll_fn(|context| {
            let _entered = self.0.enter();
            catch(|| request.as_mut().poll(context)).unwrap_or_else(|it| Poll::Ready(Err(it)))
        })
        .await
    }

    /// Wraps a stream, which ends with an error if it panics.
    pub(super) fn stream<T: Send + 'static>(
        self,
        items: BoxStream<'static, Result<T>>,
    ) -> BoxStream<'static, Result<T>> {
        let next = move |items: Option<BoxStream<'static, Result<T>>>| async move {
            let mut items = items?;
            match self.run(async { Ok(items.next().await) }).await {
                Ok(item) => Some((item?, Some(items))),
                Err(panic) => Some((Err(panic), None)),
            }
        };
        stream::unfold(Some(items), next).fuse().boxed()
    }
}
