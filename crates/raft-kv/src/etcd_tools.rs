//! The binary under the names `etcdctl` and `etcdutl`.

use crate::{Command, Program, help};
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory, FromArgMatches};
use server::API_VERSION;
use std::process::ExitCode;

/// The commands of `raft-kv` that etcdctl lacks.
const NOT_IN_ETCDCTL: &[&str] = &[
    "server",
    "playground",
    "cert",
    "inspect",
    "doctor",
    "status",
    "recover",
    "hashkv",
    "backup",
    "undelete",
    "export",
    "import",
    "ls",
    "du",
    "find",
    "history",
    "top",
    "log-level",
    "quota",
    "upgrade",
    "bench",
    "man",
];

const IN_ETCDUTL: &[&str] = &["snapshot", "hashkv", "version", "completion"];

/// The commands of etcdutl 3.5 to 3.7 that work on etcd's own files, and what to do instead.
const FOR_ETCD_FILES: &[(&str, &str)] = &[
    (
        "defrag",
        "a member frees its disk space by itself; remove this step, or run `etcdctl defrag` while \
         the member runs",
    ),
    (
        "migrate",
        "a member upgrades its files by itself; to move data to or from etcd, use `etcdctl snapshot \
         save` and `etcdutl snapshot restore`",
    ),
    ("backup", "use `etcdctl snapshot save`, or continuous backup with --backup-url"),
    ("check", "use `raft-kv doctor` to check a data directory"),
];

/// One of etcd's command-line tools.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tool {
    Etcdctl,
    Etcdutl,
}

impl Tool {
    /// Reads the command line as this tool does, and runs the command.
    pub fn run(self) -> ExitCode {
        let matches =
            help::arrange(self.grammar()).try_get_matches_from(cli::normalize(std::env::args_os()));
        let mut program = match matches.and_then(|matches| Program::from_arg_matches(&matches)) {
            Ok(program) => program,
            Err(error) => return self.report(&error),
        };
        match &mut program.command {
            Command::Client(cli::Command::Version) => return self.print_version(),
            Command::Snapshot(command) => command.use_defaults_of_etcd(),
            _ => {}
        }
        program.run(self.grammar())
    }

    fn name(self) -> &'static str {
        match self {
            Tool::Etcdctl => "etcdctl",
            Tool::Etcdutl => "etcdutl",
        }
    }

    fn has(self, command: &str) -> bool {
        match self {
            Tool::Etcdctl => !NOT_IN_ETCDCTL.contains(&command),
            Tool::Etcdutl => IN_ETCDUTL.contains(&command),
        }
    }

    /// Returns the flags and commands of the program that this tool has.
    fn grammar(self) -> clap::Command {
        let whole = Program::command();
        let commands = whole.get_subcommands().filter(|command| self.has(command.get_name()));
        let flags = whole.get_arguments().cloned().map(|flag| {
            let is_for_clusters = self == Tool::Etcdutl && flag.get_id() != "write_out";
            if is_for_clusters { flag.hide(true) } else { flag }
        });
        clap::Command::new(self.name())
            .about(format!("Raft-KV, with the commands of {}", self.name()))
            .display_name("raft-kv")
            .version(crate::version())
            .args_override_self(true)
            .subcommand_required(true)
            .arg_required_else_help(true)
            .args(flags)
            .subcommands(commands.map(|command| self.renamed(command.clone())))
    }

    /// Puts this tool's name and defaults into the help texts of a command.
    fn renamed(self, mut command: clap::Command) -> clap::Command {
        let rename = |text: &StyledStr| {
            let text = text.to_string().replace("NAME.raft-kv", "NAME.etcd");
            let text = text.replace("[default: to the clock's revision]", "[default: 0]");
            text.replace("raft-kv server", "etcd").replace("raft-kv ", &format!("{} ", self.name()))
        };
        if let Some(usage) = command.get_overridden_usage().map(rename) {
            command = command.override_usage(usage);
        }
        if let Some(about) = command.get_about().map(rename) {
            command = command.about(about);
        }
        if let Some(examples) = command.get_after_help().map(rename) {
            command = command.after_help(examples);
        }
        command
            .mut_args(|flag| match flag.get_help().map(rename) {
                Some(help) => flag.help(help),
                None => flag,
            })
            .mut_subcommands(|inner| self.renamed(inner))
    }

    /// Prints exactly the tool's two lines, because scripts take the first or the last one.
    fn print_version(self) -> ExitCode {
        let minor = API_VERSION.rsplit_once('.').map_or(API_VERSION, |(minor, _)| minor);
        print(format!("{} version: {API_VERSION}\nAPI version: {minor}\n", self.name()))
    }

    /// Reports a command line that clap refused.
    fn report(self, error: &clap::Error) -> ExitCode {
        let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) else {
            cli::exit_with_usage(error)
        };
        let advice = FOR_ETCD_FILES.iter().find(|(command, _)| command == name);
        let text = match (self, advice) {
            (Tool::Etcdctl, _) if name == "options" => {
                return print(help::arrange(self.grammar()).render_help().to_string());
            }
            (Tool::Etcdutl, Some((_, advice))) => {
                format!("this is Raft-KV, which has no `etcdutl {name}`: {advice}")
            }
            _ if !self.has(name) && Program::command().find_subcommand(name).is_some() => {
                format!("`{name}` is not a command of {}; run `raft-kv {name}`", self.name())
            }
            _ => cli::exit_with_usage(error),
        };
        cli::print_error(format_args!("Error: {text}"));
        ExitCode::FAILURE
    }
}

fn print(text: String) -> ExitCode {
    cli::print(text).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
