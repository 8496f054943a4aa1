//! The command `check`. A whole run of `check perf` takes a minute, so its test interrupts it.

use std::os::unix::process::ExitStatusExt;

use raft_kv_client::{Client, Get};
use rustix::process::Signal;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind};
use crate::support::command::{assert_prints, client};
use crate::support::running::Running;
use crate::support::store::until;

#[test]
fn interrupted_check_deletes_only_its_keys_and_a_used_prefix_is_refused() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let store = Client::new(cluster.endpoints()).unwrap();
        let kvs = async || store.get(Get::prefix("")).await.unwrap().kvs;
        let mut check =
            Running::start(&cluster.endpoints(), "check perf --prefix=p/ --auto-compact");
        until("the check writes", async || kvs().await.len() >= 10).await;
        let first = &kvs().await[0];
        assert_eq!((first.key.len(), first.value.len()), (2 + 256, 1024));
        store.put("p/other", "kept").await.unwrap();
        check.signal(Signal::INT);
        check.prints("Interrupted; the keys of the check were deleted").await;
        assert_eq!(check.child.wait().unwrap().signal(), Some(Signal::INT.as_raw()));
        assert!(store.get(Get::key("p/other").revision(1)).await.is_ok(), "nothing is compacted");

        for (words, code, text) in [
            ("check perf --prefix=p/", 3, "prefix \"p/\" has keys"),
            ("check perf --load=huge", 4, "unknown load option huge"),
            ("check datascale --prefix=p/", 3, "prefix \"p/\" has keys"),
        ] {
            let output = client(&cluster, words).await;
            assert_prints(&output, false, &[text]);
            assert_eq!(output.status.code(), Some(code));
        }
        assert_eq!(kvs().await.into_iter().map(|kv| kv.key).collect::<Vec<_>>(), ["p/other"]);
    });
}

#[test]
fn datascale_reports_the_memory_and_leaves_no_keys() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let texts = ["[10000 key-value pairs, 1024 bytes", "PASS: Approximate system memory used"];
        assert_prints(&client(&cluster, "check datascale").await, true, &texts);
        let all = Client::new(cluster.endpoints()).unwrap().get(Get::prefix("")).await.unwrap();
        assert_eq!((all.count, all.header.unwrap().revision), (0, 10_002));
    });
}
