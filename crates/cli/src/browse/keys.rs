//! The commands `ls`, `find` and `history`, which print each page as it arrives.

use proto::keys::{Entry, FindRequest, HistoryRequest, ListRequest, Match, Version};
use raft_kv_client::{Client, Get};

use super::{Output, base64, explained, size};
use crate::arguments::browse::{Find, History, Ls};
use crate::failure::Failure;
use crate::json::Object;
use crate::keys::bytes;
use crate::moment::{Moment, local_time};
use crate::past;
use crate::progress::Progress;
use crate::stdio::print_error;

/// Bytes of a value that `history` prints in the simple format.
const VALUE_BYTES_MAX: usize = 80;

pub(super) async fn ls(out: &Output<'_>, Ls { level, at }: Ls) -> Result<(), Failure> {
    let client = out.session.client()?;
    let mut request = ListRequest {
        prefix: bytes(level.prefix.unwrap_or_default()),
        separator: bytes(level.separator),
        revision: revision(&client, at).await?,
        ..ListRequest::default()
    };
    let as_text = |entry: &Entry| {
        let amount = match (entry.is_folder, entry.keys) {
            (false, _) => size(entry.value_bytes),
            (true, 1) => "1 key".to_owned(),
            (true, keys) => format!("{keys} keys"),
        };
        format!("{amount:>12}  {}", out.text(&entry.name))
    };
    let as_json = |entry: &Entry| {
        let object = Object::default().field("name", base64(&entry.name));
        let object = object.field("isFolder", entry.is_folder).field("keys", entry.keys);
        let object = object.nonempty("modRevision", entry.mod_revision);
        object.nonempty("valueBytes", entry.value_bytes).nonempty("lease", entry.lease)
    };
    loop {
        let page = client.list(request.clone()).await.map_err(explained)?;
        out.rows(&page.entries, as_text, as_json)?;
        if page.next.is_empty() {
            return Ok(());
        }
        request.start = page.next;
    }
}

pub(super) async fn find(out: &Output<'_>, options: Find) -> Result<(), Failure> {
    let client = out.session.client()?;
    let mut request = FindRequest {
        prefix: bytes(options.prefix.unwrap_or_default()),
        pattern: bytes(options.text),
        is_regex: options.regex,
        ignores_case: options.ignore_case,
        in_values: options.values,
        limit: options.limit,
        revision: revision(&client, options.at).await?,
        ..FindRequest::default()
    };
    let key = |found: &Match| found.kv.clone().unwrap_or_default().key;
    let as_text = |found: &Match| match out.text(&key(found)) {
        key if options.values => format!("{key}\t{}", out.text(&found.excerpt)),
        key => key,
    };
    let as_json = |found: &Match| {
        let object = Object::default().field("key", base64(&key(found)));
        object.field("valueBytes", found.value_bytes).nonempty("excerpt", base64(&found.excerpt))
    };
    let total = client.get(Get::prefix(request.prefix.clone()).count_only()).await?.count as u64;
    let (mut progress, mut scanned) = (Progress::without_size("searching"), 0);
    loop {
        let page = client.find(request.clone()).await.map_err(explained)?;
        if !page.matches.is_empty() {
            // Erases the bar.
            progress = Progress::without_size("searching");
            out.rows(&page.matches, as_text, as_json)?;
        }
        if page.next.is_empty() || is_reached(&mut request.limit, page.matches.len()) {
            return Ok(());
        }
        (request.start, scanned) = (page.next, scanned + page.scanned);
        progress.set(scanned, total);
    }
}

pub(super) async fn history(
    out: &Output<'_>,
    History { key, limit }: History,
) -> Result<(), Failure> {
    let client = out.session.client()?;
    let mut request = HistoryRequest { key: bytes(key), limit, ..HistoryRequest::default() };
    loop {
        let page = client.history(request.clone()).await.map_err(explained)?;
        out.rows(&page.versions, |version| version_as_text(out, version), version_as_json)?;
        if page.next == 0 {
            // After a compaction, the oldest version that is left need not be the key's first.
            let oldest = page.versions.last().and_then(|version| version.kv.as_ref());
            if page.versions.is_empty() && request.start == 0 {
                print_error(format_args!("The key {} has no versions.", out.text(&request.key)));
            }
            if page.compact_revision > 0 && oldest.is_none_or(|kv| kv.version != 1) {
                let revision = page.compact_revision;
                print_error(format_args!("The history before revision {revision} is compacted."));
            }
            return Ok(());
        }
        if is_reached(&mut request.limit, page.versions.len()) {
            return Ok(());
        }
        request.start = page.next;
    }
}

fn version_as_text(out: &Output<'_>, version: &Version) -> String {
    let kv = version.kv.clone().unwrap_or_default();
    let time = match version.second {
        0 => "unknown time".to_owned(),
        second => {
            format!("{}{}", if version.is_approximate { "~" } else { "" }, local_time(second))
        }
    };
    let shown = kv.value.slice(..kv.value.len().min(VALUE_BYTES_MAX));
    let change = match shown.len() < kv.value.len() {
        _ if version.is_deletion => "DELETE".to_owned(),
        true => format!("PUT     {}... ({})", out.text(&shown), size(version.value_bytes)),
        false => format!("PUT     {}", out.text(&shown)),
    };
    format!("{:>10}  {time:>21}  {change}", kv.mod_revision)
}

fn version_as_json(version: &Version) -> Object {
    let kv = version.kv.clone().unwrap_or_default();
    Object::default()
        .field("revision", kv.mod_revision)
        .field("type", if version.is_deletion { "DELETE" } else { "PUT" })
        .optional("time", (version.second > 0).then(|| local_time(version.second)))
        .nonempty("isApproximate", version.is_approximate)
        .nonempty("version", kv.version)
        .nonempty("lease", kv.lease)
        .nonempty("value", base64(&kv.value))
}

/// Returns the revision of a moment; 0 without one.
async fn revision(client: &Client, at: Option<Moment>) -> Result<i64, Failure> {
    match at {
        Some(moment) => past::revision(client, moment).await,
        None => Ok(0),
    }
}

/// Subtracts a page's rows from a limit, and returns whether none remain. 0 stands for no limit.
fn is_reached(limit: &mut u32, rows: usize) -> bool {
    let was_limited = *limit > 0;
    *limit = limit.saturating_sub(rows as u32);
    was_limited && *limit == 0
}
