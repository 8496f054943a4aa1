//! Combines the surviving data directories of a cluster, and creates a new cluster from the most
//! up-to-date one.

mod histories;

use histories::Histories;
use replica::{CorruptValues, corrupt_values};
use replica::{Diagnosis, StorageError, combine, diagnose, readable_after, repair_like_a_start};
use server::PeerAddresses;
use server::cluster::{Cluster, label};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use wal::{FileDisk, Lockable as _, LockedDisk, OverlayDisk, Wal, WalError};

/// Maximum number of lost values that are named.
const NAMED_VALUES_MAX: usize = 10;

/// The arguments of `raft-kv recover`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  raft-kv recover /var/lib/raft-kv /mnt/copy-of-m2     compare them, and change nothing
  raft-kv recover /var/lib/raft-kv /mnt/copy-of-m2 --new-cluster

Stop all members first. Corrupt files and entries of one directory are taken from the others, so
pass all directories if any is corrupt. If they are intact and on different machines, run the
command on each, and choose the one with the highest term; if the terms are equal, the one with the
highest index.")]
pub struct Options {
    /// Data directories of the surviving members, or copies of them
    #[arg(required = true)]
    data_dirs: Vec<PathBuf>,
    /// Make the most up-to-date member the only member of a new cluster; this cannot be undone
    #[arg(long)]
    new_cluster: bool,
    /// Create the new cluster even if that discards corrupt values, readable data behind corruption,
    /// or a history that corruption hides
    #[arg(long, requires = "new_cluster")]
    discard_readable_data: bool,
}

/// A member that is left.
struct Survivor<'a> {
    path: &'a Path,
    locked: LockedDisk<FileDisk>,
    cluster: Cluster,
    /// The state of the directory with the pieces of the others, and all corruption without them.
    diagnosis: Diagnosis,
    /// Whether the directory is corrupt and the others can complete it.
    is_completed: bool,
    /// Whether its member would start with all that it has acknowledged, if the other members run.
    can_start: bool,
    /// Whether its member was excluded as stale, or for having another history.
    is_excluded: bool,
    /// The data files with corrupt values, which a start does not read.
    values: Vec<CorruptValues>,
    /// The key and the revision of each value that was found in no directory, as a message names
    /// them.
    lost_values: Vec<String>,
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
    let mut survivors = read_all(options)?;
    let histories = check_none_removed(&survivors).and_then(|()| Histories::compare(&survivors));
    if histories.is_ok() {
        predict_all(&mut survivors)?;
    }
    survivors.iter().map(Survivor::line).for_each(print);
    let histories = histories?;
    let best = most_up_to_date(&survivors);
    let path = best.path.display();
    let doubt = histories.doubt(best.path);
    // Every trial is a restored or recovered cluster.
    let of_trial = (doubt.is_some() && best.cluster.known.refoundings() > 0).then(|| {
        format!(
            "{path} may be from a trial restore or recovery, so a new cluster from it needs \
             --discard-readable-data."
        )
    });
    let discarded = [readable_data_lost(best, &survivors)?, values_lost(best), of_trial];
    let discarded = discarded.into_iter().flatten().reduce(|one, other| format!("{one}\n{other}"));
    let loss = what_may_be_lost(best, &survivors, discarded.is_none(), doubt.is_some());
    doubt.into_iter().for_each(|doubt| print(format!("Warning: {doubt}")));
    print(format!("{path} is the most up to date. {loss}"));
    if let Some(warning) = server::unchecked_members(&best.cluster, &PeerAddresses::default()) {
        print(format!("Warning: {warning}."));
    }
    if !options.new_cluster {
        discarded.into_iter().for_each(print);
        print(
            "Nothing was changed. Add --new-cluster to make it the only member of a new cluster."
                .to_owned(),
        );
        return Ok(());
    }
    if let Some(why) = discarded.as_ref().filter(|_| !options.discard_readable_data) {
        return Err(format!("{why} Nothing was changed."));
    }
    let revision = force(best, &survivors, discarded.is_some(), print)?;
    if !best.lost_values.is_empty() {
        print(format!(
            "These values are lost: {}. `raft-kv doctor` lists all.",
            name_values(&best.lost_values)
        ));
    }
    print(format!(
        "{path} is now the only member of a new cluster, at revision {revision}. Start it with its \
         usual flags, then start the other members with an empty --data-dir and --join. Restart \
         all clients that watch, because lost revisions will be reused."
    ));
    Ok(())
}

