//! Reads a configuration file as text, in the encodings that editors write.

use crate::base::limits::CONFIG_FILE_BYTES_MAX;
use crate::settings::file::problem::Problem;
use std::fs::File;
use std::io::Read as _;

/// Returns the text of a file, without a byte order mark and with `\n` at the ends of lines.
///
/// # Errors
/// When the file is unreadable, empty, too large, or not text.
pub fn read(path: &str) -> Result<String, Problem> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(CONFIG_FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| Problem::of_file(format!("cannot read it: {error}")))?;
    if bytes.len() > CONFIG_FILE_BYTES_MAX {
        let mebibytes = CONFIG_FILE_BYTES_MAX >> 20;
        return Err(Problem::of_file(format!("it is larger than {mebibytes} MiB; check the path")));
    }
    let text = match &bytes[..] {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        bytes => utf8(bytes)?,
    };
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    // With the defaults, a truncated file would start a new cluster without data.
    if text.trim().is_empty() {
        return Err(Problem::of_file("it is empty; check the program that wrote it"));
    }
    // The parser would take a NUL for the end of the file, and so drop the remaining keys.
    match text.char_indices().find(|(_, it)| it.is_control() && !matches!(it, '\n' | '\t')) {
        Some((offset, found)) => Err(Problem::at(
            line_after(&text.as_bytes()[..offset]),
            format!(
                "found the control character U+{:04X}; save the file as UTF-8 text",
                u32::from(found)
            ),
        )),
        None => Ok(text),
    }
}

fn utf8(bytes: &[u8]) -> Result<String, Problem> {
    std::str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let line = line_after(&bytes[..error.valid_up_to()]);
        Problem::at(line, "the text is not UTF-8; save the file as UTF-8")
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Problem> {
    let (pairs, odd_byte) = bytes.as_chunks();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    text.ok()
        .filter(|_| odd_byte.is_empty())
        .ok_or_else(|| Problem::of_file("its UTF-16 is invalid; save the file as UTF-8"))
}

/// Returns the number of the line in which the byte after `prefix` stands.
fn line_after(prefix: &[u8]) -> usize {
    prefix.split(|byte| *byte == b'\n').count()
}
