//! The layout of `--help`: commands grouped by task, and no connection flags for offline commands.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};
use server::settings::flag_table::FLAGS;

/// The headings, each with the blank-separated names of its commands.
const GROUPS: &[(&str, &str)] = &[
    ("Read and write keys", "put get del txn watch"),
    ("Browse and copy keys", "ls find history du export import make-mirror"),
    ("Leases, locks and elections", "lease lock elect"),
    ("Start a cluster", "playground setup server cert"),
    ("Monitor and measure", "status console endpoint top clients alarm log-level check bench"),
    ("Maintain a cluster", "member move-leader upgrade downgrade compaction defrag follow"),
    ("Users and quotas", "auth user role quota"),
    ("Back up and recover", "backup snapshot undelete doctor inspect hashkv recover"),
    ("About this program", "version completion man"),
];

/// The commands that do not use the global flags for a connection.
const OFFLINE: &[&str] = &[
    "backup export",
    "backup keygen",
    "backup list",
    "backup restore",
    "backup verify",
    "cert",
    "completion",
    "doctor",
    "hashkv",
    "inspect",
    "man",
    "playground",
    "recover",
    "server",
    "setup app",
    "setup check-backup",
    "setup cluster",
    "setup install",
    "setup member",
    "setup rebuild",
    "setup renew",
    "setup revoke",
    "snapshot restore",
    "snapshot status",
    "version",
];

const TEMPLATE: &str =
    "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}";

/// Lays out the help of a program. The result accepts the same command lines, but is unfit for man
/// pages and completion: clap has no groups of commands, so all are hidden and listed in a text.
pub fn arrange(program: Command) -> Command {
    let is_for_connection = |flag: &&Arg| flag.is_global_set() && flag.get_id() != "write_out";
    let flags: Vec<Arg> = program.get_arguments().filter(is_for_connection).cloned().collect();
    let usage = format!("{} [OPTIONS] <COMMAND>", program.get_name());
    let list = list_commands(&program);
    program
        .help_template(TEMPLATE)
        .override_usage(usage)
        .before_help(list)
        .mut_subcommands(|command| hide_if_offline(command, "", &flags).hide(true))
}

/// Adds a tip to the error of a command line whose `first` word is a flag of the server, or `restore`.
pub fn add_tip(mut error: clap::Error, first: &str) -> clap::Error {
    if first == "restore" {
        // The similar name `recover` is for a lost quorum, and can lose acknowledged writes.
        error.remove(ContextKind::SuggestedSubcommand);
        let tip = "use `raft-kv backup restore` for an archive, `raft-kv snapshot restore` for a \
                   snapshot, or `raft-kv setup install --restore` in a cluster from `setup`";
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    let name = first.trim_start_matches('-').split('=').next().unwrap_or_default();
    let is_refused = matches!(
        error.get(ContextKind::InvalidArg),
        Some(ContextValue::String(flag)) if first.starts_with(flag.as_str())
    );
    if is_refused
        && error.kind() == ErrorKind::UnknownArgument
        && FLAGS.iter().any(|flag| flag.name == name)
    {
        let tip = format!("to run a member, use `raft-kv server --{name} ...`");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn list_commands(program: &Command) -> String {
    let (header, literal) = (program.get_styles().get_header(), program.get_styles().get_literal());
    let mut text = String::new();
    for (heading, names) in GROUPS {
        let mut rows = String::new();
        for command in names.split(' ').filter_map(|name| program.find_subcommand(name)) {
            let about = command.get_about().cloned().unwrap_or_default();
            rows += &format!("  {literal}{:<11}{literal:#}  {about}\n", command.get_name());
        }
        if !rows.is_empty() {
            text += &format!("{header}{heading}:{header:#}\n{rows}\n");
        }
    }
    format!("{text}`{} help COMMAND` describes a command.", program.get_name())
}

/// Gives offline commands hidden copies of the global `flags`, which clap uses instead of the
/// program's. Scripts that pass the same flags to every command thus keep working.
fn hide_if_offline(mut command: Command, parent: &str, flags: &[Arg]) -> Command {
    let path = format!("{parent}{}", command.get_name());
    if !OFFLINE.contains(&path.as_str()) {
        let parent = format!("{path} ");
        return command.mut_subcommands(|inner| hide_if_offline(inner, &parent, flags));
    }
    for flag in flags {
        if command.get_arguments().all(|own| own.get_id() != flag.get_id()) {
            command = command.arg(flag.clone().hide(true));
        }
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Program;
    use clap::{CommandFactory, FromArgMatches};

    fn parse(line: &str) -> Result<clap::ArgMatches, clap::Error> {
        arrange(Program::command()).try_get_matches_from(format!("raft-kv {line}").split(' '))
    }

    #[test]
    fn each_command_is_in_one_group() {
        let help = parse("--help").unwrap_err().to_string();
        assert!(help.contains("<COMMAND>\n\nRead and write keys:\n  put "), "{help}");
        for name in Program::command().get_subcommands().map(Command::get_name) {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "`{name}` in GROUPS");
        }
    }

    #[test]
    fn offline_commands_hide_the_connection_flags_but_accept_them() {
        for path in OFFLINE.iter().chain(&["put", "backup status", "snapshot save"]) {
            let help = parse(&format!("help {path}")).unwrap_err();
            assert_eq!(help.kind(), ErrorKind::DisplayHelp, "{path}");
            let lists_flags = help.to_string().contains("--dial-timeout");
            assert_ne!(lists_flags, OFFLINE.contains(path), "{path}");
        }
        for line in ["--user=a backup keygen file", "backup keygen file --user=a"] {
            let program = Program::from_arg_matches(&parse(line).unwrap()).unwrap();
            assert!(program.global.has_credentials(), "{line}");
        }
    }

    #[test]
    fn restore_suggests_the_commands_that_restore_and_not_recover() {
        let error = add_tip(parse("restore").unwrap_err(), "restore").to_string();
        assert!(error.contains("backup restore") && !error.contains("recover"), "{error}");
    }

    #[test]
    fn only_server_flags_without_a_command_suggest_the_server() {
        for (line, has_tip) in [
            ("--name m1", true),
            ("--data-dir=d", true),
            ("--nothing", false),
            ("get --name m1", false),
            ("--discovery-srv=d get --nothing", false),
        ] {
            let error = add_tip(parse(line).unwrap_err(), line.split(' ').next().unwrap());
            assert_eq!(error.to_string().contains("`raft-kv server --"), has_tip, "{line}");
        }
    }
}
