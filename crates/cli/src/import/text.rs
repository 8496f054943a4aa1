//! Reads a text file in the encodings that editors and shells save: UTF-8 and UTF-16, with or
//! without a byte order mark. Windows PowerShell's `>` writes UTF-16.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Maximum size of a file. The file and its decoded keys are both held in memory.
pub(crate) const FILE_BYTES_MAX: u64 = 1 << 30;

/// Like [`read`], but refuses a large file without reading it.
pub(super) fn read_file(path: &Path) -> Result<String, String> {
    let file = File::open(path).map_err(|error| error.to_string())?;
    check_len(file.metadata().map_or(0, |metadata| metadata.len()))?;
    read(file)
}

/// Returns the text. Invalid sequences become U+FFFD, which the parser reports with its line.
pub(super) fn read(source: impl Read) -> Result<String, String> {
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    check_len(bytes.len() as u64)?;
    // JSON begins with ASCII, so a zero byte shows the order of UTF-16 without a mark.
    let mut text = match bytes[..] {
        [0x1f, 0x8b, ..] | [b'P', b'K', 3, 4, ..] => {
            return Err("the file is compressed; unpack it first".to_owned());
        }
        [0xff, 0xfe, ..] | [_, 0, ..] => from_utf16(&bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, _, ..] => from_utf16(&bytes, u16::from_be_bytes),
        _ => String::from_utf8(bytes)
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()),
    };
    if text.starts_with('\u{feff}') {
        text.remove(0);
    }
    Ok(text)
}

fn check_len(bytes: u64) -> Result<(), String> {
    if bytes <= FILE_BYTES_MAX {
        return Ok(());
    }
    let limit = FILE_BYTES_MAX >> 30;
    Err(format!("the file is larger than {limit} GiB; export and import its subfolders"))
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let units = bytes.as_chunks().0.iter().copied().map(unit);
    char::decode_utf16(units).map(|it| it.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_gives_the_same_text() {
        for text in ["{é}\r\n", "\u{feff}{é}\r\n"] {
            let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
            for saved in [Vec::from(text), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                assert_eq!(read(&saved[..]).unwrap(), "{é}\r\n");
            }
        }
    }
}
