//! Reads of the published state. A network thread answers short ones itself and leaves long ones to the
//! reader threads, so that no client waits for the long read of another.

use super::outcome;
use super::range_pages::{RangePages, is_plain};
use super::service::ApiService;
use crate::call::{Call, Encoded, LongMessage, status};
use crate::connections::budget::Charge;
use crate::limits::{
    EXPECTED_ANSWER_BYTES_MAX, MEDIUM_READ_KEYS_MAX, NESTED_READ_KEYS_MAX, NESTED_READ_OPS_MAX,
    RANGE_PAGE_KEYS, SHORT_READ_KEYS_MAX,
};
use crate::threads::readers::Length;
use proto::etcdserverpb as pb;
use std::sync::Arc;
use store::{Compare, CompareTarget, Cost, Op, Range, RangeResult, Refusal, SortTarget, Txn, View};
use tonic::Status;

/// A read whose request was checked.
pub(super) enum Read {
    Range(Range),
    /// A transaction without writes.
    Txn(Txn),
}

impl ApiService {
    /// Reads the published state once the client has room for the answer. `bytes` is the length of the
    /// request.
    pub(super) fn read(self: &Arc<Self>, call: Call, read: Read, bytes: usize) {
        let service = Arc::clone(self);
        call.when_room(move |call| service.read_now(call, read, bytes));
    }

    fn read_now(self: &Arc<Self>, mut call: Call, read: Read, bytes: usize) {
        let published = self.published.load();
        let header = self.header_of(&published);
        let view = &published.view;
        match &read {
            Read::Range(range) => match short_range(view, range) {
                Some(Ok(found)) if call.prefers_pieces(payload_bytes(&found)) => {
                    return self.answer_piecewise(call, (range.clone(), bytes), Length::Medium);
                }
                Some(found) => {
                    let found = found.map_err(|refusal| status::refused(&refusal));
                    return call
                        .answer_read(found.map(|found| outcome::range(Some(header), found)));
                }
                None => {}
            },
            Read::Txn(txn) => {
                if is_short_txn(view, txn) {
                    let found = view.txn(txn).map_err(|refusal| status::refused(&refusal));
                    return call.answer_read(found.map(|found| outcome::txn(Some(header), found)));
                }
            }
        }
        let (length, expected) = estimate(view, &read);
        if let Read::Range(range) = &read
            && call.prefers_pieces(expected)
        {
            return self.answer_piecewise(call, (range.clone(), bytes), length);
        }
        let (service, expected) =
            (Arc::clone(self), expected.min(EXPECTED_ANSWER_BYTES_MAX as usize));
        call.answer_from_reader(bytes, expected, length, move |charge, is_wanted| {
            // Taken only now, so that a queued read retains no compacted data.
            let published = service.published.load_full();
            let (header, view) = (service.header_of(&published), &published.view);
            match read {
                Read::Range(range) => long_range(header, view.clone(), range, charge, is_wanted),
                Read::Txn(txn) => long_txn(header, view, txn, charge, is_wanted),
            }
        });
    }

    fn answer_piecewise(self: &Arc<Self>, call: Call, request: (Range, usize), length: Length) {
        call.answer_piecewise(|responses| Arc::clone(self).send_range(request, length, responses));
    }
}

fn payload_bytes(found: &RangeResult) -> usize {
    found.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum()
}

/// Estimates how long a read takes that is not short, and the bytes of its answer.
pub(super) fn estimate(view: &View, read: &Read) -> (Length, usize) {
    let Cost { keys, bytes, .. } = match read {
        Read::Range(range) => view.cost(range),
        Read::Txn(txn) => view.txn_cost(txn),
    };
    let compares = match read {
        Read::Range(range) => sorts_values(range),
        Read::Txn(txn) => compares_values(txn),
    };
    let is_medium = keys <= MEDIUM_READ_KEYS_MAX && bytes <= EXPECTED_ANSWER_BYTES_MAX && !compares;
    let length = if is_medium { Length::Medium } else { Length::Long };
    (length, usize::try_from(bytes).unwrap_or(usize::MAX))
}

/// Returns whether a range compares the bytes of many values, which may be a megabyte each and nearly equal.
fn sorts_values(range: &Range) -> bool {
    range.sort_target == SortTarget::Value && !range.range_end.is_empty()
}

fn compares_values(txn: &Txn) -> bool {
    let compares =
        |compare: &Compare| compare.target == CompareTarget::Value && !compare.range_end.is_empty();
    txn.compare.iter().any(compares)
        || txn.success.iter().chain(&txn.failure).any(|op| match op {
            Op::Range(range) => sorts_values(range),
            Op::Txn(txn) => compares_values(txn),
            Op::Put(_) | Op::DeleteRange(_) | Op::Empty => false,
        })
}

