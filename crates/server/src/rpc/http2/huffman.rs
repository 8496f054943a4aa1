//! Decodes Huffman-coded strings (RFC 7541, appendix B) of printable ASCII.
//!
//! Shorter codes are smaller, read from their first bit on. So comparisons tell the length of a code.

/// For each length of codes, their symbols in order. Longer codes are control characters, a backslash, and
/// characters beyond ASCII.
const SYMBOLS: [(u32, &[u8]); 10] = [
    (5, b"012aceiost"),
    (6, b" %-./3456789=A_bdfghlmnpru"),
    (7, b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz"),
    (8, b"&*,;XZ"),
    (10, b"!\"()?"),
    (11, b"'+|"),
    (12, b"#>"),
    (13, b"\0$@[]~"),
    (14, b"^}"),
    (15, b"<`{"),
];

/// Returns whether all codes are short, their symbols pass `is_good`, and the padding is valid.
pub fn all(encoded: &[u8], mut is_good: impl FnMut(u8) -> bool) -> bool {
    let mut rest = encoded.iter();
    let (mut bits, mut count) = (0_u32, 0);
    loop {
        while count < 16
            && let Some(byte) = rest.next()
        {
            (bits, count) = (bits << 8 | u32::from(*byte), count + 8);
        }
        // Ones follow the last code, fewer than eight.
        let code =
            if count < 16 { !(!bits << (16 - count)) } else { bits >> (count - 16) } & 0xffff;
        if count < 8 && code == 0xffff {
            return true;
        }
        match symbol(code) {
            Some((symbol, len)) if len <= count && is_good(symbol) => count -= len,
            _ => return false,
        }
    }
}

/// Returns the symbol with whose code 16 bits begin, and the length of that code.
fn symbol(mut code: u32) -> Option<(u8, u32)> {
    for (len, symbols) in SYMBOLS {
        if let Some(symbol) = symbols.get((code >> (16 - len)) as usize) {
            return Some((*symbol, len));
        }
        code -= (symbols.len() as u32) << (16 - len);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(encoded: &[u8]) -> Option<String> {
        let mut text = String::new();
        let push = |symbol: u8| {
            text.push(symbol.into());
            true
        };
        all(encoded, push).then_some(text)
    }

    #[test]
    fn examples_of_the_rfc_are_decoded() {
        let host = b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
        assert_eq!(decoded(host).unwrap(), "www.example.com");
        let date = b"\xd0\x7a\xbe\x94\x10\x54\xd4\x44\xa8\x20\x05\x95\x04\x0b\x81\x66\xe0\x82\xa6\x2d\x1b\xff";
        assert_eq!(decoded(date).unwrap(), "Mon, 21 Oct 2013 20:13:21 GMT");
    }

    #[test]
    fn long_codes_and_invalid_padding_are_refused() {
        for text in [&b"\x1f\xff\xff\xff\xe0\xff"[..], b"\xff", b"\x00"] {
            assert_eq!(decoded(text), None, "{text:x?}");
        }
    }
}
