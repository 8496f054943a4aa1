//! Huffman-coded strings (RFC 7541, appendix B): tells whether the HTTP/2 library accepts them as names and
//! values of fields. It ends the connection if not.
//!
//! Shorter codes are smaller, read from their first bit on. So comparisons tell the symbol of a code.

/// Lengths of codes. A code and the bits after it, 16 in all, are below the number beside the length, and
/// not below the one before. Longer codes are control characters, a backslash, and characters beyond ASCII.
const BITS: [(u32, u32); 10] = [
    (0x5000, 5),
    (0xb800, 6),
    (0xf800, 7),
    (0xfe00, 8),
    (0xff40, 10),
    (0xffa0, 11),
    (0xffc0, 12),
    (0xfff0, 13),
    (0xfff8, 14),
    (0xfffe, 15),
];

/// Returns whether a string may be a name: small letters, digits, and the signs that have short codes.
pub fn is_name(encoded: &[u8]) -> bool {
    // Not a blank, a slash, an equals sign or a capital, a colon or more capitals, or a rare sign.
    all(
        encoded,
        |code| !matches!(code, 0x5000..0x5400 | 0x6000..0x6400 | 0x8000..0x8800 | 0xb800..0xe800 | 0xf800..),
    )
}

/// Returns whether a string may be a value: printable ASCII.
pub fn is_value(encoded: &[u8]) -> bool {
    // One control character has a short code: zero.
    all(encoded, |code| !matches!(code, 0xffc0..0xffc8))
}

/// Returns whether all codes are short and accepted by `is_good`, and the padding is valid.
fn all(encoded: &[u8], is_good: impl Fn(u32) -> bool) -> bool {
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
        match BITS.iter().find(|(limit, _)| code < *limit) {
            Some((_, len)) if *len <= count && is_good(code) => count -= len,
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_that_fields_may_have_are_told_from_others() {
        // `www.example.com` and `no-cache`, as the RFC has them; `te`.
        let host = b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
        let no_cache = b"\xa8\xeb\x10\x64\x9c\xbf";
        for text in [&host[..], no_cache, b"\x49\x7f", b""] {
            assert!(is_name(text) && is_value(text), "{text:x?}");
        }
        // `Mon, 21 Oct 2013 20:13:21 GMT`, as the RFC has it.
        let date = b"\xd0\x7a\xbe\x94\x10\x54\xd4\x44\xa8\x20\x05\x95\x04\x0b\x81\x66\xe0\x82\xa6\x2d\x1b\xff";
        assert!(is_value(date) && !is_name(date));
        // A line break between two letters; a zero; the end is no end.
        for text in [&b"\x1f\xff\xff\xff\xe0\xff"[..], b"\xff\xc7", b"\xff", b"\x00"] {
            assert!(!is_value(text) && !is_name(text), "{text:x?}");
        }
    }
}
