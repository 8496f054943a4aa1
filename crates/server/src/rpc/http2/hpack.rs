//! Compressed header fields (HPACK, RFC 7541): finds those that the library must not see.
//!
//! Each decision is made on the decoded text, so it is the same for plain and Huffman-coded strings.

use crate::rpc::http2::huffman;
use http::uri::Authority;

/// The number of `:authority` in the static table.
const AUTHORITY_INDEX: usize = 1;
/// The number of the newest entry in the dynamic table.
const NEWEST_INDEX: usize = 62;
/// The field `:status: 200`, for which the library resets a request, and keeps its connection.
const RESET: u8 = 0x88;
/// A string that stands for a value which the library might refuse. Without its field, a call with an
/// invalid token would count as one without a token.
const SUBSTITUTE: &[u8] = b"\x01_";

/// The entries of the client's table that the library's table lacks. Bit 0 is the newest entry; a table of
/// 4096 bytes has at most 128.
#[derive(Default)]
pub struct Table {
    dropped: u128,
    /// The dropped entries that have a malformed name.
    malformed: u128,
    /// The entries that are an `:authority`, dropped or not.
    authorities: u128,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Keep,
    /// Keep the field, with [`SUBSTITUTE`] in place of the string that begins at this offset.
    Substitute(usize),
    /// For an invalid `:authority`.
    Drop,
    /// For a malformed name, which may be meant as that of a token.
    Reset,
}

/// A compressed field.
struct Field {
    /// The bits of the first byte that belong to its number.
    prefix: u8,
    /// The number of its entry in the library's table, or of the entry that has its name.
    index: usize,
    number_bytes: usize,
    bytes: usize,
    is_authority: bool,
    verdict: Verdict,
}

impl Table {
    /// Filters a header block in place, and returns its new length. A block that cannot be read stays as it
    /// is: the library reports the error.
    pub fn strip(&mut self, block: &mut [u8]) -> usize {
        let (mut taken, mut kept) = (0, 0);
        while taken < block.len() {
            let Some(field) = self.field(&block[taken..]) else {
                block.copy_within(taken.., kept);
                return kept + block.len() - taken;
            };
            let (first, is_reset) = (block[taken], field.verdict == Verdict::Reset);
            let is_dropped = is_reset || field.verdict == Verdict::Drop;
            if field.prefix == 6 {
                self.dropped = self.dropped << 1 | u128::from(is_dropped);
                self.malformed = self.malformed << 1 | u128::from(is_reset);
                self.authorities = self.authorities << 1 | u128::from(field.is_authority);
            }
            let mut end = taken + field.bytes;
            if let Verdict::Substitute(at) = field.verdict {
                // An empty value is valid, so there is space.
                end = taken + at + SUBSTITUTE.len();
                block[taken + at..end].copy_from_slice(SUBSTITUTE);
            }
            if is_reset {
                block[kept] = RESET;
                kept += 1;
            } else if !is_dropped {
                // The number may take fewer bytes than before, never more.
                kept += write_number(&mut block[kept..], first, field.prefix, field.index);
                let strings = taken + field.number_bytes..end;
                if kept < strings.start {
                    block.copy_within(strings.clone(), kept);
                }
                kept += strings.len();
            }
            taken += field.bytes;
        }
        kept
    }

