//! Compares all pages together with a list of the writes. The limits of a page are tiny in tests.

use crate::*;
use bytes::Bytes;
use proto::keys::*;
use splitmix64::SplitMix64;
use std::collections::BTreeMap;
use store::{Command, Compact, DeleteRange, Put, Refusal, Store, View};

const WANTED: IsWanted<'static> = &|| true;

/// The versions of each key, oldest first; a deletion has no value.
type Writes = BTreeMap<Bytes, Vec<(i64, Option<Bytes>)>>;

fn text(random: &mut SplitMix64, len_min: u64, len_max: u64) -> Bytes {
    let len = len_min + random.below(len_max - len_min + 1);
    (0..len).map(|_| b"/ab\xff"[random.below(4) as usize]).collect()
}

fn put(store: &mut Store, key: &Bytes, value: &Bytes) {
    let (key, value) = (key.clone(), value.clone());
    store.apply(&Command::Put(Put { key, value, ..Put::default() })).unwrap();
}

/// Returns a store with a compaction that is swept in part, and the versions that are left.
fn random_store(random: &mut SplitMix64) -> (View, Writes) {
    let (mut store, mut writes) = (Store::new(), Writes::new());
    for _ in 0..400 {
        let (key, value) = (text(random, 1, 4), text(random, 0, 9));
        let (before, is_put) = (store.view().revision(), random.below(3) > 0);
        if is_put {
            put(&mut store, &key, &value);
        } else {
            let delete = DeleteRange { key: key.clone(), ..DeleteRange::default() };
            store.apply(&Command::DeleteRange(delete)).unwrap();
        }
        let revision = store.view().revision();
        if revision > before {
            writes.entry(key).or_default().push((revision.0, is_put.then_some(value)));
        }
    }
    let revision = 1 + random.below(200) as i64;
    store.apply(&Command::Compact(Compact { revision })).unwrap();
    for _ in 0..random.below(400) {
        store.sweep(1);
    }
    for versions in writes.values_mut() {
        let replaced = versions.iter().filter(|it| it.0 <= revision).count().saturating_sub(1);
        versions.drain(..replaced);
        versions.retain(|(at, value)| value.is_some() || *at > revision);
    }
    (store.view(), writes)
}

fn existing(writes: &Writes, prefix: &[u8], revision: i64) -> Vec<(Bytes, Bytes)> {
    let then = |(key, versions): (&Bytes, &Vec<(i64, Option<Bytes>)>)| {
        Some((key.clone(), versions.iter().rfind(|it| it.0 <= revision)?.1.clone()?))
    };
    writes.iter().filter(|(key, _)| key.starts_with(prefix)).filter_map(then).collect()
}

fn name(key: &Bytes, prefix: &[u8], separator: &[u8]) -> Bytes {
    let mut ends = prefix.len() + separator.len()..key.len();
    key.slice(..ends.find(|end| key[..*end].ends_with(separator)).unwrap_or(key.len()))
}

/// Runs a check with random stores, prefixes, separators, revisions and limits.
fn with_random_requests(check: impl Fn(&View, &Writes, ListRequest)) {
    let mut random = SplitMix64::new(splitmix64::test_seed());
    for _ in 0..20 {
        let (view, writes) = random_store(&mut random);
        for _ in 0..20 {
            let (oldest, newest) = (view.compacted(), view.revision().0);
            let past = oldest + random.below((newest - oldest) as u64) as i64;
            let request = ListRequest {
                prefix: text(&mut random, 0, 2),
                separator: text(&mut random, 1, 2),
                revision: if random.below(2) == 0 { past } else { newest },
                limit: random.below(6) as u32,
                ..ListRequest::default()
            };
            check(&view, &writes, request);
        }
    }
}

