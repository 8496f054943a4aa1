//! Lists one level. A folder is counted and skipped by the index, so the cost follows the number of
//! entries, and not that of the keys below them.

use crate::level::{Level, prefix_end};
use crate::page::{Error, IsWanted, Page};
use bytes::Bytes;
use proto::keys::{Entry, ListRequest, ListResponse};
use std::ops::ControlFlow::{Break, Continue};
use store::{RevisionEnd, VersionRef, View};

/// Reads one page of entries.
///
/// # Errors
/// When the revision cannot be read, the separator is too long, or the client is gone.
pub fn list(
    view: &View,
    request: &ListRequest,
    is_wanted: IsWanted<'_>,
) -> Result<ListResponse, Error> {
    let level = Level::new(&request.prefix, &request.separator)?;
    let (past, end) = (view.end_of(request.revision)?, prefix_end(&request.prefix));
    let (mut page, mut response) = (Page::new(request.limit, is_wanted), ListResponse::default());
    let mut position = Some((&request.start).max(&request.prefix).to_vec());
    while let Some(from) = position.take().filter(|it| end.as_ref().is_none_or(|end| it < end)) {
        view.scan_newest((&from, end.as_deref()), past.is_some(), &mut |newest| {
            let (name, is_folder) = level.entry_of(newest.key());
            if page.is_full(response.entries.len()) {
                response.next = Bytes::copy_from_slice(name);
                return Break(());
            }
            page.examine(name.len());
            let entry = if is_folder {
                position = prefix_end(name);
                folder(view, (name, position.as_deref()), past, &mut page)
            } else {
                existing(newest, past).map(|version| key(&version))
            };
            if let Some(entry) = entry {
                page.add_bytes(name.len());
                response.entries.push(Entry { name: Bytes::copy_from_slice(name), ..entry });
            }
            if is_folder { Break(()) } else { Continue(()) }
        });
    }
    page.finish(response)
}

/// Returns the version that a key had at a revision, if it existed then.
pub(crate) fn existing(
    newest: VersionRef<'_>,
    past: Option<RevisionEnd>,
) -> Option<VersionRef<'_>> {
    newest.as_of(past).filter(|version| !version.is_deletion())
}

fn key(version: &VersionRef<'_>) -> Entry {
    Entry {
        keys: 1,
        mod_revision: version.revision().0,
        value_bytes: version.value_len() as u64,
        lease: version.lease(),
        ..Entry::default()
    }
}

/// Returns the entry of a folder, unless it had no keys.
fn folder(
    view: &View,
    (from, to): (&[u8], Option<&[u8]>),
    past: Option<RevisionEnd>,
    page: &mut Page<'_>,
) -> Option<Entry> {
    let mut keys = 0;
    match past {
        None => keys = view.count_keys(from, to),
        Some(_) => view.scan_newest((from, to), true, &mut |newest| {
            keys += u64::from(existing(newest, past).is_some());
            if page.examine(0) { Continue(()) } else { Break(()) }
        }),
    }
    (keys > 0).then(|| Entry { is_folder: true, keys, ..Entry::default() })
}
