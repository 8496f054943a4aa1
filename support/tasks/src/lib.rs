//! Starts and joins tasks and threads without compiling their machinery for each caller.
//!
//! `tokio::spawn` and its relatives compile dozens of functions for every type of future or closure.
//! The functions here erase that type first, which costs an allocation. Code that runs for each put
//! or get calls Tokio directly.

use std::any::Any;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::{io, thread};
use tokio::runtime::{Handle, Runtime};
use tokio::task::{JoinError, JoinHandle};

/// Starts a task on the current runtime.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(Box::pin(task) as Task)
}

/// Starts a task on this runtime.
pub fn spawn_on(
    runtime: &Handle,
    task: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    runtime.spawn(Box::pin(task) as Task)
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Starts `work` at once on a thread of the current runtime that may block.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send + 'static {
    type Work = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;
    let work: Work = Box::new(|| Box::new(work()));
    let result = tokio::task::spawn_blocking(work);
    async { Ok(*result.await?.downcast().expect("the work returns this type")) }
}

/// Starts a thread with this name.
///
/// # Errors
/// When the system refuses another thread.
pub fn spawn_thread(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<thread::JoinHandle<()>> {
    thread::Builder::new().name(name.to_owned()).spawn(Box::new(work) as Box<dyn FnOnce() + Send>)
}

/// Runs the runtime on this thread until the future completes.
pub fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    let (future, mut output) = (Box::pin(future), None);
    runtime
        .block_on(pin!(async { output = Some(future.await) }) as Pin<&mut dyn Future<Output = ()>>);
    output.expect("the future has completed")
}

/// Runs futures concurrently, and returns their outputs in order. Each wake-up polls all that are
/// pending, so this is for short lists, such as one of members or URLs.
pub fn join_few<F: Future, I: IntoIterator<Item = F>>(
    futures: I,
) -> impl Future<Output = Vec<F::Output>> + use<F, I> {
    let mut slots = Vec::new();
    for future in futures {
        slots.push((Box::pin(future), None));
    }
    poll_fn(move |context| {
        let mut is_pending = false;
        for (future, output) in &mut slots {
            if output.is_none() {
                match future.as_mut().poll(context) {
                    Poll::Ready(ready) => *output = Some(ready),
                    Poll::Pending => is_pending = true,
                }
            }
        }
        if is_pending {
            return Poll::Pending;
        }
        Poll::Ready(slots.iter_mut().filter_map(|(_, output)| output.take()).collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::watch;

    fn runtime() -> Runtime {
        tokio::runtime::Builder::new_current_thread().build().unwrap()
    }

    #[test]
    fn joined_outputs_keep_their_order_when_futures_complete_in_reverse() {
        let turn = watch::Sender::new(3);
        let in_turn = async |number| {
            turn.subscribe().wait_for(|turn| *turn == number).await.unwrap();
            turn.send_replace(number - 1);
            number
        };
        assert_eq!(block_on(&runtime(), join_few([1, 2, 3].map(&in_turn))), [1, 2, 3]);
    }

    #[test]
    fn blocking_work_starts_before_its_result_is_awaited() {
        let (start, started) = std::sync::mpsc::channel();
        let result = block_on(&runtime(), async {
            let result = spawn_blocking(move || start.send(()).map(|()| "done"));
            started.recv().unwrap();
            result.await
        });
        assert_eq!(result.unwrap(), Ok("done"));
    }
}
