//! Rewrites the command lines that etcdctl accepts into the form that clap parses.

use std::ffi::{OsStr, OsString};

use clap::{Arg, Args, Command, Subcommand};

use crate::arguments::{self, Global};

/// The flags that `lock` takes from among the words of its command, as etcdctl does: those that
/// decide where and how the lock is held. The others stay with the command, as in `grep -w`,
/// and so do short forms, as in `ls -d`.
const LOCK_FLAGS: [&str; 9] = [
    "endpoints",
    "discovery-srv",
    "discovery-srv-name",
    "insecure-discovery",
    "ttl",
    "dial-timeout",
    "command-timeout",
    "keepalive-time",
    "keepalive-timeout",
];

/// Rewrites a command line, which begins with the program's name. It completes abbreviated
/// commands, and moves flags behind the name of their command and in front of the name of a lock.
/// The line of a command that this crate does not define is returned unchanged.
pub fn normalize(words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let words: Vec<OsString> = words.into_iter().collect();
    rewrite(&words).unwrap_or(words)
}

/// Returns the client command that `word` names or is a unique prefix of.
pub fn full_command_name(word: &str) -> Option<String> {
    subcommand(&grammar(), word.as_ref()).map(|command| command.get_name().to_owned())
}

/// Returns the client commands.
fn grammar() -> Command {
    let program = arguments::Command::augment_subcommands(Command::new("raft-kv"));
    // The binary defines these two, because they need the server's crates to read a file.
    let snapshot = ["save", "status", "restore"].map(Command::new);
    let program = program
        .subcommands([Command::new("hashkv"), Command::new("snapshot").subcommands(snapshot)]);
    Global::augment_args(program)
}

/// Returns `None` if the words name no client command.
fn rewrite(words: &[OsString]) -> Option<Vec<OsString>> {
    let program = grammar();
    let (name, mut rest) = words.split_first()?;
    let (mut line, mut moved) = (vec![name.clone()], Vec::new());
    let mut command = &program;
    while command.has_subcommands() {
        let Some(word) = rest.first() else { break };
        if is_flag(word) {
            // A flag that no subcommand has, such as --help, is left to clap.
            let global = find_flag(&program, word);
            let Some(flag) = global.or_else(|| find_flag_below(command, word)) else { break };
            let target = if global.is_some() { &mut line } else { &mut moved };
            target.extend_from_slice(take_flag(flag, &mut rest));
        } else if let Some(found) = subcommand(command, word) {
            (command, rest) = (found, &rest[1..]);
            line.push(found.get_name().into());
        } else {
            return None;
        }
    }
    if std::ptr::eq(command, &program) {
        return None;
    }
    line.append(&mut moved);
    if command.get_name() == "lock" {
        rewrite_lock(&program, command, rest, &mut line);
    } else {
        line.extend_from_slice(rest);
    }
    Some(line)
}

/// Appends the arguments of `lock` to `line`, with its flags first, because clap gives every word
/// after the name of the lock to the command.
fn rewrite_lock(
    program: &Command,
    lock: &Command,
    mut rest: &[OsString],
    line: &mut Vec<OsString>,
) {
    let (mut name_and_command, mut from_command) = (Vec::new(), Vec::new());
    while let Some(word) = rest.first().filter(|word| *word != "--") {
        let has_command = name_and_command.len() > 1;
        // In `--endpoints=A lock job raft-kv put k v --endpoints=B`, B is the command's.
        let is_for_lock = |flag: &Arg| {
            word.as_encoded_bytes().starts_with(b"--")
                && flag.get_long().is_some_and(|long| LOCK_FLAGS.contains(&long))
                && !line.iter().any(|given| names(given, flag))
        };
        match find_flag(lock, word).or_else(|| find_flag(program, word)) {
            Some(flag) if !has_command => line.extend_from_slice(take_flag(flag, &mut rest)),
            Some(flag) if is_for_lock(flag) => {
                from_command.extend_from_slice(take_flag(flag, &mut rest));
            }
            _ => {
                let is_for_clap = is_flag(word) && !has_command;
                (if is_for_clap { &mut *line } else { &mut name_and_command }).push(word.clone());
                rest = &rest[1..];
            }
        }
    }
    line.append(&mut from_command);
    if !name_and_command.is_empty() {
        // A last flag that lacks its value must not take the name of the lock instead.
        line.push("--".into());
    }
    line.extend(name_and_command.into_iter().chain(rest.iter().cloned()));
}

