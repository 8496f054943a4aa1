//! The command `backup list`.

use super::source::ArchiveFlags;
use archive::{Bound, Catalog, Cause, Gap, Range, format_time};
use cli::Global;
use serde_json::{Value, json};

pub(super) async fn run(archive: &ArchiveFlags, global: &Global) -> Result<(), String> {
    let is_json = cli::wants_json(global)?;
    let source = archive.open()?;
    let catalogs = source.catalogs().await?;
    if catalogs.is_empty() {
        cli::print_error(format_args!("Warning: {}.", source.no_history()));
    }
    super::print(if is_json { format!("{}\n", as_json(&catalogs)) } else { as_text(&catalogs) })
}

/// Returns a line for each history, followed by a line for each of its ranges and gaps.
pub(super) fn as_text(catalogs: &[(String, Catalog)]) -> String {
    let mut lines = Vec::new();
    for (name, catalog @ Catalog { ranges, gaps, bytes, .. }) in catalogs {
        let size = cli::format_size(i64::try_from(*bytes).unwrap_or(i64::MAX));
        lines.push(format!("history {name}, {size}\n"));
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

fn as_json(catalogs: &[(String, Catalog)]) -> Value {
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
    let history = |(name, catalog): &(String, Catalog)| {
        json!({
            "name": name,
            "bytes": catalog.bytes,
            "ranges": catalog.ranges.iter().map(range).collect::<Value>(),
            "gaps": catalog.gaps.iter().map(gap).collect::<Value>(),
        })
    };
    json!({"histories": catalogs.iter().map(history).collect::<Value>()})
}
