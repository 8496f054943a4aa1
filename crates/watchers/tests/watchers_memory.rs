//! The memory that an idle watcher takes: one process, nothing else in it.

#![allow(clippy::unwrap_used, reason = "tests")]

use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use store::Store;
use watchers::{Hub, Limits, Now};

const WATCHERS: usize = 200_000;

/// Returns the bytes of memory that this process has in use.
fn resident() -> usize {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap();
    pages.split(' ').nth(1).unwrap().parse::<usize>().unwrap() * 4096
}

#[test]
fn an_idle_watcher_takes_some_two_hundred_bytes() {
    let limits = Limits {
        work_max: 1000,
        response_bytes: 1 << 16,
        response_bytes_max: 1 << 20,
        fragment_bytes: 1 << 20,
        long_bytes: 1 << 20,
    };
    let (view, mut hub) = (Store::new().view(), Hub::new(limits));
    let now = Now { view: &view, header: pb::ResponseHeader::default() };
    let stream = hub.open();
    let before = resident();
    for number in 0..WATCHERS {
        let key = format!("services/{number:08}").into();
        let create =
            RequestUnion::CreateRequest(pb::WatchCreateRequest { key, ..Default::default() });
        let request = pb::WatchRequest { request_union: Some(create) };
        assert!(!hub.handle(stream, request, &now).unwrap().canceled);
    }
    let each = (resident() - before) / WATCHERS;
    println!("{each} bytes each");
    assert!((100..300).contains(&each), "{each} bytes each");
}
