//! Lists flags and commands from their reference pages. Those are generated from the program's
//! definitions, and the tests in `crates/raft-kv/src/reference.rs` keep them current.

use super::Items;

/// Returns the server's flags. A refused flag may become ignored, and an ignored one supported.
pub fn flags(page: &str) -> Items {
    const CLAIMS: [&str; 3] = ["is known", "is accepted", "takes effect"];
    let mut items = Items::new();
    for section in page.split("\n## ") {
        let claims = match section.lines().next() {
            Some("Refused flags") => &CLAIMS[..1],
            Some("Ignored flags") => &CLAIMS[..2],
            Some("Supported flags") => &CLAIMS[..],
            _ => continue,
        };
        for line in section.lines() {
            let (names, prefix) = match cells(line)[..] {
                [first, ..] => (first, "--"),
                // The only text beside the table lists the flags that also have an older name.
                [] if claims == CLAIMS => (line, "--experimental-"),
                [] => (line, "--"),
            };
            for name in code_spans(names).filter_map(|span| span.strip_prefix("--")) {
                items.extend(claims.iter().map(|claim| format!("{prefix}{name} {claim}")));
            }
        }
    }
    items
}

/// Returns the commands, and their arguments with their short names, variables and choices.
pub fn commands(page: &str) -> Items {
    let mut items = Items::new();
    for section in page.split("\n##").skip(1) {
        let command = section.lines().next().unwrap_or_default().trim_start_matches(['#', ' ']);
        items.insert(command.to_owned());
        let mut position = 0;
        for line in section.lines().filter(|line| line.starts_with("| `")) {
            let [names, default, description] = cells(line)[..] else { panic!("a row: {line}") };
            let names = names.trim_matches('`');
            let (short, long) = names.split_once(", ").unzip();
            // The placeholder of a value is a help text, and may change.
            let argument = match long.unwrap_or(names).split_once(' ') {
                _ if !names.starts_with('-') => {
                    position += 1;
                    format!("{command}: argument {position}")
                }
                Some((flag, _)) => format!("{command}: {flag} VALUE"),
                None => format!("{command}: {}", long.unwrap_or(names)),
            };
            let variables =
                default.split("\\$").skip(1).filter_map(|it| it.split([' ', ',']).next());
            let choices = description.split("<br>").skip(1).filter_map(|it| code_spans(it).next());
            items.extend(short.map(|short| format!("{argument} is also {short}")));
            items.extend(variables.map(|name| format!("{argument} defaults to ${name}")));
            items.extend(choices.map(|choice| format!("{argument} accepts {choice}")));
            items.insert(argument);
        }
    }
    items
}

/// Returns the cells of a table's row, and none for another line.
fn cells(line: &str) -> Vec<&str> {
    let row = line.strip_prefix("| ").and_then(|row| row.strip_suffix(" |"));
    row.into_iter().flat_map(|row| row.split(" | ")).collect()
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}
