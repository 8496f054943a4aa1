//! Counts keys for a report, and keeps a sample of them.

use bytes::Bytes;
use go_values::quote;

/// Maximum number of keys that are shown of each group.
const SAMPLE_KEYS_MAX: usize = 10;
/// Longer keys are shown shortened.
const SAMPLE_KEY_BYTES_MAX: usize = 200;

/// A number of keys, and the first of them.
#[derive(Default)]
pub(crate) struct Group {
    pub(crate) len: usize,
    sample: Vec<Bytes>,
}

impl Group {
    pub(crate) fn add(&mut self, key: &[u8]) {
        self.len += 1;
        if self.sample.len() < SAMPLE_KEYS_MAX {
            self.sample.push(Bytes::copy_from_slice(key));
        }
    }

    /// Returns a line with the count, and the sample as quoted text; nothing for an empty group.
    pub(crate) fn describe(&self, label: &str) -> String {
        if self.len == 0 {
            return String::new();
        }
        let line = |key: &Bytes| match key.split_at_checked(SAMPLE_KEY_BYTES_MAX) {
            Some((start, [_, ..])) => format!("  {}...\n", quote(start)),
            _ => format!("  {}\n", quote(key)),
        };
        let mut text = format!("{} {label}:\n", count(self.len));
        text.extend(self.sample.iter().map(line));
        if self.len > self.sample.len() {
            text += &format!("  and {} more\n", self.len - self.sample.len());
        }
        text
    }
}

/// Returns `1 key` or `N keys`.
pub(crate) fn count(keys: usize) -> String {
    format!("{keys} {}", if keys == 1 { "key" } else { "keys" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_is_bounded_and_has_no_control_characters() {
        let mut group = Group::default();
        group.add(b"\x1b[2J\n\xff");
        (0..11).for_each(|_| group.add(&[b'k'; 5000]));
        let long = format!("  \"{}\"...\n", "k".repeat(SAMPLE_KEY_BYTES_MAX)).repeat(9);
        let expected = format!("12 keys lost:\n  \"\\x1b[2J\\n\\xff\"\n{long}  and 2 more\n");
        assert_eq!(group.describe("lost"), expected);
    }
}
