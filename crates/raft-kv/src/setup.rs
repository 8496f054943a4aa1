//! The command `setup`: writes the bundles of a secure cluster, and installs them on its machines.

mod application;
mod bundle;
mod cluster_directory;
mod cluster_spec;
mod files;
mod given_settings;
mod install;
mod issued;
mod later_members;
mod locks;
mod machine;
mod pairs;
mod probe;
mod programs;
mod readiness;
mod rebuilding;
mod revocation;
mod rights;
mod settings;
mod start;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::archive_source::ArchiveFlags;
use crate::output::{finish, print};
use crate::runtime::block_on;
use cluster_directory::{ClusterDirectory, Renewal};
use cluster_spec::{ClusterSpec, Member};
use pairs::Primary;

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
        /// Lost member that the new member replaces; both may have the same name
        #[arg(long, value_name = "NAME")]
        replace: Option<String>,
        #[command(flatten)]
        directory: ClusterDirectory,
    },
    /// Put changed settings into the bundles, and replace certificates that end before their CA
    Renew {
        /// Replace all certificates and keys
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        directory: ClusterDirectory,
    },
    /// Lock out an application or a replaced member
    Revoke(revocation::Options),
    /// Write a lost directory again, from the files that are installed on the members
    Rebuild(rebuilding::Options),
    /// Check that this user can write to an archive, as `setup install` does for the service
    CheckBackup {
        /// Archive to check; its directory is created if the parent directory exists
        url: String,
        /// Also fail if a cluster has written to the archive
        #[arg(long)]
        unused: bool,
        /// Also fail if the archive has only backups that these keys cannot read
        #[arg(long, hide = true)]
        key_file: Option<PathBuf>,
        /// Print the highest revision in the archive instead
        #[arg(long, hide = true)]
        revision: bool,
    },
}

/// The arguments of `setup cluster`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:
  raft-kv setup cluster m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 --backup-url file:///mnt/backup/raft-kv

HOST is an IP address or a DNS name. Clients use port 2379, or that of HOST:PORT, and peers use the
next port. A new cluster needs either --backup-url or --no-backup.")]
pub struct Cluster {
    /// Name and address of each member
    #[arg(required = true, value_name = "NAME=HOST", value_parser = Member::parse)]
    members: Vec<Member>,
    /// Archive for the encrypted backup: file:///path or s3://bucket/prefix
    #[arg(long, value_name = "URL")]
    backup_url: Option<String>,
    /// Create the cluster without a backup, or end the backup of an existing one
    #[arg(long, conflicts_with = "backup_url")]
    no_backup: bool,
    /// File with the members' `AWS_*` variables, one NAME=value on each line
    #[arg(long, value_name = "FILE", requires = "backup_url")]
    backup_credentials: Option<PathBuf>,
    /// DNS name or address that leads to any member, and that applications use; can be repeated
    #[arg(long, value_name = "HOST", value_parser = crate::cert::host)]
    shared_name: Vec<String>,
    /// Directory of the primary that this cluster will follow, whose CA and settings it takes
    #[arg(long, value_name = "DIR")]
    standby_of: Option<PathBuf>,
    /// Change an existing cluster: its backup, shared names or primary, or drop removed members
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    directory: ClusterDirectory,
}

impl Command {
    /// Returns the existing directories that the command names, and may change.
    fn directories(&self) -> Vec<&PathBuf> {
        match self {
            Command::Cluster(it) => it.standby_of.iter().chain([&it.directory.dir]).collect(),
            Command::App(application::Options { directory, .. })
            | Command::Revoke(revocation::Options { directory, .. })
            | Command::Member { directory, .. }
            | Command::Renew { directory, .. } => vec![&directory.dir],
            Command::Install(_) | Command::Rebuild(_) | Command::CheckBackup { .. } => Vec::new(),
        }
    }
}

/// Runs a subcommand of `setup`.
pub fn run(command: Command, global: &cli::Global) -> ExitCode {
    let _locks = locks::acquire(&command.directories());
    let report = match command {
        _ if global.has_credentials() => {
            Err("setup uses its own certificates; omit the TLS and user flags".to_owned())
        }
        Command::Cluster(options) => cluster(options),
        Command::Install(options) => install::run(&options),
        Command::App(options) => application::run(&options),
        Command::Member { member, replace, directory } => add(&directory, member, replace),
        Command::Renew { force, directory } => renew(&directory, force),
        Command::Revoke(options) => revocation::run(&options),
        Command::Rebuild(options) => rebuilding::run(&options),
        Command::CheckBackup { url, revision: true, .. } => {
            block_on(ArchiveFlags::of(url).highest_revision(false)).map(|it| it.to_string())
        }
        Command::CheckBackup { url, unused, key_file, .. } => {
            install::check_backup(&url, unused, key_file.as_deref()).map(|()| String::new())
        }
    };
    finish(report.and_then(print))
}

