//! Runs the commands of docs/misbehaving-clients.md against five misbehaving processes, which share
//! their user with a healthy one.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use raft_kv_client::{Client, Get, Lock, Options, Put, Tls, Watch};
use tokio::task::JoinSet;

use super::{Process, Site, member};
use crate::support::block_on;
use crate::support::cluster::START_LIMIT;
use crate::support::command::{BINARY, Run as _, isolated, stdout};
use crate::support::store::until;

const GUIDE: &str = include_str!("../../../../../../docs/misbehaving-clients.md");
const TEST: &str = "commands::setup::misbehaving::guide_names_and_stops_five_processes";
/// With this variable, the test's program is one of the misbehaving processes.
const FAULT: &str = "MISBEHAVIOUR";
const LOCK: &str = "/shop/jobs/report";
const LEAKED: usize = 300;
/// The column or the name of each fault, and a text in the details of its connection.
const FAULTS: [(&str, &str); 5] = [
    ("REQUESTS/S", "last call: Put /shop/counter"),
    ("BYTES/S", "last call: Range /shop/orders/"),
    ("WATCHERS", "watchers: 300 of the prefix /shop/prices/"),
    ("LEASES", " 300 "),
    ("lock", "shop"),
];

/// Connects as the application, to one member.
fn application(site: &Path, endpoint: &str) -> Client {
    let file = |name| site.join("raft-kv-cluster/app-shop").join(name);
    let tls = Tls::new().ca_file(file("ca.crt"));
    let tls = tls.identity_files(file("client.crt"), file("client.key"));
    Client::with_options(endpoint, Options::default().tls(tls).request_timeout(START_LIMIT))
        .unwrap()
}