fn most_up_to_date<'a>(survivors: &'a [Survivor<'a>]) -> &'a Survivor<'a> {
    // The order of positions is Raft's: the log that is most up to date has all that the others have committed.
    // Of two that reach as far, the log of a member that was outvoted may hold an entry that has changed.
    survivors
        .iter()
        .rev()
        .max_by_key(|one| {
            let is_intact = !one.is_completed && one.values.is_empty();
            (one.diagnosis.has, one.diagnosis.is_whole(), is_intact, Reverse(one.lost_values.len()))
        })
        .expect("one is required")
}

fn read_all(options: &Options) -> Result<Vec<Survivor<'_>>, String> {
    let mut survivors = Vec::new();
    for path in &options.data_dirs {
        let survivor = Survivor::read(path, options.new_cluster);
        survivors.push(survivor.map_err(|why| format!("{}: {why}", path.display()))?);
    }
    check_same_cluster(&survivors)?;
    Ok(survivors)
}

/// Predicts the repair of each directory from the others.
fn predict_all(survivors: &mut [Survivor<'_>]) -> Result<(), String> {
    for nth in 0..survivors.len() {
        let others = disks_except(survivors, survivors[nth].path);
        let peers = disks_of_peers(survivors, &survivors[nth]);
        let survivor = &mut survivors[nth];
        survivor
            .predict(&others, &peers)
            .map_err(|why| format!("{}: {why}", survivor.path.display()))?;
    }
    Ok(())
}

fn force(
    best: &Survivor<'_>,
    survivors: &[Survivor<'_>],
    accepts_loss: bool,
    print: impl Fn(String),
) -> Result<store::Revision, String> {
    let running =
        server::check_all_stopped(&best.cluster, &PeerAddresses::default(), &[], &|| false);
    if let Some(why) = running.map_err(|error| error.to_string())? {
        print(format!("Warning: {why}; make sure that it has."));
    }
    let (others, mut cluster) = (disks_except(survivors, best.path), best.cluster.clone());
    let report = &mut |piece| print(format!("restored {piece}"));
    let on_loss = |index: raft::Index| {
        print(format!("discarded entry {index} and all later ones, because it needs a lost value"));
    };
    let on_loss = accepts_loss.then_some(&on_loss as _);
    // An exit from here on could leave files of root's, which the member cannot open.
    crate::restore::Interrupt::catch()?;
    let forced =
        server::force_new_cluster(&best.locked, Some(&others), report, &mut cluster, on_loss);
    let given = crate::restore::give_to_owner(best.locked.disk().path(), best.path);
    let revision = forced.map_err(|error| error.to_string())?;
    given.map_err(|error| {
        format!(
            "{} is now the only member of a new cluster, but its files could not be given to their \
             owner: {error}. Check the disk, and run `chown -R` and `sync` before you start it.",
            best.path.display()
        )
    })?;
    Ok(revision)
}

fn check_same_cluster(survivors: &[Survivor<'_>]) -> Result<(), String> {
    let first = &survivors[0];
    match survivors.iter().find(|other| other.cluster.id != first.cluster.id) {
        Some(other) => Err(format!(
            "{} and {} belong to different clusters; pass the directories of one cluster only",
            first.path.display(),
            other.path.display()
        )),
        None => Ok(()),
    }
}

fn check_none_removed(survivors: &[Survivor<'_>]) -> Result<(), String> {
    for one in survivors {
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
    Ok(())
}

fn disks_except(survivors: &[Survivor<'_>], path: &Path) -> Vec<FileDisk> {
    let others = survivors.iter().filter(|other| other.path != path);
    others.map(|other| other.locked.disk().clone()).collect()
}

/// Returns one directory of each other member. Only those can run beside `own`.
fn disks_of_peers(survivors: &[Survivor<'_>], own: &Survivor<'_>) -> Vec<FileDisk> {
    let mut seen = BTreeSet::from([raft::NodeId::from(own.cluster.own)]);
    let peers = survivors.iter().filter(|other| seen.insert(other.cluster.own.into()));
    peers.map(|peer| peer.locked.disk().clone()).collect()
}

/// Describes the readable data that a new cluster from `best` would lack, if there is any.
fn readable_data_lost(
    best: &Survivor<'_>,
    survivors: &[Survivor<'_>],
) -> Result<Option<String>, String> {
    let kept = best.diagnosis.has;
    for survivor in survivors.iter().filter(|survivor| survivor.diagnosis.needs_others) {
        let path = survivor.path.display();
        let last = readable_after(survivor.locked.disk(), kept);
        if let Some(last) = last.map_err(|why| format!("{path}: {why}"))? {
            return Ok(Some(format!(
                "{path} has readable data up to index {last}, but because of corruption a new \
                 cluster would keep only the entries up to index {}. Pass the directories of more \
                 members, or copies of them. To accept the loss, add --discard-readable-data.",
                kept.index
            )));
        }
    }
    Ok(None)
}

/// Describes the values that a new cluster from `best` would lack, if there are any.
fn values_lost(best: &Survivor<'_>) -> Option<String> {
    (!best.lost_values.is_empty()).then(|| {
        format!(
            "{} of its values are corrupt, and were found in none of these directories: {}. Pass the \
             directories of more members, or copies of them. To accept the loss, add \
             --discard-readable-data. If a write since the last checkpoint needs such a value, that \
             write and all later ones are lost too.",
            best.lost_values.len(),
            name_values(&best.lost_values)
        )
    })
}

fn name_values(versions: &[String]) -> String {
    let mut names = Vec::from_iter(versions.iter().take(NAMED_VALUES_MAX).cloned());
    if versions.len() > names.len() {
        names.push(format!("and {} more", versions.len() - names.len()));
    }
    names.join(", ")
}

impl Survivor<'_> {
    fn read(path: &Path, may_write: bool) -> Result<Survivor<'_>, Box<dyn std::error::Error>> {
        let dir = server::DataDir::existing(path)?;
        let locked = lock(&dir.files, may_write)?;
        let cluster = server::read_members_for_recovery(&dir.files)?;
        let diagnosis = diagnose(locked.disk())?;
        let is_excluded = server::exclusion(&dir).is_some();
        let mut progress = cli::Progress::new("checking values");
        let mut values =
            corrupt_values(locked.disk(), &mut |done, total| progress.set(done, total))
                // The diagnosis has the cause if its checkpoint cannot be read.
                .or_else(|error| if diagnosis.is_whole() { Err(error) } else { Ok(Vec::new()) })?;
        values.retain(|file| !file.versions.is_empty());
        let (is_completed, lost_values) = Default::default();
        Ok(Survivor {
            path,
            locked,
            cluster,
            can_start: diagnosis.is_whole(),
            diagnosis,
            is_completed,
            is_excluded,
            values,
            lost_values,
        })
    }

    /// Diagnoses the directory as it would be with the pieces of the `others`, and after a start
    /// beside the `peers`. Changes no file.
    fn predict(&mut self, others: &[FileDisk], peers: &[FileDisk]) -> Result<(), StorageError> {
        if !self.diagnosis.needs_others && self.values.is_empty() {
            return Ok(());
        }
        let overlays =
            |disks: &[FileDisk]| Vec::from_iter(disks.iter().cloned().map(OverlayDisk::new));
        if self.diagnosis.needs_others {
            let started = OverlayDisk::new(self.locked.disk().clone());
            repair_like_a_start(&started, &overlays(peers), &mut drop)?;
            self.can_start = diagnose(&started)?.is_whole();
        }
        let overlay = OverlayDisk::new(self.locked.disk().clone());
        combine(&overlay, &overlays(others), &self.cluster.first, &mut drop)?;
        let left = corrupt_values(&overlay, &mut |_, _| {}).unwrap_or_default();
        self.lost_values = left
            .iter()
            .flat_map(|file| &file.versions)
            .map(|(key, revision)| format!("key \"{}\" at revision {revision}", key.escape_ascii()))
            .collect();
        if self.diagnosis.needs_others {
            let damages = std::mem::take(&mut self.diagnosis.damages);
            self.diagnosis = Diagnosis { damages, ..diagnose(&overlay)? };
            self.is_completed = !self.diagnosis.needs_others;
        }
        Ok(())
    }

    /// Returns whether it counts towards a majority. A member with an empty log may have been wiped.
    fn counts(&self) -> bool {
        !self.is_excluded && self.diagnosis.has.index.0 > 0
    }

    fn line(&self) -> String {
        let has = self.diagnosis.has;
        let member = label(&self.cluster.known, self.cluster.own.into());
        let damage = match self.diagnosis {
            _ if self.is_excluded => "; it was excluded from its cluster (see `raft-kv doctor`)",
            Diagnosis { refusal: Some(_), .. } => "; it cannot start (see `raft-kv doctor`)",
            Diagnosis { needs_others: true, .. } => {
                "; later entries are corrupt or missing (see `raft-kv doctor`)"
            }
            _ if self.is_completed => "; its corrupt parts can be restored",
            _ => "",
        };
        let values = self
            .values
            .iter()
            .map(|it| format!("{}: {} values are corrupt", it.file, it.versions.len()));
        let damages = self.diagnosis.damages.iter().cloned().chain(values);
        let lines: String = damages.map(|it| format!("\n  DAMAGED {it}")).collect();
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
fn what_may_be_lost(
    best: &Survivor<'_>,
    survivors: &[Survivor<'_>],
    keeps_all: bool,
    is_doubted: bool,
) -> String {
    let members = &best.cluster.known;
    let is_whole = |id| {
        let mut whole = survivors.iter().filter(|it| it.diagnosis.is_whole() && it.counts());
        whole.any(|survivor| id == raft::NodeId::from(survivor.cluster.own))
    };
    let voters = members.present().filter(|member| !member.is_learner).map(|member| member.id);
    let missing: Vec<String> =
        voters.clone().filter(|id| !is_whole(*id)).map(|id| label(members, id)).collect();
    if 2 * missing.len() < voters.clone().count() {
        // Nothing shows that a copy lacks the later writes of its member.
        let loss = if keeps_all {
            ", and no data is lost. That assumes that none is a stale copy"
        } else {
            ""
        };
        let can_start = |id: &raft::NodeId| {
            survivors.iter().any(|it| it.can_start && it.counts() && *id == it.cluster.own.into())
        };
        let has_copies = disks_of_peers(survivors, best).len() + 1 < survivors.len();
        // Only a running member serves values, and one that replaces its files loses its own.
        let can_all_run = !has_copies && survivors.iter().all(|it| it.can_start && it.counts());
        let is_enough = 2 * voters.clone().filter(can_start).count() > voters.count()
            && (can_all_run || survivors.iter().all(|it| it.values.is_empty()));
        let advice = if is_enough {
            "so start them normally. No new cluster is needed"
        } else {
            "but a normal start may not restore their corrupt parts. --new-cluster does"
        };
        if is_doubted {
            return format!(
                "Check that these directories have one history. Only then do they hold a majority \
                 of its voters, {advice}."
            );
        }
        return format!(
            "These directories hold a majority of the voters in its member list, {advice}{loss}."
        );
    }
    if voters.count() == 1 && best.diagnosis.needs_others {
        return format!("Any writes after index {} are lost.", best.diagnosis.has.index);
    }
    format!(
        "Writes after index {} are lost, if the other voters committed any. Missing or corrupt \
         voters: {}.",
        best.diagnosis.has.index,
        missing.join(", ")
    )
}
