//! Power is lost at every disk operation of a scripted run, with every kind of loss of what was not
//! synced, and again during the recovery. What is found is what was acknowledged, or the state
//! right after the call in flight; never damage, never less, never anything else.

use std::collections::BTreeSet;

use bytes::Bytes;
use splitmix64::{SplitMix64, sized, test_seed};
use wal::{
    Batch, Entry, EntryId, Fault, HardState, Identity, Incarnation, MemoryDisk, Options, Wal,
};

use crate::support::earlier_segment;

const IDENTITY: Identity = Identity { cluster: 1, member: 2 };
/// Room for three small batches besides the header block.
const OPTIONS: Options = Options {
    segment_bytes: 4 * 4096,
    reserve_bytes: 0,
    recover_kinds: &[0],
    kept_elsewhere: 0,
    check_entry: |_, _| Ok(()),
};
/// Up to so many unsynced things, all subsets are tried; beyond, a sample.
const EXHAUSTIVE_MAX: usize = 6;

enum Step {
    Append(Batch),
    Release(u64),
    /// Ends the segment, as for damage.
    End,
    /// Lets the log begin anew after this entry.
    Restart(EntryId),
    /// Begins the incarnation that starts so late.
    Begin(u64),
    Reopen,
}

/// The log that must be found.
#[derive(Clone, Default, Debug, PartialEq)]
struct Model {
    hard_state: HardState,
    /// All entries from index 1. Those up to `restarted` only have their place here.
    entries: Vec<Entry>,
    /// The highest index that was said to be committed.
    commit: u64,
    /// The index after which the log began anew: entries up to there are gone.
    restarted: u64,
    /// Entries below may be gone.
    release_max: u64,
    incarnation: Incarnation,
}

impl Model {
    fn append(&mut self, batch: &Batch) {
        self.hard_state = batch.hard_state.unwrap_or(self.hard_state);
        self.commit = self.commit.max(batch.commit);
        if let Some(first) = batch.entries.first() {
            self.entries.truncate(first.id.index as usize - 1);
            self.entries.extend(batch.entries.iter().cloned());
        }
    }

    fn restart(&mut self, base: EntryId) {
        let entry = |id| Entry { id, kind: 0, payload: Bytes::new() };
        self.entries.resize(base.index as usize - 1, entry(EntryId::default()));
        self.entries.push(entry(base));
        (self.restarted, self.commit) = (base.index, base.index);
        self.release_max = base.index + 1;
    }

    /// Returns whether a log that begins after `base` and holds `found` is this one.
    fn is(&self, base: EntryId, found: &[Entry]) -> bool {
        let (gone, kept) = self.entries.split_at_checked(base.index as usize).unwrap_or_default();
        (self.restarted + 1..=self.release_max.max(1)).contains(&(base.index + 1))
            && base == gone.last().map_or(EntryId::default(), |last| last.id)
            && kept == found
    }
}

fn entries(term: u64, indexes: std::ops::RangeInclusive<u64>, len: usize) -> Vec<Entry> {
    let entry = |index: u64| Entry {
        id: EntryId { term, index },
        kind: (index % 2) as u8,
        // Zeros on purpose: a payload of zeros must not look like sectors never written.
        payload: Bytes::from(vec![if index.is_multiple_of(3) { 0 } else { index as u8 }; len]),
    };
    indexes.map(entry).collect()
}

fn append(entries: Vec<Entry>) -> Step {
    Step::Append(Batch { entries, ..Batch::default() })
}

fn script() -> Vec<Step> {
    // All of it is committed, what it replaces was not.
    let vote = |term, vote, entries: Vec<Entry>| {
        let hard_state = Some(HardState { term, vote });
        let commit = entries.last().map_or(0, |last| last.id.index);
        Step::Append(Batch { hard_state, entries, commit })
    };
    let commit = |entries: Vec<Entry>| {
        let commit = entries.last().map_or(0, |last| last.id.index);
        Step::Append(Batch { entries, commit, ..Batch::default() })
    };
    vec![
        vote(1, 2, vec![]),
        Step::Begin(2),
        append(entries(1, 1..=1, 10)),
        append(entries(1, 2..=4, 3)),
        append(entries(1, 5..=5, 5000)),
        append(entries(1, 6..=6, 700)),
        vote(2, 0, entries(2, 4..=5, 1200)),
        Step::Reopen,
        Step::Begin(3),
        append(entries(2, 6..=8, 900)),
        Step::Release(5),
        append(entries(2, 9..=9, 20_000)),
        // In a segment of its own, which META is told of before.
        commit(entries(3, 9..=9, 20_000)),
        vote(4, 1, entries(4, 10..=11, 0)),
        Step::Release(9),
        append(entries(4, 12..=12, 1)),
        Step::Begin(5),
        Step::Reopen,
        append(entries(4, 13..=13, 2)),
        // In the middle of the log, whose last two entries another one takes the place of.
        Step::Restart(EntryId { term: 5, index: 11 }),
        vote(6, 1, entries(6, 12..=12, 900)),
        // Far behind it, twice in a row.
        Step::Restart(EntryId { term: 6, index: 20 }),
        Step::Restart(EntryId { term: 6, index: 30 }),
        Step::Reopen,
        append(entries(6, 31..=33, 5000)),
        append(entries(6, 33..=34, 5)),
    ]
}