fn cluster(options: Cluster) -> Result<String, String> {
    let Cluster { members, backup_url, shared_name: shared_names, force, directory, .. } = options;
    let credentials = options.backup_credentials.as_deref().map(read_credentials).transpose()?;
    let wanted = ClusterSpec::new(members, backup_url.as_deref(), credentials.unwrap_or_default())?;
    let (wanted, primary) = (
        ClusterSpec { shared_names, ..wanted },
        options.standby_of.map(Primary::read).transpose()?,
    );
    let present = directory.exists().then(|| directory.spec()).transpose()?;
    let mut spec = present.as_ref().map_or(Ok(wanted.clone()), |it| it.changed_to(wanted))?;
    if options.no_backup {
        (spec.backup_url, spec.backup_credentials) = Default::default();
    }
    primary.iter().try_for_each(|it| it.complete(&mut spec, &directory))?;
    let (is_new, has_new_names) =
        (present.is_none(), present.as_ref().is_none_or(|it| it.shared_names != spec.shared_names));
    let mut report = match present {
        Some(present) if spec != present && !force => {
            return Err(format!(
                "{} describes a cluster with more members, or another backup, shared name or \
                 primary; add --force to change it, or choose another --dir",
                directory.dir.display()
            ));
        }
        Some(present) => {
            if has_new_names {
                pairs::refuse_detached(&directory, &present, "its shared names are the primary's")?;
            }
            directory.update(&spec, Renewal::Never)?
        }
        None if spec.backup_url.is_none() && !options.no_backup => {
            return Err("a new cluster needs an archive for its backup; add --backup-url, or \
                        --no-backup if you can afford to lose the cluster's data"
                .to_owned());
        }
        None => directory
            .create(spec, primary.as_ref().map_or(Ok(Vec::new()), Primary::shared_files)?)?,
    };
    let next_steps = primary.as_ref().map(|it| it.next_steps(&directory)).unwrap_or_default();
    report += &primary.map_or(Ok(String::new()), |it| it.link(&directory))?;
    if has_new_names {
        report += &pairs::update_others(&directory)?;
    }
    if !is_new {
        return Ok(report
            + "\nInstall changed bundles with `raft-kv setup install --force BUNDLE`.\n"
            + &next_steps);
    }
    report += "\nCopy each bundle to its machine, and run `raft-kv setup install BUNDLE` there as \
               root.\nAdd --new if the cluster has never run.\n\nAll of these files are secret. \
               Store a copy away from the members and the archive:\n  ca.key      signs certificates, including those of root\n";
    if backup_url.is_some() {
        report += "  backup.key  decrypts the backup; nothing can be restored without it\n";
    }
    Ok(report + &next_steps)
}

/// Reads `--backup-credentials`, and returns them as lines of a member's settings.
fn read_credentials(path: &Path) -> Result<String, String> {
    given_settings::credentials(&files::read(path)?)
        .map_err(|why| format!("{} {why}", path.display()))
}

fn add(
    directory: &ClusterDirectory,
    member: Member,
    replace: Option<String>,
) -> Result<String, String> {
    let (mut spec, name) = (directory.spec()?, member.name.clone());
    let revoke = replace.as_ref().map(|it| directory.command(&format!("revoke {it}")));
    let lockout = revoke.map(|it| format!("Then lock out the old machine with {it}.\n"));
    let lockout = lockout.unwrap_or_default();
    let is_same_name = replace.as_ref() == Some(&name);
    let renewal = if is_same_name { Renewal::NewMember(&name) } else { Renewal::Never };
    spec.add(member, replace)?;
    let mut report = directory.update(&spec, renewal)?;
    // Only a warning, because a replacement may be urgent.
    report += &pairs::update_others(directory).unwrap_or_else(|why| format!("Warning: {why}.\n"));
    Ok(format!(
        "{report}\nCopy {name}.bundle to its machine, and run `raft-kv setup install \
         {name}.bundle` there as root.\nGive clients their new client.env, which lists the member.\n{lockout}"
    ))
}

fn renew(directory: &ClusterDirectory, force: bool) -> Result<String, String> {
    let renewal = if force { Renewal::All } else { Renewal::Shorter };
    Ok(directory.update(&directory.spec()?, renewal)?
        + &pairs::compare_settings(directory)
        + "\nInstall renewed bundles with `raft-kv setup install --force BUNDLE`, and give clients \
           their\nrenewed folders. A member needs a restart only if its settings have changed.\n")
}
