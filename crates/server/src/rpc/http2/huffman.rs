//! Huffman-coded strings (RFC 7541, appendix B): tells whether the HTTP/2 library accepts them as names and
//! values of fields. It ends the connection if not.
//!
//! Shorter codes are smaller, read from their first bit on. So comparisons tell the symbol of a code.

use std::sync::LazyLock;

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

/// The symbols whose codes have at most eight bits, in the order of their codes.
const SHORT_SYMBOLS: &[u8] =
    b"012aceiost %-./3456789=A_bdfghlmnpru:BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz&*,;XZ";

/// For eight bits that begin with such a code: the code of that symbol in lowercase, and its length.
static LOWERCASE: LazyLock<Vec<(u32, u32)>> = LazyLock::new(|| {
    let mut symbols = Vec::new();
    for symbol in SHORT_SYMBOLS {
        let len = code_length((symbols.len() as u32) << 8).expect("the code is short");
        symbols.extend(std::iter::repeat_n((*symbol, len), 1 << (8 - len)));
    }
    let lowercase = |(symbol, _): &(u8, u32)| {
        let first = symbols.iter().position(|it| it.0 == symbol.to_ascii_lowercase());
        let first = first.expect("all letters have short codes");
        let len = symbols[first].1;
        (first as u32 >> (8 - len), len)
    };
    symbols.iter().map(lowercase).collect()
});

/// Returns a string in lowercase, unless it has a code of more than eight bits. The result is never
/// longer, because no capital has a shorter code than its small letter.
pub fn lowercase(encoded: &[u8]) -> Option<Vec<u8>> {
    let (mut bytes, mut bits, mut count) = (Vec::new(), 0_u32, 0);
    let is_short = all(encoded, |code| {
        let Some((code, len)) = LOWERCASE.get(code as usize >> 8) else { return false };
        (bits, count) = (bits << len | code, count + len);
        if count >= 8 {
            count -= 8;
            bytes.push((bits >> count) as u8);
        }
        true
    });
    bytes.extend((count > 0).then(|| !(!bits << (8 - count)) as u8));
    is_short.then_some(bytes)
}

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
fn all(encoded: &[u8], mut is_good: impl FnMut(u32) -> bool) -> bool {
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
        match code_length(code) {
            Some(len) if len <= count && is_good(code) => count -= len,
            _ => return false,
        }
    }
}

/// Returns the length of the code with which 16 bits begin, unless it is longer than that.
fn code_length(code: u32) -> Option<u32> {
    BITS.iter().find(|(limit, _)| code < *limit).map(|(_, len)| *len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capitals_become_small_letters() {
        // The alphabet, and `-09`.
        let capitals = b"\x86\xed\xeb\xf8\x30\xe2\xc7\x93\x2e\x6c\xfa\x34\xea\xd7\xb3\x6e\xed\xfc\x38\xf2\xfc\xe7\xfa\xb0\x1f";
        let small = b"\x1c\x64\x90\xb2\xcd\x39\xba\x75\xa2\x9a\x8f\x5f\x6b\x10\x9b\x7b\xf8\xf3\xeb\xda\xc0\x7f";
        assert_eq!(lowercase(capitals).unwrap(), small);
        assert_eq!(lowercase(small).unwrap(), small);
        assert_eq!(lowercase(b"\xfe\x3f"), None, "an exclamation mark");
    }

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
