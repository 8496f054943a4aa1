//! Reads the keys of a range in ascending order, a page at a time.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use tokio::time::{Instant, sleep};

use crate::{Client, Code, Error, Get, KeyValue, ToBytes};

/// The first page is short, because the size of the values is not known yet.
const FIRST_PAGE_KEYS: usize = 64;
const PAGE_KEYS_MAX: usize = 32_768;
/// The size that a page should have, in bytes of keys and values.
const PAGE_BYTES: usize = 4 << 20;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A cursor over a range, from [`Client::pages`]. It holds one page at a time.
///
/// A page aims at 4 MiB by the sizes in the one before, so it is larger where the values suddenly grow.
///
/// All pages are read at one revision: that of the [`Get`], or else that of the first page. If it
/// is compacted meanwhile, the next page fails with an error that [`Error::is_compacted`].
#[non_exhaustive]
pub struct Pages {
    client: Client,
    /// The request for the part of the range that was not fetched, if there is any.
    rest: Option<RangeRequest>,
    /// The number of keys in that part, as of the last page.
    rest_keys: usize,
    /// The keys that were fetched and not yet returned.
    fetched: VecDeque<KeyValue>,
    revision: i64,
    pins_revision: bool,
    page_keys: usize,
    retry_time: Duration,
}

impl Client {
    /// Reads a range that may be too large for one response. See [`Pages`].
    ///
    /// The keys come in ascending order, whatever [`Get::sort`] says. [`Get::limit`] bounds the
    /// keys of each page, not their total.
    pub fn pages(&self, get: Get) -> Pages {
        let mut request = RangeRequest { sort_order: 0, sort_target: 0, ..get.request };
        if request.range_end.is_empty() {
            // `seek` moves the start, which must not select another key.
            request.range_end = successor(&request.key);
        }
        Pages {
            client: self.clone(),
            revision: request.revision.max(0),
            rest: Some(request),
            rest_keys: 0,
            fetched: VecDeque::new(),
            pins_revision: true,
            page_keys: FIRST_PAGE_KEYS,
            retry_time: Duration::ZERO,
        }
    }
}

impl Pages {
    /// Reads each page at the revision that is current then, unless the [`Get`] names one. No
    /// compaction can interrupt the reading, but the keys are not from one state of the store.
    pub fn unpinned(mut self) -> Pages {
        self.pins_revision = false;
        self
    }

    /// Retries each page for this long while its error [`Error::is_transient`].
    pub fn retry_for(mut self, time: Duration) -> Pages {
        self.retry_time = time;
        self
    }

    /// Returns the revision of the keys. Unless the [`Get`] names one, it is 0 before the first
    /// page, and stays 0 with [`Pages::unpinned`].
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the number of keys that are left, as the last page reported it.
    pub fn remaining(&self) -> usize {
        self.fetched.len() + self.rest_keys
    }

    /// Returns the next key, or `None` after the last one. After an error, the next call retries.
    /// This method is cancel safe.
    pub async fn next(&mut self) -> Result<Option<KeyValue>, Error> {
        if self.fetched.is_empty() {
            self.fetch().await?;
        }
        Ok(self.fetched.pop_front())
    }

    /// Skips all keys before `key`, and returns that key if it is the next one.
    pub async fn seek(&mut self, key: impl ToBytes) -> Result<Option<KeyValue>, Error> {
        let key = key.into_bytes();
        self.fetched.drain(..self.fetched.partition_point(|kv| kv.key < key));
        if self.fetched.is_empty()
            && let Some(rest) = self.rest.as_mut().filter(|rest| rest.key <= key)
        {
            rest.key = key.clone();
            self.fetch().await?;
        }
        let is_next = self.fetched.front().is_some_and(|kv| kv.key == key);
        Ok(if is_next { self.fetched.pop_front() } else { None })
    }

    async fn fetch(&mut self) -> Result<(), Error> {
        let Some(rest) = self.rest.clone() else { return Ok(()) };
        let page = self.read(&rest).await?;
        if self.pins_revision && self.revision == 0 {
            self.revision = page.header.map_or(0, |header| header.revision);
        }
        let keys = page.kvs.len();
        let bytes: usize = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
        let fitting = PAGE_BYTES / bytes.div_ceil(keys.max(1)).max(1);
        self.page_keys = fitting.min(4 * keys).clamp(1, PAGE_KEYS_MAX);
        self.rest_keys = usize::try_from(page.count).unwrap_or(0).saturating_sub(keys);
        let last = page.kvs.last().filter(|_| page.more);
        self.rest = last.map(|last| RangeRequest { key: successor(&last.key), ..rest });
        self.fetched = page.kvs.into();
        Ok(())
    }

    async fn read(&mut self, rest: &RangeRequest) -> Result<RangeResponse, Error> {
        let start = Instant::now();
        loop {
            let keys_max = if rest.limit > 0 { rest.limit } else { i64::MAX };
            let get = Get { request: rest.clone() }.limit(keys_max.min(self.page_keys as i64));
            let error = match self.client.get(get.revision(self.revision)).await {
                Err(error)
                    if error.code() == Code::ResourceExhausted
                        && !error.is_transient()
                        && self.page_keys > 1 =>
                {
                    // The response is too large.
                    self.page_keys = self.page_keys.div_ceil(4);
                    continue;
                }
                Err(error) if error.is_transient() => error,
                result => return result,
            };
            // The cause of a timeout may be values that are much larger than those before them.
            self.page_keys = (self.page_keys / 4).max(1);
            if start.elapsed() >= self.retry_time {
                return Err(error);
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

impl fmt::Debug for Pages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pages")
            .field("revision", &self.revision)
            .field("remaining", &self.remaining())
            .finish_non_exhaustive()
    }
}

/// Returns the smallest key that is greater than `key`.
fn successor(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}
