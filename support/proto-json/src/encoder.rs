//! Encodes a request as protobuf while its JSON is parsed.
//!
//! The library's parser first builds a tree, which takes up to 400 bytes for each value. It also keeps
//! the last of two equal fields, refuses line breaks in base64, and ignores either all unknown names
//! or none.

use crate::scalar::Scalar;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::fmt;

/// The messages that refuse unknown fields. A transaction without a misspelt condition, branch or
/// operation would be valid, and do something else.
const STRICT_MESSAGES: [&str; 3] =
    ["etcdserverpb.TxnRequest", "etcdserverpb.Compare", "etcdserverpb.RequestOp"];

/// Appends the fields of an object, as a message of this type.
pub(crate) struct Fields<'a>(pub(crate) &'a MessageDescriptor, pub(crate) &'a mut Vec<u8>);

impl<'de> Visitor<'de> for Fields<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let Fields(message, protobuf) = self;
        let (mut seen, mut chosen) = (Vec::new(), Vec::new());
        while let Some(name) = object.next_key::<String>()? {
            let field = message.get_field_by_json_name(&name);
            let Some(field) = field.or_else(|| message.get_field_by_name(&name)) else {
                if STRICT_MESSAGES.contains(&message.full_name()) {
                    return Err(unknown_field(&name, message));
                }
                object.next_value::<IgnoredAny>()?;
                continue;
            };
            if seen.contains(&field.number()) {
                return Err(Error::custom(format_args!("duplicate field {name:?}")));
            }
            seen.push(field.number());
            let has_value = object.next_value_seed(Field(&field, protobuf))?;
            if let Some(oneof) = field.containing_oneof().filter(|_| has_value) {
                if chosen.contains(&oneof) {
                    let names = oneof.fields().map(|it| it.name().to_owned());
                    let names = Vec::from_iter(names).join(", ");
                    return Err(Error::custom(format_args!("give only one of the fields {names}")));
                }
                chosen.push(oneof);
            }
        }
        Ok(())
    }
}

fn unknown_field<E: Error>(name: &str, message: &MessageDescriptor) -> E {
    let known = Vec::from_iter(message.fields().map(|it| it.name().to_owned())).join(", ");
    E::custom(format_args!("unknown field {name:?} of {} (expected {known})", message.name()))
}

/// Appends a field, which may be a list or `null`. Yields whether it was not `null`.
struct Field<'a>(&'a FieldDescriptor, &'a mut Vec<u8>);

impl<'de> DeserializeSeed<'de> for Field<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        json.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Field<'_> {
    type Value = bool;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_none<E: Error>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        if self.0.is_list() {
            return json.deserialize_seq(self);
        }
        Element(self.0, self.1).deserialize(json).map(|()| true)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        while list.next_element_seed(Element(self.0, self.1))?.is_some() {}
        Ok(true)
    }
}

/// Appends one value of a field.
struct Element<'a>(&'a FieldDescriptor, &'a mut Vec<u8>);

impl<'de> DeserializeSeed<'de> for Element<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        let Element(field, protobuf) = self;
        let Kind::Message(message) = field.kind() else {
            return json.deserialize_any(Scalar(field, protobuf));
        };
        encode_key(field.number(), WireType::LengthDelimited, protobuf);
        let start = protobuf.len();
        json.deserialize_map(Fields(&message, protobuf))?;
        let end = protobuf.len();
        // The length precedes the fields, but is known only after them.
        encode_varint((end - start) as u64, protobuf);
        let len_bytes = protobuf.len() - end;
        protobuf[start..].rotate_right(len_bytes);
        Ok(())
    }
}
