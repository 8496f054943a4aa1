//! A pass over the fields of a request, for two rules of Go's parser that the library lacks.
//!
//! A field must not appear twice: the library would keep the last value, and so could drop the first of
//! two lists of compares from a transaction. And base64 may have line breaks, as Ruby and Python write it.

use prost_reflect::{Kind, MessageDescriptor};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;

/// Returns the JSON without line breaks in its fields of bytes, and the first error in its structure.
/// Spaces take the place of the breaks, so positions in error messages stay valid.
pub(crate) fn prepare(
    json: &[u8],
    message: MessageDescriptor,
) -> (Cow<'_, [u8]>, serde_json::Result<()>) {
    let (escaped, mut prepared) = (RefCell::default(), Cow::Borrowed(json));
    let checked = Fields { message, escaped: &escaped }
        .deserialize(&mut serde_json::Deserializer::from_slice(json));
    for literal in escaped.into_inner() {
        let Ok(mut text) = serde_json::from_str::<String>(literal) else { continue };
        text.retain(|it| it != '\r' && it != '\n');
        let start = literal.as_ptr().addr() - json.as_ptr().addr();
        let shorter = serde_json::Value::String(text).to_string().into_bytes();
        let place = &mut prepared.to_mut()[start..start + literal.len()];
        place
            .iter_mut()
            .zip(shorter.into_iter().chain(std::iter::repeat(b' ')))
            .for_each(|(old, new)| *old = new);
    }
    (prepared, checked)
}

/// Checks a message of this type, a list of such messages, or `null`.
#[derive(Clone)]
struct Fields<'a, 'de> {
    message: MessageDescriptor,
    /// The values of bytes that have an escape, as parts of the input.
    escaped: &'a RefCell<Vec<&'de str>>,
}

impl<'de> DeserializeSeed<'de> for Fields<'_, 'de> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Fields<'_, 'de> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while list.next_element_seed(self.clone())?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let mut seen = Vec::new();
        while let Some(name) = object.next_key::<String>()? {
            let field = self.message.get_field_by_json_name(&name);
            let Some(field) = field.or_else(|| self.message.get_field_by_name(&name)) else {
                object.next_value::<IgnoredAny>()?;
                continue;
            };
            if seen.contains(&field.number()) {
                return Err(Error::custom(format_args!("duplicate field {name:?}")));
            }
            seen.push(field.number());
            match field.kind() {
                Kind::Message(message) => object.next_value_seed(Fields { message, ..self })?,
                Kind::Bytes => {
                    let literal = object.next_value::<&RawValue>()?.get();
                    self.escaped.borrow_mut().extend(literal.contains('\\').then_some(literal));
                }
                _ => _ = object.next_value::<IgnoredAny>()?,
            }
        }
        Ok(())
    }
}
