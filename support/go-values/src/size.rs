//! Sizes in bytes, with the units of Kubernetes.

/// Parses a number of bytes with an optional unit, and rounds it up. `Mi` is binary and `M` decimal.
/// Returns `u64::MAX` for a size beyond 64 bits.
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor: u64 = match unit.strip_suffix('b').unwrap_or(unit) {
        "" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "t" => 1_000_000_000_000,
        "ki" => 1 << 10,
        "mi" => 1 << 20,
        "gi" => 1 << 30,
        "ti" => 1 << 40,
        _ => return None,
    };
    let bytes = number.trim().parse::<f64>().ok()? * factor as f64;
    (bytes >= 0.0).then(|| bytes.ceil() as u64)
}
