//! Rewrites the values of a configuration file in the syntax of flags.
//!
//! A value that fits no notation stays as it is, and fails the validation of its flag.

use crate::settings::auth::PASSWORD_FLAGS;
use crate::settings::file::yaml::Value;
use crate::settings::flag_table::{Flag, ValueType};
use go_values::{parse_duration, parse_integer};

/// Flags for which etcd gives `""` a meaning of its own: other IDs, and no tokens.
const KEEP_EMPTY: &[&str] = &["initial-cluster-token", "auth-token"];

const NANOS_PER_MILLI: i64 = 1_000_000;

/// Returns a value as the text of a flag, or `None` if it is empty and so leaves the default.
///
/// # Errors
/// The expected shape, if the value has another.
pub fn flag_text(flag: &Flag, value: &Value) -> Result<Option<String>, &'static str> {
    let is_password = PASSWORD_FLAGS.contains(&flag.name);
    let text = match value {
        Value::Null => return Ok(is_password.then(String::new)),
        Value::Scalar(text) if flag.is_list => join_list([text.as_str()]),
        Value::Scalar(text) => convert(flag, text).unwrap_or_else(|| text.clone()),
        Value::List(items) if flag.is_list => {
            let items = items.iter().map(|item| list_item(flag, item));
            join_list(items.collect::<Result<Vec<_>, _>>()?)
        }
        _ if flag.is_list => return Err("expected a list or comma-separated text, not a section"),
        _ => return Err("expected one value, not a list or a section"),
    };
    Ok(Some(text).filter(|text| !text.is_empty() || is_password || KEEP_EMPTY.contains(&flag.name)))
}

/// Returns a warning about a value that is read as etcd reads it, but was probably meant otherwise.
pub fn warning(flag: &Flag, value: &Value) -> Option<String> {
    let Value::Scalar(text) = value else { return None };
    let is_octal = text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit());
    match (flag.kind, integer(text)) {
        (ValueType::Duration, Some(nanos @ 1..NANOS_PER_MILLI)) => {
            Some(format!("{text} means {nanos} nanoseconds; add a unit, as in {nanos}s"))
        }
        (
            ValueType::Unsigned
            | ValueType::Integer
            | ValueType::Size
            | ValueType::SignedSize
            | ValueType::Millis
            | ValueType::Seconds
            | ValueType::Years,
            Some(number @ 8..),
        ) if is_octal => {
            Some(format!("{text} is octal and means {number}; remove the leading zero"))
        }
        _ if text.starts_with(['\u{2018}', '\u{201c}']) => {
            Some("the typographic quotes are part of the value; use ' or \"".to_owned())
        }
        _ => None,
    }
}

fn list_item<'a>(flag: &Flag, item: &'a Value) -> Result<&'a str, &'static str> {
    // Splitting the common name "Acme, Inc" would admit certificates named "Acme".
    let may_have_comma = flag.name.ends_with("-allowed-cn") || flag.name == "log-outputs";
    match item {
        Value::Null => Ok(""),
        Value::Scalar(text) if may_have_comma && text.contains(',') => {
            Err("an item with a comma is not supported; list each name as an item of its own")
        }
        Value::Scalar(text) => Ok(text),
        Value::List(_) | Value::Section(_) => Err("expected a list of plain values"),
    }
}

fn join_list<'a>(parts: impl IntoIterator<Item = &'a str>) -> String {
    let items = parts.into_iter().flat_map(|part| part.split([',', '\n'])).map(str::trim);
    items.filter(|item| !item.is_empty()).collect::<Vec<_>>().join(",")
}

/// Converts the notations that a file has and a flag lacks.
fn convert(flag: &Flag, text: &str) -> Option<String> {
    let text = text.trim();
    match flag.kind {
        ValueType::Text | ValueType::OneOf(_) => None,
        ValueType::Switch => match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Some("true".to_owned()),
            "false" | "no" | "n" | "off" => Some("false".to_owned()),
            _ => None,
        },
        ValueType::Unsigned
        | ValueType::Integer
        | ValueType::Size
        | ValueType::SignedSize
        | ValueType::Millis
        | ValueType::Seconds
        | ValueType::Years => {
            Some(integer(text).map_or_else(|| text.to_owned(), |number| number.to_string()))
        }
        ValueType::Duration => {
            let text = integer(text).map_or_else(|| text.to_owned(), |nanos| format!("{nanos}ns"));
            // The default's own spelling avoids the warning about an ignored flag.
            let is_default = Some(parse_duration(&text)?) == parse_duration(flag.default);
            Some(if is_default { flag.default.to_owned() } else { text })
        }
    }
}

/// Parses an integer, also in the notation `8.589934592e+09` of Helm and other generators.
fn integer(text: &str) -> Option<i64> {
    const EXACT_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    let is_exact = |number: &f64| number.fract() == 0.0 && number.abs() <= EXACT_MAX;
    parse_integer(text).or_else(|| text.parse().ok().filter(is_exact).map(|number| number as i64))
}