/// Returns whether a transaction is answered from the published state, instead of through the log.
pub(super) fn is_read(view: &View, txn: &Txn) -> bool {
    let is_flat = txn.success.iter().chain(&txn.failure).all(|op| matches!(op, Op::Range(_)));
    is_flat
        || txn.is_read_only()
            && ops(txn) <= NESTED_READ_OPS_MAX
            && view.txn_cost(txn).keys <= NESTED_READ_KEYS_MAX
}

/// Counts operations and conditions, nested ones included.
fn ops(txn: &Txn) -> usize {
    let nested = txn.success.iter().chain(&txn.failure).map(|op| match op {
        Op::Txn(txn) => ops(txn),
        Op::Range(_) | Op::Put(_) | Op::DeleteRange(_) | Op::Empty => 1,
    });
    1 + txn.compare.len() + nested.sum::<usize>()
}

/// Reads a range, unless it is long.
pub(super) fn short_range(view: &View, range: &Range) -> Option<Result<RangeResult, Refusal>> {
    if sorts_values(range) {
        return None;
    }
    let limited = 0 < range.limit && range.limit <= SHORT_READ_KEYS_MAX as i64;
    if range.range_end.is_empty()
        || view.keys() <= SHORT_READ_KEYS_MAX as u64 && range.revision <= 0
        || is_plain(range) && (limited || range.count_only)
    {
        return Some(view.range(range));
    }
    if is_plain(range) {
        // To try costs less than to estimate, for most are short.
        let tried = view.range(&Range { limit: SHORT_READ_KEYS_MAX as i64, ..range.clone() });
        return Some(tried).filter(|tried| !matches!(tried, Ok(found) if found.more));
    }
    (view.cost(range).keys <= SHORT_READ_KEYS_MAX as u64).then(|| view.range(range))
}

/// Returns whether a transaction without writes is a short read.
fn is_short_txn(view: &View, txn: &Txn) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    let of_single_keys = txn.compare.iter().all(|compare| compare.range_end.is_empty())
        && ops.all(|op| matches!(op, Op::Range(range) if range.range_end.is_empty()));
    let count = txn.compare.len() + txn.success.len().max(txn.failure.len());
    of_single_keys && count <= SHORT_READ_KEYS_MAX
        || !compares_values(txn) && view.txn_cost(txn).keys <= SHORT_READ_KEYS_MAX as u64
}

fn long_range(
    header: pb::ResponseHeader,
    view: View,
    range: Range,
    charge: Charge,
    is_wanted: &dyn Fn() -> bool,
) -> Result<Encoded, Status> {
    let mut response = LongMessage::new(charge);
    let mut pages = RangePages::new(header, view, range)?;
    while let Some(part) = pages.next(RANGE_PAGE_KEYS, usize::MAX) {
        response.add(&part)?;
        check_wanted(is_wanted)?;
    }
    Ok(response.finish())
}

/// Fails when no client waits for the read any more.
pub(super) fn check_wanted(is_wanted: &dyn Fn() -> bool) -> Result<(), Status> {
    if is_wanted() { Ok(()) } else { Err(status::deadline()) }
}

