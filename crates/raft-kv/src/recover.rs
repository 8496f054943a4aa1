//! Compares the surviving data directories of a cluster, and creates a new cluster from the most
//! up-to-date one.

use replica::{Diagnosis, diagnose};
use server::config::PeerAddresses;
use server::config::cluster::{Cluster, label};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use wal::{FileDisk, Lockable as _, LockedDisk, Wal, WalError};

/// The arguments of `raft-kv recover`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  raft-kv recover /var/lib/raft-kv /mnt/copy-of-m2     compare them, and change nothing
  raft-kv recover /var/lib/raft-kv --new-cluster

Stop all members first. If the directories are on different machines, run the command on each, and
choose the one with the highest term; if the terms are equal, the one with the highest index.")]
pub struct Options {
    /// Data directories of the surviving members, or copies of them
    #[arg(required = true)]
    data_dirs: Vec<PathBuf>,
    /// Make the most up-to-date member the only member of a new cluster; this cannot be undone
    #[arg(long)]
    new_cluster: bool,
}

/// A member that is left.
struct Survivor<'a> {
    path: &'a Path,
    locked: LockedDisk<FileDisk>,
    cluster: Cluster,
    diagnosis: Diagnosis,
}

/// Prints how far each log reaches and what may be lost. With `--new-cluster`, creates the cluster.
pub fn run(options: &Options) -> ExitCode {
    match recover(options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            cli::print_error(format_args!("raft-kv recover: {why}"));
            ExitCode::FAILURE
        }
    }
}

fn recover(options: &Options) -> Result<(), String> {
    let print = |line: String| _ = cli::print(line + "\n");
    let mut survivors = Vec::new();
    for path in &options.data_dirs {
        let survivor = Survivor::read(path, options.new_cluster);
        survivors.push(survivor.map_err(|why| format!("{}: {why}", path.display()))?);
    }
    // The order of positions is Raft's: the log that is most up to date has all that the others have committed.
    // Of two that reach as far, the log of a member that was outvoted may hold an entry that has changed.
    let best = survivors
        .iter()
        .rev()
        .max_by_key(|survivor| (survivor.diagnosis.has, survivor.diagnosis.is_whole()))
        .expect("one is required");
    let path = best.path.display();
    if let Some(other) = survivors.iter().find(|other| other.cluster.id != best.cluster.id) {
        return Err(format!(
            "{path} and {} belong to different clusters; pass the directories of one cluster only",
            other.path.display()
        ));
    }
    survivors.iter().map(Survivor::line).for_each(print);
    for one in &survivors {
        let is_gone = |other: &&Survivor<'_>| one.cluster.known.is_gone(other.cluster.own.into());
        if let Some(other) = survivors.iter().find(is_gone) {
            let (one, other) = (one.path.display(), other.path.display());
            return Err(format!(
                "the member in {other} is not in the member list of {one}: it was removed, or a \
                 new cluster was created without it. Each may have writes that the other lacks; \
                 leave one of them out"
            ));
        }
    }
    print(format!("{path} is the most up to date. {}", what_may_be_lost(best, &survivors)));
    if let Some(warning) = server::unchecked_members(&best.cluster, &PeerAddresses::default()) {
        print(format!("Warning: {warning}."));
    }
    if !options.new_cluster {
        print(
            "Nothing was changed. Add --new-cluster to make it the only member of a new cluster."
                .to_owned(),
        );
        return Ok(());
    }
    let revision = server::force_new_cluster(
        &best.locked,
        &mut best.cluster.clone(),
        &PeerAddresses::default(),
    )
    .map_err(|error| error.to_string())?;
    print(format!(
        "{path} is now the only member of a new cluster, at revision {revision}. Start it with its \
         usual flags, then start the other members with an empty --data-dir and --join. Restart \
         all clients that watch, because lost revisions will be reused."
    ));
    Ok(())
}

impl Survivor<'_> {
    fn read(path: &Path, may_write: bool) -> Result<Survivor<'_>, Box<dyn std::error::Error>> {
        let locked = lock(path, may_write)?;
        let cluster = server::read_members_for_recovery(path)?;
        let diagnosis = diagnose(locked.disk())?;
        Ok(Survivor { path, locked, cluster, diagnosis })
    }

    fn line(&self) -> String {
        let has = self.diagnosis.has;
        let member = label(&self.cluster.known, self.cluster.own.into());
        let damage = match self.diagnosis {
            Diagnosis { refusal: Some(_), .. } => "; it cannot start (see `raft-kv doctor`)",
            Diagnosis { needs_others: true, .. } => {
                "; later entries are corrupt or missing (see `raft-kv doctor`)"
            }
            _ => "",
        };
        let lines: String =
            self.diagnosis.damages.iter().map(|it| format!("\n  DAMAGED {it}")).collect();
        format!(
            "{}: member {member} has the log up to term {}, index {}{damage}{lines}",
            self.path.display(),
            has.term,
            has.index
        )
    }
}

/// Locks a directory, so that no member changes it between the comparison and the new cluster. A
/// directory that cannot be written, such as a mounted snapshot, is locked for reading.
fn lock(path: &Path, may_write: bool) -> Result<LockedDisk<FileDisk>, Box<dyn std::error::Error>> {
    let read_only = FileDisk::open_read_only(path)?;
    if may_write
        && Wal::exists(&read_only)?
        && let Ok(locked) = FileDisk::open(path)?.locked()
    {
        return Ok(locked);
    }
    read_only.locked().map_err(|error| match error {
        WalError::Locked => "the directory is locked (file LOCK): its member is still running, or \
                             it was given twice; nothing was changed. Stop all members first"
            .into(),
        error => error.into(),
    })
}

/// Says whether the members that are not there could have committed anything by themselves.
fn what_may_be_lost(best: &Survivor<'_>, survivors: &[Survivor<'_>]) -> String {
    let members = &best.cluster.known;
    let is_whole = |id| {
        let mut whole = survivors.iter().filter(|survivor| survivor.diagnosis.is_whole());
        whole.any(|survivor| id == raft::NodeId::from(survivor.cluster.own))
    };
    let voters = members.present().filter(|member| !member.is_learner).map(|member| member.id);
    let missing: Vec<String> =
        voters.clone().filter(|id| !is_whole(*id)).map(|id| label(members, id)).collect();
    if 2 * missing.len() < voters.count() {
        return "These directories hold a majority of the voters in its member list, so start them \
                normally. No new cluster is needed, and no data is lost.".to_owned();
    }
    format!(
        "Writes after index {} are lost, if the other voters committed any. Missing or corrupt \
         voters: {}.",
        best.diagnosis.has.index,
        missing.join(", ")
    )
}
