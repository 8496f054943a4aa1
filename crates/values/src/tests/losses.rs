//! Values that cannot be read from their file.

use super::*;

/// Gives this response for one address, and is certain to lack all others.
#[derive(Default)]
struct Source(u64, PeerValues);

#[derive(Default)]
struct Local {
    older: Source,
    newest: Source,
    /// The value in the entry that wrote address 1.
    logged: Option<Bytes>,
}

struct FailingFile(io::ErrorKind);

impl Peers for Source {
    fn fetch<'a>(&'a self, addresses: &'a [u64]) -> Box<dyn Iterator<Item = PeerValues> + 'a> {
        let response = if addresses == [self.0] { self.1.clone() } else { Some(Vec::new()) };
        Box::new(std::iter::once(response))
    }
}

impl Peers for Local {
    fn fetch<'a>(&'a self, addresses: &'a [u64]) -> Box<dyn Iterator<Item = PeerValues> + 'a> {
        self.older.fetch(addresses)
    }
}

impl LocalCopies for Local {
    fn newest(&self) -> &dyn Peers {
        &self.newest
    }

    fn find_in_log(&self, _: &ValueRef, address: u64) -> Option<Bytes> {
        self.logged.clone().filter(|_| address == 1)
    }
}

impl ValueFile for FailingFile {
    fn name(&self) -> &'static str {
        "failing"
    }

    fn read(&self, _: &mut [u8], _: u64) -> io::Result<()> {
        Err(self.0.into())
    }
}

fn missing(cache: &Arc<Cache>) -> ValueRef {
    ValueRef::missing(cache, 1, Stub::of(&value(1)), Bytes::new())
}

fn in_file(cache: &Arc<Cache>, file: Arc<dyn ValueFile>, lost: u64) -> Arc<BlockValues> {
    let layout = Layout::new((0..2).map(|index| (index, LEN as u32))).unwrap();
    BlockValues::written(cache, layout, Place { file, offset: 0, lost })
}

#[test]
fn inherited_value_is_lost_only_if_each_source_is_certain_to_lack_its_origin() {
    let (has, silent) = (|| Source(1, Some(vec![(1, value(1))])), || Source(1, None));
    let (none, no_local) = (Source::default, Local::default);
    let rows = [
        (no_local(), none(), Err(ReadError::Lost)),
        (no_local(), has(), Ok(value(1))),
        (no_local(), Source(129, None), Err(ReadError::Corrupt)),
        (Local { older: has(), ..no_local() }, none(), Ok(value(1))),
        (Local { older: silent(), ..no_local() }, none(), Err(ReadError::Inaccessible)),
        (Local { newest: has(), ..no_local() }, none(), Ok(value(1))),
        (Local { newest: silent(), ..no_local() }, none(), Err(ReadError::Inaccessible)),
        (Local { logged: Some(value(1)), ..no_local() }, none(), Ok(value(1))),
        (Local { logged: Some(value(2)), ..no_local() }, none(), Err(ReadError::Lost)),
    ];
    for (row, (local, peer, expected)) in rows.into_iter().enumerate() {
        let cache = Arc::<Cache>::default();
        assert!(!cache.has_lost());
        cache.set_lost(vec![1, 2], Arc::new(local));
        assert!(cache.has_lost() && cache.lost() == [1, 2]);
        cache.repair_from(Box::new(peer));
        let heir = missing(&cache).inherited_by(65).inherited_by(129);
        assert_eq!((cache.inherited(), cache.source_of(2)), (vec![65, 129], None));
        assert_eq!([(); 2].map(|()| cache.take_changed_losses()), [true, false]);
        assert_eq!(heir.read(Purpose::Get).map_err(|it| it.error), expected, "row {row}");
        assert_eq!(cache.usage().failed, u64::from(expected.is_err()));
    }
}

#[test]
fn known_loss_is_reported_only_when_a_recovery_finds_the_value() {
    let cache = Arc::<Cache>::default();
    let block = in_file(&cache, Arc::new(Bytes::from([value(0), value(9)].concat())), 0b10);
    let (intact, lost, missing) = (reference(&block, 0), reference(&block, 1), missing(&cache));
    let kinds = [&intact, &lost, &missing].map(|it| (it.is_in_file(), it.is_known_lost()));
    assert_eq!(kinds, [(true, false), (false, true), (false, false)]);
    let recover = |value: &ValueRef| {
        let is_found = value.read(Purpose::Recovery).is_ok();
        (is_found, cache.take_corruption().count(), cache.take_changed_losses())
    };
    assert_eq!(recover(&intact), (true, 0, false));
    assert_eq!(recover(&lost), (false, 0, false));
    cache.repair_from(Box::new(Source(1, Some(vec![(1, value(1))]))));
    assert_eq!(recover(&lost), (true, 1, false));
    assert_eq!(recover(&missing), (true, 0, true));
}

#[test]
fn error_of_a_file_decides_whether_a_retry_may_succeed() {
    use io::ErrorKind::{InvalidData, OutOfMemory, PermissionDenied, TimedOut};
    for (kind, expected, is_bad) in [
        (InvalidData, ReadError::Lost, true),
        (TimedOut, ReadError::Inaccessible, true),
        (PermissionDenied, ReadError::Inaccessible, true),
        (OutOfMemory, ReadError::Disk(OutOfMemory.to_string()), false),
    ] {
        let cache = Arc::<Cache>::default();
        let found = get(&in_file(&cache, Arc::new(FailingFile(kind)), 0), &[0], Purpose::Get);
        assert_eq!(expected.is_of_bad_file(), is_bad);
        assert_eq!((found, cache.take_corruption().count()), (vec![Err(expected)], is_bad.into()));
    }
}
