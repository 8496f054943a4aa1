//! The command `setup`: writes the bundles of a secure cluster, and installs them on its machines.

mod application;
mod bundle;
mod cluster_directory;
mod files;
mod install;
mod later_members;
mod machine;
mod plan;
mod probe;
mod readiness;
mod settings;
mod start;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use cluster_directory::{ClusterDirectory, Renewal};
use plan::{Member, Plan};
pub use settings::of_client as client_settings;

/// The subcommands of `setup`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Write a CA, a bundle for each member, and the administrator's credentials
    Cluster(Cluster),
    /// Install a bundle on this machine, and start its member
    Install(install::Options),
    /// Give an application a user, a prefix, a certificate and client settings
    App(application::Options),
    /// Write the bundle of a member that is added, or that replaces a lost one
    Member {
        /// The new member, as in `setup cluster`
        #[arg(value_name = "NAME=HOST", value_parser = Member::parse)]
        member: Member,
        /// Lost member whose place it takes; the names may be the same
        #[arg(long, value_name = "NAME")]
        replace: Option<String>,
        #[command(flatten)]
        directory: ClusterDirectory,
    },
    /// Renew the certificates that expire within 180 days
    Renew {
        /// Renew all certificates
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        directory: ClusterDirectory,
    },
    /// Check that this user can write to an archive, as `setup install` does for the service
    CheckBackup {
        /// Archive to check; the last directory of a path is created
        url: String,
        /// Also fail if a cluster has written to the archive
        #[arg(long)]
        unused: bool,
    },
}

/// The arguments of `setup cluster`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:
  raft-kv setup cluster m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 --backup-url file:///mnt/backup/raft-kv

HOST is an IP address or a DNS name. Clients use port 2379, or that of HOST:PORT, and peers use the
next port.")]
pub struct Cluster {
    /// Name and address of each member
    #[arg(required = true, value_name = "NAME=HOST", value_parser = Member::parse)]
    members: Vec<Member>,
    /// Archive for the encrypted backup: file:///path or s3://bucket/prefix
    #[arg(long, value_name = "URL")]
    backup_url: Option<String>,
    /// File with the members' `AWS_*` variables, one NAME=value on each line
    #[arg(long, value_name = "FILE", requires = "backup_url")]
    backup_credentials: Option<PathBuf>,
    /// Change the backup of an existing cluster, or drop removed members from its settings
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    directory: ClusterDirectory,
}

/// Runs a subcommand of `setup`.
pub fn run(command: Command, global: &cli::Global) -> ExitCode {
    let report = match command {
        _ if global.has_credentials() => {
            Err("setup uses its own certificates; omit the TLS and user flags".to_owned())
        }
        Command::Cluster(options) => cluster(options),
        Command::Install(options) => install::run(&options),
        Command::App(options) => application::run(&options),
        Command::Member { member, replace, directory } => add(&directory, member, replace),
        Command::Renew { force, directory } => renew(&directory, force),
        Command::CheckBackup { url, unused } => {
            install::check_backup(&url, unused).map(|()| String::new())
        }
    };
    match report.and_then(crate::backup::print) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            cli::print_error(format_args!("Error: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn cluster(options: Cluster) -> Result<String, String> {
    let Cluster { members, backup_url, backup_credentials, force, directory } = options;
    let credentials = backup_credentials.as_deref().map(read_credentials).transpose()?;
    let wanted = Plan::new(members, backup_url.as_deref(), credentials.unwrap_or_default())?;
    let mut report = if directory.exists() {
        let present = directory.plan()?;
        let plan = present.changed_to(wanted)?;
        if plan != present && !force {
            return Err(format!(
                "{} describes a cluster with more members or another backup; add --force to \
                 change it, or choose another --dir",
                directory.dir.display()
            ));
        }
        directory.update(&plan, Renewal::Never)?
    } else {
        directory.create(wanted)?
    };
    report += "\nCopy each bundle to its machine, and run `raft-kv setup install BUNDLE` there as \
               root.\nAdd --new if the cluster has never run.\n\nAll of these files are secret. \
               Store a copy away from the members and the archive:\n  ca.key      signs certificates, including those of root\n";
    report += match backup_url {
        Some(_) => "  backup.key  decrypts the backup; nothing can be restored without it\n",
        None => "\nThis cluster has no backup, because --backup-url is not set.\n",
    };
    Ok(report)
}

/// Reads `--backup-credentials`, and returns them as lines of a member's settings.
fn read_credentials(path: &Path) -> Result<String, String> {
    let text = files::read(path)?;
    let variables = settings::parse(&text);
    let is_valid = |name: &str| {
        name.starts_with("AWS_") && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
    };
    let is_plain = |value: &str| !value.is_empty() && !value.contains(" #");
    if variables.is_empty() || !variables.iter().all(|it| is_valid(it.0) && is_plain(it.1)) {
        return Err(format!(
            "{} must have only lines such as AWS_ACCESS_KEY_ID=value, with no comment after a value",
            path.display()
        ));
    }
    settings::assignments("", &variables)
}

fn add(
    directory: &ClusterDirectory,
    member: Member,
    replace: Option<String>,
) -> Result<String, String> {
    let (mut plan, name) = (directory.plan()?, member.name.clone());
    plan.add(member, replace)?;
    let report = directory.update(&plan, Renewal::Never)?;
    Ok(format!(
        "{report}\nCopy {name}.bundle to its machine, and run `raft-kv setup install \
         {name}.bundle` there as root.\nGive clients their new client.env, which lists the member.\n"
    ))
}

fn renew(directory: &ClusterDirectory, force: bool) -> Result<String, String> {
    let renewal = if force { Renewal::All } else { Renewal::Due };
    Ok(directory.update(&directory.plan()?, renewal)?
        + "\nInstall renewed bundles with `raft-kv setup install --force BUNDLE`, and give clients \
           their\nrenewed folders. Members need no restart.\n")
}
