//! The command `setup install`, which makes all checks before it changes the machine.
//!
//! A bundle does not name its directory, so advice has the placeholder `--dir DIR`. Without that, a
//! copied command would act on the default directory, which may be another cluster's.

use std::io::{self, Write as _};
use std::net::{TcpListener, ToSocketAddrs as _};
use std::path::{Path, PathBuf};

use archive::{Archive, Keys};
use replica::FeatureLevel;
use server::parsers::Revocations;
use server::{DataDir, RestoreTarget};
use snapshot::HashCheck;
use tempfile::NamedTempFile;

use super::bundle::Bundle;
use super::files::{self, Files, Readers, cannot_write};
use super::machine::Machine;
use super::settings::{self, REVOKED};
use super::start::{Intent, Situation, Start, first_state, target_flags};
use super::{cluster_spec, given_settings, probe, readiness};
use crate::env_file::{assignments, client_settings};
use crate::interrupt::Interrupt;
use crate::offline::restore::{CheckedTarget, SetupFlags, planned_members, write_directory};
use crate::offline::snapshots::read_dataset;
use crate::output::print;
use crate::runtime::block_on;

/// The installed file that identifies the cluster.
pub const TOKEN: &str = "cluster-token";

/// The arguments of `setup install`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The files go to /etc/raft-kv/member. A member without data joins its cluster, and founds it only
with --new. Data is never overwritten, and a member that serves is never restarted.")]
pub struct Options {
    /// This machine's file from `setup cluster` or `setup member`
    bundle: PathBuf,
    /// Replace installed certificates and settings of the same cluster
    #[arg(long)]
    force: bool,
    /// Found the cluster, which has never run; omit this when you reinstall a machine
    #[arg(long, conflicts_with = "restore")]
    new: bool,
    /// Restore the backup on this member, which the others can then join
    #[arg(long, group = "source")]
    restore: bool,
    /// Restore the state at this time, as in `backup restore`
    #[arg(long, value_name = "TIME", requires = "restore")]
    to_time: Option<String>,
    /// Restore the last state with this revision
    #[arg(long, value_name = "REVISION", requires = "restore", conflicts_with = "to_time")]
    to_revision: Option<String>,
    /// Restore from this archive history, as `backup list` names it
    #[arg(long, value_name = "NAME", requires = "restore")]
    history: Option<String>,
    /// Restore a snapshot of etcd or Raft-KV on this member, which the others can then join
    #[arg(long, value_name = "FILE", group = "source", conflicts_with = "new")]
    snapshot: Option<PathBuf>,
    /// Raise the restored revision by this much, instead of to the clock's revision
    #[arg(long, value_name = "REVISIONS", requires = "source", value_parser = clap::value_parser!(u64).range(1..))]
    bump_revision: Option<u64>,
    /// Number of members of which a majority must join before the restored cluster serves; give 1 if
    /// the other machines are gone [default: all members in the bundle]
    #[arg(long, value_name = "COUNT", requires = "source", value_parser = planned_members())]
    planned_members: Option<usize>,
    /// Install below this directory for the present user, and start no service
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
}

struct Installation<'a> {
    options: &'a Options,
    bundle: Bundle,
    machine: Machine,
    /// The text of `member.env`.
    settings: String,
    /// The text of the operator's `raft-kv.env`.
    overrides: String,
    /// Before a restore, the endpoints of the pair's other cluster, if that accepts writes.
    other_primary: Option<String>,
}

/// Installs a bundle, and returns a report.
pub fn run(options: &Options) -> Result<String, String> {
    let bundle = Bundle::read(&options.bundle)?;
    let machine = Machine::new(options.root.as_deref())?;
    let settings = settings::of_member(&bundle, &machine.folder, &machine.data_dir)?;
    let overrides = files::read_if_present(&machine.overrides)?.unwrap_or_default();
    let other_primary =
        (options.intent() == Intent::Restore).then(|| probe::other_primary(&bundle)).flatten();
    Installation { options, bundle, machine, settings, overrides, other_primary }.run()
}

