//! The message types of an RPC, and the conversion of its requests.

use crate::fields;
use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor,
};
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

    /// Converts a request from one JSON object to protobuf. Unknown fields and unknown names of
    /// enum values are ignored.
    ///
    /// # Errors
    /// When the JSON is malformed, repeats a field, or has a value of the wrong type.
    pub fn request_from_json(&self, json: &[u8]) -> serde_json::Result<Vec<u8>> {
        let options = DeserializeOptions::new().deny_unknown_fields(false);
        let (json, checked) = fields::prepare(json, self.0.input());
        let mut parser = Deserializer::from_slice(&json);
        let message =
            DynamicMessage::deserialize_with_options(self.0.input(), &mut parser, &options)?;
        parser.end().and(checked)?;
        Ok(message.encode_to_vec())
    }

    pub(crate) fn response(&self) -> MessageDescriptor {
        self.0.output()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::etcdserverpb::RangeRequest;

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
            r#"{"key":"+/8","range_end":"Yg","limit":10,"sort_order":2,"sort_target":"X","x":[{}]}"#,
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
}