    fn field(&self, bytes: &[u8]) -> Option<Field> {
        let (prefix, is_literal) = match *bytes.first()? {
            0x80.. => (7, false),
            0x40.. => (6, true),
            // Not a field, but a new size of the table.
            0x20.. => (5, false),
            _ => (4, true),
        };
        let (index, number_bytes) = number(bytes, prefix)?;
        let (is_authority, verdict) = (index == AUTHORITY_INDEX && prefix != 5, Verdict::Keep);
        let mut field =
            Field { prefix, index, number_bytes, bytes: number_bytes, is_authority, verdict };
        if index >= NEWEST_INDEX && prefix != 5 && (is_literal || self.dropped != 0) {
            let bit = 1 << (index - NEWEST_INDEX).min(127);
            field.index -= (self.dropped & (bit - 1)).count_ones() as usize;
            field.is_authority = is_literal && self.authorities & bit != 0;
            if self.dropped & bit != 0 {
                field.verdict =
                    if self.malformed & bit != 0 { Verdict::Reset } else { Verdict::Drop };
            }
        }
        if is_literal && index == 0 {
            let name = Text::read(bytes, &mut field.bytes)?;
            if name.bytes.is_empty() || !name.all(is_of_name) {
                match &name.decode()[..] {
                    b":authority" => field.is_authority = true,
                    b":method" | b":path" | b":scheme" => {}
                    _ => field.verdict = Verdict::Reset,
                }
            }
        }
        let at = field.bytes;
        let value = if is_literal { Text::read(bytes, &mut field.bytes)? } else { Text::default() };
        if field.is_authority && Authority::try_from(value.decode()).is_err() {
            field.verdict = Verdict::Drop;
        } else if field.verdict == Verdict::Keep && !value.all(is_of_value) {
            field.verdict = Verdict::Substitute(at);
        }
        Some(field)
    }
}

fn is_of_name(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_.!#$%&'*+^`|~".contains(&byte)
}

/// Excludes the backslash, which [`huffman`] does not decode. No field that this server reads has one.
fn is_of_value(byte: u8) -> bool {
    matches!(byte, b' '..=b'~') && byte != b'\\'
}

/// A name or a value.
#[derive(Default)]
struct Text<'a> {
    is_coded: bool,
    bytes: &'a [u8],
}

