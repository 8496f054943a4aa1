//! Text for terminals and logs.

use std::io::{self, IsTerminal, Write};

/// Writes bytes to a standard stream: escaped for a terminal, and unchanged for a pipe or a file.
///
/// # Errors
/// The stream's error.
pub fn write_text(mut stream: impl Write + IsTerminal, bytes: &[u8]) -> io::Result<()> {
    if stream.is_terminal() {
        stream.write_all(for_terminal(bytes).as_bytes())?;
    } else {
        stream.write_all(bytes)?;
    }
    stream.flush()
}

/// Escapes invalid UTF-8 and the characters that control a terminal, except newlines and tabs.
///
/// The notation is Go's. Valid JSON stays valid and equal, because it has no raw character below
/// the space, and the others are written as `\uNNNN`.
pub fn for_terminal(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\n' | '\t' => text.push(c),
                '\r' => text += "\\r",
                ..' ' => text += &format!("\\x{:02x}", u32::from(c)),
                _ if is_control(c) => text += &format!("\\u{:04x}", u32::from(c)),
                _ => text.push(c),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    text
}

/// Escapes text like [`for_terminal`], and newlines too, so that it cannot add a line to a report
/// or a log.
pub fn one_line(text: &str) -> String {
    for_terminal(text.as_bytes()).replace('\n', "\\n")
}

/// Replaces `user:password` in the URLs of a message, which may repeat a mistyped command line.
pub fn without_passwords(message: &str) -> String {
    let mut pieces = message.split("://");
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let word = piece.split(char::is_whitespace).next().unwrap_or_default();
        let login = word.rsplit_once('@').map(|(login, _)| login);
        text += &match login.filter(|it| it.contains(':') && !it.starts_with('/')) {
            Some(login) => format!("://***{}", &piece[login.len()..]),
            None => format!("://{piece}"),
        };
    }
    text
}

/// Returns whether a character is a control code, separates lines, or reorders the text after it.
pub fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_and_invalid_bytes_are_escaped() {
        let plain = "a\\b \"c\"\n\tgrün 世界 👩\u{200d}🔬";
        assert_eq!(for_terminal(plain.as_bytes()), plain);
        assert_eq!(for_terminal(b"\x1b[2J\r\0\x7f\x9b"), r"\x1b[2J\r\x00\u007f\x9b");
        assert_eq!(one_line("a\nb\u{9b}\u{202e}"), r"a\nb\u009b\u202e");
    }

    #[test]
    fn passwords_of_urls_are_replaced() {
        assert_eq!(
            without_passwords("'http://a:1,https://root:p@s,/s@b:2' or s3://k:s@c"),
            "'http://a:1,https://***@b:2' or s3://***@c"
        );
        let harmless = "http://a:1 by me@b, unix:///run/a:1@b, s3://bucket/a@b";
        assert_eq!(without_passwords(harmless), harmless);
    }
}