/// Checks that this process can write to an archive. Creates its last directory, as a member does.
/// With a `key_file`, also refuses the archive of another cluster, which has another key.
pub fn check_backup(
    url: &str,
    must_be_unused: bool,
    key_file: Option<&Path>,
) -> Result<(), String> {
    let (location, keys) = (cluster_spec::location(url)?, key_file.map(Keys::read).transpose()?);
    let failed = |error: io::Error| format!("cannot write to {location}: {error}");
    if let Some(directory) = location.directory() {
        whole_files::create_directory(directory, 0o700).map_err(failed)?;
    }
    block_on(async {
        let archive = Archive::open(&location).map_err(failed)?;
        if must_be_unused && !archive.histories().await.map_err(failed)?.is_empty() {
            return Err(format!("{location} already holds a backup"));
        }
        if let Some(keys) = keys
            && is_foreign(&archive.clone().with_keys(keys)).await.map_err(failed)?
        {
            return Err(format!(
                "{location} holds the backup of another cluster, which this bundle's key cannot read"
            ));
        }
        archive.check_access().await.map_err(failed)
    })
}

async fn is_foreign(archive: &Archive) -> io::Result<bool> {
    let histories = archive.histories().await?;
    for name in &histories {
        if !archive.history(name).has_unknown_key().await? {
            return Ok(false);
        }
    }
    Ok(!histories.is_empty())
}

impl Options {
    fn intent(&self) -> Intent {
        match (self.new, self.restore || self.snapshot.is_some()) {
            (true, _) => Intent::Found,
            (_, true) => Intent::Restore,
            _ => Intent::Join,
        }
    }
}

