//! Finds flags by their current, old or misspelt names.

use crate::settings::flag_table::{FLAGS, Flag, ONCE_EXPERIMENTAL, RETIRED, RETIRED_WITH_VALUE};

/// Returns the names of all flags.
pub fn all() -> impl Iterator<Item = &'static str> {
    FLAGS.iter().map(|flag| flag.name)
}

/// Returns the flag of this name.
pub fn find(name: &str) -> Option<&'static Flag> {
    FLAGS.iter().find(|flag| flag.name == name)
}

/// Returns the current name of a served flag, if `name` is its old one.
pub fn current_name(name: &str) -> Option<&'static str> {
    let name = name.strip_prefix("experimental-")?;
    ONCE_EXPERIMENTAL.iter().copied().find(|current| *current == name)
}

/// Returns a warning, if this is a flag of an older etcd: manifests still carry them.
pub fn retired(name: &str) -> Option<String> {
    (name.starts_with("experimental-")
        || RETIRED.contains(&name)
        || RETIRED_WITH_VALUE.contains(&name))
    .then(|| format!("--{name} is a flag of an older etcd release and is ignored"))
}

/// Returns the one of the `known` names that is most similar to `name`, if it is similar at all.
pub fn nearest(name: &str, known: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    let allowed = name.len() / 3;
    known
        .map(|known| (edits(name, known), known))
        .min()
        .filter(|&(edits, _)| edits <= allowed.max(2))
        .map(|(_, name)| name)
}

/// Counts the single-character edits that turn one name into the other.
fn edits(from: &str, to: &str) -> usize {
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (i, a) in from.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, b) in to.bytes().enumerate() {
            let change = diagonal + usize::from(a != b);
            diagonal = row[j + 1];
            row[j + 1] = change.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[to.len()]
}
