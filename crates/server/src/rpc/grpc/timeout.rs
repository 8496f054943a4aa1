//! The `grpc-timeout` header.

use crate::rpc::call::metadata_value;
use http::HeaderMap;
use std::time::Duration;

/// Reads the timeout of a call, if it has one.
///
/// # Errors
/// With the text of grpc-go, when the header is malformed.
pub fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, String> {
    let Some(value) = metadata_value(headers, "grpc-timeout") else { return Ok(None) };
    let text = String::from_utf8_lossy(value.as_bytes());
    let malformed = |what: &str| Err(format!("transport: timeout {what}: {text:?}"));
    if text.len() < 2 {
        return malformed("string is too short");
    }
    if text.len() > 9 {
        return malformed("string is too long");
    }
    let unit: fn(u64) -> Duration = match value.as_bytes()[value.len() - 1] {
        b'H' => |count| Duration::from_secs(count * 3600),
        b'M' => |count| Duration::from_secs(count * 60),
        b'S' => Duration::from_secs,
        b'm' => Duration::from_millis,
        b'u' => Duration::from_micros,
        b'n' => Duration::from_nanos,
        _ => return malformed("unit is not recognized"),
    };
    let digits = &text[..text.len() - 1];
    match digits.parse() {
        Ok(count) if !digits.starts_with('+') => Ok(Some(unit(count))),
        _ => Err(format!("strconv.ParseUint: parsing {digits:?}: invalid syntax")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn timeouts_are_read_as_grpc_writes_them() {
        let of = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", HeaderValue::from_str(text).unwrap());
            timeout(&headers)
        };
        assert_eq!(of("5S"), Ok(Some(Duration::from_secs(5))));
        assert_eq!(of("4999m"), Ok(Some(Duration::from_millis(4999))));
        assert_eq!(of("0n"), Ok(Some(Duration::ZERO)));
        assert_eq!(of("99999999H"), Ok(Some(Duration::from_secs(99_999_999 * 3600))));
        assert_eq!(timeout(&HeaderMap::new()), Ok(None));
        for text in ["", "S", "5", "5x", "123456789S", "-5S", "+5S", "ü5S", "5ü"] {
            assert!(of(text).is_err(), "{text}");
        }
    }
}
