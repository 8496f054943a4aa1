//! Continuous backup with wrong S3 settings, and with a mock store that misbehaves.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use md5::{Digest as _, Md5};
use serde_json::json;
use splitmix64::sized;

use crate::support::archive::{Archive, status, until_archived};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind};
use crate::support::command::{assert_prints, put};
use crate::support::s3::{MockS3, Response, SECRET, listed_object, listing};
use crate::support::store::until;

const HUGE: &str = "content-length: 1000000000000000000\r\n";

async fn assert_backup_works(archive: &Archive, cluster: &Cluster) {
    until_archived(cluster, put(cluster, "key value").await, "").await;
    assert_prints(&archive.command("verify").await, true, &["ok, revision"]);
}

/// Checks that a command and a new member report an error, and that the member still serves.
async fn assert_reported(archive: &Archive, error: &str) -> Cluster {
    let output = archive.command("list").await;
    assert_prints(&output, false, &[error]);
    assert!(!format!("{output:?}").contains("panicked"), "{output:?}");
    let cluster = archive.start_cluster(1).await;
    until(error, async || status(&cluster, "").await.to_string().contains(error)).await;
    put(&cluster, "key value").await;
    assert!(!cluster.members[0].log().contains(SECRET));
    let peak = cluster.members[0].peak_memory();
    assert!(peak < 200 << 20, "{error}: {peak} bytes");
    cluster
}

#[test]
fn invalid_variables_are_named_at_startup_without_their_values() {
    block_on(async {
        let server = MockS3::start();
        for (name, value) in [
            ("AWS_ACCESS_KEY_ID", "hunter2\n"),
            ("AWS_SECRET_ACCESS_KEY", "hunter2 "),
            ("AWS_SESSION_TOKEN", "hunter2\r"),
            ("AWS_REGION", "hunter2/1"),
            ("AWS_ENDPOINT_URL", &format!("127.0.0.1:{}", server.port)),
            ("AWS_ENDPOINT_URL_S3", &format!("http://id:hunter2@127.0.0.1:{}", server.port)),
            ("AWS_CHECKSUM_ALGORITHM", "hunter2"),
            ("AWS_CONNECT_TIMEOUT", "hunter2"),
            ("AWS_SERVER_SIDE_ENCRYPTION", "sse-c"),
        ] {
            let archive = server.archive().with_variable(name, value);
            let error = format!("invalid --backup-url: the variable {name} ");
            let output = archive.command("list").await;
            assert_prints(&output, false, &[&error]);
            // A member without a quorum never leads, so it sends no request.
            let mut cluster = archive.cluster(3);
            let member = &mut cluster.members[0];
            member.start();
            assert_eq!(member.ends().await.code(), Some(2));
            assert!(member.log().contains(&error), "{}", member.log());
            assert!(!format!("{output:?}{}", member.log()).contains(SECRET));
        }
        let uri = format!("http://127.0.0.1:{}/", server.port);
        let without_token = (server.archive().with_credentials_from(server.port))
            .with_variable("AWS_CONTAINER_CREDENTIALS_FULL_URI", &uri);
        assert_prints(&without_token.command("list").await, false, &["_TOKEN_FILE"]);
        let unused = server.archive().with_variable("AWS_SESSION_TOKEN", "");
        assert!(unused.with_variable("AWS_PAGER", "\n").histories().await.is_empty());
    });
}

#[test]
fn invalid_url_parameters_are_named() {
    block_on(async {
        let server = MockS3::start();
        let url = format!("s3://bucket/kv?endpoint=http://127.0.0.1:{}", server.port);
        for (end, error) in [("%20", "the endpoint has"), ("&region=a%0A", "the region has")] {
            let output = server.archive().command(&format!("list --backup-url={url}{end}")).await;
            assert_prints(&output, false, &[error]);
        }
    });
}

#[test]
fn unusable_credentials_fail_only_the_backup_until_they_are_replaced() {
    block_on(async {
        let server = MockS3::start();
        let archive = server.archive().with_credentials_from(server.port);
        let serve = |credentials: Response| {
            server.set_fault(move |request| match &*request.path {
                path if path.ends_with("/role") => Some(credentials.clone()),
                path => path.starts_with("/latest/").then(|| Response::Whole(200, "role".into())),
            });
        };
        let with_token = |token| {
            let keys = json!({
                "AccessKeyId": "id",
                "SecretAccessKey": SECRET,
                "Token": token,
                "Expiration": "2200-01-01T00:00:00Z",
            });
            Response::Whole(200, keys.to_string().into())
        };
        serve(Response::Flood(200, HUGE));
        assert_reported(&archive, "too large").await;
        serve(with_token("hunter2\n"));
        let cluster = assert_reported(&archive, "the S3 client cannot handle").await;
        serve(with_token("token"));
        assert_backup_works(&archive, &cluster).await;
    });
}

