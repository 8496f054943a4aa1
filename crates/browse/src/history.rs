//! Lists the versions of one key.

use crate::page::{Error, IsWanted, Page, key_value};
use proto::keys::{HistoryRequest, HistoryResponse, Version};
use store::{VersionRef, View};

/// Reads one page of versions, newest first, without their times.
///
/// # Errors
/// When the key is empty, or the first revision cannot be read.
pub fn history(
    view: &View,
    request: &HistoryRequest,
    is_wanted: IsWanted<'_>,
) -> Result<HistoryResponse, Error> {
    if request.key.is_empty() {
        return Err(Error::Invalid("the key is empty".to_owned()));
    }
    let (past, compact_revision) = (view.end_of(request.start)?, view.compacted().max(0));
    let first = view.newest_version(&request.key).and_then(|newest| newest.as_of(past));
    let mut page = Page::new(request.limit, is_wanted);
    let mut response = HistoryResponse { compact_revision, ..HistoryResponse::default() };
    for version in first.into_iter().flat_map(VersionRef::and_earlier) {
        if page.is_full(response.versions.len()) {
            // The oldest version may have been written before the compacted revision.
            response.next = version.revision().0.max(compact_revision);
            break;
        }
        let mut kv = key_value(&version);
        if !request.keys_only {
            kv.value = version.value()?.into_owned().into();
        }
        page.add_bytes(kv.key.len() + kv.value.len());
        response.versions.push(Version {
            kv: Some(kv),
            is_deletion: version.is_deletion(),
            value_bytes: version.value_len() as u64,
            ..Version::default()
        });
    }
    page.finish(response)
}
