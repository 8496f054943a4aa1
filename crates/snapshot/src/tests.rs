//! Tests of writing and reading files. The process tests compare both with etcd's programs.

use crate::bolt::Writer;
use crate::schema::{self, encode_revision};
use crate::{Contents, Encoder, Error, HashCheck, Origin, Reader, load, status};
use replica::{Auth, FeatureLevel};
use store::{Command, Compact, DeleteRange, LeaseGrant, LeaseId, Put, Revision, Store, Version};

type Records<'a> = &'a [(&'a [u8], &'a [u8])];

fn store(keys: usize, value_bytes: usize) -> Store {
    let mut store = Store::new();
    let mut apply = |command| drop(store.apply(&command).unwrap());
    for id in [-1, 7].map(LeaseId) {
        apply(Command::LeaseGrant(LeaseGrant { id, ttl: 60 }));
    }
    for n in 0..keys {
        let (key, value) = (format!("{n:04}").into(), vec![n as u8; value_bytes].into());
        let lease = LeaseId([0, -1, 7][n % 3]);
        apply(Command::Put(Put { key, value, lease, ..Put::default() }));
    }
    let (key, range_end) = ("0001".into(), "0003".into());
    apply(Command::DeleteRange(DeleteRange { key, range_end, prev_kv: false }));
    apply(Command::Compact(Compact { revision: keys as i64 / 2 }));
    store
}

fn encode(store: &Store, page_bytes: usize) -> Vec<u8> {
    Encoder::with_page_size(store.as_view(), &Auth::default(), page_bytes).into_bytes()
}

fn read(file: &Vec<u8>, check: HashCheck) -> Result<Contents, Error> {
    load(file, check, &Default::default(), &mut |_, _| ())
}

/// Writes a database without a hash, from the records of the buckets `key` and `meta`.
fn database(keys: Records<'_>, meta: Records<'_>) -> Vec<u8> {
    database_of(&[(b"key", keys), (b"meta", meta)])
}

fn database_of(buckets: &[(&'static [u8], Records<'_>)]) -> Vec<u8> {
    let write = |writer: &mut Writer| {
        for (name, records) in buckets {
            records.iter().for_each(|(key, value)| writer.add(key, &[value]));
            writer.end_bucket(name);
        }
        writer.finish()
    };
    let mut writer = Writer::new(write(&mut Writer::counting(512)));
    write(&mut writer);
    std::mem::take(writer.output())
}

#[test]
fn stores_of_every_tree_shape_survive_encoding() {
    for keys in (0..70).chain([700]) {
        let store = store(keys, 70);
        let loaded = read(&encode(&store, 128), HashCheck::Skipped).unwrap().store;
        let (ours, theirs) = (store.view(), loaded.view());
        assert_eq!((ours.revision(), ours.compacted()), (theirs.revision(), theirs.compacted()));
        assert!(ours.versions(0).unwrap().eq(theirs.versions(0).unwrap()), "{keys} keys");
        assert!(ours.leases().eq(theirs.leases()));
        assert_eq!(Reader::open(encode(&store, 128)).unwrap().revision, ours.revision().0);
    }
}

#[test]
fn chunks_are_whole_units_and_add_up_to_the_file() {
    let store = store(40, 9000);
    let mut encoder = Encoder::new(store.as_view(), &Auth::default(), Origin::default());
    let (len, mut file) = (encoder.database_bytes() as usize, Vec::new());
    while file.len() < len {
        assert_eq!(file.len() % 10_000, 0);
        file.extend(encoder.next_chunk(10_000).unwrap());
    }
    assert_eq!(encoder.next_chunk(10_000).unwrap(), []);
    file.extend(encoder.finish());
    assert!(file == encode(&store, 4096));
    let found = status(&file, &mut |_, _| ()).unwrap();
    assert_eq!((found.revision, found.keys, found.bytes), (42, 38, len as u64));
}

#[test]
fn padding_is_small_for_values_of_any_size() {
    let empty = encode(&store(0, 0), 4096).len();
    for value_bytes in [1400, 2100, 3000, 4100, 9000] {
        let len = encode(&store(200, value_bytes), 4096).len() - empty;
        assert!(len < 200 * (value_bytes + 60) * 11 / 10, "{len} bytes for {value_bytes}");
    }
}