/// Finds the subcommand with this name, or the only one whose name begins with it.
fn subcommand<'a>(parent: &'a Command, word: &OsStr) -> Option<&'a Command> {
    let word = word.to_str().filter(|word| !word.is_empty())?;
    // In etcdctl, `user l` and `user li` stand for `user list`. `user limit` must not change that.
    let word = if parent.get_name() == "user" && "list".starts_with(word) { "list" } else { word };
    let mut found = parent.get_subcommands().filter(|command| command.get_name().starts_with(word));
    parent.find_subcommand(word).or(found.next().filter(|_| found.next().is_none()))
}

fn is_flag(word: &OsStr) -> bool {
    matches!(word.as_encoded_bytes(), [b'-', _, ..])
}

/// Returns whether `word` is this flag, with or without a value.
fn names(word: &OsStr, flag: &Arg) -> bool {
    let word = word.to_string_lossy();
    match (word.strip_prefix("--"), word.strip_prefix('-')) {
        (Some(long), _) => long.split('=').next() == flag.get_long(),
        (None, Some(short)) => flag.get_short().is_some_and(|letter| short.starts_with(letter)),
        (None, None) => false,
    }
}

fn find_flag<'a>(command: &'a Command, word: &OsStr) -> Option<&'a Arg> {
    command.get_arguments().find(|flag| names(word, flag))
}

/// Finds a flag of any command below `parent`.
fn find_flag_below<'a>(parent: &'a Command, word: &OsStr) -> Option<&'a Arg> {
    let find = |command| find_flag(command, word).or_else(|| find_flag_below(command, word));
    parent.get_subcommands().find_map(find)
}

/// Removes a flag from the start of `words`, with its value if that is a word of its own.
fn take_flag<'a>(flag: &Arg, words: &mut &'a [OsString]) -> &'a [OsString] {
    let word = words[0].as_encoded_bytes();
    let has_value = if word.starts_with(b"--") { word.contains(&b'=') } else { word.len() > 2 };
    let needs_value = flag.get_action().takes_values() && !flag.is_require_equals_set();
    let len = if needs_value && !has_value { 2 } else { 1 };
    let taken;
    (taken, *words) = words.split_at(len.min(words.len()));
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalized(line: &str) -> String {
        let words = normalize(["raft-kv"].into_iter().chain(line.split(' ')).map(OsString::from));
        words[1..].join(" ".as_ref()).into_string().unwrap()
    }

    #[test]
    fn unique_prefixes_are_completed() {
        assert_eq!(normalized("compact 2"), "compaction 2");
        assert_eq!(normalized("-w json mem l"), "-w json member list");
        assert_eq!(normalized("memb --help"), "member --help");
        assert_eq!(normalized("lea"), "lease");
        assert_eq!(normalized("p g g"), "put g g");
        assert_eq!(normalized("s save f"), "snapshot save f");
    }

    #[test]
    fn user_limit_leaves_the_abbreviations_of_user_list() {
        for word in ["l", "li", "lis"] {
            assert_eq!(normalized(&format!("user {word}")), "user list");
        }
        assert_eq!(normalized("user --requests 5 lim a"), "user limit --requests 5 a");
    }

    #[test]
    fn flags_move_behind_the_name_of_their_command() {
        assert_eq!(normalized("endpoint --cluster health"), "endpoint health --cluster");
        assert_eq!(normalized("--rev 3 --hex get a"), "--hex get --rev 3 a");
        assert_eq!(normalized("lease --keys=true t 1"), "lease timetolive --keys=true 1");
    }

    #[test]
    fn lock_takes_its_flags_from_behind_its_name() {
        let table = [
            ("lock job cmd x --endpoints=X", "lock --endpoints=X -- job cmd x"),
            ("lock job cmd --ttl 5 x --ttl=6", "lock --ttl 5 --ttl=6 -- job cmd x"),
            (
                "lock job -w json --ttl=5 -- cmd --ttl=6",
                "lock -w json --ttl=5 -- job -- cmd --ttl=6",
            ),
            ("lock job ls -d x --discovery-srv=D", "lock --discovery-srv=D -- job ls -d x"),
            ("lock job --help", "lock --help -- job"),
            ("lock job cmd --endpoints", "lock --endpoints -- job cmd"),
        ];
        for (line, expected) in table {
            assert_eq!(normalized(line), expected);
        }
    }

    #[test]
    fn command_of_a_lock_keeps_its_own_flags() {
        for command in
            ["grep -w word --debug --help", "git log -- --ttl=5", "etcdctl --endpoints=B"]
        {
            let line = normalized(&format!("--endpoints=A lock job {command}"));
            assert_eq!(line, format!("--endpoints=A lock -- job {command}"));
        }
    }

    #[test]
    fn other_lines_are_unchanged() {
        for line in [
            "comp 2",
            "server --name get",
            "--endpoints get doctor dir",
            "--version get",
            "member",
            "get --rev",
            "lock -- job cmd --ttl=5",
        ] {
            assert_eq!(normalized(line), line);
        }
    }
}
