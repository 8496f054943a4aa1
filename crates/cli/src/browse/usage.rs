//! The command `du`, which adds up all pages and prints the largest entries.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use proto::keys::{Size, UsageRequest};
use raft_kv_client::Get;

use super::{Output, base64, explained, size};
use crate::arguments::browse::Du;
use crate::failure::Failure;
use crate::json::Object;
use crate::keys::bytes;
use crate::progress::Progress;

/// Keys, live bytes and history bytes.
type Sums = [u64; 3];

pub(super) async fn du(out: &Output<'_>, Du { level, limit }: Du) -> Result<(), Failure> {
    let client = out.session.client()?;
    let prefix = bytes(level.prefix.unwrap_or_default());
    let count = client.get(Get::prefix(prefix.clone()).count_only());
    let keys = count.await.map_err(explained)?.count as u64;
    // Each page also lists its first and its last entry, whatever their sizes.
    let (separator, page_limit) = (bytes(level.separator), limit + 2);
    let mut request = UsageRequest { prefix, separator, limit: page_limit, ..Default::default() };
    let (mut entries, mut total) = (BTreeMap::<Bytes, Sums>::new(), Sums::default());
    let mut progress = Progress::without_size("adding up");
    loop {
        let page = client.usage(request.clone()).await.map_err(explained)?;
        page.entries.iter().chain(&page.others).for_each(|entry| add(&mut total, entry));
        page.entries.iter().for_each(|it| add(entries.entry(it.name.clone()).or_default(), it));
        if page.next.is_empty() {
            break;
        }
        request.start = page.next;
        progress.set(total[0], keys);
    }
    drop(progress);
    let mut entries = Vec::from_iter(entries);
    entries.sort_by_key(|(_, [_, live, history])| Reverse(live + history));
    entries.truncate(limit as usize);
    print(out, &entries, total)
}

fn add([keys, live, history]: &mut Sums, size: &Size) {
    *keys += size.keys;
    *live += size.live_bytes;
    *history += size.history_bytes;
}

fn print(out: &Output<'_>, entries: &[(Bytes, Sums)], total: Sums) -> Result<(), Failure> {
    let line = |[keys, live, history]: Sums, name: &str| {
        format!("{keys:>10}  {:>8}  {:>8}  {name}", size(live), size(history))
    };
    let with_sums = |object: Object, [keys, live, history]: Sums| {
        object.field("keys", keys).field("liveBytes", live).field("historyBytes", history)
    };
    if !out.is_json {
        out.session.print(format!("{:>10}  {:>8}  {:>8}  NAME\n", "KEYS", "LIVE", "HISTORY"))?;
    }
    out.rows(
        entries,
        |(name, sums)| line(*sums, &out.text(name)),
        |(name, sums)| with_sums(Object::default().field("name", base64(name)), *sums),
    )?;
    let others = [0, 1, 2].map(|at| total[at] - entries.iter().map(|it| it.1[at]).sum::<u64>());
    let summaries = [("others", others), ("total", total)];
    out.rows(
        &summaries[usize::from(others == Sums::default())..],
        |(name, sums)| line(*sums, &format!("({name})")),
        |(name, sums)| with_sums(Object::default().field("sum", name), *sums),
    )
}
