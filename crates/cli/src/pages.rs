//! Reads the keys of a range in ascending order, a page at a time.

use std::collections::VecDeque;

use bytes::Bytes;
use raft_kv_client::{Client, Error, Get, KeyValue};

use crate::retry::retry;

/// The first page is short, because the size of the values is not known yet.
const FIRST_PAGE_KEYS: usize = 64;
const PAGE_KEYS_MAX: usize = 32_768;
/// The size that a page should have, in bytes of keys and values.
const PAGE_BYTES: usize = 4 << 20;

/// A cursor over a range.
pub(crate) struct Pages<'a> {
    client: &'a Client,
    /// The keys that were fetched and not yet returned.
    fetched: VecDeque<KeyValue>,
    /// The part of the range that was not fetched, if there is any.
    rest: Option<(Bytes, Bytes)>,
    /// The number of keys in that part, as of the last page.
    rest_keys: usize,
    revision: i64,
    page_keys: usize,
}

impl<'a> Pages<'a> {
    /// Reads a range at a revision. With 0, each page is read at the revision that is current then.
    pub(crate) fn of_cluster(client: &'a Client, range: (Bytes, Bytes), revision: i64) -> Self {
        Pages { rest: Some(range), revision, ..Pages::of_list(client, Vec::new()) }
    }

    /// Returns the keys of a sorted list, and sends no request.
    pub(crate) fn of_list(client: &'a Client, kvs: Vec<KeyValue>) -> Self {
        let (fetched, page_keys) = (kvs.into(), FIRST_PAGE_KEYS);
        Pages { client, fetched, rest: None, rest_keys: 0, revision: 0, page_keys }
    }

    /// Returns the number of keys that are left.
    pub(crate) fn remaining(&self) -> usize {
        self.fetched.len() + self.rest_keys
    }

    /// Returns the next key. After an error, the next call tries again.
    pub(crate) async fn next(&mut self) -> Result<Option<KeyValue>, Error> {
        if self.fetched.is_empty() {
            self.fetch().await?;
        }
        Ok(self.fetched.pop_front())
    }

    /// Skips all keys before `key`, and returns that key if it exists.
    pub(crate) async fn seek(&mut self, key: &Bytes) -> Result<Option<KeyValue>, Error> {
        while self.fetched.pop_front_if(|kv| kv.key < *key).is_some() {}
        if self.fetched.is_empty()
            && let Some((start, _)) = &mut self.rest
        {
            *start = key.clone();
            self.fetch().await?;
        }
        Ok(self.fetched.pop_front_if(|kv| kv.key == *key))
    }

    async fn fetch(&mut self) -> Result<(), Error> {
        let Some((start, end)) = self.rest.clone() else { return Ok(()) };
        let page = retry(|failures| {
            // The cause of a timeout may be values that are much larger than those before them.
            let limit = self.page_keys.unbounded_shr(2 * failures).max(1) as i64;
            let get = Get::range(start.clone(), end.clone());
            self.client.get(get.revision(self.revision).limit(limit))
        });
        let page = page.await?;
        let (keys, bytes) = (page.kvs.len(), page.kvs.iter().map(size).sum::<usize>());
        self.page_keys = (PAGE_BYTES * keys / bytes.max(1)).min(4 * keys).clamp(1, PAGE_KEYS_MAX);
        self.rest_keys = usize::try_from(page.count).unwrap_or(0).saturating_sub(keys);
        let last = page.kvs.last().filter(|_| page.more);
        self.rest = last.map(|last| ([&last.key[..], b"\0"].concat().into(), end));
        self.fetched = page.kvs.into();
        Ok(())
    }
}

/// Returns the bytes of the key and the value.
pub(crate) fn size(kv: &KeyValue) -> usize {
    kv.key.len() + kv.value.len()
}
