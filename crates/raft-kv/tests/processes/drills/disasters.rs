//! The manual's procedures after which clients restart: the restore of `docs/restore.md`, and the
//! recovery from a lost quorum of `docs/recovery.md`.

use std::time::{Duration, Instant};

use raft_kv_client::KeyValue;
use splitmix64::SplitMix64;

use super::drill::Drill;
use super::load::Load;
use super::truth::{Fault, Injection};
use super::{data, faults, gates, procedures, signals};
use crate::support::cluster::START_LIMIT;

/// Restores all members from the archive, to a revision before the latest writes.
pub async fn restore(drill: &mut Drill) {
    // A full or corrupt disk may have left a gap, in which no revision is restorable.
    drill.shell().succeeds("backup now --command-timeout=60s").await;
    data::check_progress(drill).await;
    let revision = data::revision(drill).await;
    let history = data::stop_and_check(drill).await;
    let expected = data::keys(drill, revision).await;
    drill.journal.note(format!("restore revision {revision} of the history {history}"));
    let voters = drill.truth.voters.clone();
    for &n in &voters {
        drill.site.stop(n).await;
        drill.site.replace_disk(n);
    }
    drill.site.set_initial_cluster(&voters);
    for &n in &voters {
        let flags = drill.site.member(n).restore_flags().join(" ");
        let words = format!("backup restore --history {history} --to-revision {revision} {flags}");
        drill.shell().succeeds(&words).await;
    }
    voters.iter().for_each(|n| drill.site.start(*n));
    restart_clients(drill, &expected).await;
}

/// Loses a majority for good, recovers from the other members, and grows the cluster again.
pub async fn recover(drill: &mut Drill, random: &mut SplitMix64) {
    data::stop_and_check(drill).await;
    let (expected, voters) = (data::keys(drill, 0).await, drill.truth.voters.clone());
    let mut survivors = voters.clone();
    survivors.rotate_left(random.below(voters.len() as u64) as usize);
    let lost = survivors.split_off(drill.truth.quorum() - 1);
    // The survivors have synced all writes after this, so the recovery may lose none.
    for &n in &survivors {
        gates::wait(drill, n).await;
    }
    for &machine in &lost {
        faults::inject(drill, Injection { machine, fault: Fault::Killed }, random).await;
    }
    signals::check(drill, Duration::ZERO).await;
    for &n in &survivors {
        drill.site.stop(n).await;
    }
    let directory = |n: &usize| drill.site.member(*n).data_dir().display().to_string();
    let words =
        format!("recover {}", survivors.iter().map(directory).collect::<Vec<_>>().join(" "));
    let report = drill.shell().succeeds(&words).await.text();
    drill.journal.note(&report);
    let is_named =
        |n: &&usize| report.contains(&format!("{} is the most up to date", directory(n)));
    let founder = *survivors.iter().find(is_named).unwrap_or(&survivors[0]);
    drill.shell().succeeds(&format!("{words} --new-cluster")).await;
    let others: Vec<usize> = voters.into_iter().filter(|n| *n != founder).collect();
    others.iter().for_each(|n| procedures::forget(drill, *n));
    drill.site.start(founder);
    restart_clients(drill, &expected).await;
    for n in others {
        drill.site.replace_disk(n);
        drill.site.member_mut(n).remove_flag("replace");
        procedures::join(drill, n).await;
    }
}

/// Checks that the new cluster has exactly the expected keys and still requires a user.
async fn restart_clients(drill: &mut Drill, expected: &[KeyValue]) {
    drill.changed = Instant::now();
    let status = drill.shell().succeeds_within("auth status", START_LIMIT).await.stdout;
    assert!(status.contains("Status: true"), "authentication is off: {status}");
    let found = data::keys(drill, 0).await;
    let difference = found.iter().zip(expected).find(|(found, expected)| found != expected);
    assert_eq!(difference, None, "a key of the new cluster differs from the old one's");
    assert_eq!(found.len(), expected.len(), "the new cluster has another number of keys");
    drill.load = Load::start(&drill.site, &drill.truth.voters).await;
}
