//! Writes the line above a table that names its run: command, rounds, machine and build.

use crate::findings::{Findings, Machine};

const START: &str = "Measured by `";
/// The line in the place of a caption that equals the previous one of its page.
const REPEATED: &str = "Measured in the same run as the previous generated table.";

pub fn render(findings: &Findings, command: &str) -> String {
    let machine = findings.machine.0.iter().map(|(name, value)| format!("{name}: {value}"));
    let rounds = match findings.rounds() {
        1 => "One round, so the spread is unknown.".to_owned(),
        rounds => {
            format!("Medians of {rounds} rounds, with the lowest and highest in parentheses.")
        }
    };
    format!("{START}{command}` ({}). {rounds}\n", machine.collect::<Vec<_>>().join("; "))
}

/// Returns the command line that repeats a run on the same kind of build, without local paths.
pub fn command(mut arguments: impl Iterator<Item = String>, machine: &Machine) -> String {
    let is_slow = machine.get("raft-kv").is_some_and(|it| it.contains("not fully optimised"));
    let mut command = "cargo run --release -p bench --".to_owned();
    while let Some(word) = arguments.next() {
        let flag = word.split_once('=').map_or(word.as_str(), |(flag, _)| flag);
        let replacement = match flag {
            "--raft-kv" if machine.has_packaged_binary() => " --raft-kv \"$(cargo xtask binary)\"",
            "--raft-kv" if is_slow => " --raft-kv PATH",
            "--etcd" => " --etcd PATH",
            // Without `--raft-kv`, the command makes a plain release build.
            "--raft-kv" | "--data" | "--out" => "",
            _ => {
                command += &format!(" {word}");
                continue;
            }
        };
        command += replacement;
        if !word.contains('=') {
            arguments.next();
        }
    }
    command
}

/// Shortens each caption of a page that equals the previous one.
pub fn shorten_repeats(page: &str) -> String {
    let (mut text, mut previous) = (String::new(), "");
    for line in page.lines() {
        let is_repeat = line.starts_with(START) && std::mem::replace(&mut previous, line) == line;
        text.extend([if is_repeat { REPEATED } else { line }, "\n"]);
    }
    text
}

/// Reverses [`shorten_repeats`], so that a table keeps its caption when an earlier one is replaced.
pub fn expand_repeats(page: &str) -> String {
    let (mut text, mut previous) = (String::new(), REPEATED);
    for line in page.lines() {
        if line.starts_with(START) {
            previous = line;
        }
        text.extend([if line == REPEATED { previous } else { line }, "\n"]);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_names_the_build_and_omits_local_paths() {
        for (version, flag) in [
            ("1", ""),
            ("1, quick, not fully optimised", " --raft-kv PATH"),
            ("1, profile-guided", " --raft-kv \"$(cargo xtask binary)\""),
        ] {
            let words = "compare --raft-kv /r --etcd=/e --out /o --keys=5".split(' ');
            let machine = Machine(vec![("raft-kv", version.to_owned())]);
            let found = command(words.map(str::to_owned), &machine);
            let end = format!("-- compare{flag} --etcd PATH --keys=5");
            assert!(found.ends_with(&end), "{found}");
        }
    }

    #[test]
    fn repeated_captions_are_shortened_and_restored() {
        let page = format!("{START}a\n\n{START}a\n{START}b\n{START}a\n");
        let shortened = shorten_repeats(&page);
        assert_eq!(shortened, format!("{START}a\n\n{REPEATED}\n{START}b\n{START}a\n"));
        assert_eq!(expand_repeats(&shortened), page);
    }
}
