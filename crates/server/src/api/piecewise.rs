//! Long Range responses, which are encoded only as fast as the client takes them.
//!
//! gRPC needs a message's length before its content. So a reader thread goes over the range once to
//! measure it, and the network thread a second time to send it. Both read the same view.

use super::range_pages::RangePages;
use super::reads::check_wanted;
use super::service::ApiService;
use crate::call::{Responses, put_prefix, status};
use crate::limits::{
    ANSWER_PIECE_BYTES, PIECEWISE_ANSWER_BYTES_MAX, RANGE_PAGE_KEYS, ROOM_INTERVAL,
};
use crate::threads::readers::{Busy, Length};
use bytes::{Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use proto::etcdserverpb as pb;
use std::sync::Arc;
use store::{Range, View};
use tokio::sync::SemaphorePermit;
use tonic::Status;

/// The numbers of the fields `RangeResponse.kvs` and `KeyValue.value`.
const KVS: u32 = 2;
const VALUE: u32 = 5;

impl ApiService {
    /// Reads a range of the published state, and sends it as one message. `bytes` is the length of
    /// the request.
    pub(super) async fn send_range(
        self: Arc<Self>,
        (range, bytes): (Range, usize),
        length: Length,
        mut responses: Responses,
    ) -> Result<(), Status> {
        let _permit = self.permit_for(&range).await;
        let service = Arc::clone(&self);
        // The view is taken only when a thread is free, so that a queued read retains no memory.
        let measure = move |is_wanted: &dyn Fn() -> bool| {
            let published = service.published.load_full();
            let pages =
                RangePages::new(service.header_of(&published), published.view.clone(), range)?;
            Ok::<_, Status>((encoded_len(pages.clone(), is_wanted)?, pages))
        };
        let measured =
            self.shared.readers.run(bytes, length, measure).map_err(|Busy| status::busy())?;
        let (len, pages) = measured.await.expect("a reader thread answers, or the process ends")?;
        self.while_affordable(&pages.view().clone(), send(pages, len, &mut responses)).await
    }

    /// Waits until the member has memory for a range that must be held as a whole.
    pub(super) async fn permit_for(&self, range: &Range) -> Option<SemaphorePermit<'_>> {
        match RangePages::is_paged(range) {
            true => None,
            false => self.shared.unpaged_streams.acquire().await.ok(),
        }
    }

    /// Runs a call that holds a view, until compactions have made that view too expensive. A slow
    /// client would otherwise keep any amount of old data in memory.
    pub(super) async fn while_affordable(
        &self,
        view: &View,
        call: impl Future<Output = Result<(), Status>>,
    ) -> Result<(), Status> {
        let memory = &self.config.memory;
        let is_too_expensive = || {
            let current = &self.published.load().view;
            let room = memory.store.saturating_sub(current.memory()) + memory.limit / 16;
            current.bytes_retained_by(view) > room
        };
        let exceeded = async {
            while !is_too_expensive() {
                tokio::time::sleep(ROOM_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            done = call => done,
            () = exceeded => Err(status::too_slow()),
        }
    }
}

fn encoded_len(mut pages: RangePages, is_wanted: &dyn Fn() -> bool) -> Result<usize, Status> {
    let mut len = 0;
    while let Some(part) = pages.next(RANGE_PAGE_KEYS, usize::MAX) {
        len += part.encoded_len();
        if len > PIECEWISE_ANSWER_BYTES_MAX {
            return Err(status::answer_too_large(PIECEWISE_ANSWER_BYTES_MAX));
        }
        check_wanted(is_wanted)?;
    }
    Ok(len)
}

async fn send(mut pages: RangePages, len: usize, responses: &mut Responses) -> Result<(), Status> {
    let mut buffer = BytesMut::new();
    put_prefix(&mut buffer, len);
    while let Some(part) = pages.next(RANGE_PAGE_KEYS, ANSWER_PIECE_BYTES) {
        for piece in encode(part, &mut buffer) {
            responses.send_bytes(piece).await?;
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Encodes a part after the content of `buffer`. Long values are shared with the store, not copied.
fn encode(mut part: pb::RangeResponse, buffer: &mut BytesMut) -> Vec<Bytes> {
    let mut pieces = Vec::new();
    for mut kv in std::mem::take(&mut part.kvs) {
        encode_key(KVS, WireType::LengthDelimited, buffer);
        encode_varint(kv.encoded_len() as u64, buffer);
        let long_value =
            (kv.value.len() >= ANSWER_PIECE_BYTES).then(|| std::mem::take(&mut kv.value));
        kv.encode_raw(buffer);
        if let Some(value) = long_value {
            encode_key(VALUE, WireType::LengthDelimited, buffer);
            encode_varint(value.len() as u64, buffer);
            pieces.extend([buffer.split().freeze(), value]);
        }
    }
    part.encode_raw(buffer);
    pieces.push(buffer.split().freeze());
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::mvccpb::KeyValue;

    #[test]
    fn pieces_decode_to_the_part_and_have_its_length() {
        let kv = |len| KeyValue {
            key: "k".into(),
            value: vec![7; len].into(),
            lease: 9,
            ..KeyValue::default()
        };
        let kvs = [0, 5, ANSWER_PIECE_BYTES, 1, 3 * ANSWER_PIECE_BYTES].map(kv).to_vec();
        let part = pb::RangeResponse { kvs, count: 5, more: true, header: None };
        let pieces = encode(part.clone(), &mut BytesMut::new());
        assert_eq!((pieces.len(), pieces.concat().len()), (5, part.encoded_len()));
        assert_eq!(pb::RangeResponse::decode(&pieces.concat()[..]).unwrap(), part);
    }
}
