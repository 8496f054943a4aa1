//! Puts one key when it is asked to, on a thread of its own: what its watchers do must not delay it.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use proto::etcdserverpb::PutRequest;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::connection::Connection;
use crate::error::{Context, Error, Result};
use crate::site::block_on;

/// The key that is put.
pub const KEY: &str = "steady";
/// Time between two puts of a series.
pub const PUT_INTERVAL: Duration = Duration::from_millis(50);

/// A thread that puts. It ends when the value is dropped.
pub struct Putter {
    orders: Sender<()>,
    answers: UnboundedReceiver<Result<f64>>,
}

impl Putter {
    pub fn start(endpoint: &str) -> Result<Putter> {
        let (orders, taken) = channel();
        let (told, answers) = unbounded_channel();
        let endpoint = endpoint.to_owned();
        let put = move || {
            if let Err(error) = block_on(put_each(&endpoint, &taken, &told)) {
                let _ = told.send(Err(error));
            }
        };
        std::thread::Builder::new().name("putter".to_owned()).spawn(put).context("no thread")?;
        Ok(Putter { orders, answers })
    }

    /// Puts once. Returns the microseconds until the answer.
    pub async fn put(&mut self) -> Result<f64> {
        let ended = || Error("the putter ended".to_owned());
        self.orders.send(()).map_err(|_| ended())?;
        self.answers.recv().await.ok_or_else(ended)?
    }

    /// Puts at a steady pace. Returns the microseconds until each answer.
    pub async fn put_steadily(&mut self, puts: u64) -> Result<Vec<f64>> {
        let mut times = Vec::new();
        for _ in 0..puts {
            times.push(self.put().await?);
            tokio::time::sleep(PUT_INTERVAL).await;
        }
        Ok(times)
    }
}

async fn put_each(
    endpoint: &str,
    orders: &Receiver<()>,
    answers: &UnboundedSender<Result<f64>>,
) -> Result {
    let mut connection = Connection::open(endpoint).await?;
    // The thread has nothing else to do than to wait here.
    while orders.recv().is_ok() {
        let value = vec![b'v'; 256].into();
        let put = PutRequest { key: KEY.into(), value, ..PutRequest::default() };
        let start = Instant::now();
        connection.ask("KV/Put", [put], 1).await?;
        let _ = answers.send(Ok(start.elapsed().as_secs_f64() * 1e6));
    }
    Ok(())
}
