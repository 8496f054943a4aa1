//! Raft-KV's own calls for browsing keys. etcd implements none of them.
//!
//! Each reads one page. For the next one, repeat the request with `start` set to the response's
//! `next`, until that is empty.

use proto::keys::{
    FindRequest, FindResponse, HistoryRequest, HistoryResponse, ListRequest, ListResponse,
    UsageRequest, UsageResponse,
};

use crate::endpoints::Repeat;
use crate::{Bytes, Client, Error};

impl Client {
    /// Reads a page of the keys and folders directly below a prefix.
    pub async fn list(&self, mut request: ListRequest) -> Result<ListResponse, Error> {
        [request.prefix, request.start] =
            [&request.prefix, &request.start].map(|name| self.namespace.full(name));
        let mut page: ListResponse =
            self.endpoints.call(Repeat::Safe, "/raftkv.keys.v1.Keys/List", request).await?;
        let names = page.entries.iter_mut().map(|entry| &mut entry.name);
        self.namespace.leave_names(names.chain([&mut page.next]));
        Ok(page)
    }

    /// Reads a page of the sizes of the keys and folders directly below a prefix.
    pub async fn usage(&self, mut request: UsageRequest) -> Result<UsageResponse, Error> {
        [request.prefix, request.start] =
            [&request.prefix, &request.start].map(|name| self.namespace.full(name));
        let mut page: UsageResponse =
            self.endpoints.call(Repeat::Safe, "/raftkv.keys.v1.Keys/Usage", request).await?;
        let names = page.entries.iter_mut().map(|entry| &mut entry.name);
        self.namespace.leave_names(names.chain([&mut page.next]));
        Ok(page)
    }

    /// Searches a page of keys or values. In a namespace, the pattern and the offsets of a match in
    /// a key refer to the key with the namespace's prefix.
    pub async fn find(&self, mut request: FindRequest) -> Result<FindResponse, Error> {
        [request.prefix, request.start] =
            [&request.prefix, &request.start].map(|name| self.namespace.full(name));
        let mut page: FindResponse =
            self.endpoints.call(Repeat::Safe, "/raftkv.keys.v1.Keys/Find", request).await?;
        self.namespace.leave(page.matches.iter_mut().flat_map(|found| &mut found.kv));
        self.namespace.leave_names([&mut page.next]);
        Ok(page)
    }

    /// Reads a page of the versions of a key, newest first.
    pub async fn history(&self, mut request: HistoryRequest) -> Result<HistoryResponse, Error> {
        self.namespace.enter(&mut request.key, &mut Bytes::new());
        let mut page: HistoryResponse =
            self.endpoints.call(Repeat::Safe, "/raftkv.keys.v1.Keys/History", request).await?;
        self.namespace.leave(page.versions.iter_mut().flat_map(|version| &mut version.kv));
        Ok(page)
    }
}
