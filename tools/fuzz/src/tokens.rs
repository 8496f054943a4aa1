//! Tokens, as a client or another issuer may write them.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use server::parsers::{SimpleToken, read_claims};

const KEY: &[u8] = b"the cluster's key";
const ALGORITHM: &str = "HS256";

/// Reads the input as a simple token, as the signed part of a JWT, and as the JSON of a JWT's
/// header and claims, separated by a newline.
///
/// # Panics
/// If a parser panics, accepts a simple token that was not signed in this form, or changes a
/// signed one.
pub fn tokens(input: &[u8]) {
    if let Some(token) = SimpleToken::verify(KEY, input) {
        assert_eq!(token.sign(KEY).as_bytes(), input, "a token has one valid form");
    }
    let token = SimpleToken { name: input.to_vec(), revision: input.len() as u64, issued: 1 };
    let signed = token.sign(KEY);
    assert_eq!(SimpleToken::verify(b"another key", signed.as_bytes()), None);
    assert_eq!(SimpleToken::verify(KEY, signed.as_bytes()), Some(token));

    for signed in [String::from_utf8_lossy(input).into_owned(), encode_lines(input)] {
        if read_claims(&signed, ALGORITHM).is_some() {
            assert_eq!(read_claims(&signed, "none"), None, "a header names one algorithm");
        }
    }
}

/// Encodes each line as one part of a JWT, because mutated base64 is rarely valid JSON.
fn encode_lines(input: &[u8]) -> String {
    let parts = input.split(|byte| *byte == b'\n').map(|line| BASE64.encode(line));
    parts.collect::<Vec<_>>().join(".")
}

/// Returns a valid input of each form.
pub(crate) fn valid_inputs() -> Vec<Vec<u8>> {
    let simple = SimpleToken { name: b"alice".to_vec(), revision: 3, issued: 4 }.sign(KEY);
    let header = format!(r#"{{"alg":"{ALGORITHM}","typ":"JWT"}}"#);
    let json = header + "\n" + r#"{"username":"alice","revision":3,"nbf":1.5,"exp":2e9}"#;
    let signed = encode_lines(json.as_bytes());
    assert!(read_claims(&signed, ALGORITHM).is_some());
    [simple, json, signed].map(String::into_bytes).into()
}
