//! Compares the keys with the source's continuously, a page at a time.
//!
//! A hash would stop the writes of an etcd member while it scans all keys.

mod pace;

use self::pace::Pace;
use crate::comparison::is_same;
use crate::error::Error;
use crate::host::Connection;
use crate::source::Source;
use crate::state::{Member, report};
use bytes::Bytes;
use proto::etcdserverpb::RangeRequest;
use proto::mvccpb;
use std::convert::Infallible;
use std::time::Duration;
use store::{KeyValue, Range, Version};
use tokio::time::{Instant, sleep};
use wire::log::follow_report::Finding;

const PAGE_KEYS: usize = 1000;
const PAGE_BYTES: usize = 1 << 20;
const PASS_PAUSE: Duration = Duration::from_secs(30);
/// The bytes of a response for each key, beside the key and its value.
const KEY_OVERHEAD: usize = 24;

/// Compares all keys again and again, and reports the revision at which each pass began. Only the
/// first pass of a session is fast, because a promotion may wait for it, and the source may have changed.
pub(crate) async fn sample(
    member: &impl Member,
    source: &Source<impl Connection>,
    session: u64,
) -> Result<Infallible, Error> {
    let mut pace = Pace::default();
    loop {
        let first = member.state().store.revision().0;
        let (mut next, began) = (Some(Bytes::from_static(b"\0")), Instant::now());
        while let Some(key) = next {
            sleep(pace.pause()).await;
            let bytes;
            (next, bytes) = compare_page(member, source, key).await?;
            pace.note_page(bytes, began.elapsed());
        }
        pace.end_pass();
        let cluster = member.state().cluster;
        if !cluster.following.is_verified || cluster.following.verified < first {
            report(member, session, Finding::Verified(first)).await?;
        }
        sleep(PASS_PAUSE).await;
    }
}

/// Compares the page that begins with a key. Returns the key at which to continue, if any, and the
/// bytes of the page.
async fn compare_page(
    member: &impl Member,
    source: &Source<impl Connection>,
    key: Bytes,
) -> Result<(Option<Bytes>, usize), Error> {
    let store = member.until(|state| state.has_reached(1)).await.store;
    let (revision, all) = (store.revision().0, Bytes::from_static(b"\0"));
    let rest = |key| Range { key, range_end: all.clone(), ..Range::default() };
    let own = store.first_keys(&rest(key.clone()), PAGE_KEYS, PAGE_BYTES);
    let after = own.last().map(|last| Bytes::from([&last.key[..], b"\0"].concat()));
    // With an end, because etcd counts all keys of a range whatever its limit.
    let end = after.filter(|after| !store.first_keys(&rest(after.clone()), 1, 0).is_empty());
    drop(store);
    let (range_end, limit) = (end.clone().unwrap_or(all), own.len() as i64 + 1);
    let range = RangeRequest { key: key.clone(), range_end, revision, limit, ..Default::default() };
    let Some(page) = source.range(range).await? else { return Ok((Some(key), 0)) };
    let bytes = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len() + KEY_OVERHEAD).sum();
    let mut theirs = page.kvs.into_iter();
    for own in own {
        require_same(own, theirs.next(), revision)?;
    }
    match theirs.next() {
        Some(extra) => Err(Error::of_key(&extra.key, revision, "is missing here")),
        None => Ok((end, bytes)),
    }
}

fn require_same(mut own: KeyValue, theirs: Option<mvccpb::KeyValue>, at: i64) -> Result<(), Error> {
    let Some(theirs) = theirs.filter(|theirs| theirs.key <= own.key) else {
        return Err(Error::of_key(&own.key, at, "is missing at the source"));
    };
    let mvccpb::KeyValue { ref key, create_revision, mod_revision, version, ref value, lease } =
        theirs;
    // The scrub verifies the bytes on the disk, and a lost value must not end each session.
    if own.value.unread().is_some_and(|it| it.stub.matches(value)) {
        own.value = value.clone().into();
    }
    let value = value[..].into();
    let theirs =
        Version { key, value, mod_revision, sub_revision: 0, create_revision, version, lease };
    if is_same(own, &theirs)? { Ok(()) } else { Err(Error::of_key(key, at, "differs")) }
}
