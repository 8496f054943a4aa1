//! Reads the passive signals of a cluster: probes, metrics, logs and status commands.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::commands::{Finished, Shell};
use super::drill::Drill;

/// Longest wait for a page or a command.
pub const RESPONSE_LIMIT: Duration = Duration::from_secs(10);
const UNHEALTHY: &str = "this member is unhealthy";
const HEALTHY: &str = "this member is healthy again";

/// All signals, read at about the same time.
pub struct Observation {
    pub members: Vec<MemberSignals>,
    /// The output of `member status -w json`, unless no member responds.
    pub status: Option<Finished>,
}

pub struct MemberSignals {
    pub machine: usize,
    pub livez: Page,
    pub readyz: Page,
    pub health: Page,
    pub health_without_space: Page,
    pub metrics: Metrics,
    pub endpoint_health: Finished,
    /// The warning about the member's health, unless a later line says that it has recovered.
    pub warning: Option<String>,
}

impl Observation {
    /// Reads all signals concurrently. A signal that takes longer than `limit` has no response.
    pub async fn take(drill: &Drill, limit: Duration) -> Observation {
        let (site, truth) = (&drill.site, &drill.truth);
        let mut members = JoinSet::new();
        for n in truth.responsive() {
            let (address, shell) = (site.metrics_address(n), site.shell(&[n]));
            members.spawn_local(read(n, address, shell, site.log(n), limit));
        }
        // A member that is cut off reports the others as unreachable, which is true from there.
        let witnesses = [truth.connected(), truth.responsive()].concat();
        let status = match witnesses.first() {
            Some(n) => Some(site.shell(&[*n]).run("member status -w json", limit).await),
            None => None,
        };
        let mut members = members.join_all().await;
        members.sort_by_key(|member| member.machine);
        Observation { members, status }
    }

    /// Returns the member among `candidates` that claims to lead, if there is exactly one.
    pub fn leader(&self, candidates: &[usize]) -> Option<usize> {
        let leads =
            |it: &&MemberSignals| it.metrics.is_leader() && candidates.contains(&it.machine);
        let mut leaders = self.members.iter().filter(leads).map(|it| it.machine);
        leaders.next().filter(|_| leaders.next().is_none())
    }
}

async fn read(
    machine: usize,
    address: String,
    shell: Shell,
    log: String,
    limit: Duration,
) -> MemberSignals {
    let (livez, readyz, health, health_without_space, metrics, endpoint_health) = tokio::join!(
        Page::fetch(&address, "/livez", limit),
        Page::fetch(&address, "/readyz", limit),
        Page::fetch(&address, "/health", limit),
        Page::fetch(&address, "/health?exclude=NOSPACE", limit),
        Metrics::fetch(&address, limit),
        shell.run("endpoint health", limit),
    );
    let last = log.lines().rfind(|line| line.contains(UNHEALTHY) || line.contains(HEALTHY));
    let warning = last.filter(|line| line.contains(UNHEALTHY) && line.contains("WARN"));
    MemberSignals {
        machine,
        livez,
        readyz,
        health,
        health_without_space,
        metrics,
        endpoint_health,
        warning: warning.map(str::to_owned),
    }
}

/// An HTTP response. The status is 0 if there was none.
#[derive(Debug, Default)]
pub struct Page {
    pub status: u16,
    pub body: String,
}

impl Page {
    async fn fetch(address: &str, path: &str, limit: Duration) -> Page {
        let exchange = async {
            let mut socket = TcpStream::connect(address).await.ok()?;
            let request =
                format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
            socket.write_all(request.as_bytes()).await.ok()?;
            let mut response = String::new();
            socket.read_to_string(&mut response).await.ok()?;
            let (head, body) = response.split_once("\r\n\r\n")?;
            Some(Page { status: head.get(9..12)?.parse().ok()?, body: body.to_owned() })
        };
        tokio::time::timeout(limit, exchange).await.ok().flatten().unwrap_or_default()
    }
}

/// The page `/metrics`; empty if the member did not respond.
pub struct Metrics(String);

impl Metrics {
    pub async fn fetch(address: &str, limit: Duration) -> Metrics {
        Metrics(Page::fetch(address, "/metrics", limit).await.body)
    }

    pub fn is_leader(&self) -> bool {
        self.value("etcd_server_is_leader") == Some(1)
    }

    pub fn is_disk_slow(&self) -> bool {
        self.value("raftkv_impairment{impairment=\"disk_slow\"}") == Some(1)
    }

    pub fn tolerated_failures(&self) -> Option<i64> {
        self.value("raftkv_tolerated_failures")
    }

    /// Returns the ailments whose series is 1; `None` if the metric is missing.
    pub fn ailments(&self) -> Option<Vec<&str>> {
        let prefix = "raftkv_member_ailment{ailment=\"";
        let series = self.0.lines().filter_map(|line| line.strip_prefix(prefix));
        self.0.contains(prefix).then(|| series.filter_map(|it| it.strip_suffix("\"} 1")).collect())
    }

    fn value(&self, name: &str) -> Option<i64> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }
}
