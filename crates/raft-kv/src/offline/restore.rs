//! The second half of every restore: the flags that describe the new member, and its directory.

use super::used_revisions::{self, Used};
use crate::container::data_directory;
use crate::interrupt::Interrupt;
use crate::trial::Trial;
use cli::Progress;
use replica::{Dataset, Member};
use rustix::process::geteuid;
use server::settings::flags::ETCD_INITIAL_CLUSTER;
use server::{RestoreTarget, ServerName, old_directories};
use std::io;
use std::path::Path;
use store::Revision;

const DEFAULT_PEER_URL: &str = "http://localhost:2380";
/// The revisions that a restore skips by default.
pub const DEFAULT_BUMP: u64 = replica::SKIPPED_REVISIONS as u64;

/// The member whose data directory is written. The flags are etcdutl's.
#[derive(Debug, clap::Args)]
pub struct Target {
    /// Path of the new data directory, which must be empty or missing [default: NAME.raft-kv]
    #[arg(long, value_name = "PATH")]
    data_dir: Option<String>,
    /// Name of this member, as listed in --initial-cluster
    #[arg(long, default_value = "default")]
    name: String,
    /// All members of the restored cluster, as `name=url,...` [default: only this member]
    #[arg(long, value_name = "MEMBERS")]
    initial_cluster: Option<String>,
    /// Token that gives clusters with the same peer URLs different IDs
    #[arg(long, value_name = "TOKEN", default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// URLs at which peers reach this member
    #[arg(long, value_name = "URLS", default_value = DEFAULT_PEER_URL)]
    initial_advertise_peer_urls: String,
    /// Raise the revision by this much, so that none is reused; 0 keeps the revision and the history,
    /// for a planned move [default: 1000000000]
    #[arg(long, value_name = "REVISIONS")]
    bump_revision: Option<u64>,
    /// Compact the history at the raised revision, which cancels old watchers
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    mark_compacted: Option<bool>,
    /// Rehearse the restore: serve the data on loopback until Ctrl-C, without contacting its
    /// cluster. The data is then removed, unless --data-dir is given
    #[arg(long, conflicts_with_all = ["name", "initial_cluster", "initial_cluster_token", "initial_advertise_peer_urls"])]
    trial: bool,
    #[command(flatten)]
    setup: SetupFlags,
    /// Whether the revision stays by default, and the two flags for it need each other.
    #[arg(skip)]
    is_of_etcd: bool,
}

/// The hidden flags with which `setup install` restores.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct SetupFlags {
    /// The caller tells the operator how the other members join
    #[arg(long, hide = true)]
    pub of_setup: bool,
    /// Begin fenced
    #[arg(long, hide = true)]
    pub fenced: bool,
    /// Client URLs of another cluster of the pair, which is expected to follow
    #[arg(long, hide = true)]
    pub partner: Vec<String>,
}

/// A target whose flags are valid, and whose directory was empty.
pub struct CheckedTarget {
    member: RestoreTarget,
    bump: u64,
    /// Whether the operator has chosen it, and not the defaults of etcd's tools.
    is_bump_given: bool,
    trial: Option<Trial>,
    setup: SetupFlags,
}

impl Target {
    /// Gives the flags the defaults of etcd's tools.
    pub fn use_defaults_of_etcd(&mut self) {
        self.is_of_etcd = true;
    }

    /// Returns the directory in which a member with the same flags looks for its data.
    fn data_dir(&self) -> Result<String, String> {
        let server = if self.is_of_etcd { ServerName::Etcd } else { ServerName::RaftKv };
        let unclear = "cannot tell which data directory the member will use in this image; pass an \
            absolute --data-dir that is empty and on a volume";
        let in_image = match self.data_dir.as_deref() {
            Some(path) if path.is_empty() || Path::new(path).is_absolute() => None,
            given => data_directory::resolve(server, given.unwrap_or_default(), &self.name)
                .map_err(|_| unclear)?,
        };
        Ok(in_image
            .or(self.data_dir.clone())
            .unwrap_or_else(|| server.default_data_dir(&self.name)))
    }

    /// Keeps the revision and the history in a trial, unless a flag raises it.
    pub fn keep_revision_of_trial(&mut self) {
        if self.trial && self.mark_compacted != Some(true) {
            self.bump_revision.get_or_insert(0);
        }
    }

