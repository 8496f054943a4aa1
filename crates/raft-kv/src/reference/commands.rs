//! Renders docs/reference/cli.md from the definitions of the commands.

use clap::{Arg, Command, CommandFactory};

use super::{code, split_default, table};
use crate::Program;

const INTRODUCTION: &str = "\
# Command line

The client commands have etcdctl's arguments, output and exit codes. `raft-kv COMMAND --help`
describes a command. `raft-kv server` has [its own flags](flags.md). Sizes and durations
take the same [units](flags.md#units) as there.

As in etcdctl, a unique prefix stands for a client command (`compact`, `mem l`), flags can stand
before or after their command, and a boolean flag is `--flag` or `--flag=false`. The last value of a
repeated flag counts, except that `--endpoints` and `--peer-urls` add to their lists. A global flag
after the command replaces the same flag before it.
";

pub fn page() -> String {
    let mut program = Program::command().disable_help_subcommand(true);
    program.build();
    let global = arguments(program.get_arguments().filter(|arg| arg.is_global_set()));
    let mut text = format!("{INTRODUCTION}\n## Global flags\n{global}");
    for command in program.get_subcommands_mut().filter(|command| command.get_name() != "server") {
        text += &section(command, "##", "");
    }
    text
}

/// Renders a command and, one heading level below it, its subcommands.
fn section(command: &mut Command, level: &str, parent: &str) -> String {
    let name = format!("{parent}{}", command.get_name());
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let mut text = format!("\n{level} {name}\n\n{about}.\n");
    if command.has_subcommands() {
        for subcommand in command.get_subcommands_mut() {
            text += &section(subcommand, &format!("{level}#"), &format!("{name} "));
        }
        return text;
    }
    let own = |arg: &&Arg| !arg.is_global_set() && !arg.is_hide_set() && arg.get_id() != "help";
    let arguments = arguments(command.get_arguments().filter(own));
    let usage = command.render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ");
    let notes = command.get_after_help().map(|notes| format!("\n\n{notes}")).unwrap_or_default();
    text + &format!("\n```text\n{usage}{notes}\n```\n{arguments}")
}

fn arguments<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let mut rows = arguments.map(row).peekable();
    if rows.peek().is_none() {
        return String::new();
    }
    format!("\n{}", table(["argument", "default", "description"], rows))
}

fn row(arg: &Arg) -> [String; 3] {
    let value = arg.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str());
    // A boolean flag accepts a value only after `=`.
    let has_value = arg.get_action().takes_values() && !arg.is_require_equals_set();
    let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let name = match arg.get_long() {
        Some(long) if has_value => format!("{short}--{long} {value}"),
        Some(long) => format!("{short}--{long}"),
        None => value.to_owned(),
    };
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    let (help, note) = split_default(&help, "[default: ");
    let default = match (note, arg.get_default_values()) {
        (Some(note), _) => note.replace('$', "\\$"),
        (None, [value, ..]) if has_value => code(&value.to_string_lossy()),
        _ => String::new(),
    };
    let mut description = help.to_owned();
    for choice in arg.get_possible_values().iter().filter(|_| has_value) {
        let help = choice.get_help().map(|help| format!(": {help}")).unwrap_or_default();
        description += &format!("<br>`{}`{help}", choice.get_name());
    }
    [name, default, description]
}
