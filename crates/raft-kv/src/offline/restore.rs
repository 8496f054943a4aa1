//! The second half of every restore: the flags that describe the new member, and its directory.

use crate::container::data_directory;
use crate::interrupt::Interrupt;
use crate::trial::Trial;
use cli::Progress;
use replica::{
    Dataset, FirstRevision, MEMBERS_MAX, Member, Raise, SKIPPED_REVISIONS, first_revision,
};
use rustix::process::geteuid;
use server::settings::flags::ETCD_INITIAL_CLUSTER;
use server::{RestoreRecord, RestoreTarget, ServerName, clock_revision};
use std::io;
use std::path::Path;
use store::Revision;

const DEFAULT_PEER_URL: &str = "http://localhost:2380";
const DEFAULT_NAME: &str = "default";
const DEFAULT_TOKEN: &str = "etcd-cluster";

/// The member whose data directory is written. The flags are etcdutl's.
#[derive(Debug, clap::Args)]
pub struct Target {
    /// Path of the new data directory, which must be empty or missing [default: NAME.raft-kv]
    #[arg(long, value_name = "PATH")]
    data_dir: Option<String>,
    /// Name of this member, as listed in --initial-cluster [default: default]
    #[arg(long)]
    name: Option<String>,
    /// All members of the restored cluster, as `name=url,...` [default: only this member]
    #[arg(long, value_name = "MEMBERS")]
    initial_cluster: Option<String>,
    /// Token that gives clusters with the same peer URLs different IDs [default: etcd-cluster]
    #[arg(long, value_name = "TOKEN")]
    initial_cluster_token: Option<String>,
    #[arg(long, value_name = "URLS",
        help = format!("URLs at which peers reach this member [default: {DEFAULT_PEER_URL}]"))]
    initial_advertise_peer_urls: Option<String>,
    /// Number of members that the cluster will have; it serves keys once a majority of them has joined
    /// [default: $ETCD_PLANNED_MEMBERS, or else this member and the others in its --join]
    #[arg(long, value_name = "COUNT", value_parser = planned_members(),
        env = "ETCD_PLANNED_MEMBERS", hide_env = true)]
    planned_members: Option<usize>,
    /// Raise the revision by this much; 0 keeps the revision and the history, for a planned move
    /// [default: to the clock's revision]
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
    /// The operator's or etcd's choice; `None` follows the clock.
    bump: Option<u64>,
    /// Whether the defaults of etcd's tools keep the revision.
    is_kept_by_default: bool,
    planned: Option<usize>,
    trial: Option<Trial>,
    setup: SetupFlags,
}

/// Returns the parser of `--planned-members`.
pub fn planned_members() -> clap::builder::RangedU64ValueParser<usize> {
    (1..=MEMBERS_MAX as u64).into()
}