    /// Checks the flags and the directory.
    ///
    /// # Errors
    /// The cause, and what to do.
    pub fn check(&self) -> Result<CheckedTarget, String> {
        let bump = self.bump_revision.unwrap_or(if self.is_of_etcd { 0 } else { DEFAULT_BUMP });
        if self.mark_compacted.unwrap_or(!self.is_of_etcd && bump > 0) != (bump > 0) {
            return Err(
                "--mark-compacted and a --bump-revision above 0 need each other; give both \
                        or neither"
                    .to_owned(),
            );
        }
        let is_bump_given = self.bump_revision.is_some();
        if self.trial {
            let trial = Trial::new(self.data_dir.as_deref())?;
            return Ok(CheckedTarget {
                member: RestoreTarget::new(trial.restore_flags())?,
                bump,
                is_bump_given,
                trial: Some(trial),
                setup: SetupFlags::default(),
            });
        }
        warn_of_variable("data-dir", self.data_dir.as_deref());
        let data_dir = format!("--data-dir={}", self.data_dir()?);
        let flags = [
            ("name", Some(&self.name)),
            ("initial-cluster", self.initial_cluster.as_ref()),
            ("initial-cluster-token", Some(&self.initial_cluster_token)),
            ("initial-advertise-peer-urls", Some(&self.initial_advertise_peer_urls)),
        ];
        for (name, value) in flags {
            warn_of_variable(name, value.map(String::as_str));
        }
        let flags =
            flags.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value?)));
        let member = RestoreTarget::new(flags.chain([data_dir]).collect())?;
        Ok(CheckedTarget { member, bump, is_bump_given, trial: None, setup: self.setup.clone() })
    }

    /// Lets only one of the old `members` become a cluster of its own
    /// without `--initial-cluster`. It is the first by name, which scripts and the chart restore
    /// before the others join it.
    ///
    /// # Errors
    /// When this is another of those members, by its name or else by its peer URL.
    pub fn refuse_split(&self, members: &[Member]) -> Result<(), String> {
        let urls = Vec::from_iter(self.initial_advertise_peer_urls.split(','));
        // The default URL stands for no member, so a restore without flags always works.
        let is_given = |url: &String| url != DEFAULT_PEER_URL && urls.contains(&url.as_str());
        let own = (members.iter().find(|it| it.name == self.name))
            .or_else(|| members.iter().find(|it| it.peer_urls.iter().any(is_given)));
        let Some(Member { name, .. }) = own else { return Ok(()) };
        let names = Vec::from_iter(members.iter().map(|it| it.name.as_str()));
        let first = names.iter().min_by_key(|it| (**it != "default", **it));
        let is_listed = self.initial_cluster.iter().any(|it| it != ETCD_INITIAL_CLUSTER);
        if self.trial || is_listed || first == Some(&name.as_str()) {
            return Ok(());
        }
        Err(format!(
            "the backup is of a cluster with the members {}, but {name} would become a separate \
             cluster. Restore every member with the same --initial-cluster, including any that is \
             already restored. For a cluster of one member, list only {name} in that flag",
            names.join(", ")
        ))
    }
}

impl CheckedTarget {
    /// Returns a target whose revision is raised as in a restore of a backup.
    pub fn bumped(member: RestoreTarget, bump: Option<u64>, setup: SetupFlags) -> CheckedTarget {
        let (bump, is_bump_given) = (bump.unwrap_or(DEFAULT_BUMP), bump.is_some());
        CheckedTarget { member, bump, is_bump_given, trial: None, setup }
    }

    /// Returns the data directory, which may not exist yet.
    pub fn data_dir(&self) -> &Path {
        self.member.data_dir()
    }

    /// Returns whether the revision is raised, so that clients of the old cluster notice the restore.
    pub fn is_bumped(&self) -> bool {
        self.bump > 0 && self.trial.is_none()
    }