impl Installation<'_> {
    fn run(&self) -> Result<String, String> {
        let Installation { options, bundle, machine, .. } = self;
        let is_installed = self.check_identity()?;
        self.check_addresses(!is_installed || options.intent() == Intent::Restore)?;
        self.check_backup_keys()?;
        let mut wanted = self.files()?;
        let drop_in = machine.drop_in(bundle.spec.backup_directory()?.as_deref())?;
        let mut all = wanted.iter().chain(&drop_in);
        let changed = all.find(|(path, text)| path.exists() && !files::has(path, text));
        if let Some((path, _)) = changed.filter(|_| !options.force) {
            let path = path.display();
            return Err(format!("{path} differs from the bundle; add --force to replace it"));
        }
        let situation = self.situation(is_installed);
        let (start, steps) = Start::choose(bundle, &machine.data_dir, situation, options.intent())?;
        if steps.checks_archive {
            self.check_archive()?;
        }
        if let Some(refusal) = steps.refusal_of_used_archive {
            self.check_archive_is_unused(refusal)?;
        }

        if steps.gives_data_to_service {
            self.own_data_dir()?;
        }
        wanted.extend(self.request_to_join(&start)?);
        let outcome = self.prepare_data(start)?;
        files::write(&wanted, machine.readers())?;
        files::write(drop_in.as_slice(), Readers::All)?;
        self.report(outcome, steps.needs_restart)?;
        if options.root.is_some() {
            let folder = machine.folder.display();
            return Ok(format!(
                "Run `raft-kv server` with the variables of member.env and join.env in {folder}.\n"
            ));
        }
        machine.start()?;
        readiness::wait(machine, bundle, steps.may_found)
    }

    fn situation(&self, is_installed: bool) -> Situation {
        let is_new = |name: &str, text: &str| !files::has(&self.machine.folder.join(name), text);
        Situation {
            is_installed,
            is_founder: self.bundle.member.is_founder,
            is_forced: self.options.force,
            has_snapshot: self.options.snapshot.is_some(),
            has_new_settings: is_new("member.env", &self.settings),
            has_new_key: self.bundle.backup_key.as_ref().is_some_and(|it| is_new("backup.key", it)),
        }
    }

    fn report(&self, outcome: &str, needs_restart: bool) -> Result<(), String> {
        let (name, folder) = (&self.bundle.member.name, self.machine.folder.display());
        let mut report = format!("Installed {name} in {folder}; it {outcome}.\n");
        if needs_restart && self.machine.is_serving() {
            report += "The changed settings apply after `systemctl restart raft-kv`.\n";
        }
        report += &self.role_in_pair();
        print(report)
    }

    /// Describes a restored cluster that has a primary or a standby.
    fn role_in_pair(&self) -> String {
        match &self.other_primary {
            Some(urls) => format!(
                "This cluster is fenced, because the other one of its pair accepts writes. If the \
                 restored data is the\nbetter one, run `raft-kv follow fence` there, and `raft-kv follow \
                 promote --source-lost --force` here.\nOtherwise discard it, and make this cluster a standby: `raft-kv follow \
                 restart {}`.\n",
                quoting::shell_word(urls)
            ),
            None if self.options.intent() == Intent::Restore && self.bundle.follower.is_some() => {
                "This cluster accepts writes. If the other one of its pair may return as a primary, \
                 run\n`raft-kv follow promote --source-lost --force --old-primary=URLS`, which fences it.\n"
                    .to_owned()
            }
            None => String::new(),
        }
    }

    /// Checks that the machine can take the bundle's identity. Returns whether it has had a bundle
    /// of this cluster before.
    fn check_identity(&self) -> Result<bool, String> {
        let token = files::read_if_present(&self.machine.folder.join(TOKEN))?;
        if token.as_ref().is_some_and(|token| token.trim() != self.bundle.spec.token) {
            return Err(format!(
                "the bundle belongs to another cluster than this machine; use the right one, or \
                 stop the member and move {} and {} away",
                self.machine.folder.display(),
                self.machine.data_dir.display()
            ));
        }
        given_settings::check_overrides(&self.overrides, self.bundle.has_revocations())
            .map_err(|why| format!("{} {why}", self.machine.overrides.display()))?;
        self.check_revocations()?;
        if !self.bundle.pair.is_valid() {
            return Err("the bundle's certificate is not valid now; check this machine's clock, \
                        or run `raft-kv setup renew --force --dir DIR`"
                .to_owned());
        }
        Ok(token.is_some())
    }

    /// Refuses an earlier bundle, which would make revoked certificates valid again.
    fn check_revocations(&self) -> Result<(), String> {
        let path = self.machine.folder.join(REVOKED);
        let parse = |text: Option<&str>| Revocations::parse(text?.as_bytes()).ok();
        let installed = parse(files::read_if_present(&path)?.as_deref()).unwrap_or_default();
        let wanted = parse(self.bundle.revoked.as_deref()).unwrap_or_default();
        if installed.serials().all(|it| wanted.has(it)) {
            return Ok(());
        }
        Err(format!(
            "the bundle lacks revocations that are installed; use the latest one, or move {} away \
             to undo them",
            path.display()
        ))
    }

    fn check_addresses(&self, needs_free_ports: bool) -> Result<(), String> {
        let member = &self.bundle.member;
        let (name, host) = (&member.name, member.host.as_str());
        TcpListener::bind((host, 0)).map_err(|error| {
            format!(
                "the bundle is for {name} at {host}, which is not an address of this machine: \
                 {error}. Use this machine's bundle, or correct the address with `raft-kv setup \
                 member {name}=HOST --replace {name} --dir DIR`. If the cluster has never run, repeat \
                 `raft-kv setup cluster` with another --dir instead"
            )
        })?;
        for peer in self.bundle.peers() {
            // Only a warning, because the name of a lost machine may be gone.
            if let Err(error) = (peer.host.as_str(), peer.port).to_socket_addrs() {
                cli::print_error(format_args!("Warning: cannot resolve {}: {error}.", peer.host));
            }
        }
        if needs_free_ports {
            let hosts = member.listen_hosts();
            let for_clients = hosts.iter().map(|host| (*host, member.port));
            for (host, port) in for_clients.chain([(hosts[0], member.peer_port())]) {
                TcpListener::bind((host, port)).map_err(|error| {
                    format!("cannot listen on port {port} of {host}: {error}; stop its process")
                })?;
            }
        }
        Ok(())
    }

    /// Refuses to drop an installed key, because a rotation on the members may have no other copy.
    fn check_backup_keys(&self) -> Result<(), String> {
        let Some(wanted) = &self.bundle.backup_key else { return Ok(()) };
        let path = self.machine.folder.join("backup.key");
        let present = files::read_if_present(&path)?.unwrap_or_default();
        let mut words = present.split(|it: char| !it.is_ascii_alphanumeric() && it != '-');
        if words.any(|word| word.starts_with("AGE-SECRET-KEY") && !wanted.contains(word)) {
            return Err(format!(
                "{} has a key that the bundle lacks, and the archive may need it; add that key to \
                 backup.key beside cluster.json and run `raft-kv setup renew --dir DIR`, or move \
                 the file away if the key is retired",
                path.display()
            ));
        }
        Ok(())
    }

    fn files(&self) -> Result<Files, String> {
        let (bundle, folder) = (&self.bundle, &self.machine.folder);
        let local = cluster_spec::url("127.0.0.1", bundle.member.port);
        let mut all = vec![
            (folder.join(TOKEN), format!("{}\n", bundle.spec.token)),
            (folder.join("ca.crt"), bundle.ca.clone()),
            (folder.join("member.key"), bundle.pair.key.clone()),
            (folder.join("member.crt"), bundle.pair.certificate.clone()),
            (folder.join("client.env"), client_settings(&local, "member", None)?),
        ];
        all.extend(bundle.backup_key.clone().map(|key| (folder.join("backup.key"), key)));
        all.extend(bundle.revoked.clone().map(|lists| (folder.join(REVOKED), lists)));
        if let Some(pair) = bundle.follower.clone() {
            all.extend([
                (folder.join("follow.key"), pair.key),
                (folder.join("follow.crt"), pair.certificate),
            ]);
        }
        all.push((folder.join("member.env"), self.settings.clone()));
        Ok(all)
    }

    fn check_archive(&self) -> Result<(), String> {
        let Some(url) = &self.bundle.spec.backup_url else { return Ok(()) };
        // A restore of the archive checks the key itself, and may need only an earlier one.
        let key = self.bundle.backup_key.as_deref().filter(|_| !self.options.restore);
        let key = key.map(|it| self.temporary_key(it)).transpose();
        let key = key.map_err(|it| cannot_write(Path::new("/tmp"), &it))?;
        let mut arguments = ["setup", "check-backup", url.as_str()].map(str::to_owned).to_vec();
        arguments.extend(key.iter().map(|it| format!("--key-file={}", it.path().display())));
        if self.run_as_service(&arguments)? {
            return Ok(());
        }
        Err("the member could not write its backup, so nothing was installed. Mount the directory \
             and let the user raft-kv write to it, or use `raft-kv setup cluster --force --dir DIR` \
             to correct the URL or the credentials, or to give this cluster its own --backup-url"
            .to_owned())
    }

    /// A reinstalled machine looks like a new one, so only the archive shows that a cluster has run.
    fn check_archive_is_unused(&self, refusal: &str) -> Result<(), String> {
        let Some(url) = &self.bundle.spec.backup_url else { return Ok(()) };
        let arguments = ["setup", "check-backup", "--unused", url.as_str()];
        if self.run_as_service(&arguments.map(str::to_owned))? {
            return Ok(());
        }
        Err(refusal.to_owned())
    }

    /// Writes the data directory, if the member begins with data. Returns the end of the report's
    /// sentence.
    fn prepare_data(&self, start: Start) -> Result<&'static str, String> {
        match start {
            Start::Resume => Ok("keeps its data"),
            Start::Join(_) => {
                let dir = DataDir::new(&self.machine.data_dir);
                // A start would refuse the files of an interrupted --new or --restore.
                whole_files::clean(&dir.files).map_err(|it| cannot_write(&dir.root, &it))?;
                Ok("joins the running cluster")
            }
            Start::Found(target) => {
                self.own_data_dir()?;
                write_directory(&target, first_state(), &Interrupt::catch()?)?;
                Ok("founds an empty cluster with authentication enabled")
            }
            Start::Restore(target) => {
                match &self.options.snapshot {
                    Some(file) => self.restore_snapshot(file, *target)?,
                    None => self.restore()?,
                }
                Ok("has the restored data, so let the other members join it with a plain install")
            }
        }
    }

    /// Returns `join.env`, unless the present one stays. It is a file of its own, because it depends
    /// on the cluster's state and not on the bundle.
    fn request_to_join(&self, start: &Start) -> Result<Option<(PathBuf, String)>, String> {
        let path = self.machine.folder.join("join.env");
        let replaces = match start {
            Start::Resume if path.exists() => return Ok(None),
            Start::Join(Some(id)) => id.as_str(),
            _ => "",
        };
        Ok(Some((path, assignments("", &[("ETCD_REPLACE", replaces)])?)))
    }

    /// Creates the data directory if it is missing, and gives its files to the service.
    fn own_data_dir(&self) -> Result<(), String> {
        let path = &self.machine.data_dir;
        files::create_directory(path, Readers::Owner)
            .and_then(|()| self.machine.give_to_service(&path.canonicalize()?))
            .map_err(|error| cannot_write(path, &error))
    }

    fn restore_snapshot(&self, file: &Path, target: RestoreTarget) -> Result<(), String> {
        let (mut dataset, time) = read_dataset(file, HashCheck::Required, target.data_dir())?;
        if !dataset.auth.is_enabled() {
            cli::print_error(
                "The snapshot has no authentication, so the cluster gets the users of a new one. Run \
                 `raft-kv setup app NAME --dir DIR` for each application.",
            );
            dataset.auth = first_state().auth;
        }
        // No earlier release has run this data of etcd, so no way back needs a lower level.
        dataset.source_level = dataset.source_level.filter(|it| *it != FeatureLevel::FIRST);
        // A cluster without credentials for another is in no pair. Its snapshot is from elsewhere, as
        // that of a staging copy is.
        if !self.variables().iter().any(|it| it.0.starts_with("ETCD_FOLLOW")) {
            dataset.standbys.clear();
        }
        self.own_data_dir()?;
        let (fenced, partner) = (self.other_primary.is_some(), self.bundle.partner_urls.clone());
        let setup = SetupFlags { fenced, partner };
        let target =
            CheckedTarget::bumped(target, (self.options.bump_revision, self.planned()), setup);
        target.write(dataset, &time, self.archived_revision())
    }

    fn planned(&self) -> usize {
        self.options.planned_members.unwrap_or(self.bundle.spec.members.len())
    }

    fn archived_revision(&self) -> Result<i64, String> {
        let Some(url) = &self.bundle.spec.backup_url else { return Ok(0) };
        let arguments = ["setup", "check-backup", "--revision", url.as_str()];
        let printed = self.output_as_service(&arguments.map(str::to_owned))?;
        printed
            .and_then(|it| it.parse().ok())
            .ok_or_else(|| "the archive cannot be listed".to_owned())
    }

    fn restore(&self) -> Result<(), String> {
        let Installation { options, bundle, machine, .. } = self;
        let (Some(url), Some(key)) = (&bundle.spec.backup_url, &bundle.backup_key) else {
            return Err("the bundle has no backup to restore; see docs/recovery.md".to_owned());
        };
        let key = self.temporary_key(key).map_err(|it| cannot_write(Path::new("/tmp"), &it))?;
        let mut arguments = vec!["backup".to_owned(), "restore".to_owned()];
        arguments.push(format!("--planned-members={}", self.planned()));
        arguments.push(format!("--backup-url={url}"));
        arguments.push(format!("--backup-key-file={}", key.path().display()));
        arguments.extend(target_flags(bundle, &machine.data_dir, &bundle.member.entry()));
        arguments.extend(self.other_primary.is_some().then(|| "--fenced".to_owned()));
        arguments.extend(bundle.partner_urls.iter().map(|it| format!("--partner={it}")));
        arguments.extend(options.bump_revision.iter().map(|it| format!("--bump-revision={it}")));
        arguments.extend(options.to_time.iter().map(|it| format!("--to-time={it}")));
        arguments.extend(options.to_revision.iter().map(|it| format!("--to-revision={it}")));
        arguments.extend(options.history.iter().map(|it| format!("--history={it}")));
        self.own_data_dir()?;
        if self.run_as_service(&arguments)? {
            return Ok(());
        }
        Err("the restore failed, so nothing was installed".to_owned())
    }

    /// Writes a file that only the service can read. Root's `$TMPDIR` may be closed to it.
    fn temporary_key(&self, key: &str) -> io::Result<NamedTempFile> {
        let mut file = NamedTempFile::new_in("/tmp")?;
        file.write_all(key.as_bytes())?;
        self.machine.give_to_service(file.path())?;
        Ok(file)
    }

    fn run_as_service(&self, arguments: &[String]) -> Result<bool, String> {
        Ok(self.output_as_service(arguments)?.is_some())
    }

    fn output_as_service(&self, arguments: &[String]) -> Result<Option<String>, String> {
        let mut variables = self.variables();
        variables.retain(|(name, _)| !name.starts_with("ETCD_") || *name == "ETCD_HOLD_UPGRADE");
        self.machine.run_as_service(arguments, &variables)
    }

    /// Returns the member's variables. Of two with one name, the later one applies.
    fn variables(&self) -> Vec<(&str, &str)> {
        [settings::parse(&self.settings), settings::parse(&self.overrides)].concat()
    }
}