async fn misbehave(fault: &str, endpoint: &str) {
    let (client, mut watchers) = (application(Path::new("."), endpoint), Vec::new());
    let _lock =
        if fault == "lock" { Some(client.lock(Lock::new(LOCK).ttl(600)).await) } else { None };
    for _ in 0..LEAKED {
        match fault {
            "WATCHERS" => {
                watchers.push(client.watch(Watch::prefix("/shop/prices/")).await.unwrap())
            }
            "LEASES" => drop(client.grant_lease(3600).await.unwrap()),
            _ => {}
        }
    }
    client.put(format!("/shop/started/{fault}"), "").await.unwrap();
    loop {
        match fault {
            "REQUESTS/S" => {
                let put = |client: Client| async move { client.put("/shop/counter", "1").await };
                JoinSet::from_iter(vec![client.clone(); 20].into_iter().map(put)).join_all().await;
            }
            "BYTES/S" => drop(client.get(Get::prefix("/shop/orders/")).await.unwrap()),
            _ => {}
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Writes and watches a key, and keeps a lease with a key and one without. It runs until the
/// test drops its counter of rounds, or panics at the first failure.
async fn behave(site: &Path, endpoint: &str, rounds: Arc<AtomicUsize>) {
    let client = application(site, endpoint);
    let leases = [client.keep_lease(600).await.unwrap(), client.keep_lease(30).await.unwrap()];
    let mut changes = client.watch("/shop/healthy").await.unwrap();
    while Arc::strong_count(&rounds) > 1 {
        client.put_with(Put::new("/shop/healthy", "1").lease(leases[0].id())).await.unwrap();
        changes.changes().await.unwrap();
        assert!(client.renew_lease(leases[1].id()).await.unwrap().ttl > 0);
        rounds.fetch_add(1, SeqCst);
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

/// Runs the guide's command that begins with `start`, with the word `last` in place of its last one.
/// If the guide shows a table, its heading must be the real one.
fn step(site: &Site, start: &str, last: Option<&str>) -> String {
    let mut lines = GUIDE.lines().skip_while(|it| !it.starts_with(&format!("$ {start}")));
    let command = lines.next().expect(start).trim_start_matches("$ ").trim_start_matches("sudo ");
    let command = last.map_or(command.to_owned(), |last| {
        format!("{} {last}", command.rsplit_once(' ').unwrap().0)
    });
    let script =
        format!(r#"raft-kv() {{ "$0" "$@"; }}; . raft-kv-cluster/admin/client.env; {command}"#);
    let mut bash = isolated("bash");
    bash.args(["-c", &script, BINARY]).env("ETCDCTL_COMMAND_TIMEOUT", "60s");
    let output = stdout(bash.current_dir(site.path("")).run());
    println!("$ {command}\n{}", Vec::from_iter(output.lines().take(12)).join("\n"));
    let words = |line: &str| Vec::from_iter(line.split_whitespace().map(str::to_owned));
    if let Some(heading) = lines.next().filter(|it| it.contains(" MEMBER ")) {
        assert_eq!(words(heading), words(output.lines().next().unwrap()));
    }
    output
}

/// Returns the cells of a table's column.
fn column<'a>(table: &'a str, heading: &str) -> Vec<&'a str> {
    let start = table.find(heading).unwrap();
    table.lines().skip(1).map(|line| line[start..].split("  ").next().unwrap()).collect()
}

/// Returns the address of the row with the largest number or size in a column.
fn leader(table: &str, heading: &str) -> String {
    let value = |cell: &str| {
        let (number, unit) = cell.split_once(' ').unwrap_or((cell, "B"));
        let exponent = ["B", "kB", "MB", "GB"].iter().position(|it| *it == unit).unwrap();
        (number.parse::<f64>().unwrap() * 1000_f64.powi(exponent as i32)) as u64
    };
    let rows = column(table, heading).into_iter().zip(column(table, "ADDRESS"));
    rows.max_by_key(|(cell, _)| value(cell)).unwrap().1.to_owned()
}

/// Takes the guide's three steps, of which `first` returns an address, and ends the named process.
fn identify_and_kill(
    site: &Site,
    first: impl Fn() -> String,
    detail: &str,
    Process(child): &mut Process,
) {
    // On a busy machine, a second may pass without a call.
    let is_culprit =
        |it: &String| step(site, "raft-kv clients --address", Some(it)).contains(detail);
    let address = &std::iter::repeat_with(first).take(30).find(is_culprit).expect(detail);
    let sockets = step(site, "sudo ss ", Some(address));
    let id = child.id().to_string();
    assert!(sockets.contains(&format!("pid={id},")), "{sockets}");
    step(site, "sudo kill ", Some(&id));
    assert!(!child.wait().unwrap().success());
}

#[tokio::test]
#[ignore = "needs ss"]
async fn guide_names_and_stops_five_processes() {
    if let Ok(fault) = std::env::var(FAULT) {
        let (fault, endpoint) = fault.split_once(' ').unwrap();
        return misbehave(fault, endpoint).await;
    }
    let (site, names) = (Site::new(), ["m1", "m2", "m3"]);
    let members = names.map(member);
    site.setup(&format!("cluster {} --no-backup", members.join(" ")), true, "m1.bundle");
    names.iter().for_each(|name| site.install(name, "--new", true, "founds"));
    let _members = names.map(|name| site.start(name));
    names.iter().for_each(|name| site.wait_for(name));
    site.setup("app shop", true, "app-shop/client.crt");
    let endpoints = members.map(|it| format!("https://{}", it.split_once('=').unwrap().1));
    let client = application(&site.path(""), &endpoints[0]);
    for number in 0..10 {
        client.put(format!("/shop/orders/{number}"), vec![b'x'; 30_000]).await.unwrap();
    }
    let rounds = Arc::new(AtomicUsize::new(0));
    let (folder, endpoint, counted) = (site.path(""), endpoints[0].clone(), Arc::clone(&rounds));
    let healthy = std::thread::spawn(move || block_on(behave(&folder, &endpoint, counted)));
    let start = |((fault, _), endpoint): (&(&str, &str), &String)| {
        let mut program = isolated(std::env::current_exe().unwrap());
        program.args([TEST, "--exact", "--ignored"]).env(FAULT, format!("{fault} {endpoint}"));
        Process(program.current_dir(site.path("")).stdout(Stdio::null()).spawn().unwrap())
    };
    let mut processes = Vec::from_iter(FAULTS.iter().zip(endpoints.iter().cycle()).map(start));
    let started = async || client.get(Get::prefix("/shop/started/")).await.unwrap().count == 5;
    until("all processes misbehave", started).await;
    let waiter = application(&site.path(""), &endpoints[2]);
    let waiter = tokio::spawn(async move { waiter.lock(Lock::new(LOCK).ttl(600)).await.unwrap() });
    until("the waiter is queued", async || client.get(Get::prefix(LOCK)).await.unwrap().count == 2)
        .await;

    for ((heading, detail), process) in FAULTS.iter().zip(&mut processes).take(4) {
        let first = || leader(&step(&site, "raft-kv clients", None), heading);
        identify_and_kill(&site, first, detail, process);
    }
    assert!(step(&site, "raft-kv lease list --of-user", None).contains("(closed)"));
    assert!(step(&site, "raft-kv lease revoke --of-user", None).contains("too new: 300."));
    until("the leaked leases are revoked", async || {
        step(&site, "raft-kv lease revoke --older-than", None);
        step(&site, "raft-kv lease list --of-user", None).lines().count() < 10
    })
    .await;

    let queue = step(&site, "raft-kv clients --lock", None);
    assert_eq!(column(&queue, "STATE"), ["holder", "waiter 1"]);
    let holder = || column(&queue, "ADDRESS")[0].to_owned();
    identify_and_kill(&site, holder, FAULTS[4].1, &mut processes[4]);
    assert!(!waiter.is_finished());
    step(&site, "raft-kv lease revoke 6", Some(column(&queue, "LEASE")[0]));
    waiter.await.unwrap();

    let before = rounds.load(SeqCst);
    until("the healthy process continues", async || {
        assert!(!healthy.is_finished());
        rounds.load(SeqCst) > before + 1
    })
    .await;
    drop(rounds);
    healthy.join().unwrap();
}
