//! Request bodies of the JSON gateway.

use prost::Message as _;
use proto::etcdserverpb::{TxnRequest, WatchRequest};
use proto_json::{Rpc, SplitError, Splitter};

/// Splits the input into objects, and converts each as a transaction and as a watch request.
///
/// # Panics
/// If the objects depend on how the body arrives, or if a handler could not decode the result.
pub fn json_requests(input: &[u8]) {
    let objects = split(input, usize::MAX);
    assert_eq!(objects, split(input, 1 + input.len() % 7));
    let [txn, watch] = ["/etcdserverpb.KV/Txn", "/etcdserverpb.Watch/Watch"]
        .map(|path| Rpc::find(path).expect("it is defined"));
    for object in objects.iter().flatten() {
        if let Ok(protobuf) = txn.request_from_json(object) {
            TxnRequest::decode(&protobuf[..]).expect("it is a transaction");
        }
        if let Ok(protobuf) = watch.request_from_json(object) {
            WatchRequest::decode(&protobuf[..]).expect("it is a watch request");
        }
    }
}

fn split(body: &[u8], piece_bytes: usize) -> Vec<Result<Vec<u8>, SplitError>> {
    let (mut splitter, mut objects) = (Splitter::new(usize::MAX), Vec::new());
    for piece in body.chunks(piece_bytes) {
        splitter.push(piece);
        while let Some(object) = splitter.next_object().transpose() {
            objects.push(object);
            if objects.last().is_some_and(Result::is_err) {
                return objects;
            }
        }
    }
    objects
}
