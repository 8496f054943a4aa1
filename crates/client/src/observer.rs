//! Follows the holder of a lock or the leader of an election.

use std::collections::VecDeque;

use bytes::Bytes;
use proto::etcdserverpb::{ResponseHeader, WatchResponse};
use proto::mvccpb::{KeyValue, event::EventType};

use crate::lock::{owner, queue, until_answered};
use crate::{Client, Error, Watch, WatchResponses};

/// Reports the holder of a lock or the leader of an election: the current one, each new value that
/// it sets, and then the next holder. It continues at another endpoint when one fails or loses its
/// leader. A holder that comes and goes between two reads is skipped, as with etcd's Observe.
pub struct Observer {
    client: Client,
    name: Bytes,
    /// Watches the holder's key, or the queue while it is empty. `None` if the holder must be read.
    watch: Option<WatchResponses>,
    /// The holder's key as it was last seen.
    holder: Option<KeyValue>,
    unreported: VecDeque<Owner>,
}

/// The holder of a lock or the leader of an election.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Owner {
    /// The header of the response that reported it.
    pub header: Option<ResponseHeader>,
    /// The key and value of the holder.
    pub kv: KeyValue,
}

impl Observer {
    pub(crate) fn new(client: Client, name: Bytes) -> Observer {
        Observer { client, name, watch: None, holder: None, unreported: VecDeque::new() }
    }

    /// Waits for the next holder or value. It retries while the cluster is unavailable, and fails
    /// only if the cluster refuses a request. This method is cancel safe.
    pub async fn changed(&mut self) -> Result<Owner, Error> {
        loop {
            if let Some(owner) = self.unreported.pop_front() {
                return Ok(owner);
            }
            let Some(watch) = &mut self.watch else {
                self.read_holder().await?;
                continue;
            };
            match watch.response().await {
                Ok(response) => self.on_response(response),
                Err(error) if error.is_outage() => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn read_holder(&mut self) -> Result<(), Error> {
        let mut found = until_answered(|| self.client.get(owner(&self.name))).await?;
        let holder = found.kvs.pop();
        let watch = match &holder {
            Some(kv) => Watch::key(&kv.key),
            None => Watch::prefix(queue(&self.name)).only_puts(),
        };
        self.watch = Some(self.client.watch_responses(watch.after(&found)));
        // A watch that a compaction cancelled may have missed nothing.
        if holder != self.holder {
            self.unreported.extend(holder.clone().map(|kv| Owner { header: found.header, kv }));
            self.holder = holder;
        }
        Ok(())
    }

    fn on_response(&mut self, response: WatchResponse) {
        if response.canceled {
            self.watch = None;
        }
        for event in response.events {
            if self.holder.is_none() || event.r#type() == EventType::Delete {
                self.watch = None;
                return;
            }
            let kv = event.kv.unwrap_or_default();
            self.holder = Some(kv.clone());
            self.unreported.push_back(Owner { header: response.header, kv });
        }
    }
}