#[test]
fn truncated_and_corrupt_files_are_refused() {
    let file = encode(&store(20, 50), 512);
    let error = |file: &[u8]| read(&file.to_vec(), HashCheck::Required).unwrap_err();
    assert!(matches!(error(b""), Error::NotASnapshot));
    assert!(matches!(error(&file[..1024 + 32]), Error::Truncated { .. }));
    assert!(matches!(error(&file[..file.len() - 1]), Error::HashMissing));
    for at in (0..file.len()).step_by(97) {
        let mut corrupt = file.clone();
        corrupt[at] ^= 1;
        assert!(matches!(error(&corrupt), Error::HashMismatch), "byte {at}");
    }
}

#[test]
fn corruption_without_a_hash_never_panics_and_is_found_in_page_headers() {
    let file = encode(&store(8, 50), 128);
    let root = file.len() - 32 - 128;
    for at in 0..file.len() {
        let mut corrupt = file.clone();
        corrupt[at] ^= [0x01, 0x80, 0xff][at % 3];
        let result = read(&corrupt, HashCheck::Skipped);
        assert!(result.is_err() || !(root..root + 10).contains(&at), "byte {at}");
    }
}

#[test]
fn file_longer_than_its_database_with_a_torn_meta_page_is_read() {
    let mut file = encode(&store(5, 50), 1024);
    file.resize(1 << 16, 0);
    file[40] ^= 1;
    assert_eq!(read(&file, HashCheck::IfPresent).unwrap().store.view().keys(), 3);
}

#[test]
fn bump_mark_and_scheduled_compaction_are_applied() {
    let mut put = Vec::new();
    let version = Version {
        key: b"k",
        mod_revision: 2,
        create_revision: 2,
        version: 1,
        ..Default::default()
    };
    schema::encode_version(&version, &mut Vec::new(), |_, parts| put = parts.concat());
    let (old, bumped) = (encode_revision(2, 0), encode_revision(1002, 0));
    let file = database(
        &[(&old, &put), (&bumped, b"")],
        &[(schema::FINISHED_COMPACTION, &old), (schema::SCHEDULED_COMPACTION, &bumped)],
    );
    let view = read(&file, HashCheck::Skipped).unwrap().store.view();
    assert_eq!((view.revision(), view.compacted(), view.keys()), (Revision(1002), 1002, 1));
    let records = [&b"key"[..], &old, &put, &bumped].concat();
    let saved = Encoder::new(&view, &Default::default(), Origin::default()).into_bytes();
    for view in [view, read(&saved, HashCheck::Required).unwrap().store.view()] {
        let mut hash = replica::KvHash::default();
        view.versions(0).unwrap().for_each(|(sub, change)| hash.add(sub, &change));
        assert_eq!(hash.value(), crc32c::crc32c(&records), "etcd hashes the empty record too");
    }
}

#[test]
fn newer_storage_version_is_refused() {
    let read =
        |version| read(&database(&[], &[(schema::STORAGE_VERSION, version)]), HashCheck::Skipped);
    assert!(read(b"3.7.0").is_ok());
    assert!(matches!(read(b"3.10.0"), Err(Error::TooNew(_))));
}

#[test]
fn feature_level_is_restored_as_far_as_this_release_supports_it() {
    for (saved, loaded) in [(15, 1), (19, 19), (u32::MAX, FeatureLevel::LATEST.0)] {
        let encoder = Encoder::new(
            store(4, 1).as_view(),
            &Auth::default(),
            Origin { level: FeatureLevel(saved), ..Origin::default() },
        );
        assert_eq!(read(&encoder.into_bytes(), HashCheck::Required).unwrap().level.0, loaded);
    }
}

#[test]
fn feature_level_and_generation_are_ignored_once_etcd_has_restored_the_file() {
    let loaded_with = |members: Records<'_>| {
        let generation = 7_i64.to_be_bytes();
        let meta: Records<'_> =
            &[(schema::FEATURE_LEVEL, &[0, 0, 0, 19]), (schema::GENERATION, &generation)];
        let file = database_of(&[(b"key", &[]), (b"members", members), (b"meta", meta)]);
        let Contents { level, generation, .. } = read(&file, HashCheck::Skipped).unwrap();
        (level, generation)
    };
    assert_eq!(loaded_with(&[]), (FeatureLevel(19), 7));
    assert_eq!(loaded_with(&[(b"8e9e05c52164694d", b"{}")]), (FeatureLevel::FIRST, 0));
}

#[test]
fn invalid_settings_are_refused() {
    // Not a message, a quota without limits, and the rates of a user that the file lacks.
    for value in [&b"\xff"[..], b"\x12\x00", b"\x1a\x03\x0a\x01a"] {
        let error = read(&database(&[], &[(schema::SETTINGS, value)]), HashCheck::Skipped);
        assert!(error.unwrap_err().to_string().contains("corrupt"), "{value:?}");
    }
}
