//! The command `backup list`.

use super::source::ArchiveFlags;
use archive::{Bound, Catalog, Cause, Gap, Range, format_time};
use cli::Global;
use replica::Member;
use serde_json::{Value, json};

/// A history of an archive.
pub(super) struct Listed {
    pub(super) name: String,
    pub(super) catalog: Catalog,
    /// The identity and the members in its newest base. They are unknown without its key.
    pub(super) identity: u64,
    pub(super) members: Vec<Member>,
}

pub(super) async fn run(archive: &ArchiveFlags, global: &Global) -> Result<(), String> {
    let is_json = cli::wants_json(global)?;
    let source = archive.open()?;
    let catalogs = source.catalogs().await?;
    if catalogs.is_empty() {
        cli::print_error(format_args!("Warning: {}.", source.no_history()));
    }
    super::print(if is_json { format!("{}\n", as_json(&catalogs)) } else { as_text(&catalogs) })
}

/// Returns a line for each history, followed by lines for its members, its ranges and its gaps.
pub(super) fn as_text(catalogs: &[Listed]) -> String {
    let mut lines = Vec::new();
    for Listed { name, catalog: catalog @ Catalog { ranges, gaps, bytes, .. }, members, .. } in
        catalogs
    {
        let size = cli::format_size(i64::try_from(*bytes).unwrap_or(i64::MAX));
        lines.push(format!("history {name}, {size}\n"));
        let members = Vec::from_iter(
            members.iter().map(|it| format!("{} ({})", it.name, it.peer_urls.join(","))),
        );
        if !members.is_empty() {
            lines.push(format!("  written by {}\n", quoting::one_line(&members.join(", "))));
        }
        if catalog.lacks_beginning() {
            lines.push(
                "  the cluster's earlier states are in another history, or are lost\n".to_owned(),
            );
        }
        if ranges.is_empty() {
            lines.push("  nothing can be restored, because no base is complete\n".to_owned());
        }
        for Range { first, last } in ranges {
            lines.push(format!("  {first} to {last}\n"));
            let following = gaps.iter().filter(|gap| gap.after == *last);
            lines.extend(following.map(|gap| format!("  {gap}\n")));
        }
    }
    lines.concat()
}

fn as_json(catalogs: &[Listed]) -> Value {
    let bound = |it: Bound| json!({"revision": it.revision.0, "time": format_time(it.second)});
    let range = |it: &Range| json!({"first": bound(it.first), "last": bound(it.last)});
    let gap = |it: &Gap| {
        let cause = match it.cause {
            Cause::NotUploaded => "notUploaded",
            Cause::ObjectLost => "objectMissing",
            Cause::Fork => "fork",
        };
        json!({"after": bound(it.after), "before": it.before.map(bound), "cause": cause})
    };
    let history = |Listed { name, catalog, identity, members }: &Listed| {
        json!({
            "name": name,
            "identity": format!("{identity:016x}"),
            "members": members.iter().map(|it| json!({"name": it.name, "peerURLs": it.peer_urls})).collect::<Value>(),
            "bytes": catalog.bytes,
            "ranges": catalog.ranges.iter().map(range).collect::<Value>(),
            "gaps": catalog.gaps.iter().map(gap).collect::<Value>(),
        })
    };
    json!({"histories": catalogs.iter().map(history).collect::<Value>()})
}