/// A log that gives up a segment as soon as another is begun: each gets the file of an earlier one.
fn reusing_script() -> Vec<Step> {
    let one = |term, index, len| append(entries(term, index..=index, len));
    vec![
        append(entries(1, 1..=3, 3000)),
        one(1, 4, 10),
        Step::Release(4),
        one(1, 5, 10),
        one(1, 6, 10),
        // The first one again, in one write of header and two blocks.
        one(1, 7, 5000),
        Step::Release(7),
        // A block is left, which is too small, and is filled with zeros before the file is used again.
        one(1, 8, 5000),
        Step::Release(8),
        one(2, 8, 10),
        // It replaces an entry, and its segment cannot be the oldest.
        append(entries(3, 8..=9, 5000)),
        Step::Release(8),
        Step::Reopen,
        one(3, 10, 10),
        one(3, 11, 5000),
        Step::Release(11),
        Step::Restart(EntryId { term: 3, index: 14 }),
        // An empty segment stays behind, for the batch has one of its own.
        one(3, 15, 20_000),
        one(3, 16, 10),
        Step::Release(16),
        one(3, 17, 5000),
        Step::End,
        Step::Release(18),
        one(3, 18, 10),
        one(3, 19, 10),
        one(3, 20, 10),
        one(3, 21, 10),
    ]
}

/// Runs the script until it ends or the disk fails. Returns what was acknowledged and what the call
/// in flight would have made of it.
fn run(disk: &MemoryDisk, script: Vec<Step>) -> Option<(Model, Model)> {
    let mut wal = Wal::create(disk.clone(), IDENTITY, OPTIONS).ok()?;
    let mut acknowledged = Model { incarnation: wal.incarnation(), ..Model::default() };
    let mut in_flight = acknowledged.clone();
    for step in script {
        let done = match step {
            Step::Append(batch) => {
                in_flight.append(&batch);
                wal.append(&batch).is_ok()
            }
            Step::Release(before) => {
                in_flight.release_max = before;
                wal.release(before).is_ok()
            }
            Step::End => wal.end_segment().is_ok(),
            Step::Restart(base) => {
                in_flight.restart(base);
                wal.restart_after(base).is_ok()
            }
            Step::Begin(start) => {
                in_flight.incarnation = Incarnation { start, id: 100 + start };
                wal.begin_incarnation(in_flight.incarnation).is_ok()
            }
            Step::Reopen => {
                drop(wal);
                let Ok((reopened, found)) = Wal::open(disk.clone(), OPTIONS) else { break };
                assert_eq!(found.incarnation, acknowledged.incarnation);
                wal = reopened;
                true
            }
        };
        if !done {
            break;
        }
        acknowledged = in_flight.clone();
    }
    Some((acknowledged, in_flight))
}

/// Opens what a crash left, and compares. `None`: power was lost before the log was created.
fn check(disk: &MemoryDisk, allowed: &Option<(Model, Model)>, context: &str) {
    let Some((old, new)) = allowed else {
        if Wal::exists(disk).unwrap() {
            let (_, recovered) = Wal::open(disk.clone(), OPTIONS)
                .unwrap_or_else(|error| panic!("{context}: {error}"));
            assert_eq!(recovered.entry_ids, [], "{context}");
            assert_eq!(recovered.incarnation.start, 1, "{context}");
        } else {
            Wal::create(disk.clone(), IDENTITY, OPTIONS).unwrap();
        }
        return;
    };
    let (mut wal, recovered) =
        Wal::open(disk.clone(), OPTIONS).unwrap_or_else(|error| panic!("{context}: {error}"));
    assert_eq!(recovered.identity, IDENTITY, "{context}");
    let first = recovered.entry_ids.first().map_or(u64::MAX, |id| id.index);
    let found: Vec<Entry> = match recovered.entry_ids.last() {
        None => vec![],
        Some(last) => wal.read(first, last.index, usize::MAX).unwrap(),
    };
    let base = recovered.base;
    assert!(found.is_empty() || base.index + 1 == first, "{context}");
    let ids: Vec<EntryId> = found.iter().map(|entry| entry.id).collect();
    assert_eq!(ids, recovered.entry_ids, "{context}");
    let whole: Vec<Entry> = found.iter().filter(|entry| entry.kind == 0).cloned().collect();
    assert_eq!(recovered.whole_entries, whole, "{context}");
    let is_new = new.is(base, &found)
        && recovered.hard_state == new.hard_state
        && recovered.incarnation == new.incarnation;
    let is_restart = old.restarted != new.restarted;
    let release_max = if is_restart { old.release_max } else { new.release_max };
    let is_old = Model { release_max, ..old.clone() }.is(base, &found)
        && [old.hard_state, new.hard_state].contains(&recovered.hard_state)
        && recovered.incarnation == old.incarnation;
    assert!(is_old || is_new, "{context}: found {recovered:?}, expected {old:?} or {new:?}");
    let committed = if is_new { new.commit } else { old.commit };
    assert!(recovered.commit <= committed, "{context}: {} is not committed", recovered.commit);
    // And it goes on: what is appended now is found, with nothing of a torn batch in between.
    let next = recovered.entry_ids.last().map_or(base.index, |last| last.index) + 1;
    let term = recovered.hard_state.term;
    let batch = Batch { entries: entries(term, next..=next, 600), ..Batch::default() };
    wal.append(&batch).unwrap();
    drop(wal);
    let (wal, again) = Wal::open(disk.clone(), OPTIONS).unwrap();
    assert_eq!(again.warnings, Vec::<String>::new(), "{context}");
    assert_eq!(again.incarnation, recovered.incarnation, "{context}");
    assert_eq!(wal.read(next, next, 0).unwrap(), batch.entries, "{context}");
}

