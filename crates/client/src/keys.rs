//! Raft-KV's own calls for browsing keys. etcd implements none of them.
//!
//! Each reads one page. For the next one, repeat the request with `start` set to the response's
//! `next`, until that is empty.

use proto::keys::keys_client::KeysClient;
use proto::keys::{
    FindRequest, FindResponse, HistoryRequest, HistoryResponse, ListRequest, ListResponse,
    UsageRequest, UsageResponse,
};

use crate::endpoints::Repeat;
use crate::{Bytes, Client, Error};

impl Client {
    /// Reads a page of the keys and folders directly below a prefix.
    pub async fn list(&self, mut request: ListRequest) -> Result<ListResponse, Error> {
        let rpc = |channel, request| async move {
            KeysClient::new(channel).max_decoding_message_size(usize::MAX).list(request).await
        };
        [request.prefix, request.start] =
            [&request.prefix, &request.start].map(|name| self.namespace.full(name));
        let mut page = self.endpoints.call(Repeat::Safe, request, rpc).await?;
        let names = page.entries.iter_mut().map(|entry| &mut entry.name);
        self.namespace.leave_names(names.chain([&mut page.next]));
        Ok(page)
    }

    /// Reads a page of the sizes of the keys and folders directly below a prefix.
    pub async fn usage(&self, mut request: UsageRequest) -> Result<UsageResponse, Error> {
        let rpc = |channel, request| async move {
            KeysClient::new(channel).max_decoding_message_size(usize::MAX).usage(request).await
        };
        [request.prefix, request.start] =
            [&request.prefix, &request.start].map(|name| self.namespace.full(name));
        let mut page = self.endpoints.call(Repeat::Safe, request, rpc).await?;
        let names = page.entries.iter_mut().map(|entry| &mut entry.name);
        self.namespace.leave_names(names.chain([&mut page.next]));
        Ok(page)
    }

    /// Searches a page of keys or values. In a namespace, the pattern and the offsets of a match in
    /// a key refer to the key with the namespace's prefix.
    pub async fn find(&self, mut request: FindRequest) -> Result<FindResponse, Error> {
        let rpc = |channel, request| async move {
            KeysClient::new(channel).max_decoding_message_size(usize::MAX).find(request).await
        };
        [request.prefix, request.start] =
            [&request.prefix, &request.start].map(|name| self.namespace.full(name));
        let mut page = self.endpoints.call(Repeat::Safe, request, rpc).await?;
        self.namespace.leave(page.matches.iter_mut().flat_map(|found| &mut found.kv));
        self.namespace.leave_names([&mut page.next]);
        Ok(page)
    }

    /// Reads a page of the versions of a key, newest first.
    pub async fn history(&self, mut request: HistoryRequest) -> Result<HistoryResponse, Error> {
        let rpc = |channel, request| async move {
            KeysClient::new(channel).max_decoding_message_size(usize::MAX).history(request).await
        };
        self.namespace.enter(&mut request.key, &mut Bytes::new());
        let mut page = self.endpoints.call(Repeat::Safe, request, rpc).await?;
        self.namespace.leave(page.versions.iter_mut().flat_map(|version| &mut version.kv));
        Ok(page)
    }
}
