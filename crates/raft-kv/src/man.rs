//! `raft-kv man`: writes man pages from the definitions of the commands and the server's flags.

use clap::{Arg, Command};
use server::settings::flag_table::{FLAGS, Flag, Use, ValueType};
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The arguments of `man`.
#[derive(clap::Args)]
pub struct Options {
    /// Directory for the pages, such as /usr/local/share/man/man1
    directory: PathBuf,
}

const SERVER: &str = "\
Runs one member of a Raft-KV cluster. Each flag can be given as an environment variable instead: \
--data-dir as ETCD_DATA_DIR. Most other flags of etcd are ignored with a warning.

The exit status is 0 after SIGTERM, SIGINT or the member's removal, 2 for invalid settings, and 1 \
for any other failure.";

/// Writes one page for the program, and one for each command.
pub fn run(options: &Options, program: Command) -> ExitCode {
    let directory = &options.directory;
    // The version's second line, the commit, does not fit into a page's footer.
    let program = program.version(env!("CARGO_PKG_VERSION")).disable_help_subcommand(true);
    let mut program = program.mut_subcommand("server", |command| {
        let flags = FLAGS.iter().filter(|flag| flag.usage == Use::Served).map(argument);
        let about = command.get_about().cloned().unwrap_or_default();
        Command::new("server").about(about).long_about(SERVER).args(flags)
    });
    // A command's page lists its own flags; the global ones are in the program's page.
    let global: Vec<_> = program.get_arguments().map(|flag| flag.get_id().clone()).collect();
    for id in global {
        program = program.mut_arg(id, |flag| flag.global(false));
    }
    program.build();
    match std::fs::create_dir_all(directory).and_then(|()| write(&program, directory)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let directory = directory.display();
            cli::print_error(format_args!("Error: cannot write man pages to {directory}: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn argument(flag: &Flag) -> Arg {
    let argument = Arg::new(flag.name).long(flag.name).help(flag.help);
    let argument = match flag.kind {
        ValueType::Switch => argument.value_name("BOOL").num_args(0..=1).require_equals(true),
        ValueType::Duration | ValueType::Millis | ValueType::Seconds | ValueType::Years => {
            argument.value_name("DURATION")
        }
        ValueType::Size | ValueType::SignedSize => argument.value_name("SIZE"),
        ValueType::Unsigned | ValueType::Integer => argument.value_name("N"),
        ValueType::Text | ValueType::OneOf(_) => argument.value_name("VALUE"),
    };
    if flag.default.is_empty() { argument } else { argument.default_value(flag.default) }
}

fn write(command: &Command, directory: &Path) -> io::Result<()> {
    let man = clap_mangen::Man::new(command.clone().after_help(None).after_long_help(None))
        // An empty date would shift the later fields of the title line.
        .date(" ")
        .source(concat!("Raft-KV ", env!("CARGO_PKG_VERSION")))
        .manual("Raft-KV Manual");
    // Hyphenation would break the names of flags.
    let mut page = b".nr HY 0\n.nh\n".to_vec();
    man.render(&mut page)?;
    if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
        // Examples are laid out in columns, which the generator would reflow.
        let lines = notes.to_string().replace('\\', "\\e").replace('-', "\\-");
        let lines: String = lines.lines().map(|line| format!("\\&{line}\n")).collect();
        page.extend(format!(".SH NOTES\n.nf\n{lines}.fi\n").bytes());
    }
    if command.get_name() != "raft-kv" {
        page.extend(b".SH \"SEE ALSO\"\n.BR raft\\-kv (1)\n");
    }
    std::fs::write(directory.join(man.get_filename()), page)?;
    command.get_subcommands().try_for_each(|command| write(command, directory))
}