    /// Writes the data directory, and reports the result and its `time` on standard error. A trial is
    /// then served. `archived` is the highest revision in the archive.
    ///
    /// # Errors
    /// The cause, and what to do. Nothing is left behind.
    pub fn write(
        mut self,
        mut dataset: Dataset,
        time: &str,
        archived: Result<i64, String>,
    ) -> Result<(), String> {
        report_state(&dataset, time);
        let (found, keys) = (dataset.store.revision(), dataset.store.as_view().keys());
        dataset.ancestry.refound(found.0, self.trial.is_some());
        dataset.is_fenced = self.setup.fenced;
        // A restore of a detached copy counts as detached only while it lists no standby.
        if !self.setup.fenced && !dataset.ancestry.is_independent() {
            dataset.expect_standbys(&self.setup.partner);
        }
        if self.bump > 0 {
            let bump = self.bump_beyond_used(found.0, archived)?;
            dataset.store = (dataset.store.bumped(bump))
                .ok_or("the revision would be too large; choose a smaller --bump-revision")?;
        }
        let (revision, interrupt) = (dataset.store.revision(), Interrupt::catch()?);
        if let Some(trial) = self.trial.take() {
            write_directory(&self.member, dataset, &interrupt)?;
            return trial.serve(&interrupt);
        }
        if dataset.generation > 0 && !self.setup.fenced {
            cli::print_error(
                "It belongs to a promoted cluster or its standby. If an old primary may return, run \
                 `raft-kv follow promote --source-lost --force --old-primary=URLS` after the start.",
            );
        }
        write_directory(&self.member, dataset, &interrupt)?;
        self.report(keys, found, revision);
        Ok(())
    }

    fn report(&self, keys: u64, found: Revision, revision: Revision) {
        let (path, cluster) = (self.member.data_dir().display(), self.member.cluster());
        cli::print_error(format_args!(
            "Restored {keys} keys at revision {found} into {path}, as member {} of cluster {}.",
            cluster.own, cluster.id
        ));
        cli::print_error(if self.bump > 0 {
            format!("The revision is now {revision}, and all earlier ones are compacted.")
        } else if self.is_bump_given {
            format!(
                "The revision stays at {found}, so any later revisions of the source will be reused."
            )
        } else {
            format!(
                "Warning: revisions after {found} will be reused. Watchers and caches that have seen \
                 them, such as those of Kubernetes, miss changes without an error. Unless the source \
                 had no later writes, restart all clients, or restore with \
                 --bump-revision=1000000000 --mark-compacted."
            )
        });
        cli::print_error(match cluster.first.len() {
            1 if self.setup.of_setup => return,
            1 => "Warning: this is a cluster of one member. Let further members join it. Members that \
                  are restored separately form one cluster only if each gets the same --initial-cluster."
                .to_owned(),
            count => format!(
                "Restore the same data on each of the {count} members, and stop all old members \
                 before starting these."
            ),
        });
    }

    /// Returns the revisions to add to the `found` one. A sole member passes the highest
    /// revision that it finds. Several members must agree without meeting, so each only checks.
    fn bump_beyond_used(&self, found: i64, archived: Result<i64, String>) -> Result<u64, String> {
        if self.trial.is_some() {
            return Ok(self.bump);
        }
        let cluster = self.member.cluster();
        if cluster.first.len() == 1 {
            let used = used_revisions::highest(self.data_dir(), archived);
            return Ok(self.bump.max(bump_past(used, found, self.bump.min(DEFAULT_BUMP))));
        }
        let (own, archived) = (cluster.identity(), Used::in_archive(archived));
        // The other members of this restore may be on this machine, or may be archiving already.
        let is_older = |it: wal::Identity| it.cluster != own.cluster || it.member == own.member;
        let reused = old_directories::reused_from(found, found.saturating_add_unsigned(self.bump));
        let is_reached = |it: &Used| it.revision >= reused;
        let in_archive = Some(archived).filter(|it| is_reached(it) && !self.is_late());
        match used_revisions::near(self.data_dir(), is_older).filter(is_reached).max(in_archive) {
            None => Ok(self.bump),
            Some(used) => Err(format!(
                "{} has reached revision {}, so this restore could reuse revisions, and watchers \
                 would miss changes. Restore every member with --bump-revision={} \
                 --mark-compacted, including any that is already restored. Nothing was changed",
                used.place(),
                used.revision,
                bump_past(used.revision, found, DEFAULT_BUMP)
            )),
        }
    }

