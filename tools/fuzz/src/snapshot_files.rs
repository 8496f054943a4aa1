//! Snapshot files, as a failing disk or another program may produce them.

use replica::{Auth, EtcdAuth};
use snapshot::{Encoder, HashCheck};
use store::{Command, Compact, DeleteRange, LeaseGrant, LeaseId, Put, Restore, Store};

/// The smallest page size, with which a file of several levels fits into one input.
const PAGE_BYTES: usize = 128;
/// The bytes of a meta page that its checksum covers; the checksum follows them.
const META: std::ops::Range<usize> = 16..72;

/// Reads the input as a bbolt database, after repairing the checksums of its meta pages.
///
/// # Panics
/// If the reader panics, or accepts a file whose store cannot be written to, restored from a
/// checkpoint, or saved and read again without a change.
pub fn snapshot_files(input: &[u8]) {
    let mut file = input.to_vec();
    for page in file.chunks_exact_mut(PAGE_BYTES).take(2) {
        let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        let checksum = page[META].iter().fold(0xcbf2_9ce4_8422_2325, step);
        page[META.end..][..8].copy_from_slice(&checksum.to_le_bytes());
    }
    let _ = snapshot::status(&file, &mut |_, _| ());
    let Ok(loaded) = snapshot::load(&file, HashCheck::Skipped, &Default::default(), &mut |_, _| ())
    else {
        return;
    };
    let mut store = through_checkpoint(&loaded.store);
    for command in [put(0, 0), delete("k1", "k3")] {
        store.apply(&command).expect("an imported store takes writes");
    }
    let saved = Encoder::with_page_size(store.as_view(), &loaded.auth, 512).into_bytes();
    let again = snapshot::load(&saved, HashCheck::Required, &Default::default(), &mut |_, _| ())
        .expect("a valid file");
    assert_eq!(again.auth, loaded.auth);
    let (before, after) = (store.view(), again.store.view());
    assert_eq!((before.revision(), before.keys()), (after.revision(), after.keys()));
    let read = |(number, mut change): (u64, store::Change)| {
        store::HasValues::read_values(&mut change, store::Purpose::Scan).map(|()| (number, change))
    };
    assert!(
        before.versions(0).into_iter().flatten().map(read).eq(after
            .versions(0)
            .into_iter()
            .flatten()
            .map(read))
    );
    assert!(before.leases().eq(after.leases()));
}

fn through_checkpoint(store: &Store) -> Store {
    let checkpoint = store.freeze().checkpoint();
    let mut restore =
        Restore::new(&checkpoint.remainder(), &Default::default()).expect("a valid remainder");
    for block in checkpoint.blocks() {
        let mut bytes = Vec::new();
        block.encode(&mut bytes);
        let values = block.read_values().expect("memory is intact").into_iter();
        values.for_each(|(_, value)| bytes.extend(value.expect("all is in memory")));
        restore.take_block(&mut &bytes[..], block.reachable()).expect("a valid block");
    }
    restore.finish().expect("a valid checkpoint")
}

fn put(key: usize, lease: i64) -> Command {
    let (key, value) = (format!("k{key}").into(), "value".into());
    Command::Put(Put { key, value, lease: LeaseId(lease), ..Put::default() })
}

fn delete(key: &'static str, range_end: &'static str) -> Command {
    let (key, range_end) = (key.into(), range_end.into());
    Command::DeleteRange(DeleteRange { key, range_end, prev_kv: false })
}

/// Returns a valid file with branches, overflow pages, a compaction, a lease, a user and a role.
pub(crate) fn valid_inputs() -> Vec<Vec<u8>> {
    let mut commands = vec![Command::LeaseGrant(LeaseGrant { id: LeaseId(7), ttl: 60 })];
    commands.extend((0..16).map(|n| put(n % 6, [0, 7][n % 2])));
    commands.extend([delete("k2", "k4"), Command::Compact(Compact { revision: 5 })]);
    let mut store = Store::new();
    commands.iter().for_each(|command| drop(store.apply(command).expect("a valid command")));
    let (name, roles) = (bytes::Bytes::from("root"), vec!["root".to_owned()]);
    let key_permission = vec![proto::authpb::Permission { key: "k".into(), ..Default::default() }];
    let users = vec![proto::authpb::User { name: name.clone(), roles, ..Default::default() }];
    let roles = vec![proto::authpb::Role { name, key_permission }];
    let auth = Auth::from_etcd(EtcdAuth { is_enabled: true, revision: 4, users, roles });
    let auth = auth.expect("root has its role");
    let mut encoder = Encoder::with_page_size(store.as_view(), &auth, PAGE_BYTES);
    vec![encoder.next_chunk(1 << 16).expect("all is in memory")]
}
