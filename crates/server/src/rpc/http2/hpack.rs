//! Compressed header fields (HPACK, RFC 7541): finds those to drop, and renumbers the others.

use crate::rpc::http2::huffman;
use std::ops::Range;

/// Numbers of `:authority` and `user-agent` in the static table.
const DROPPED_INDICES: [usize; 2] = [1, 58];
/// Names of dropped fields, plain and Huffman-coded.
const DROPPED_NAMES: [&[u8]; 3] = [b":authority", b"user-agent", b"te"];
const DROPPED_NAMES_HUFFMAN: [&[u8]; 2] = [b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f", b"\x49\x7f"];
/// Pseudo-headers that a request must have, plain and Huffman-coded. Any other ends the connection.
const PSEUDO_NAMES: [&[u8]; 3] = [b":method", b":path", b":scheme"];
const PSEUDO_NAMES_HUFFMAN: [&[u8]; 3] =
    [b"\xb9\x49\x53\x39\xe4", b"\xb9\x58\xd3\x3f", b"\xb8\x82\x4e\x5a\x4b"];
/// The number of the newest entry in the dynamic table.
const NEWEST_INDEX: usize = 62;
/// Lengths of the values that are worth remembering: longer than a timeout, and as long as a path.
const REMEMBERED_BYTES: Range<usize> = 10..64;
/// A string that stands for a value which the library might refuse. Without its field, a call with an
/// invalid token would count as one without a token.
const SUBSTITUTE: &[u8] = b"\x01_";

/// The entries of the client's table that the library's table lacks. Bit 0 is the newest entry; a table of
/// 4096 bytes has at most 128.
#[derive(Default)]
pub struct Table {
    dropped: u128,
    /// The last Huffman-coded value of [`REMEMBERED_BYTES`] that was valid. Some clients send the path
    /// of each call anew.
    valid: Vec<u8>,
}

impl Table {
    /// Drops fields from a header block, in place, and returns its new length. A block that cannot be read
    /// stays as it is: the library reports the error.
    pub fn strip(&mut self, block: &mut [u8]) -> usize {
        let (mut taken, mut kept) = (0, 0);
        while taken < block.len() {
            if let Some(number) = self.short_number(block[taken]) {
                if let Some(number) = number {
                    block[kept] = number;
                    kept += 1;
                }
                taken += 1;
                continue;
            }
            let Some(field) = self.field(&block[taken..]) else {
                block.copy_within(taken.., kept);
                return kept + block.len() - taken;
            };
            if field.enters_table {
                self.dropped = self.dropped << 1 | u128::from(field.is_dropped);
            }
            if !field.is_dropped {
                sanitize_name(&mut block[taken..][field.name.clone()]);
                sanitize_value(&mut block[taken..][field.value.clone()]);
                let mut len = field.bytes;
                if let Some(at) = field.substitute_at {
                    len = at + SUBSTITUTE.len();
                    block[taken + at..taken + len].copy_from_slice(SUBSTITUTE);
                }
                // The number may take fewer bytes than before, never more.
                kept += write_number(&mut block[kept..], field.first, field.prefix, field.index);
                let mut copied = field.number_bytes;
                if let Some((name, end)) = &field.lowercase_name {
                    kept += write_number(&mut block[kept..], 0x80, 7, name.len());
                    block[kept..kept + name.len()].copy_from_slice(name);
                    (kept, copied) = (kept + name.len(), *end);
                }
                block.copy_within(taken + copied..taken + len, kept);
                kept += len - copied;
            }
            taken += field.bytes;
        }
        kept
    }

    /// Handles the shortest form of a field, and by far the most frequent one: the number of an entry in one
    /// byte. Returns that byte renumbered, or nothing inside if the field is dropped; nothing at all if it
    /// has another form.
    fn short_number(&self, byte: u8) -> Option<Option<u8>> {
        // The highest two numbers take the long way.
        if !(0x80..0xfe).contains(&byte) {
            return None;
        }
        let index = byte & 0x7f;
        if usize::from(index) < NEWEST_INDEX {
            return Some((!DROPPED_INDICES.contains(&usize::from(index))).then_some(byte));
        }
        let age = index - NEWEST_INDEX as u8;
        let dropped = self.dropped as u64;
        if dropped >> age & 1 == 1 {
            return Some(None);
        }
        let newer = dropped & ((1 << age) - 1);
        Some(Some(byte - if newer == 0 { 0 } else { newer.count_ones() as u8 }))
    }

    fn field(&mut self, bytes: &[u8]) -> Option<Field> {
        let first = *bytes.first()?;
        // How many bits of the first byte belong to the number, and how many texts follow.
        let (prefix, is_literal) = match first {
            0x80.. => (7, false),
            0x40.. => (6, true),
            // Not a field, but a new size of the table.
            0x20.. => (5, false),
            _ => (4, true),
        };
        let (index, number_bytes) = number(bytes, prefix)?;
        let mut field = Field {
            first,
            prefix,
            index,
            number_bytes,
            bytes: number_bytes,
            name: 0..0,
            value: 0..0,
            lowercase_name: None,
            substitute_at: None,
            enters_table: prefix == 6,
            is_dropped: DROPPED_INDICES.contains(&index) && prefix != 5,
        };
        if index >= NEWEST_INDEX && prefix != 5 {
            let age = (index - NEWEST_INDEX).min(127);
            field.is_dropped = self.dropped >> age & 1 == 1;
            field.index -= self.newer_dropped(age);
        }
        if is_literal {
            if index == 0 {
                let (is_huffman, name, len) = text(&bytes[field.bytes..])?;
                field.is_dropped = is_dropped(is_huffman, name);
                field.bytes += len;
                if !is_huffman {
                    field.name = field.bytes - name.len()..field.bytes;
                } else if field.is_dropped
                    && let Some(name) = huffman::lowercase(name)
                {
                    field.is_dropped = is_dropped(true, &name);
                    field.lowercase_name = Some((name, field.bytes));
                }
            }
            let (is_huffman, value, len) = text(&bytes[field.bytes..])?;
            field.bytes += len;
            if !is_huffman {
                field.value = field.bytes - value.len()..field.bytes;
            } else if !field.is_dropped && value != self.valid {
                if !huffman::is_value(value) {
                    // An empty value is valid, so there is space.
                    field.substitute_at = Some(field.bytes - len);
                } else if REMEMBERED_BYTES.contains(&value.len()) {
                    value.clone_into(&mut self.valid);
                }
            }
        }
        Some(field)
    }

    /// Counts the dropped entries that are newer than this one.
    fn newer_dropped(&self, age: usize) -> usize {
        let mut newer = self.dropped & ((1 << age) - 1);
        let mut count = 0;
        // There are a few.
        while newer != 0 {
            newer &= newer - 1;
            count += 1;
        }
        count
    }
}

/// Returns whether a field is dropped by its name: this server does not read it, or the library would end
/// the connection.
fn is_dropped(is_huffman: bool, name: &[u8]) -> bool {
    if is_huffman {
        let is_taken = PSEUDO_NAMES_HUFFMAN.contains(&name) || huffman::is_name(name);
        return name.is_empty() || !is_taken || DROPPED_NAMES_HUFFMAN.contains(&name);
    }
    name.is_empty() || DROPPED_NAMES.contains(&name)
}

/// Corrects a name that would end the connection, with all requests on it: one with capitals or forbidden
/// characters. With etcd it costs that one request; some clients send metadata as their users write it.
fn sanitize_name(name: &mut [u8]) {
    if PSEUDO_NAMES.contains(&&*name) {
        return;
    }
    for byte in name {
        if !byte.is_ascii_lowercase() && *byte != b'-' {
            byte.make_ascii_lowercase();
            if !byte.is_ascii_graphic() || b"\"(),/:;<=>?@[\\]{}".contains(byte) {
                *byte = b'_';
            }
        }
    }
}

/// Corrects a value that would end the connection: one with control characters.
fn sanitize_value(value: &mut [u8]) {
    for byte in value {
        if byte.is_ascii_control() && *byte != b'\t' {
            *byte = b'_';
        }
    }
}

/// A compressed field.
struct Field {
    first: u8,
    prefix: u8,
    /// The number of its entry in the library's table, or of the entry that has its name.
    index: usize,
    number_bytes: usize,
    bytes: usize,
    /// Ranges of name and value, if they are literal and not Huffman-coded.
    name: Range<usize>,
    value: Range<usize>,
    /// The replacement of a Huffman-coded name with capitals, and the end of that name.
    lowercase_name: Option<(Vec<u8>, usize)>,
    /// The start of a value that is replaced by [`SUBSTITUTE`].
    substitute_at: Option<usize>,
    enters_table: bool,
    is_dropped: bool,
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

/// Reads a string: whether it is Huffman-coded, its bytes, and its length in bytes with the length before
/// it.
fn text(bytes: &[u8]) -> Option<(bool, &[u8], usize)> {
    let (len, start) = number(bytes, 7)?;
    let text = bytes.get(start..start.checked_add(len)?)?;
    Some((bytes[0] & 0x80 != 0, text, start + len))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    fn stripped(table: &mut Table, block: &[u8]) -> Vec<u8> {
        let mut block = block.to_vec();
        let len = table.strip(&mut block);
        block.truncate(len);
        block
    }

    #[test]
    fn an_unread_field_is_recognised_in_every_form() {
        let mut table = Table::default();
        let named = b"\0\x0a:authority\x01x";
        let coded = [b"\x10\x88", DROPPED_NAMES_HUFFMAN[0], b"\x01x"].concat();
        let te = b"\x10\x02te\x08trailers";
        let agent = b"\x0f\x2b\x01x";
        let numbered = [&b"\x81"[..], b"\x41\x01x", b"\x01\x01x", b"\x11\x81\x1f"];
        for block in numbered.into_iter().chain([&named[..], &coded, te, agent]) {
            let block = [b"\x83", block, b"\x86"].concat();
            assert_eq!(stripped(&mut table, &block), b"\x83\x86", "{block:x?}");
        }
        assert_eq!(table.dropped, 1, "one of them entered the client's table");
    }

    #[test]
    fn names_and_values_that_end_connections_are_mended() {
        let mut table = Table::default();
        let block = b"\x40\x04X-(a\x03a\nb\x44\x02/\x7f\x00\x05:path\x01/\x00\x01\xff\x01\xff";
        let mended = b"\x40\x04x-_a\x03a_b\x44\x02/_\x00\x05:path\x01/\x00\x01_\x01\xff";
        assert_eq!(stripped(&mut table, block), mended);
        for byte in 0..=255 {
            let (mut name, mut value) = ([byte], [byte]);
            sanitize_name(&mut name);
            sanitize_value(&mut value);
            assert!(http::HeaderName::from_lowercase(&name).is_ok(), "{byte}");
            assert!(HeaderValue::from_bytes(&value).is_ok(), "{byte}");
        }
    }

    #[test]
    fn a_field_with_a_substitute_keeps_its_name_and_its_entry() {
        let mut table = Table::default();
        // A backslash, and the shortest invalid value; then each entry by its name and by its number.
        let block = b"\x40\x05token\x83\xff\xfe\x1f\x40\x01a\x81\xff\x7f\x00\x01t\xbf\xc0";
        let passed = b"\x40\x05token\x01_\x40\x01a\x01_\x7f\x00\x01t\xbf\xc0";
        assert_eq!(stripped(&mut table, block), passed);
    }

    #[test]
    fn coded_names_are_read_in_any_case() {
        let mut table = Table::default();
        // `TOKEN`, whose code is longer than that of `token`; `Te`; and both by their numbers.
        let block = b"\x40\x85\xdf\xab\x36\x0d\x3f\x01t\x40\x82\xde\x5f\x01x\xbe\xbf";
        assert_eq!(stripped(&mut table, block), b"\x40\x84\x49\xfa\x96\xaf\x01t\xbe");
    }

    #[test]
    fn a_remembered_value_admits_no_other() {
        // `www.example.com`, Huffman-coded; and as many bytes that begin with a line break.
        let valid = b"\x00\x01a\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
        let invalid = b"\x00\x01a\x8c\xff\xff\xff\xf0\x00\x00\x00\x00\x00\x00\x00\x00";
        let mut table = Table::default();
        for _ in 0..2 {
            assert_eq!(stripped(&mut table, invalid), b"\x00\x01a\x01_");
            assert_eq!(stripped(&mut table, invalid), b"\x00\x01a\x01_", "it is not remembered");
            assert_eq!(stripped(&mut table, valid), valid);
            assert_eq!(table.valid, valid[4..]);
            assert_eq!(stripped(&mut table, valid), valid);
            let authority = [b"\x01", &valid[3..]].concat();
            assert_eq!(stripped(&mut table, &authority), b"", "the name still counts");
        }
    }

    #[test]
    fn numbers_of_older_entries_are_lowered() {
        let mut table = Table::default();
        // Three entries, the second an authority.
        let block = b"\x40\x01a\x01b\x41\x01x\x40\x01c\x01d";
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
    fn what_is_broken_is_left_to_the_library() {
        let mut table = Table::default();
        for block in [&b"\x83\x41\x05x"[..], b"\xff\xff\xff\xff\xff\xff", b"\x40", b"\x40\x7f"] {
            assert_eq!(stripped(&mut table, block), block);
        }
    }
}
