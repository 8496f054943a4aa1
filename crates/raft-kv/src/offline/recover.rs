//! Combines the surviving data directories of a cluster, and creates a new cluster from the most
//! up-to-date one. `facts` reads them, `plan` decides, and this file carries the plan out.

mod facts;
mod plan;
mod report;
mod timelines;

use super::restore::known_revision;
use crate::archive_source::ArchiveFlags;
use crate::interrupt::Interrupt;
use crate::runtime::block_on;
use facts::{Survivor, disks_except, predict_all};
use plan::{Action, Plan};
use replica::{Bump, Forced};
use report::name_values;
use server::PeerAddresses;
use std::path::PathBuf;
use std::process::ExitCode;
use timelines::Timelines;

/// The arguments of `raft-kv recover`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  raft-kv recover /var/lib/raft-kv /mnt/copy-of-m2     compare them, and change nothing
  raft-kv recover /var/lib/raft-kv /mnt/copy-of-m2 --new-cluster

Stop all members first. Corrupt files and entries of one directory are taken from the others, so
pass all directories if any is corrupt. If they are intact and on different machines, run the
command on each, and choose the one with the highest term; if the terms are equal, the one with the
highest index.

With --backup-url, the revision is also raised beyond the highest revision in that archive.")]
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
    /// Raise the revision by this much and compact there; 0 keeps the revision and the history
    /// [default: to the clock's revision]
    #[arg(long, requires = "new_cluster", value_name = "REVISIONS")]
    bump_revision: Option<u64>,
    #[command(flatten)]
    archive: ArchiveFlags,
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
    let timelines = check_none_removed(&survivors).and_then(|()| Timelines::compare(&survivors));
    if timelines.is_ok() {
        predict_all(&mut survivors)?;
    }
    survivors.iter().map(report::of_survivor).for_each(print);
    let timelines = timelines?;
    let facts = facts::facts(&survivors, |path| timelines.doubt(path).is_some())?;
    let Plan { action, losses, outlook } = plan::plan(&facts, options);
    let best = &survivors[facts.chosen];
    let path = best.path.display();
    timelines.doubt(best.path).into_iter().for_each(|doubt| print(format!("Warning: {doubt}")));
    print(format!("{path} is the most up to date. {}", report::of_outlook(&outlook, best)));
    if let Some(warning) = server::unchecked_members(&best.cluster, &PeerAddresses::default()) {
        print(format!("Warning: {warning}."));
    }
    let losses = losses.into_iter().map(|it| report::of_loss(it, best, &survivors));
    let Forced { kept, first, fallback } = match action {
        Action::Compare => {
            losses.for_each(print);
            print("Nothing was changed. Add --new-cluster to make it the only member of a new cluster.".to_owned());
            return Ok(());
        }
        Action::Refuse => {
            return Err(format!("{} Nothing was changed.", Vec::from_iter(losses).join("\n")));
        }
        Action::Force { accepts_loss } => force(best, &survivors, accepts_loss, options, print)?,
    };
    if !best.lost_values.is_empty() {
        print(format!(
            "These values are lost: {}. `raft-kv doctor` lists all.",
            name_values(&best.lost_values)
        ));
    }
    print(format!(
        "{path} is now the only member of a new cluster, at revision {kept}. Start it as \
         usual. Then let the other members join without their data: with `raft-kv setup install`, or \
         with an empty --data-dir and --join."
    ));
    fallback.into_iter().for_each(|it| print(format!("Warning: {it}.")));
    if first > kept {
        print(format!("The revision is now {first}, and all earlier ones are compacted."));
    }
    Ok(())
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

fn force(
    best: &Survivor<'_>,
    survivors: &[Survivor<'_>],
    accepts_loss: bool,
    options: &Options,
    print: impl Fn(String),
) -> Result<Forced, String> {
    let running =
        server::check_all_stopped((&best.cluster, None), &PeerAddresses::default(), &[], &|| false);
    if let Some(why) = running.map_err(|error| error.to_string())? {
        print(format!("Warning: {why}; make sure that it has."));
    }
    let (others, mut cluster) = (disks_except(survivors, best.path), best.cluster.clone());
    let report = &mut |piece| print(format!("restored {piece}"));
    let on_loss = |index: raft::Index| {
        print(format!("discarded entry {index} and all later ones, because it needs a lost value"));
    };
    let on_loss = accepts_loss.then_some(&on_loss as _);
    let archived = match options.bump_revision {
        None => known_revision(block_on(options.archive.highest_revision(true))),
        Some(_) => 0,
    };
    // Even the directory of an intact sole voter may be a copy that lacks later writes.
    let bump =
        Bump { revisions: options.bump_revision, archived, is_behind: true, ..Bump::default() };
    // An exit from here on could leave files of root's, which the member cannot open.
    Interrupt::catch()?;
    let forced =
        server::force_new_cluster(&best.locked, Some(&others), report, &mut cluster, bump, on_loss);
    let given = super::restore::give_to_owner(best.locked.disk().path(), best.path);
    let forced = forced.map_err(|error| error.to_string())?;
    given.map_err(|error| {
        format!(
            "{} is now the only member of a new cluster, but its files could not be given to their \
             owner: {error}. Check the disk, and run `chown -R` and `sync` before you start it.",
            best.path.display()
        )
    })?;
    Ok(forced)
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
