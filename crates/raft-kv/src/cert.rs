//! The command cert: creates a CA, and the certificates of members and clients.

mod authority;
mod directory;
mod subject;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

pub use authority::{Authority, Pair, revocation_list};
pub use directory::Directory;
pub use subject::{MEMBER_CN, Subject, checked_name, host};

/// The default validity of member and client certificates.
pub const DAYS: u16 = 730;

/// The arguments of `raft-kv cert`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  raft-kv cert --member m1=10.0.0.1 --member m2=10.0.0.2 --member m3=10.0.0.3,db3.example.com
  raft-kv cert --member m4=10.0.0.4            add a member to the existing CA
  raft-kv cert --client alice                  add a client certificate with CN=alice

The first run creates the CA. No file is ever overwritten; to renew a certificate, move its two
files away and run the command again. Keys are ECDSA P-256, in files with mode 0600.

A member's certificate serves both its client port and its peer port. Its common name is
raft-kv-member, which the printed flags require of peers, so that a client cannot act as one.")]
pub struct Options {
    /// Directory for the certificates and keys
    #[arg(long, default_value = "raft-kv-certs")]
    dir: PathBuf,
    /// Create a certificate for this member, valid for its comma-separated DNS names and IP
    /// addresses and for loopback; can be repeated
    #[arg(long, value_name = "NAME[=HOSTS]", value_parser = Subject::member)]
    member: Vec<Subject>,
    /// Create a client certificate for this user; can be repeated [default: root, for a new CA]
    #[arg(long, value_name = "USER", value_parser = Subject::client)]
    client: Vec<Subject>,
    /// Validity of the certificates in days, limited by that of the CA, which is ten years
    #[arg(long, default_value_t = DAYS, value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: u16,
}

/// Creates the certificates, and prints the flags that use them.
pub fn run(options: Options, global: &cli::Global) -> ExitCode {
    let print = |text| {
        cli::print(text).map_err(|error| format!("cannot write to standard output: {error}"))
    };
    match create(options, global).and_then(print) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            cli::print_error(format_args!("raft-kv cert: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn create(options: Options, global: &cli::Global) -> Result<String, String> {
    if global.has_credentials() {
        return Err("the TLS and user flags apply only to client commands; use --client to name \
                    a user, and --dir for the directory of an existing CA"
            .into());
    }
    let Options { dir, member: mut subjects, client: clients, days } = options;
    let directory = Directory::new(&dir)?;
    if subjects.is_empty() && clients.is_empty() {
        return Err("name a member or a user, as in `raft-kv cert --member m1=10.0.0.1`".into());
    }
    let is_new = !directory.has_ca();
    if is_new && clients.is_empty() {
        subjects.push(Subject::root());
    }
    subjects.extend(clients);
    let created = directory.issue(&subjects, days)?;
    let mut text: String =
        created.iter().map(|path| format!("created {}\n", path.display())).collect();
    for subject in &subjects {
        text += &match subject {
            Subject::Member { name, .. } => format!(
                "\nFlags for `raft-kv server` on member {name}, whose URLs must begin with https://\n  {}\n",
                shell_words(&directory.server_flags(subject), " \\\n  ")
            ),
            Subject::Client { user } => format!(
                "\nFlags for `raft-kv` and `etcdctl` as user {user}\n  {}\n",
                shell_words(&directory.client_flags(subject), " \\\n  ")
            ),
        };
    }
    if is_new {
        text += "\nKeep ca.key private and off the members. Only this command needs it.\n";
    }
    Ok(text)
}

/// Joins flags, and quotes their values for a shell.
pub fn shell_words(flags: &[String], separator: &str) -> String {
    let quoted = flags.iter().map(|flag| match flag.split_once('=') {
        Some((name, value)) => {
            format!("{name}={}", quoting::shell_word(value))
        }
        None => flag.clone(),
    });
    quoted.collect::<Vec<_>>().join(separator)
}
