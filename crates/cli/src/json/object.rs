//! JSON objects that serialize as Go's `encoding/json` would write a struct.

use serde::{Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};

/// A JSON object that keeps its fields in insertion order. `serde_json::Map` sorts them, and its
/// `preserve_order` feature would reorder the output of every other crate in the build.
#[derive(Default)]
pub(crate) struct Object(Vec<(&'static str, Box<RawValue>)>);

impl Object {
    /// Adds a field.
    pub(crate) fn field(mut self, name: &'static str, value: impl Serialize) -> Object {
        self.0.push((name, to_raw_value(&value).expect("all map keys are strings")));
        self
    }

    /// Adds a field unless it is null, false, zero, an empty string or an empty list, like Go's
    /// `omitempty`.
    pub(crate) fn nonempty(self, name: &'static str, value: impl Serialize) -> Object {
        let mut object = self.field(name, value);
        object.0.pop_if(|(_, value)| matches!(value.get(), "null" | "false" | "0" | "\"\"" | "[]"));
        object
    }

    /// Adds a field if there is a value, even an empty one.
    pub(crate) fn optional(self, name: &'static str, value: Option<impl Serialize>) -> Object {
        match value {
            Some(value) => self.field(name, value),
            None => self,
        }
    }

    /// Adds a number with a fixed count of decimal places; null if it is not finite.
    pub(crate) fn decimal(self, name: &'static str, value: f64, places: usize) -> Object {
        self.field(name, RawValue::from_string(format!("{value:.places$}")).ok())
    }
}

impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

/// Serializes a value as one line, with the extra escapes that Go applies for HTML safety.
pub(crate) fn to_line(value: &impl Serialize) -> String {
    // In JSON these characters can occur only inside strings.
    const ESCAPES: [(char, &str); 5] = [
        ('<', "\\u003c"),
        ('>', "\\u003e"),
        ('&', "\\u0026"),
        ('\u{2028}', "\\u2028"),
        ('\u{2029}', "\\u2029"),
    ];
    let text = serde_json::to_string(value).expect("all map keys are strings");
    ESCAPES.iter().fold(text, |text, (from, to)| text.replace(*from, to)) + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped_as_in_go() {
        let expected = r#""a\u003cb\u003e\u0026\"\n\u2028\u2029é""#;
        assert_eq!(to_line(&"a<b>&\"\n\u{2028}\u{2029}é").trim_end(), expected);
    }

    #[test]
    fn fields_keep_their_order_and_empty_values_are_omitted() {
        let object = Object::default()
            .field("z", 0)
            .nonempty("zero", 0)
            .nonempty("false", false)
            .nonempty("string", "")
            .nonempty("list", [0; 0])
            .nonempty("none", None::<Object>)
            .nonempty("y", "0")
            .nonempty("x", Object::default())
            .optional("w", Some(0))
            .optional("absent", None::<u8>);
        assert_eq!(to_line(&object).trim_end(), r#"{"z":0,"y":"0","x":{},"w":0}"#);
    }

    #[test]
    fn decimals_keep_trailing_zeros_and_infinity_is_null() {
        let object = Object::default().decimal("a", 10.0, 3).decimal("b", f64::INFINITY, 1);
        assert_eq!(to_line(&object).trim_end(), r#"{"a":10.000,"b":null}"#);
    }
}