#[test]
fn delete_error_for_unknown_key_does_not_end_the_member() {
    block_on(async {
        const BODY: &str = "<DeleteResult><Error><Key>other</Key><Code>AccessDenied</Code>\
                            <Message>denied</Message></Error></DeleteResult>";
        let server = MockS3::start();
        server.set_fault(|it| (it.method == "POST").then(|| Response::Whole(200, BODY.into())));
        let mut cluster = server.archive().cluster(1);
        cluster.members[0].flags.push("--backup-retention=1s".to_owned());
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        until("a delete fails", async || {
            put(&cluster, "key value").await;
            cluster.members[0].log().contains("the S3 client cannot handle")
        })
        .await;
        put(&cluster, "key value").await;
    });
}

#[test]
#[ignore = "slow; `.ci/nightly full` runs it"]
fn huge_responses_fail_only_the_backup() {
    block_on(async {
        // An unoptimised build parses long tags much sooner than long keys.
        let (key, tag) = ("k".repeat(sized(10, 1000)), "t".repeat(sized(1000, 1)));
        let row = listed_object(&key, 0).replace("<Size>", &format!("<ETag>{tag}</ETag><Size>"));
        let endless_pages = listing(&row.repeat(1000), "more");
        let many_tags = listing(&(row + &"<a/>".repeat(2_000_000)), "");
        for (response, error) in [
            (Response::Flood(200, HUGE), "response is too large"),
            (Response::Flood(200, ""), "response is too large"),
            (Response::Flood(403, HUGE), "403 Forbidden"),
            (Response::Whole(200, many_tags.into()), "response is too large"),
            (Response::Whole(200, endless_pages.into()), "listing is too large"),
        ] {
            let server = MockS3::start();
            server.set_fault(move |_| Some(response.clone()));
            assert_reported(&server.archive(), error).await;
        }
    });
}

#[test]
fn object_lock_bucket_without_newer_checksums_accepts_uploads() {
    block_on(async {
        let server = MockS3::start();
        server.set_fault(|request| {
            let digest = BASE64_STANDARD.encode(Md5::digest(&request.body));
            let is_accepted = request.headers.get("content-md5") == Some(&digest)
                && request.headers["authorization"].contains("content-md5")
                && !request.headers.keys().any(|name| name.starts_with("x-amz-checksum"));
            (request.method == "PUT" && !is_accepted).then(|| Response::Whole(400, Vec::new()))
        });
        let archive = server.archive();
        assert_backup_works(&archive, &archive.start_cluster(1).await).await;
    });
}

#[test]
fn foreign_keys_do_not_fail_listings() {
    block_on(async {
        let server = MockS3::start();
        let insert_into = |folder: &str| {
            for name in ["/notes.txt", "../a", ".", ".. ", "a&#10;b", "a&#x0;", "a\tb/c", "z//z"] {
                server.insert(&format!("{folder}/{name}"));
            }
        };
        insert_into("kv");
        let archive = server.archive();
        assert!(archive.histories().await.is_empty());
        let cluster = archive.start_cluster(1).await;
        assert_backup_works(&archive, &cluster).await;
        insert_into(&format!("kv/{}/log", archive.histories().await[0]["name"].as_str().unwrap()));
        assert_backup_works(&archive, &cluster).await;
    });
}

#[test]
fn restore_and_verify_survive_throttling() {
    block_on(async {
        let server = MockS3::start();
        let archive = server.archive();
        assert_backup_works(&archive, &archive.start_cluster(1).await).await;
        // Refuses one listing, or one download, more often than the S3 client retries by itself.
        let throttle = |is_listing| {
            let (attempts, mut first) = (Arc::new(AtomicUsize::new(0)), None);
            let counted = Arc::clone(&attempts);
            server.set_fault(move |request| {
                let target = (request.path.clone(), request.query.clone());
                let is_refused = request.query.contains_key("list-type") == is_listing
                    && *first.get_or_insert_with(|| target.clone()) == target
                    && counted.fetch_add(1, Ordering::Relaxed) < 9;
                is_refused.then(|| Response::Whole(503, "<Code>SlowDown</Code>".into()))
            });
            move || assert!(attempts.load(Ordering::Relaxed) > 9)
        };
        let restored = Cluster::new(Kind::RaftKv, 1, &[]);
        for is_listing in [true, false] {
            let assert_retried = throttle(is_listing);
            assert_prints(&archive.command("verify").await, true, &["ok, revision 2"]);
            assert_retried();
            let assert_retried = throttle(is_listing);
            assert_prints(&archive.restore(&restored.members[0], "").await, true, &["revision 2"]);
            assert_retried();
        }
    });
}