impl Target {
    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or(DEFAULT_NAME)
    }

    fn peer_urls(&self) -> &str {
        self.initial_advertise_peer_urls.as_deref().unwrap_or(DEFAULT_PEER_URL)
    }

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
            given => data_directory::resolve(server, given.unwrap_or_default(), self.name())
                .map_err(|_| unclear)?,
        };
        Ok(in_image
            .or(self.data_dir.clone())
            .unwrap_or_else(|| server.default_data_dir(self.name())))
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
        let bump = self.bump_revision.or(self.is_of_etcd.then_some(0));
        let raises = bump != Some(0);
        if self.mark_compacted.unwrap_or(!self.is_of_etcd && raises) != raises {
            return Err(
                "--mark-compacted and a --bump-revision above 0 need each other; give both \
                        or neither"
                    .to_owned(),
            );
        }
        let trial = self.trial.then(|| Trial::new(self.data_dir.as_deref())).transpose()?;
        let flags = trial.as_ref().map_or_else(|| self.member_flags(), |it| Ok(it.restore_flags()));
        Ok(CheckedTarget {
            member: RestoreTarget::new(flags?)?,
            bump,
            is_kept_by_default: self.bump_revision.is_none() && self.is_of_etcd,
            planned: if self.trial { Some(1) } else { self.planned_members },
            setup: if self.trial { SetupFlags::default() } else { self.setup.clone() },
            trial,
        })
    }

    /// Returns the flags of the member. Refuses a variable that the member would read in place of an
    /// absent flag, because it would then look for another directory, or be another member.
    fn member_flags(&self) -> Result<Vec<String>, String> {
        let (data_dir, urls) = (self.data_dir()?, self.peer_urls());
        let alone = Vec::from_iter(urls.split(',').map(|url| format!("{}={url}", self.name())));
        let mut flags = Vec::new();
        for (flag, given, default) in [
            ("data-dir", self.data_dir.as_ref().map(|_| &data_dir), data_dir.as_str()),
            ("name", self.name.as_ref(), DEFAULT_NAME),
            ("initial-cluster", self.initial_cluster.as_ref(), &alone.join(",")),
            ("initial-cluster-token", self.initial_cluster_token.as_ref(), DEFAULT_TOKEN),
            ("initial-advertise-peer-urls", self.initial_advertise_peer_urls.as_ref(), urls),
        ] {
            let variable = format!("ETCD_{}", flag.to_ascii_uppercase().replace('-', "_"));
            let differs =
                std::env::var_os(&variable).is_some_and(|it| !it.is_empty() && it != default);
            if given.is_none() && differs {
                return Err(format!(
                    "{variable} is set, but a restore reads only flags; pass --{flag}=\"${variable}\", \
                     or another value. Nothing was changed"
                ));
            }
            flags.push(format!("--{flag}={}", given.map_or(default, String::as_str)));
        }
        Ok(flags)
    }

    /// Lets only one of the old `members` become a cluster of its own
    /// without `--initial-cluster`. It is the first by name, which scripts and the chart restore
    /// before the others join it.
    ///
    /// # Errors
    /// When this is another of those members, by its name or else by its peer URL.
    pub fn refuse_split(&self, members: &[Member]) -> Result<(), String> {
        let urls = Vec::from_iter(self.peer_urls().split(','));
        // The default URL stands for no member, so a restore without flags always works.
        let is_given = |url: &String| url != DEFAULT_PEER_URL && urls.contains(&url.as_str());
        let own = (members.iter().find(|it| it.name == self.name()))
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
    pub fn bumped(
        member: RestoreTarget,
        (bump, planned): (Option<u64>, usize),
        setup: SetupFlags,
    ) -> CheckedTarget {
        let planned = Some(planned);
        CheckedTarget { member, bump, is_kept_by_default: false, planned, trial: None, setup }
    }

    /// Returns the data directory, which may not exist yet.
    pub fn data_dir(&self) -> &Path {
        self.member.data_dir()
    }

    /// Returns whether the restore is a rehearsal.
    pub fn is_trial(&self) -> bool {
        self.trial.is_some()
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
        dataset.needs_auth &= self.trial.is_none();
        report_state(&dataset, time);
        let (found, keys) = (dataset.store.revision(), dataset.store.as_view().keys());
        let record = RestoreRecord { data: dataset.identity(), planned: self.planned };
        self.member.record = self.trial.is_none().then_some(record);
        dataset.ancestry.refound(found.0, self.trial.is_some());
        dataset.is_fenced = self.setup.fenced;
        // A restore of a detached copy counts as detached only while it lists no standby.
        if !self.setup.fenced && !dataset.ancestry.is_independent() {
            dataset.expect_standbys(&self.setup.partner);
        }
        let first = self.choose_revision(&mut dataset, archived)?;
        if self.bump != Some(0) {
            dataset.store = (dataset.store.bumped(first.abs_diff(found.0)))
                .ok_or("the revision would be too large; choose a smaller --bump-revision")?;
        }
        let (outcome, interrupt) = (self.describe_revision(found, &dataset), Interrupt::catch()?);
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
        if dataset.needs_auth {
            cli::print_error(
                "The cluster has turned authentication on since this state. The member therefore \
                 starts only with a root password, or after you have deleted its file NEEDS_AUTH.",
            );
        }
        write_directory(&self.member, dataset, &interrupt)?;
        self.report(keys, found, &outcome);
        Ok(())
    }

    fn report(&self, keys: u64, found: Revision, outcome: &str) {
        let (path, cluster) = (self.member.data_dir().display(), self.member.cluster());
        cli::print_error(format_args!(
            "Restored {keys} keys at revision {found} into {path}, as member {} of cluster {}.",
            cluster.own, cluster.id
        ));
        cli::print_error(outcome);
        if let Some(planned @ 2..) = self.planned {
            cli::print_error(format_args!(
                "The cluster serves keys once {} of its {planned} planned members have joined.",
                planned / 2 + 1
            ));
        }
        cli::print_error(match cluster.first.len() {
            1 if self.planned.is_some() => return,
            1 => "Warning: this is a cluster of one member. Let further members join it. If its \
                  --join names others, it serves keys only once a majority has joined. Members that \
                  are restored separately form one cluster only if each gets the same --initial-cluster."
                .to_owned(),
            count => format!(
                "Restore the same data on each of the {count} members, and stop all old members \
                 before starting these."
            ),
        });
    }

    fn describe_revision(&self, found: Revision, dataset: &Dataset) -> String {
        let revision = dataset.store.revision();
        let raised = format!("The revision is now {revision}, and all earlier ones are compacted.");
        match (revision > found, dataset.is_revision_due) {
            (true, true) if self.planned.is_some() => {
                format!("{raised} It may rise again when the cluster begins to serve.")
            }
            (true, _) => raised,
            (false, true) => {
                "The members raise the revision when they begin to serve, and compact all \
                              earlier ones."
                    .to_owned()
            }
            (false, false) if self.is_kept_by_default => format!(
                "Warning: revisions after {found} will be reused. Watchers and caches that have seen \
                 them, such as those of Kubernetes, miss changes without an error. Unless the source \
                 had no later writes, restart all clients, or restore with `raft-kv snapshot \
                 restore`, or with --bump-revision=1000000000 --mark-compacted."
            ),
            (false, false) => format!(
                "The revision stays at {found}, so any later revisions of the source will be reused."
            ),
        }
    }

    /// Returns the revision of the first checkpoint.
    fn choose_revision(
        &self,
        dataset: &mut Dataset,
        archived: Result<i64, String>,
    ) -> Result<i64, String> {
        let (kept, founders) = (dataset.store.revision().0, self.member.cluster().first.len());
        if let Some(revisions) = self.bump {
            let revision = first_revision(kept, 0, Raise::By(revisions)).revision;
            if let Some(archived) = archived.ok().filter(|it| revisions > 0 && *it > revision) {
                cli::print_error(format_args!(
                    "Warning: the archive has reached revision {archived}, so watchers that resume may \
                     miss changes. Restart all clients, or choose a larger --bump-revision."
                ));
            }
            return Ok(revision);
        }
        let (members, archived) = ((founders, self.planned), known_revision(archived));
        let Some(FirstRevision { revision, fallback }) =
            dataset.plan_revision(members, clock_revision(), archived)
        else {
            // The members would say that only when it is too late for a flag.
            warn_of(first_revision(kept, archived, Raise::ToClock(clock_revision())).fallback);
            return Ok(kept);
        };
        // Below the feature level of the entry, several members cannot agree to pass the archive.
        if founders > 1 && archived >= revision - SKIPPED_REVISIONS / 2 && !self.is_late() {
            return Err(format!(
                "the archive has reached revision {archived}, so this restore could reuse revisions, \
                 and watchers would miss changes. Restore every member with --bump-revision={}, \
                 including any that is already restored. Nothing was changed",
                ((archived - kept + SKIPPED_REVISIONS / 2) / SKIPPED_REVISIONS + 1)
                    * SKIPPED_REVISIONS
            ));
        }
        warn_of(fallback);
        Ok(revision)
    }

    /// Returns whether the other members may have begun without this one. If a member responds at this
    /// one's own address too, they are those of an earlier cluster.
    fn is_late(&self) -> bool {
        let cluster = self.member.cluster();
        let running = server::running_members(cluster);
        !running.is_empty() && !running.contains(&cluster.own.into())
    }
}

fn warn_of(fallback: Option<replica::Fallback>) {
    fallback.into_iter().for_each(|it| cli::print_error(format_args!("Warning: {it}.")));
}

/// Returns the archive's highest revision. An archive that cannot be listed must not prevent a restore
/// from other data, so that is only reported.
pub fn known_revision(archived: Result<i64, String>) -> i64 {
    let warn = |error: &String| {
        cli::print_error(format_args!("Warning: {}.", server::unchecked_revision(error)));
    };
    archived.inspect_err(warn).unwrap_or(0)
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
pub fn report_state(Dataset { store, auth, needs_auth, .. }: &Dataset, time: &str) {
    let (revision, keys) = (store.revision(), store.as_view().keys());
    let authentication = if auth.is_enabled() { "on" } else { "off" };
    cli::print_error(format_args!(
        "The state of {time} has revision {revision} and {keys} keys; authentication is {authentication}."
    ));
    if !auth.is_enabled() && !needs_auth && auth.user_names().next().is_some() {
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
}
