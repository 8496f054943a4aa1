//! Removes line breaks from base64, as Go's decoder does. The encoders of Ruby and Python add them.

use prost_reflect::{Kind, MessageDescriptor};
use serde_json::Value;

/// Removes them from all fields of bytes in a message of this type, or in a list of such messages.
pub(crate) fn remove(value: &mut Value, message: &MessageDescriptor) {
    match value {
        Value::Array(list) => list.iter_mut().for_each(|it| remove(it, message)),
        Value::Object(fields) => {
            for (name, value) in fields {
                let field = message.get_field_by_json_name(name);
                let kind = field.or_else(|| message.get_field_by_name(name)).map(|it| it.kind());
                match (kind, value) {
                    (Some(Kind::Message(nested)), value) => remove(value, &nested),
                    (Some(Kind::Bytes), Value::String(text)) => {
                        text.retain(|it| !"\r\n".contains(it))
                    }
                    _ => {}
                }
            }
        }
        _ => {}
    }
}