    /// Returns whether the other members may have begun without this one. If a member responds at this
    /// one's own address too, they are those of an earlier cluster.
    fn is_late(&self) -> bool {
        let cluster = self.member.cluster();
        let running = server::running_members(cluster);
        !running.is_empty() && !running.contains(&cluster.own.into())
    }
}

/// Returns the multiple of `step` that raises `found` beyond `used` by more than half a step, which
/// covers the writes after that checkpoint or upload.
///
/// Members that are restored separately find slightly different values of `used`, and must agree.
/// Those values lie at or just above a multiple, so rounding up would separate them.
fn bump_past(used: i64, found: i64, step: u64) -> u64 {
    let ahead = used.max(found).abs_diff(found);
    ((ahead + step / 2) / step + 1) * step
}

/// Warns if the server's variable for a flag has another value than the restore uses.
fn warn_of_variable(flag: &str, used: Option<&str>) {
    let variable = format!("ETCD_{}", flag.to_ascii_uppercase().replace('-', "_"));
    if std::env::var(&variable).is_ok_and(|it| !it.is_empty() && Some(it.as_str()) != used) {
        cli::print_error(format_args!(
            "Warning: a restore ignores {variable}; to use it, pass --{flag}=\"${variable}\"."
        ));
    }
}

/// Gives the `files` that root has written to the owner of their folder or data directory, durably.
///
/// # Errors
/// The disk's. A refusal is only a warning, because root may lack this right in a container.
pub fn give_to_owner(files: &Path, data_dir: &Path) -> io::Result<()> {
    if !geteuid().is_root() {
        return Ok(());
    }
    match whole_files::give_to_owner(files, data_dir) {
        Err(error) if whole_files::is_refusal(&error) => cli::print_error(format_args!(
            "Warning: cannot give the files to the owner of {}: {error}. Run `chown -R` unless the \
             member runs as root.",
            data_dir.display()
        )),
        given => given?,
    }
    Ok(())
}

/// Prints the facts by which a user can tell whether a state is the right one.
pub fn report_state(Dataset { store, auth, .. }: &Dataset, time: &str) {
    let (revision, keys) = (store.revision(), store.as_view().keys());
    let authentication = if auth.is_enabled() { "on" } else { "off" };
    cli::print_error(format_args!(
        "The state of {time} has revision {revision} and {keys} keys; authentication is {authentication}."
    ));
    if !auth.is_enabled() && auth.user_names().next().is_some() {
        cli::print_error(
            "Warning: it has users, but serves any client until `auth enable` is run.",
        );
    }
}

/// Writes a member's data directory with a progress bar, for the directory's owner.
///
/// # Errors
/// The disk's, or an interruption. Nothing is left behind.
pub fn write_directory(
    member: &RestoreTarget,
    dataset: Dataset,
    interrupt: &Interrupt,
) -> Result<(), String> {
    let (mut progress, mut done, total) = (Progress::new("writing"), 0, dataset.store.size());
    let pace = &mut |bytes| {
        done += bytes as u64;
        progress.set(done, total);
        interrupt.check().map(|()| true)
    };
    member.write(dataset, pace, &|files| give_to_owner(files, member.data_dir()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(clap::Parser)]
    struct Restore {
        #[command(flatten)]
        target: Target,
    }

    #[test]
    fn only_the_default_member_or_else_the_first_by_name_is_restored_alone() {
        let member = |name: &str| {
            let (id, peer_urls, client_urls) = (raft::NodeId(1), Vec::new(), Vec::new());
            Member { id, name: name.to_owned(), peer_urls, client_urls, is_learner: false }
        };
        for (names, first) in [(["b", "a", "c"], "a"), (["a", "default", "z"], "default")] {
            for name in names {
                let Restore { target } = clap::Parser::parse_from(["restore", "--name", name]);
                let is_allowed = target.refuse_split(&names.map(member)).is_ok();
                assert_eq!(is_allowed, name == first, "{name} of {names:?}");
            }
        }
    }

    #[test]
    fn bump_passes_the_used_revision_by_more_than_half_a_step() {
        for (used, expected) in [(0, 100), (7, 100), (56, 100), (57, 200), (107, 200), (157, 300)] {
            assert_eq!(bump_past(used, 7, 100), expected, "{used}");
        }
    }
}
