//! Adds up the bytes of the entries of one level.

use crate::level::{Level, prefix_end};
use crate::page::{Error, IsWanted, Page};
use bytes::Bytes;
use proto::keys::{Size, UsageRequest, UsageResponse};
use std::cmp::Reverse;
use std::ops::ControlFlow::{Break, Continue};
use store::View;

/// Examines the keys and versions of one page.
///
/// # Errors
/// When the separator is too long, or the client is gone.
pub fn usage(
    view: &View,
    request: &UsageRequest,
    is_wanted: IsWanted<'_>,
) -> Result<UsageResponse, Error> {
    let level = Level::new(&request.prefix, &request.separator)?;
    let (from, end) = ((&request.start).max(&request.prefix), prefix_end(&request.prefix));
    let (mut page, mut response) = (Page::new(request.limit, is_wanted), UsageResponse::default());
    let mut sizes: Vec<(&[u8], Size)> = Vec::new();
    view.scan_newest((from, end.as_deref()), true, &mut |newest| {
        if page.is_exhausted() {
            response.next = Bytes::copy_from_slice(newest.key());
            return Break(());
        }
        let (name, is_folder) = level.entry_of(newest.key());
        page.examine(name.len());
        let mut size = Size { is_folder, ..Size::default() };
        for version in newest.and_earlier().take_while(|_| page.examine(0)) {
            let bytes = (version.key().len() + version.value_len()) as u64;
            if version.revision() == newest.revision() && !version.is_deletion() {
                (size.keys, size.live_bytes) = (1, bytes);
            } else {
                size.history_bytes += bytes;
            }
        }
        match sizes.last_mut() {
            Some((last, sum)) if *last == name => add(sum, &size),
            _ if total(&size) > 0 => sizes.push((name, size)),
            _ => {}
        }
        Continue(())
    });
    // The first and the last entry may have more keys on other pages, so both are always listed.
    let last = sizes.pop();
    if let Some(middle) = sizes.get_mut(1..) {
        middle.sort_unstable_by_key(|(name, size)| (Reverse(total(size)), *name));
    }
    let named = |(name, size)| Size { name: Bytes::copy_from_slice(name), ..size };
    for (name, size) in sizes {
        if response.entries.is_empty() || page.has_capacity(response.entries.len() + 1) {
            page.add_bytes(name.len());
            response.entries.push(named((name, size)));
        } else {
            add(response.others.get_or_insert_default(), &size);
        }
    }
    response.entries.extend(last.map(named));
    page.finish(response)
}

fn add(sum: &mut Size, size: &Size) {
    sum.keys += size.keys;
    sum.live_bytes += size.live_bytes;
    sum.history_bytes += size.history_bytes;
}

fn total(size: &Size) -> u64 {
    size.live_bytes + size.history_bytes
}
