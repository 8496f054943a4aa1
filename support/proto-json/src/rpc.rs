//! The message types of an RPC, and the conversion of its requests.

use crate::encoder::Fields;
use prost_reflect::{DescriptorPool, MessageDescriptor, MethodDescriptor};
use serde::Deserializer as _;
use serde_json::Deserializer;
use std::sync::LazyLock;

static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(&include_bytes!("descriptors.bin")[..]).expect("it is generated")
});

/// One RPC of the client API.
#[derive(Clone, Debug)]
pub struct Rpc(MethodDescriptor);

impl Rpc {
    /// Finds an RPC by its gRPC path, `/package.Service/Method`.
    pub fn find(path: &str) -> Option<Rpc> {
        let (service, method) = path.strip_prefix('/')?.split_once('/')?;
        let service = DESCRIPTORS.get_service_by_name(service)?;
        service.methods().find(|it| it.name() == method).map(Rpc)
    }

    /// Returns whether the client may send any number of requests.
    pub fn streams_requests(&self) -> bool {
        self.0.is_client_streaming()
    }

    /// Returns whether the server may send any number of responses.
    pub fn streams_responses(&self) -> bool {
        self.0.is_server_streaming()
    }

    /// Converts a request from one JSON object to protobuf. Unknown fields are ignored, except in a
    /// transaction, a compare, and the object around an operation.
    ///
    /// # Errors
    /// When the JSON is malformed, repeats a field, or has such an unknown field, an unknown name of
    /// an enum value, or a value of the wrong type.
    pub fn request_from_json(&self, json: &[u8]) -> serde_json::Result<Vec<u8>> {
        let (mut parser, mut protobuf) = (Deserializer::from_slice(json), Vec::new());
        parser.deserialize_map(Fields(&self.0.input(), &mut protobuf))?;
        parser.end()?;
        // A request keeps its memory until its response, and is charged only for its length.
        protobuf.shrink_to_fit();
        Ok(protobuf)
    }

