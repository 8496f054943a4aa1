//! Numbers and switches, by the rules of Go's `strconv`.

/// Parses a switch: `true`, `false`, and the other spellings that Go accepts.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses a number without a sign: decimal, or in another base after `0x`, `0o`, `0` or `0b`; `_` may
/// stand between digits.
pub fn parse_unsigned(text: &str) -> Option<u64> {
    let prefix = text.get(..2).unwrap_or_default().to_ascii_lowercase();
    let (base, digits) = match prefix.as_str() {
        "0x" => (16, &text[2..]),
        "0o" => (8, &text[2..]),
        "0b" => (2, &text[2..]),
        _ if text.starts_with('0') && text.len() > 1 => (8, &text[1..]),
        _ => (10, text),
    };
    // Also between a prefix and the first digit.
    let digits = if base == 10 { digits } else { digits.strip_prefix('_').unwrap_or(digits) };
    let is_split_well = !digits.starts_with(['_', '+']) && !digits.ends_with('_');
    let is_good = is_split_well && !digits.contains("__");
    is_good.then(|| u64::from_str_radix(&digits.replace('_', ""), base).ok()).flatten()
}

/// Parses a number like [`parse_unsigned`], but with an optional sign.
pub fn parse_integer(text: &str) -> Option<i64> {
    let (is_negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let size = i128::from(parse_unsigned(digits)?);
    i64::try_from(if is_negative { -size } else { size }).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers() {
        for (text, number) in [
            ("0", 0),
            ("100", 100),
            ("1_000", 1000),
            ("0x1F", 31),
            ("0b11", 3),
            ("0o17", 15),
            ("017", 15),
            ("0_17", 15),
            ("0x_f", 15),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse_unsigned(text), Some(number), "{text}");
        }
        for text in [
            "",
            "-1",
            "+1",
            "1__0",
            "_1",
            "1_",
            "0x",
            "08",
            "1G",
            "1.5",
            "é",
            "0x+1",
            "18446744073709551616",
        ] {
            assert_eq!(parse_unsigned(text), None, "{text}");
        }
        assert_eq!(parse_integer("-0x10"), Some(-16));
        assert_eq!(parse_integer("+5"), Some(5));
        assert_eq!(parse_integer("-9223372036854775808"), Some(i64::MIN));
        assert_eq!(parse_integer("9223372036854775808"), None);
    }
}