impl<'a> Text<'a> {
    /// Reads the string at an offset, and moves that behind it.
    fn read(field: &'a [u8], at: &mut usize) -> Option<Text<'a>> {
        let rest = &field[*at..];
        let (len, start) = number(rest, 7)?;
        let bytes = rest.get(start..start.checked_add(len)?)?;
        *at += start + len;
        Some(Text { is_coded: rest[0] & 0x80 != 0, bytes })
    }

    fn all(&self, is_good: impl FnMut(u8) -> bool) -> bool {
        match self.is_coded {
            true => huffman::all(self.bytes, is_good),
            false => self.bytes.iter().copied().all(is_good),
        }
    }

    /// Returns the text; an empty one if it is not printable.
    fn decode(&self) -> Vec<u8> {
        let mut text = Vec::new();
        let is_valid = self.all(|byte| {
            text.push(byte);
            is_of_value(byte)
        });
        if is_valid { text } else { Vec::new() }
    }
}

/// Reads a number that begins in the last `prefix` bits of the first byte. Returns it with its length in
/// bytes.
fn number(bytes: &[u8], prefix: u8) -> Option<(usize, usize)> {
    let most = (1 << prefix) - 1;
    let mut number = usize::from(bytes.first()? & most);
    if number < usize::from(most) {
        return Some((number, 1));
    }
    // More bytes are no number that fits.
    for (at, byte) in bytes.iter().enumerate().skip(1).take(4) {
        number += usize::from(byte & 0x7f) << (7 * (at - 1));
        if byte & 0x80 == 0 {
            return Some((number, at + 1));
        }
    }
    None
}

/// Writes a number as [`number`] reads it, beside the other bits of `first`. Returns its length in bytes.
fn write_number(bytes: &mut [u8], first: u8, prefix: u8, number: usize) -> usize {
    let most = (1_u8 << prefix) - 1;
    if number < usize::from(most) {
        bytes[0] = first & !most | number as u8;
        return 1;
    }
    bytes[0] = first | most;
    let (mut rest, mut at) = (number - usize::from(most), 1);
    while rest >= 0x80 {
        bytes[at] = rest as u8 | 0x80;
        (rest, at) = (rest >> 7, at + 1);
    }
    bytes[at] = rest as u8;
    at + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stripped(table: &mut Table, block: &[u8]) -> Vec<u8> {
        let mut block = block.to_vec();
        let len = table.strip(&mut block);
        block.truncate(len);
        block
    }

    #[test]
    fn authority_is_dropped_in_every_form_only_if_it_is_invalid() {
        let mut table = Table::default();
        let coded_name = b"\x10\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f";
        for name in [&b"\0\x0a:authority"[..], coded_name, b"\x01", b"\x11", b"\x41"] {
            // `a`, plain and coded; and the same for a slash.
            for value in [b"\x01a", b"\x81\x1f"] {
                let block = [b"\x83", name, value, b"\x86"].concat();
                assert_eq!(stripped(&mut table, &block), block);
            }
            for value in [&b"\x01/"[..], b"\x81\x63", b"\x00"] {
                let block = [b"\x83", name, value, b"\x86"].concat();
                assert_eq!(stripped(&mut table, &block), b"\x83\x86", "{block:x?}");
            }
        }
        assert_eq!(stripped(&mut table, b"\x81"), b"", "the static entry is empty");
        assert_eq!(table.dropped, 0b111);
    }

    #[test]
    fn accepted_bytes_end_no_connection() {
        for byte in 0..=255 {
            assert!(!is_of_name(byte) || http::HeaderName::from_lowercase(&[byte]).is_ok());
            assert!(!is_of_value(byte) || http::HeaderValue::from_bytes(&[byte]).is_ok());
        }
    }

    #[test]
    fn field_with_a_substitute_keeps_its_name_and_its_entry() {
        let mut table = Table::default();
        // A coded backslash, and a plain line break; then each entry by its name and by its number.
        let block = b"\x40\x05token\x83\xff\xfe\x1f\x40\x01a\x01\n\x7f\x00\x01t\xbf\xc0";
        let passed = b"\x40\x05token\x01_\x40\x01a\x01_\x7f\x00\x01t\xbf\xc0";
        assert_eq!(stripped(&mut table, block), passed);
    }

    #[test]
    fn malformed_name_resets_each_request_that_uses_it() {
        let mut table = Table::default();
        // `TOKEN`, plain and coded; then by its number, and as the name of another field.
        for block in [
            &b"\x40\x05TOKEN\x01t"[..],
            b"\x40\x85\xdf\xab\x36\x0d\x3f\x01t",
            b"\xbe",
            b"\x7e\x01u",
        ] {
            assert_eq!(stripped(&mut table, block), [RESET]);
        }
    }

    #[test]
    fn numbers_of_older_entries_are_lowered() {
        let mut table = Table::default();
        // Three entries, the second an invalid authority.
        let block = b"\x40\x01a\x01b\x41\x01/\x40\x01c\x01d";
        assert_eq!(stripped(&mut table, block), b"\x40\x01a\x01b\x40\x01c\x01d");
        // By number, and as the names of others; the authority's name is an authority.
        assert_eq!(stripped(&mut table, b"\xbe\xbf\xc0"), b"\xbe\xbf");
        assert_eq!(stripped(&mut table, b"\x0f\x31\x01e\x0f\x30\x01e"), b"\x0f\x30\x01e");
        // A number of two bytes becomes one of one.
        for _ in 0..64 {
            stripped(&mut table, b"\x40\x01a\x01b");
        }
        assert_eq!(stripped(&mut table, b"\xff\x01"), b"\xff\x00");
        assert_eq!(stripped(&mut table, b"\xff\x00\xfe"), b"\xfe");
        assert_eq!(stripped(&mut table, b"\x3f\xe1\x1f\x82"), b"\x3f\xe1\x1f\x82", "a new size");
    }

    #[test]
    fn broken_blocks_are_left_to_the_library() {
        let mut table = Table::default();
        for block in [&b"\x83\x41\x05x"[..], b"\xff\xff\xff\xff\xff\xff", b"\x40", b"\x40\x7f"] {
            assert_eq!(stripped(&mut table, block), block);
        }
    }
}