    pub(crate) fn response(&self) -> MessageDescriptor {
        self.0.output()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use prost_reflect::{DynamicMessage, FieldDescriptor, Kind};
    use proto::etcdserverpb::RangeRequest;
    use serde_json::{Value, json};

    fn range(json: &str) -> serde_json::Result<RangeRequest> {
        let rpc = Rpc::find("/etcdserverpb.KV/Range").unwrap();
        Ok(RangeRequest::decode(&rpc.request_from_json(json.as_bytes())?[..]).unwrap())
    }

    #[test]
    fn all_spellings_of_a_request_are_equal() {
        let (key, range_end) = (b"\xfb\xff"[..].into(), "b".into());
        let expected =
            RangeRequest { key, range_end, limit: 10, sort_order: 2, ..RangeRequest::default() };
        for json in [
            r#"{"key":"+/8=","range_end":"Yg==","limit":"10","sort_order":"DESCEND"}"#,
            r#"{"key":"+/\r\n8=","rangeEnd":"Yg==\n","limit":10,"sort_order":2}"#,
            r#"{"key":"-_8","rangeEnd":"Yg","limit":1e1,"sortOrder":2,"revision":null}"#,
            r#"{"key":"+/8","range_end":"Yg","limit":10,"sort_order":2,"x":[{}]}"#,
        ] {
            assert_eq!(range(json).unwrap(), expected, "{json}");
        }
    }

    #[test]
    fn wrong_types_and_repeated_fields_are_errors() {
        for json in [
            r#"{"key":"!"}"#,
            r#"{"key":"YQ==\n"} x"#,
            r#"{"key":"YQ==\n","key":"Yg=="}"#,
            r#"{"limit":""}"#,
            r#"{"limit":1.5}"#,
            r#"{"limit":9223372036854775808}"#,
            r#"{"limit":1e30}"#,
            r#"{"limit":[1]}"#,
            r#"{"key":5}"#,
            r#"{"sort_order":2147483648}"#,
            r#"{"keys_only":"true"}"#,
            r#"{"key":"YQ==","key":"Yg=="}"#,
            r#"{"range_end":"YQ==","rangeEnd":null}"#,
        ] {
            assert!(range(json).is_err(), "{json}");
        }
        let error = range(r#"{"key":"YQ==\n","limit":"x"}"#).unwrap_err().to_string();
        assert!(!error.contains("base64"), "{error}");
        let txn = Rpc::find("/etcdserverpb.KV/Txn").unwrap();
        let json = br#"{"success":[{},{"request_put":{"lease":1,"lease":2}}]}"#;
        let error = txn.request_from_json(json).unwrap_err().to_string();
        assert!(error.starts_with("duplicate field \"lease\" at line 1"), "{error}");
    }

    #[test]
    fn names_whose_loss_would_change_a_request_are_refused() {
        let (txn, watch) = ("/etcdserverpb.KV/Txn", "/etcdserverpb.Watch/Watch");
        let nested = |txn| json!({"failure": [{"request_txn": txn}]});
        for (path, json, text) in [
            (
                txn,
                json!({"compares": []}),
                "\"compares\" of TxnRequest (expected compare, success,",
            ),
            (txn, json!({"compare": [{"modrevision": 1}]}), "\"modrevision\" of Compare"),
            (txn, json!({"success": [{"put": {}}]}), "\"put\" of RequestOp"),
            (txn, nested(json!({"Success": null})), "\"Success\" of TxnRequest"),
            (txn, nested(json!({"compare": [{"result": "NOT_EQUALS"}]})), "one of EQUAL, GREATER,"),
            (txn, json!({"compare": [{"version": 0, "value": ""}]}), "only one of the fields"),
            (txn, json!({"compare": [null]}), "expected an object"),
            (watch, json!({"create_request": {"filters": ["NOPUT", "noput"]}}), "field filters"),
            ("/etcdserverpb.KV/Range", json!({"sort_order": "DESC"}), "field sort_order"),
        ] {
            let error = Rpc::find(path).unwrap().request_from_json(json.to_string().as_bytes());
            assert!(error.as_ref().is_err_and(|it| it.to_string().contains(text)), "{error:?}");
        }
    }

    /// Returns values for a field of a request: its default, its bounds, and each field of a message.
    fn samples(field: &FieldDescriptor, depth: usize) -> Vec<Value> {
        let values = match field.kind() {
            Kind::Message(_) if depth == 0 => vec![json!({})],
            Kind::Message(message) => objects(&message, depth - 1),
            Kind::Enum(kind) => {
                kind.values().map(|it| json!(it.name())).chain([json!(-1)]).collect()
            }
            Kind::Bool => vec![json!(false), json!(true)],
            Kind::String | Kind::Bytes => vec![json!(""), json!("+/8A".repeat(100))],
            Kind::Int32 => vec![json!(0), json!(i32::MIN), json!(i32::MAX.to_string())],
            Kind::Int64 => vec![json!(0), json!(i64::MIN), json!(i64::MAX.to_string())],
            Kind::Uint32 => vec![json!(0), json!(u32::MAX)],
            Kind::Uint64 => vec![json!("0"), json!(u64::MAX)],
            kind => panic!("teach `Scalar` the type {kind:?} of {}", field.full_name()),
        };
        assert!(!field.is_map(), "teach `Field` the map {}", field.full_name());
        if field.is_list() { vec![json!([]), Value::Array(values)] } else { values }
    }

    fn objects(message: &MessageDescriptor, depth: usize) -> Vec<Value> {
        let of_field = |field: FieldDescriptor| {
            let values = samples(&field, depth).into_iter().chain([Value::Null]);
            values.map(move |value| json!({field.name(): value}))
        };
        message.fields().flat_map(of_field).collect()
    }

    #[test]
    fn every_field_of_every_request_is_converted_as_by_the_library() {
        for method in DESCRIPTORS.services().flat_map(|it| Vec::from_iter(it.methods())) {
            for json in objects(&method.input(), 4) {
                let ours = Rpc(method.clone()).request_from_json(json.to_string().as_bytes());
                let ours = ours.unwrap();
                let expected = DynamicMessage::deserialize(method.input(), &json).unwrap();
                let decoded = DynamicMessage::decode(method.input(), &ours[..]).unwrap();
                assert_eq!(decoded.encode_to_vec(), expected.encode_to_vec(), "{json}");
            }
        }
    }
}
