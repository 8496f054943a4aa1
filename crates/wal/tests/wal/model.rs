//! The log against a vector: random programs of appends, replacements, releases, restarts and reopens.

use bytes::Bytes;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use wal::{Batch, Entry, EntryId, HardState, Identity, MemoryDisk, Options, Wal};

const IDENTITY: Identity = Identity { cluster: 1, member: 2 };
/// Entries of these kinds are recovered whole.
const KINDS: &[u8] = &[1, 4];

#[derive(Clone, Debug)]
enum Step {
    /// Goes back so many entries and adds some, of these sizes.
    Append {
        back: u64,
        sizes: Vec<usize>,
        vote: Option<u64>,
    },
    Release(u64),
    End,
    /// Begins anew after an entry that is so many behind the last one, or after it.
    Restart {
        back: u64,
        ahead: u64,
    },
    Reopen,
    Read {
        from: u64,
        to: u64,
        bytes_max: usize,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let size = prop_oneof![0..40usize, 400..1200usize, 9000..10_000usize];
    let sizes = prop::collection::vec(size, 0..6);
    let back = prop_oneof![3 => Just(0u64), 1 => 0..6u64];
    prop_oneof![
        8 => (back, sizes, prop::option::weighted(0.2, 0..4u64))
            .prop_map(|(back, sizes, vote)| Step::Append { back, sizes, vote }),
        3 => (0..60u64).prop_map(Step::Release),
        1 => Just(Step::End),
        1 => (0..6u64, 0..4u64).prop_map(|(back, ahead)| Step::Restart { back, ahead }),
        2 => Just(Step::Reopen),
        3 => (0..60u64, 0..9u64, 0..3000usize)
            .prop_map(|(from, more, bytes_max)| Step::Read { from, to: from + more, bytes_max }),
    ]
}

struct Pair {
    disk: MemoryDisk,
    options: Options,
    wal: Option<Wal<MemoryDisk>>,
    hard_state: HardState,
    /// All entries ever, from index 1. Those before a restart only have their place here.
    entries: Vec<Entry>,
    /// Entries below may be gone.
    released: u64,
}

impl Pair {
    fn wal(&mut self) -> &mut Wal<MemoryDisk> {
        self.wal.as_mut().unwrap()
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Append { back, sizes, vote } => self.append(back, &sizes, vote),
            Step::Release(before) => {
                // All may be gone if the segment was ended behind them.
                self.released = self.released.max(before.min(self.entries.len() as u64 + 1));
                self.wal().release(before).unwrap();
            }
            Step::End => self.wal().end_segment().unwrap(),
            Step::Restart { back, ahead } => self.restart(back, ahead),
            Step::Reopen => self.reopen(),
            Step::Read { from, to, bytes_max } => self.read(from, to, bytes_max),
        }
        let bytes = self.disk.len();
        assert_eq!(self.wal().bytes_on_disk(), bytes, "those of all files");
    }

    fn append(&mut self, back: u64, sizes: &[usize], vote: Option<u64>) {
        let last = self.entries.len() as u64;
        // At least one entry that was not released stays, so that the log goes on from there.
        let from = last.saturating_sub(back).max(self.released.min(last)) + 1;
        let term = self.hard_state.term + u64::from(vote.is_some() || back > 0);
        // Within a term a vote once given stays.
        let kept = if term == self.hard_state.term { self.hard_state.vote } else { 0 };
        let hard_state = HardState { term, vote: vote.unwrap_or(kept) };
        let entry = |(index, size): (u64, &usize)| Entry {
            id: EntryId { term, index },
            kind: (index % 5) as u8,
            payload: Bytes::from(vec![index as u8; *size]),
        };
        let entries: Vec<Entry> = (from..).zip(sizes).map(entry).collect();
        let commit = self.released;
        let batch = Batch { hard_state: Some(hard_state), entries, commit };
        self.wal().append(&batch).unwrap();
        self.hard_state = hard_state;
        if !batch.entries.is_empty() {
            self.entries.truncate(from as usize - 1);
            self.entries.extend(batch.entries);
        }
    }

    fn restart(&mut self, back: u64, ahead: u64) {
        let last = self.entries.len() as u64;
        let index = last.saturating_sub(back).max(self.released).max(1) + ahead;
        let id = EntryId { term: self.hard_state.term, index };
        self.wal().restart_after(id).unwrap();
        let entry = |id| Entry { id, kind: 0, payload: Bytes::new() };
        self.entries.resize(index as usize - 1, entry(EntryId::default()));
        self.entries.push(entry(id));
        self.released = index + 1;
    }

    fn reopen(&mut self) {
        self.wal = None;
        let (wal, recovered) = Wal::open(self.disk.clone(), self.options.clone()).unwrap();
        self.wal = Some(wal);
        assert_eq!(recovered.warnings, Vec::<String>::new());
        assert_eq!(recovered.hard_state, self.hard_state);
        let (gone, kept) = self.entries.split_at(recovered.base.index as usize);
        assert!(gone.len() as u64 <= self.released, "only what was released is gone");
        assert_eq!(recovered.base, gone.last().map_or_else(EntryId::default, |last| last.id));
        let expected: Vec<EntryId> = kept.iter().map(|entry| entry.id).collect();
        assert_eq!(recovered.entry_ids, expected);
        let whole: Vec<&Entry> = kept.iter().filter(|entry| KINDS.contains(&entry.kind)).collect();
        assert_eq!(recovered.whole_entries.iter().collect::<Vec<_>>(), whole);
    }

    fn read(&mut self, from: u64, to: u64, bytes_max: usize) {
        let last = self.entries.len() as u64;
        let found = self.wal().read(from, to, bytes_max);
        if from == 0 || from > last {
            assert!(found.is_err());
            return;
        }
        let Ok(found) = found else {
            assert!(from < self.released, "only what was released may be gone");
            return;
        };
        assert!(!found.is_empty());
        let bytes: usize = found.iter().map(|entry| entry.payload.len()).sum();
        assert!(found.len() == 1 || bytes <= bytes_max);
        let start = from as usize - 1;
        assert!(found.len() as u64 <= to - from + 1);
        assert!(found[..] == self.entries[start..start + found.len()]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 300,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(splitmix64::test_seed()),
        ..Default::default()
    })]

    #[test]
    fn log_does_what_a_vector_does(
        blocks in 2..8u64,
        steps in prop::collection::vec(step(), 1..60),
    ) {
        let disk = MemoryDisk::default();
        let options = Options { segment_bytes: blocks * 4096, reserve_bytes: 0, recover_kinds: KINDS, kept_elsewhere: 0, check_entry: |_, _| Ok(()) };
        let wal = Some(Wal::create(disk.clone(), IDENTITY, options.clone()).unwrap());
        let hard_state = HardState::default();
        let mut pair =
            Pair { disk, options, wal, hard_state, entries: Vec::new(), released: 0 };
        for step in steps {
            pair.run(step);
        }
        pair.reopen();
    }
}
