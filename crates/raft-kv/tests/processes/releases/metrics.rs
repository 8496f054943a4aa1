//! Checks that a member still has every metric of the last release, with its type and its labels.
//! `tests/released/README.md` describes the stored list, and how it is recorded.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use raft_kv_client::{Client, Options, Tls};
use serde_json::json;

use crate::support::archive::{Archive, until_archived};
use crate::support::block_on;
use crate::support::cluster::{connect, free_port};
use crate::support::command::{client, put, stdout};
use crate::support::http1::Http;
use crate::support::pki::{Ca, fields};
use crate::support::store::Watch;

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for the metrics of the process")]
fn metrics_of_the_last_release_remain() {
    block_on(async {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let list = root.join("tests/released/interfaces/metrics.txt");
        if let Some(release) = std::env::var_os("RAFT_KV_RECORD_BINARY") {
            let metrics = all_metrics(Some(release.into())).await;
            fs::write(&list, metrics.into_iter().map(|it| it + "\n").collect::<String>()).unwrap();
        }
        let (released, current) = (fs::read_to_string(list).unwrap(), all_metrics(None).await);
        assert!(!released.is_empty());
        let missing: Vec<&str> = released.lines().filter(|it| !current.contains(*it)).collect();
        assert!(
            missing.is_empty(),
            "these metrics of the last release are missing or changed; see docs/upgrades.md:\n{}",
            missing.join("\n")
        );
    });
}

/// Runs a cluster of `program`, or else of this build, and returns the metrics of its members. It
/// uses every feature without which a metric has no series.
async fn all_metrics(program: Option<PathBuf>) -> BTreeSet<String> {
    let archive = tempfile::tempdir().unwrap();
    let mut cluster = Archive::in_directory(archive.path()).cluster(2);
    let (ca, ca_file) = (Ca::new(), cluster.folder().join("ca.crt"));
    fs::write(&ca_file, ca.pem()).unwrap();
    let (certificate, key) = ca.sign(&fields("member", 1)).write(&cluster.folder().join("own"));
    let mut secure_url = String::new();
    for member in &mut cluster.members {
        secure_url = format!("https://127.0.0.1:{}", free_port());
        member
            .set_flag("listen-client-urls", &format!("http://{},{secure_url}", member.endpoint()));
        member.set_flag("trusted-ca-file", ca_file.to_str().unwrap());
        member.set_flag("cert-file", certificate.to_str().unwrap());
        member.set_flag("key-file", key.to_str().unwrap());
        member.set_flag("backup-unencrypted", "true");
        member.set_flag("metrics", "extensive");
        member.set_flag("warning-apply-duration", "1ns");
        // Only a leader has the metrics of the backup, so the leader must not change.
        member.set_flag("election-timeout", "3000");
        member.program.clone_from(&program);
        member.start();
    }
    cluster.wait_until_serving().await;
    stdout(client(&cluster, "quota set team/ --keys 1").await);
    until_archived(&cluster, put(&cluster, "key value").await, "").await;
    stdout(client(&cluster, "get key").await);
    let _watch = Watch::open(&connect(&cluster.members[0])).await.unwrap();
    let tls = Tls::new().ca_file(ca_file).identity_files(certificate, key);
    let with_certificate = Client::with_options(secure_url, Options::default().tls(tls)).unwrap();
    with_certificate.get("key").await.unwrap();
    let mut http = Http::new(&cluster.members[0].endpoint());
    http.get("/readyz");
    let alarm = json!({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": "1"});
    http.ok("/v3/maintenance/alarm", alarm);
    let pages = cluster.members.iter().map(|it| Http::new(&it.endpoint()).get("/metrics").1);
    pages.flat_map(|page| metrics(&page)).collect()
}

/// Returns a line such as `counter name{label,label}` for each series of a page.
fn metrics(page: &str) -> Vec<String> {
    let (mut lines, mut kind) = (Vec::new(), "");
    for line in page.lines() {
        if let Some(family) = line.strip_prefix("# TYPE ") {
            kind = family.split_once(' ').unwrap().1;
        } else if !line.starts_with('#') {
            let (name, rest) = line.split_once(['{', ' ']).unwrap();
            let labels = rest.split('"').step_by(2).filter_map(|it| it.strip_suffix('='));
            let labels: BTreeSet<&str> = labels.map(|it| it.trim_start_matches(',')).collect();
            lines.push(format!("{kind} {name}{{{}}}", Vec::from_iter(labels).join(",")));
        }
    }
    lines
}