/// Encodes the response operation by operation, so that only one decoded response is in memory.
fn long_txn(
    header: pb::ResponseHeader,
    view: &View,
    txn: Txn,
    charge: Charge,
    is_wanted: &dyn Fn() -> bool,
) -> Result<Encoded, Status> {
    let read = |txn: &Txn| view.txn(txn).map_err(|refusal| status::refused(&refusal));
    let Txn { compare, success, failure } = txn;
    let succeeded = read(&Txn { compare, ..Txn::default() })?.succeeded;
    let mut response = LongMessage::new(charge);
    let header = Some(header);
    response.add(&pb::TxnResponse { header, succeeded, responses: Vec::new() })?;
    for op in if succeeded { success } else { failure } {
        check_wanted(is_wanted)?;
        let found = read(&Txn { success: vec![op], ..Txn::default() })?;
        let responses = outcome::txn(None, found).responses;
        response.add(&pb::TxnResponse { header: None, succeeded: false, responses })?;
    }
    Ok(response.finish())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connections::budget::{ConnectionBudget, SharedResources};
    use bytes::Bytes;
    use prost::Message;
    use store::{Command, Compare, CompareResult, Put, SortOrder, SortTarget, Store};

    fn view(keys: usize) -> View {
        let mut store = Store::new();
        for n in 0..keys {
            let (key, value) = (format!("{n:05}").into(), format!("{}", n * 7919 % 1000).into());
            store.apply(&Command::Put(Put { key, value, ..Put::default() })).unwrap();
        }
        store.view()
    }

    fn charge() -> Charge {
        ConnectionBudget::new(
            SharedResources::start(&crate::config::memory::MemoryBudgets::largest()).unwrap(),
        )
        .charge(0)
    }

    fn ranges() -> Vec<Range> {
        let all = Range { key: "0".into(), range_end: "9".into(), ..Range::default() };
        vec![
            all.clone(),
            Range { limit: 10, ..all.clone() },
            Range { limit: 1500, ..all.clone() },
            Range { count_only: true, ..all.clone() },
            Range { sort_order: SortOrder::Descend, sort_target: SortTarget::Value, ..all.clone() },
            Range { revision: 400, ..all.clone() },
            Range { key: "00400".into(), range_end: "00500".into(), ..all.clone() },
            Range { key: "00400".into(), range_end: Bytes::new(), ..all },
        ]
    }

    #[test]
    fn short_and_long_reads_answer_alike() {
        let header = pb::ResponseHeader { revision: 7, ..Default::default() };
        let mut short = Vec::new();
        for keys in [10, 500, 3000] {
            let view = view(keys);
            for range in ranges() {
                let whole = view.range(&range);
                let tried = short_range(&view, &range);
                short.push(tried.is_some());
                if let Some(tried) = tried {
                    assert_eq!(tried, whole, "{range:?} of {keys}");
                }
                let long = long_range(header, view.clone(), range.clone(), charge(), &|| true);
                let Ok(whole) = whole else {
                    assert!(long.is_err());
                    continue;
                };
                let long = pb::RangeResponse::decode(long.unwrap().protobuf()).unwrap();
                assert_eq!(long, outcome::range(Some(header), whole), "{range:?} of {keys}");
            }
        }
        let long_ones = short.iter().filter(|short| !**short).count();
        assert_eq!(long_ones, 4 + 2, "all, a large limit, of the past; sorted values always");
    }

    /// Three hundred values of a megabyte, alike but for their ends, are sorted in half a second.
    #[test]
    fn what_compares_values_is_long_however_few_keys_there_are() {
        let view = view(10);
        let sort_target = SortTarget::Value;
        let sorted = Range { sort_target, ..ranges()[0].clone() };
        assert!(short_range(&view, &sorted).is_none());
        let target = CompareTarget::Value;
        let all = Compare { key: "0".into(), range_end: "9".into(), target, ..Compare::default() };
        let of = |compare, ops: Vec<Op>| Txn { compare, success: ops, ..Txn::default() };
        let nested = Op::Txn(of(vec![all.clone()], vec![]));
        for long in [of(vec![all.clone()], vec![]), of(vec![], vec![nested])] {
            assert!(!is_short_txn(&view, &long));
            assert_eq!(estimate(&view, &Read::Txn(long)).0, Length::Long);
        }
        let one = Compare { range_end: Bytes::new(), ..all };
        assert!(is_short_txn(&view, &of(vec![one], vec![Op::Range(ranges()[0].clone())])));
    }

    #[test]
    fn nested_ranges_are_a_read_as_long_as_they_are_few() {
        let view = view(3000);
        let nested = |range: &Range, times| Txn {
            success: vec![Op::Txn(Txn {
                success: vec![Op::Range(range.clone()); times],
                ..Txn::default()
            })],
            ..Txn::default()
        };
        let all = &ranges()[0];
        let one = Range { key: "00400".into(), ..Range::default() };
        assert!(is_read(&view, &nested(&one, NESTED_READ_OPS_MAX - 2)));
        assert!(!is_read(&view, &nested(&one, NESTED_READ_OPS_MAX - 1)));
        assert!(is_read(&view, &nested(all, 33)));
        assert!(!is_read(&view, &nested(all, 34)));
        let flat = Txn { success: vec![Op::Range(all.clone()); 127], ..Txn::default() };
        assert!(is_read(&view, &flat));
        let success = vec![Op::Put(Put::default())];
        assert!(!is_read(&view, &Txn { success, ..Txn::default() }));
    }

    #[test]
    fn long_transactions_answer_as_the_store_does() {
        let header = pb::ResponseHeader { revision: 7, ..Default::default() };
        let view = view(3000);
        for result in [CompareResult::Equal, CompareResult::NotEqual] {
            let compare = Compare { key: "00001".into(), result, ..Compare::default() };
            let ops = |ranges: Vec<Range>| ranges.into_iter().map(Op::Range).collect();
            let txn = Txn { compare: vec![compare], success: ops(ranges()), failure: Vec::new() };
            assert!(!is_short_txn(&view, &txn));
            let whole = outcome::txn(Some(header), view.txn(&txn).unwrap());
            let long = long_txn(header, &view, txn, charge(), &|| true).unwrap();
            assert_eq!(pb::TxnResponse::decode(long.protobuf()).unwrap(), whole);
        }
    }
}