/// Returns the losses to try with `unsynced` things: as bit sets or as draws.
fn losses(unsynced: usize, random: &mut SplitMix64, mut each: impl FnMut(&dyn Fn(usize) -> bool)) {
    if unsynced <= EXHAUSTIVE_MAX {
        for kept in 0..1usize << unsynced {
            each(&|thing| kept >> thing & 1 == 1);
        }
        return;
    }
    each(&|_| false);
    each(&|_| true);
    for thing in [0, 1, unsynced / 2, unsynced - 2, unsynced - 1] {
        each(&|other| other != thing);
        each(&|other| other == thing);
    }
    for _ in 0..sized(6, 48) {
        let seed = random.next();
        // From hardly anything kept to nearly all.
        let share = random.below(9) + 1;
        each(&|thing| SplitMix64::new(seed ^ thing as u64).below(10) < share);
    }
}

#[test]
fn recovery_finds_acknowledged_entries_after_any_crash() {
    crash_everywhere(script, 34);
}

#[test]
fn recovery_finds_acknowledged_entries_in_reused_segments() {
    let mut reused = BTreeSet::new();
    for steps in 1..=reusing_script().len() {
        let disk = MemoryDisk::default();
        run(&disk, reusing_script().into_iter().take(steps).collect()).unwrap();
        let files = disk.files().into_iter().filter(|(name, _)| name.ends_with(".wal"));
        reused.extend(files.map(|(_, bytes)| earlier_segment(&bytes)));
    }
    assert!(reused.len() > 5, "the files of {reused:?} become others");
    crash_everywhere(reusing_script, 21);
}

/// Runs a script, which ends with entry `last`, with a loss of power at each of its operations.
fn crash_everywhere(script: fn() -> Vec<Step>, last: usize) {
    let mut random = SplitMix64::new(test_seed());
    let whole = MemoryDisk::default();
    let (end, _) = run(&whole, script()).unwrap();
    assert_eq!(end.entries.len(), last, "the script runs to its end");
    check(&whole.copy(), &Some((end.clone(), end)), "no crash");
    let mut crashes = 0;
    let mut second_crashes = 0;
    for at in 0..whole.operations() {
        let disk = MemoryDisk::default();
        disk.schedule_fault(at, Fault::PowerLoss);
        let allowed = run(&disk, script());
        let mut found = Vec::new();
        losses(disk.unsynced(), &mut random, |kept| found.push(disk.after_power_loss(kept)));
        for (number, found) in found.iter().enumerate() {
            crashes += 1;
            let context = format!("crash at operation {at}, loss {number}");
            check(&found.copy(), &allowed, &context);
            // Power is lost again while recovering, at one operation drawn at random.
            let probe = found.copy();
            let _ = Wal::open(probe.clone(), OPTIONS);
            if probe.operations() == 0 {
                continue;
            }
            let again = random.below(probe.operations() as u64) as usize;
            let second = found.copy();
            second.schedule_fault(again, Fault::PowerLoss);
            assert!(Wal::open(second.clone(), OPTIONS).is_err(), "{context}: stopped at {again}");
            let context = format!("{context}, again at operation {again} of the recovery");
            for _ in 0..sized(1, 3) {
                let seed = random.next();
                let kept = |thing| SplitMix64::new(seed ^ thing as u64).below(2) == 1;
                check(&second.after_power_loss(kept), &allowed, &context);
                second_crashes += 1;
            }
        }
    }
    println!(
        "{} operations, {crashes} crashes, {second_crashes} with a second one",
        whole.operations()
    );
    assert!(crashes > sized(600, 2000), "the losses were tried");
}