#[test]
fn list_has_each_entry_once_with_its_number_of_keys() {
    with_random_requests(|view, writes, mut request| {
        let (mut expected, mut listed) = (BTreeMap::new(), Vec::new());
        for (key, _) in existing(writes, &request.prefix, request.revision) {
            *expected.entry(name(&key, &request.prefix, &request.separator)).or_default() += 1;
        }
        loop {
            let page = list(view, &request, WANTED).unwrap();
            assert!(request.limit == 0 || page.entries.len() <= request.limit as usize);
            listed.extend(page.entries.into_iter().map(|entry| (entry.name, entry.keys)));
            request.start = page.next;
            if request.start.is_empty() {
                break;
            }
        }
        assert_eq!(listed, Vec::from_iter(expected), "{request:?}");
    });
}

#[test]
fn usage_is_exact_for_listed_entries_and_in_total() {
    with_random_requests(|view, writes, ListRequest { prefix, separator, limit, .. }| {
        let mut expected: BTreeMap<Bytes, [u64; 3]> = BTreeMap::new();
        for (key, versions) in writes.iter().filter(|(key, _)| key.starts_with(&prefix)) {
            for (age, (_, value)) in versions.iter().rev().enumerate() {
                let size = expected.entry(name(key, &prefix, &separator)).or_default();
                let is_live = age == 0 && value.is_some();
                size[0] += u64::from(is_live);
                size[if is_live { 1 } else { 2 }] +=
                    (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64;
            }
        }
        let mut request = UsageRequest { prefix, separator, limit, ..UsageRequest::default() };
        let mut found: BTreeMap<Bytes, [u64; 3]> = BTreeMap::new();
        loop {
            let page = usage(view, &request, WANTED).unwrap();
            for size in page.entries.into_iter().chain(page.others) {
                let [keys, live, history] = found.entry(size.name).or_default();
                (*keys, *live) = (*keys + size.keys, *live + size.live_bytes);
                *history += size.history_bytes;
            }
            request.start = page.next;
            if request.start.is_empty() {
                break;
            }
        }
        let others = found.remove(&Bytes::new()).unwrap_or_default();
        let unlisted = expected.extract_if(.., |name, _| !found.contains_key(name));
        let sum = unlisted.fold([0; 3], |sum, (_, size)| [0, 1, 2].map(|at| sum[at] + size[at]));
        assert_eq!((found, others), (expected, sum), "{request:?}");
    });
}

#[test]
fn find_returns_each_key_that_contains_the_text() {
    with_random_requests(|view, writes, ListRequest { prefix, separator, revision, limit, .. }| {
        for in_values in [false, true] {
            let contains = |text: &Bytes| text.windows(separator.len()).any(|it| it == separator);
            let mut expected = existing(writes, &prefix, revision);
            expected.retain(|(key, value)| contains(if in_values { value } else { key }));
            let (prefix, pattern, mut found) = (prefix.clone(), separator.clone(), Vec::new());
            let mut request =
                FindRequest { prefix, pattern, in_values, revision, limit, ..Default::default() };
            loop {
                let page = find(view, &request, WANTED).unwrap();
                found.extend(page.matches.into_iter().map(|it| it.kv.unwrap().key));
                request.start = page.next;
                if request.start.is_empty() {
                    break;
                }
            }
            assert_eq!(found, expected.into_iter().map(|it| it.0).collect::<Vec<_>>());
        }
    });
}

#[test]
fn history_has_the_uncompacted_versions_whatever_was_swept() {
    with_random_requests(|view, writes, ListRequest { separator: key, limit, .. }| {
        let expected = writes.get(&key).into_iter().flatten().rev().cloned().collect::<Vec<_>>();
        let (mut request, mut found) =
            (HistoryRequest { key, limit, ..Default::default() }, vec![]);
        loop {
            let page = history(view, &request, WANTED).unwrap();
            for Version { kv, is_deletion, .. } in page.versions {
                let kv = kv.unwrap();
                found.push((kv.mod_revision, Some(kv.value).filter(|_| !is_deletion)));
            }
            request.start = page.next;
            if request.start == 0 {
                break;
            }
        }
        assert_eq!(found, expected, "{request:?}");
    });
}

fn search(value: &str, request: FindRequest) -> Result<Option<(String, String)>, Error> {
    let mut store = Store::new();
    put(&mut store, &"key".into(), &value.to_owned().into());
    let page = find(&store.view(), &FindRequest { in_values: true, ..request }, WANTED)?;
    Ok(page.matches.first().map(|found| {
        let excerpt = String::from_utf8(found.excerpt.to_vec()).unwrap();
        (excerpt[found.match_start as usize..found.match_end as usize].to_owned(), excerpt)
    }))
}

#[test]
fn patterns_match_text_or_are_refused_with_their_reason() {
    let of = |pattern: &str, is_regex, ignores_case| {
        let pattern = pattern.to_owned().into();
        let request = FindRequest { pattern, is_regex, ignores_case, ..FindRequest::default() };
        search("Port: 8080 (Größe)", request).map(|found| found.map(|it| it.0))
    };
    assert_eq!(of(r"\d+", true, false), Ok(Some("8080".into())));
    assert_eq!(of(r"\d+", false, false), Ok(None));
    assert_eq!(of("port", false, false), Ok(None));
    assert_eq!(of("(GRÖ", false, true), Ok(Some("(Grö".into())));
    for (pattern, why) in
        [("(a", "unclosed group"), ("(a{999}){999}", "exceeded limit"), (r"ö\b", "ASCII word")]
    {
        assert!(matches!(of(pattern, true, false), Err(Error::Invalid(it)) if it.contains(why)));
    }
    assert!(matches!(of(&"a".repeat(4097), false, false), Err(Error::Invalid(_))));
    assert_eq!(of(&"ö".repeat(2048), false, true), Ok(None));
}

#[test]
fn search_that_needs_too_many_states_ends_its_page_and_is_refused_in_the_next() {
    let (mut store, mut random) = (Store::new(), SplitMix64::new(1));
    let value: Bytes = (0..20_000).map(|_| b'a' + random.below(2) as u8).collect();
    put(&mut store, &"1".into(), &"ab".into());
    put(&mut store, &"2".into(), &value);
    let pattern = "[ab]*a[ab]{900}[^ab]".into();
    let request = FindRequest { pattern, is_regex: true, in_values: true, ..Default::default() };
    let first = find(&store.view(), &request, WANTED).unwrap();
    assert_eq!((first.scanned, &first.next[..]), (1, &b"2"[..]));
    let second = find(&store.view(), &FindRequest { start: first.next, ..request }, WANTED);
    assert!(matches!(second, Err(Error::Invalid(it)) if it.contains("takes too long")));
}

#[test]
fn excerpt_of_a_long_value_ends_between_characters() {
    let request = FindRequest { pattern: "ab".into(), ..FindRequest::default() };
    let (found, excerpt) = search(&format!("{0}ab{0}", "€".repeat(99)), request).unwrap().unwrap();
    assert_eq!((&*found, excerpt.len()), ("ab", 158));
}

#[test]
fn pages_fail_for_unreadable_revisions_and_stop_for_a_client_that_is_gone() {
    let (view, _) = random_store(&mut SplitMix64::new(1));
    let at = |revision, is_wanted| {
        list(&view, &ListRequest { revision, ..Default::default() }, is_wanted)
    };
    assert_eq!(at(view.compacted() - 1, WANTED), Err(Refusal::Compacted.into()));
    assert_eq!(at(9999, WANTED), Err(Refusal::FutureRevision.into()));
    assert_eq!(at(view.compacted(), &|| false), Err(Error::Cancelled));
    assert_eq!(usage(&view, &UsageRequest::default(), &|| false), Err(Error::Cancelled));
    assert_eq!(find(&view, &FindRequest::default(), &|| false), Err(Error::Cancelled));
}
