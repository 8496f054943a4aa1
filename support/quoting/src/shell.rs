//! Text for shells and files of flags.

use std::ffi::OsStr;

use crate::terminal::is_control;

/// Returns a name, a path or a list of URLs as one word for a shell, on one line.
pub fn shell_word(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref();
    let Some(text) = word.to_str().filter(|text| !text.contains(is_control)) else {
        // shlex leaves control characters raw, and those cannot be copied from a terminal.
        let bytes = word.as_encoded_bytes().iter().map(|byte| match byte {
            b'/' | b'.' | b'-' | b'_' => char::from(*byte).to_string(),
            _ if byte.is_ascii_alphanumeric() => char::from(*byte).to_string(),
            _ => format!("\\{byte:03o}"),
        });
        return format!("$'{}'", String::from_iter(bytes));
    };
    let quote = |text| shlex::try_quote(text).expect("NUL is a control character");
    // A comma is special only in braces, so a list of plain words needs no quotes.
    if text.split(',').all(|item| quote(item) == item) {
        return text.to_owned();
    }
    quote(text).into_owned()
}

/// Returns `--name=value` and a newline, for a file of flags.
///
/// # Errors
/// When the value would need quotes. Such files are read with `$(cat FILE)` or copied into scripts
/// and manifests, and no quoting works in all of these.
pub fn flag_line(name: &str, value: &str) -> Result<String, String> {
    let is_special = |c: &char| {
        c.is_whitespace()
            || is_control(*c)
            || c.is_ascii_punctuation() && !"+-./:@_,=%[]".contains(*c)
    };
    match value.chars().find(is_special) {
        Some(c) => Err(format!(
            "--{name}={value:?} cannot be written to a file of flags, because it has the character \
             {c:?}; choose a value without it"
        )),
        None => Ok(format!("--{name}={value}\n")),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStrExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    fn shell_reads_each_word_back() {
        let words: [&[u8]; 6] =
            [b"", b"a b", b"{a,b},", b"'\"$(echo x)`echo y`;\\!*", b"'\n\x1b1", b"\xff"];
        for word in words {
            let quoted = shell_word(OsStr::from_bytes(word));
            assert!(!quoted.contains(is_control), "{quoted}");
            let script = format!("printf '<%s>' {quoted}");
            let printed = Command::new("bash").args(["-c", &script]).output().unwrap().stdout;
            assert_eq!(printed, [b"<", word, b">"].concat(), "{quoted}");
        }
        assert_eq!(shell_word("http://a:1,http://b:2"), "http://a:1,http://b:2");
    }

    #[test]
    fn flag_that_would_need_quotes_is_refused() {
        assert_eq!(flag_line("a", "https://[::1]:1,/grün").unwrap(), "--a=https://[::1]:1,/grün\n");
        for value in ["x\n--b", "x --b", "$(x)", "x;y", "x\x1b", "*"] {
            assert!(flag_line("a", value).is_err(), "{value}");
        }
    }
}
