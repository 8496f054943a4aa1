//! Generates the flag and CLI reference pages, and tests that the checked-in pages are current.

mod commands;
mod flags;

use std::path::Path;

const REGENERATE: &str = "UPDATE_GOLDENFILES=1 cargo test -p raft-kv --bin raft-kv reference::";

#[test]
fn flag_reference_is_current() {
    check("flags.md", "crates/server/src/settings/flag_table.rs", &flags::page());
}

#[test]
fn cli_reference_is_current() {
    check("cli.md", "the commands' help texts", &commands::page());
}

/// Compares a page with `text`, or rewrites it if `UPDATE_GOLDENFILES=1`.
fn check(name: &str, source: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference").join(name);
    let text = format!("<!-- Generated from {source} by\n     {REGENERATE} -->\n\n{text}");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some_and(|value| value == "1") {
        std::fs::write(&path, &text).unwrap();
    }
    let is_current = std::fs::read_to_string(&path).is_ok_and(|page| page == text);
    assert!(is_current, "docs/reference/{name} is out of date; regenerate it with\n  {REGENERATE}");
}

/// Renders a Markdown table with a code span in its first column.
fn table(heading: [&str; 3], rows: impl Iterator<Item = [String; 3]>) -> String {
    let mut text = format!("| {} |\n|---|---|---|\n", heading.join(" | "));
    for [name, default, description] in rows {
        let cells =
            [format!("`{name}`"), default, description].map(|cell| cell.replace('|', "\\|"));
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text
}

/// Formats a default value as a code span, unless it is empty.
fn code(value: &str) -> String {
    if value.is_empty() { String::new() } else { format!("`{value}`") }
}

/// Splits a trailing note such as `[default: 10s]`, which begins with `opening`, off a help text.
fn split_default<'a>(help: &'a str, opening: &str) -> (&'a str, Option<&'a str>) {
    match help.strip_suffix(']').and_then(|help| help.rsplit_once(opening)) {
        Some((help, default)) => (help.trim_end(), Some(default)),
        None => (help, None),
    }
}
