//! Checks the stored data against the clients' record, between members, and against the archive.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raft_kv_client::{Get, KeyValue};

use super::commands::COMMAND_LIMIT;
use super::drill::Drill;
use super::load::{KEYS, PutOutcome, Record};
use super::site::name;
use crate::support::store::until;

/// Waits until writers, watchers and lock holders have all made progress. No fault may be active.
pub async fn check_progress(drill: &mut Drill) {
    let record = drill.load.record.clone();
    let (revision, turns) = (revision(drill).await, record.holders.turns.get());
    let (start, limit) = (Instant::now(), drill.recovery_limit());
    while record.watched_revision() <= revision || record.holders.turns.get() == turns {
        drill.check_processes();
        let watched = record.watched_revision();
        let turns = record.holders.turns.get() - turns;
        assert!(
            start.elapsed() < limit,
            "clients are stuck for {limit:?} after revision {revision}: the slowest watcher is at \
             {watched}, and the lock had {turns} holders"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Compacts the history that all watchers have received.
pub async fn compact(drill: &Drill) {
    let words =
        format!("compaction {} --command-timeout=30s", drill.load.record.watched_revision());
    drill.journal.note(&words);
    drill.shell().succeeds(&words).await;
}

/// Stops the load, and checks all data. Returns the name of the cluster's history in the archive.
pub async fn stop_and_check(drill: &mut Drill) -> String {
    check_progress(drill).await;
    drill.load.pause().await;
    drill.check_writes().await;
    let (record, keys) = (drill.load.record.clone(), keys(drill, 0).await);
    check_puts(&record, &keys);
    check_watches(&record, keys).await;
    drill.load.stop().await;
    let puts = record.puts.borrow().values().copied().collect::<Vec<_>>();
    let count = |kind: fn(&&PutOutcome) -> bool| puts.iter().filter(kind).count();
    drill.journal.note(format!(
        "data is intact: {} puts acknowledged, {} with unknown outcome, {} holders of the lock",
        count(|it| matches!(it, PutOutcome::Acknowledged { .. })),
        count(|it| matches!(it, PutOutcome::Unknown)),
        record.holders.turns.get()
    ));
    check_archive(drill).await
}

pub async fn revision(drill: &Drill) -> i64 {
    drill.site.root(&drill.truth.voters).get("probe").await.unwrap().header.unwrap().revision
}

/// Returns the writers' keys at a revision; 0 names the current one.
pub async fn keys(drill: &Drill, revision: i64) -> Vec<KeyValue> {
    let request = Get::prefix(KEYS).revision(revision);
    drill.site.root(&drill.truth.voters).get(request).await.unwrap().kvs
}

/// Checks that each acknowledged put was applied once, and that no refused put was applied.
fn check_puts(record: &Record, keys: &[KeyValue]) {
    let mut stored: BTreeMap<_, _> = keys.iter().map(|kv| (&kv.key, kv)).collect();
    for (key, outcome) in record.puts.borrow().iter() {
        let kv = stored.remove(key);
        let is_expected = match *outcome {
            PutOutcome::Acknowledged { revision } => {
                kv.is_some_and(|kv| kv.mod_revision == revision)
            }
            PutOutcome::NotApplied => kv.is_none(),
            PutOutcome::Unknown => true,
        };
        let is_intact =
            kv.is_none_or(|kv| kv.value == super::load::value_of(key) && kv.version == 1);
        assert!(
            is_expected && is_intact,
            "the put of {key:?} was {outcome:?}, but stored is {kv:?}"
        );
    }
    assert!(stored.is_empty(), "no client wrote {:?}", stored.keys());
}

/// Checks that each watcher received each put once and in order.
async fn check_watches(record: &Record, mut keys: Vec<KeyValue>) {
    keys.retain(|kv| kv.mod_revision > record.start_revision);
    keys.sort_by_key(|kv| kv.mod_revision);
    let last = keys.last().expect("the writers have made progress").mod_revision;
    until("all watchers have the last put", async || record.watched_revision() >= last).await;
    for events in &record.events {
        let events = events.borrow();
        for (n, kv) in keys.iter().enumerate() {
            assert_eq!(events.get(n), Some(kv), "event {n} of a watch differs from the store");
        }
        assert_eq!(events.get(keys.len()), None, "a watcher has an event that is not in the store");
    }
}

/// Checks that the archive restores to the hash that each member has.
async fn check_archive(drill: &Drill) -> String {
    let (shell, start, wanted) = (drill.shell(), Instant::now(), revision(drill).await);
    let history = loop {
        let finished = shell.run("backup status -w json", COMMAND_LIMIT).await;
        let status = finished.json();
        if finished.has_succeeded() && status["archivedRevision"].as_i64() >= Some(wanted) {
            break status["history"].as_str().unwrap().to_owned();
        }
        assert!(start.elapsed() < COMMAND_LIMIT, "revision {wanted} is not archived: {finished:?}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    };
    let verified = shell.succeeds(&format!("backup verify --history {history}")).await.stdout;
    // A lease that a fault has orphaned may have expired meanwhile, and raised the revision.
    let restored = verified.split_once("ok, revision ").and_then(|(_, rest)| rest.split_once(','));
    let revision: i64 = restored.and_then(|(it, _)| it.parse().ok()).expect(&verified);
    assert!(revision >= wanted, "the archive ends before revision {wanted}: {verified}");
    for &n in &drill.truth.voters {
        let client = drill.site.root(&[n]);
        // After a linearizable read, the member has applied the revision.
        client.get("probe").await.unwrap();
        let hash = client.hash_kv(revision).await.unwrap().hash;
        let line = format!("ok, revision {revision}, hash {hash}\n");
        assert!(
            verified.contains(&line),
            "{} has the hash {hash}, but the archive: {verified}",
            name(n)
        );
    }
    drill.journal.note(format!("all members and the archive agree at revision {revision}"));
    history
}
