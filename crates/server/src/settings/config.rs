//! The settings of a member: flags with their meaning, units and bounds.

use crate::base::identity::summary;
use crate::base::limits::{
    CLIENT_PING_INTERVAL_MIN, ELECTION_MILLIS_MAX, HEARTBEATS_PER_ELECTION_MIN,
    NETWORK_THREADS_MAX, PROGRESS_INTERVAL_MIN, REQUEST_BYTES_MAX, SCRUB_INTERVAL,
};
use crate::base::logging::{LogConfig, LogOutput};
use crate::base::urls::Url;
use crate::settings::auth::AuthSettings;
use crate::settings::backup::{BackupConfig, backup_config};
use crate::settings::bootstrap::Bootstrap;
use crate::settings::error::ConfigError;
use crate::settings::flags::Flags;
use crate::settings::follow::{FollowConfig, follow_config};
use crate::settings::http::HttpConfig;
use crate::settings::memory::MemoryBudgets;
use crate::settings::monitoring::{AuditConfig, MonitoringConfig};
use crate::settings::space::{Sizes, sizes};
use crate::settings::tls::{Side, TlsSettings};
use crate::settings::typed_values::{duration, invalid, number, urls};
use std::path::PathBuf;
use std::time::Duration;

/// All settings of a member, checked. They never change, and hold nothing that was read from the
/// data directory or from a key file.
#[derive(Clone, Debug)]
pub struct Config {
    /// This member's name.
    pub name: String,
    /// The directory of its data.
    pub data_dir: PathBuf,
    /// URLs on which it listens for other members; at least one.
    pub listen_peer_urls: Vec<Url>,
    /// URLs on which it listens for clients; at least one.
    pub listen_client_urls: Vec<Url>,
    /// More URLs on which it serves HTTP pages and the gateway.
    pub listen_http_urls: Vec<Url>,
    /// URLs on which it serves HTTP pages even before it serves clients.
    pub listen_metrics_urls: Vec<Url>,
    /// URLs at which clients reach it, as they are told.
    pub advertise_client_urls: Vec<Url>,
    /// The TLS of the client and metrics ports, if any.
    pub(crate) client_tls: Option<TlsSettings>,
    /// The TLS between members, if any.
    pub(crate) peer_tls: Option<TlsSettings>,
    /// The gateway, and the hosts and origins that may use HTTP.
    pub(crate) http: HttpConfig,
    /// How clients are identified.
    pub(crate) auth: AuthSettings,
    /// The flags for a first start.
    pub(crate) bootstrap: Bootstrap,
    /// Warnings, one line each, to be logged once logging has started.
    pub warnings: Vec<String>,
    /// Whether changes of members must pass etcd's strict check.
    pub is_reconfig_strict: bool,
    /// The most learners that clients may add.
    pub learners_max: u32,
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// The election timeout: a follower waits so long for its leader, and less than twice as long.
    pub election: Duration,
    /// Whether candidates ask for pre-votes.
    pub pre_vote: bool,
    /// Leadership moves to the healthy voter with the highest value.
    pub leader_priority: u32,
    /// Whether the feature level rises only by `upgrade finish`.
    pub holds_upgrade: bool,
    /// The most bytes of a request, as it is replicated.
    pub request_bytes_max: usize,
    /// The most operations in one list of a transaction.
    pub txn_ops_max: usize,
    /// The most concurrent requests on one connection.
    pub streams_max: u32,
    /// Silence after which a client is pinged.
    pub keepalive_interval: Duration,
    /// Time in which a client must acknowledge a ping.
    pub keepalive_timeout: Duration,
    /// The memory limit at the start, and the budgets and the quota that derive from it.
    pub(crate) sizes: Sizes,
    /// Continuous backup, if it is on.
    pub(crate) backup: Option<BackupConfig>,
    /// The cluster that this one follows, if any, and the credentials for it.
    pub(crate) follow: FollowConfig,
    /// Time in which the member reads everything on its disk once, to find damage.
    pub scrub_interval: Duration,
    /// Interval in which quiet watchers that ask for it are told how far they are.
    pub progress_interval: Duration,
    /// The number of threads that serve clients.
    pub network_threads: usize,
    /// Where and how to log.
    pub log: LogConfig,
    /// The detail of metrics, and the thresholds of slow requests.
    pub(crate) monitoring: MonitoringConfig,
    pub(crate) audit: Option<AuditConfig>,
    /// The flags that concern security, with values that members compare and any user may see.
    pub(crate) security: Vec<(&'static str, String)>,
}

impl Config {
    /// Returns the distinct URLs of `--join`, without those that this member advertises.
    pub fn neighbours(&self) -> Vec<Url> {
        let own = [&self.bootstrap.advertised, &self.advertise_client_urls];
        let joins = self.bootstrap.join.iter().flatten().filter(|it| it.request.adds);
        let mut urls: Vec<Url> = Vec::new();
        for url in joins.flat_map(|it| &it.urls) {
            if !urls.contains(url) && !own.iter().any(|it| it.contains(url)) {
                urls.push(url.clone());
            }
        }
        urls
    }

    /// Returns the data directory that the flags name, without reading it.
    pub(crate) fn data_dir_of(given: &Flags) -> PathBuf {
        match given.value("data-dir") {
            "" => PathBuf::from(format!("{}.raft-kv", given.value("name"))),
            path => PathBuf::from(path),
        }
    }

    /// Checks the flags and fills in the rest.
    ///
    /// # Errors
    /// The first setting that cannot be used.
    pub fn new(given: &Flags) -> Result<Config, ConfigError> {
        let name = member_name(given)?;
        let (heartbeat, election) = intervals(given)?;
        let mut warnings = Vec::new();
        let bootstrap = Bootstrap::of_flags(given, &name)?;
        let peer_tls = tls(given, Side::Peers, &mut warnings)?;
        let request_bytes_max = request_bytes_max(given, &mut warnings)?;
        let network_threads = network_threads(given)?;
        let memory = MemoryBudgets::of_flags(given, request_bytes_max)?;
        let sizes = sizes(given, memory, &mut warnings)?;
        let advertise_client_urls = advertise_client_urls(given)?;
        let client_tls = tls(given, Side::Clients, &mut warnings)?;
        Ok(Config {
            data_dir: Config::data_dir_of(given),
            backup: backup_config(
                given,
                (&Config::data_dir_of(given), memory.limit),
                &mut warnings,
            )?,
            listen_peer_urls: listen_urls(given, "listen-peer-urls")?,
            listen_client_urls: listen_urls(given, "listen-client-urls")?,
            listen_http_urls: listen_urls(given, "listen-client-http-urls")?,
            listen_metrics_urls: listen_urls(given, "listen-metrics-urls")?,
            http: HttpConfig::of_flags(given, &advertise_client_urls)?,
            advertise_client_urls,
            peer_tls,
            follow: follow_config(given, client_tls.as_ref())?,
            client_tls,
            auth: AuthSettings::of_flags(given, &mut warnings).map_err(ConfigError::Conflict)?,
            bootstrap,
            warnings,
            is_reconfig_strict: given.is_on("strict-reconfig-check"),
            learners_max: learners_max(given),
            heartbeat,
            election,
            holds_upgrade: given.is_on("hold-upgrade"),
            pre_vote: given.is_on("pre-vote"),
            leader_priority: number(given, "leader-priority", 0, u32::MAX.into())? as u32,
            request_bytes_max,
            txn_ops_max: number(given, "max-txn-ops", 0, u64::MAX)? as usize,
            // 0 is no limit, as with etcd.
            streams_max: match number(given, "max-concurrent-streams", 0, u64::from(u32::MAX))? {
                0 => u32::MAX,
                max => max as u32,
            },
            keepalive_interval: duration(given, "grpc-keepalive-interval")
                .max(CLIENT_PING_INTERVAL_MIN),
            keepalive_timeout: duration(given, "grpc-keepalive-timeout"),
            sizes,
            scrub_interval: scrub_interval(given),
            progress_interval: duration(given, "watch-progress-notify-interval")
                .max(PROGRESS_INTERVAL_MIN),
            network_threads,
            log: log_config(given)?,
            audit: AuditConfig::of_flags(given, &Config::data_dir_of(given))?,
            security: security_flags(given),
            monitoring: MonitoringConfig::of_flags(given),
            name,
        })
    }

    /// Returns the time in which a request gets a response at the latest: as long as in etcd.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election
    }

    /// Returns the shortest time-to-live of a lease in seconds: as in etcd, one and a half election timeouts.
    pub fn lease_ttl_min(&self) -> i64 {
        let heartbeats = (self.election.as_millis() / self.heartbeat.as_millis().max(1)) as u32;
        let least = 3 * heartbeats / 2 * self.heartbeat;
        least.as_millis().div_ceil(1000) as i64
    }
}

/// Reads the TLS flags of a side; `None` if they name no certificate.
fn tls(
    given: &Flags,
    side: Side,
    warnings: &mut Vec<String>,
) -> Result<Option<TlsSettings>, ConfigError> {
    let flags: &[&str] = match side {
        Side::Clients => &["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"],
        Side::Peers => &["listen-peer-urls"],
    };
    let lists: Vec<Vec<Url>> =
        flags.iter().map(|flag| urls(given, flag)).collect::<Result<_, _>>()?;
    let listened: Vec<&Url> = lists.iter().flatten().collect();
    TlsSettings::of_flags(given, side, &listened, warnings).map_err(ConfigError::Conflict)
}

fn member_name(given: &Flags) -> Result<String, ConfigError> {
    let name = given.value("name");
    if name.is_empty() || name.contains(char::is_control) {
        return Err(invalid(
            given,
            "name",
            "a name must not be empty or contain control characters",
        ));
    }
    Ok(name.to_owned())
}

fn request_bytes_max(given: &Flags, warnings: &mut Vec<String>) -> Result<usize, ConfigError> {
    let bytes = number(given, "max-request-bytes", 0, u64::MAX)?;
    if bytes > REQUEST_BYTES_MAX {
        warnings.push(format!(
            "--max-request-bytes is above the supported maximum; using {REQUEST_BYTES_MAX}"
        ));
    }
    Ok(bytes.min(REQUEST_BYTES_MAX) as usize)
}

fn intervals(given: &Flags) -> Result<(Duration, Duration), ConfigError> {
    let heartbeat = number(given, "heartbeat-interval", 1, ELECTION_MILLIS_MAX)?;
    let election = number(given, "election-timeout", 1, ELECTION_MILLIS_MAX)?;
    if election < HEARTBEATS_PER_ELECTION_MIN * heartbeat {
        return Err(ConfigError::Conflict(format!(
            "--election-timeout {election} is too short: it must be at least \
             {HEARTBEATS_PER_ELECTION_MIN} times --heartbeat-interval {heartbeat}"
        )));
    }
    Ok((Duration::from_millis(heartbeat), Duration::from_millis(election)))
}

fn scrub_interval(given: &Flags) -> Duration {
    match duration(given, "corrupt-check-time") {
        Duration::ZERO => SCRUB_INTERVAL,
        interval => interval,
    }
}

fn network_threads(given: &Flags) -> Result<usize, ConfigError> {
    let threads = number(given, "network-threads", 0, NETWORK_THREADS_MAX)? as usize;
    if threads > 0 {
        return Ok(threads);
    }
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    Ok((cores / 2).clamp(1, 8))
}

/// Reads the URLs of a flag, and checks that this member can listen there.
fn listen_urls(given: &Flags, flag: &'static str) -> Result<Vec<Url>, ConfigError> {
    let urls = urls(given, flag)?;
    for url in &urls {
        url.check_for_listening().map_err(|error| ConfigError::Url { flag, error })?;
    }
    Ok(urls)
}

fn advertise_client_urls(given: &Flags) -> Result<Vec<Url>, ConfigError> {
    let explicit = given.given("listen-client-urls").is_some();
    if explicit && given.given("advertise-client-urls").is_none() {
        return Err(ConfigError::Conflict(
            "--advertise-client-urls is required when --listen-client-urls is set: \
             set it to the URLs at which clients reach this member"
                .to_owned(),
        ));
    }
    urls(given, "advertise-client-urls")
}

fn learners_max(given: &Flags) -> u32 {
    let max = go_values::parse_integer(given.value("max-learners")).unwrap_or_default();
    max.clamp(0, i64::from(u32::MAX)) as u32
}

fn log_config(given: &Flags) -> Result<LogConfig, ConfigError> {
    let level = crate::base::logging::parse_level(given.value("log-level"))
        .ok_or_else(|| invalid(given, "log-level", "expected debug, info, warn or error"))?;
    let json = match given.value("log-format") {
        "json" => true,
        "" | "text" | "console" => false,
        _ => return Err(invalid(given, "log-format", "expected text, console or json")),
    };
    let mut outputs = Vec::new();
    for output in
        given.value("log-outputs").split(',').map(str::trim).filter(|name| !name.is_empty())
    {
        let output = match file_of_url(output).unwrap_or(output) {
            // What systemd takes from there goes to its journal.
            "default" | "stderr" | "systemd/journal" => LogOutput::Stderr,
            "stdout" => LogOutput::Stdout,
            path => LogOutput::File(PathBuf::from(path)),
        };
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    if outputs.is_empty() {
        return Err(invalid(given, "log-outputs", "expected stderr, stdout or a file's path"));
    }
    Ok(LogConfig { level, json, outputs })
}

/// Returns the path of a `file:` URL, which etcd's logger takes too.
fn file_of_url(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("file://")?;
    Some(rest.strip_prefix("localhost").unwrap_or(rest)).filter(|path| path.starts_with('/'))
}

/// Describes the flags that concern security, without paths or names.
fn security_flags(given: &Flags) -> Vec<(&'static str, String)> {
    let is_set = |flag: &'static str| {
        (flag, if given.value(flag).is_empty() { "none" } else { "set" }.to_owned())
    };
    let names = |flag: &'static str| {
        let names = given.value(flag).split(',').map(str::trim).filter(|it| !it.is_empty());
        (flag, summary(names.map(Vec::from), "allowed"))
    };
    // Each member may list only the others in `--peer-cert-allowed-cn`.
    let mut all =
        Vec::from(["audit-log", "follow-cert", "follow-user", "peer-cert-allowed-cn"].map(is_set));
    all.push(("audit-log-reads", given.is_on("audit-log-reads").to_string()));
    all.extend(["client-cert-allowed-cn", "client-cert-allowed-hostname"].map(names));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::flags;
    use crate::settings::flags::Invocation;

    fn config(arguments: &[&str]) -> Result<Config, String> {
        let words = arguments.iter().map(|word| (*word).to_owned());
        match flags::read(words, []).map_err(|error| error.to_string())? {
            Invocation::Run(given) => Config::new(&given).map_err(|error| error.to_string()),
            other => panic!("not a run: {other:?}"),
        }
    }

    fn refusal(arguments: &[&str]) -> String {
        let first_start = |config: Config| config.bootstrap.source.map_err(|it| it.to_string());
        config(arguments).and_then(first_start).expect_err("must be refused")
    }

    const THREE: &str = "a=http://127.0.0.1:1,b=http://127.0.0.1:2,c=http://127.0.0.1:3";

    #[test]
    fn defaults_are_a_cluster_of_one() {
        let config = config(&[]).unwrap();
        assert_eq!(config.data_dir, PathBuf::from("default.raft-kv"));
        let cluster = config.bootstrap.founded().unwrap();
        assert_eq!(cluster.first.len(), 1);
        assert_eq!(cluster.own.to_string(), "8e9e05c52164694d", "what etcd has by default");
        assert_eq!(cluster.id.to_string(), "cdf818194e3a8c32", "what etcd has by default");
        assert_eq!(config.request_timeout(), Duration::from_secs(7));
        assert_eq!(config.keepalive_interval, Duration::from_secs(7200));
        assert_eq!(config.sizes.space.quota_bytes, Some(config.sizes.memory.store));
        assert_eq!(config.sizes.space.retention, None);
        assert_eq!(config.streams_max, u32::MAX);
        assert_eq!(config.request_bytes_max, 1_572_864);
    }

    #[test]
    fn clients_are_pinged_once_a_second_at_most() {
        for (given, seconds) in [("1ns", 1), ("1s", 1), ("90s", 90), ("0", 7200)] {
            let config = config(&[&format!("--grpc-keepalive-interval={given}")]).unwrap();
            assert_eq!(config.keepalive_interval, Duration::from_secs(seconds), "{given}");
        }
    }

    #[test]
    fn etcds_default_initial_cluster_counts_as_absent() {
        let sample = "--initial-cluster=default=http://localhost:2380";
        let own = "--initial-advertise-peer-urls=http://127.0.0.1:2";
        let founded = |flags: &[&str]| config(flags).unwrap().bootstrap.founded().map(|it| it.id);
        assert_eq!(founded(&["--name=a", own, sample]), founded(&["--name=a", own]));
        assert!(config(&["--discovery-srv=example.com", sample]).is_ok());
        assert_eq!(founded(&["--name=a", "--initial-cluster=default=http://localhost:2"]), None);
    }

    #[test]
    fn three_members() {
        let config = config(&[
            "--name=b",
            "--initial-cluster",
            THREE,
            "--initial-advertise-peer-urls=http://127.0.0.1:2",
        ])
        .unwrap();
        let cluster = config.bootstrap.founded().unwrap();
        assert_eq!(cluster.first.len(), 3);
        assert_eq!(cluster.known.get(cluster.own.into()).unwrap().name, "b");
    }

    #[test]
    fn a_name_may_have_several_urls() {
        let config = config(&[
            "--name=a",
            "--initial-cluster=a=http://127.0.0.1:1,b=http://127.0.0.1:2,a=http://127.0.0.1:3",
            "--initial-advertise-peer-urls=http://127.0.0.1:3,http://127.0.0.1:1",
        ])
        .unwrap();
        let cluster = config.bootstrap.founded().unwrap();
        assert_eq!(cluster.first.len(), 2);
    }

    #[test]
    fn contradictions_say_what_to_do() {
        assert_eq!(
            refusal(&["--election-timeout=400"]),
            "--election-timeout 400 is too short: it must be at least 5 times \
             --heartbeat-interval 100"
        );
        assert_eq!(
            refusal(&["--name=x", "--initial-cluster", THREE]),
            "--name \"x\" is not in --initial-cluster, which has a, b, c"
        );
        assert_eq!(
            refusal(&[
                "--name=a",
                "--initial-cluster",
                THREE,
                "--initial-advertise-peer-urls=http://127.0.0.1:9"
            ]),
            "--initial-cluster has a=http://127.0.0.1:1, but --initial-advertise-peer-urls is \
             http://127.0.0.1:9; make them equal"
        );
        assert_eq!(
            refusal(&["--initial-cluster=a=http://h:1,b=http://h:1"]),
            "--initial-cluster has http://h:1 twice"
        );
        assert!(
            refusal(&["--listen-client-urls=http://127.0.0.1:1"])
                .starts_with("--advertise-client-urls is required")
        );
    }

    #[test]
    fn quota_follows_the_volume_or_the_flag_as_far_as_the_keys_fit_into_memory() {
        let quotas = |value: &str| {
            let flags = ["--memory-limit=512MiB", &format!("--quota-backend-bytes={value}")];
            let sizes = config(&flags).unwrap().sizes;
            let space = sizes.with(sizes.memory, 30 << 30).space;
            [1, 20, 100].map(|ratio| space.quota_for(ratio << 20, 1 << 20) >> 20)
        };
        let expected = [[211, 4223, 10_240], [1, 1, 1], [211, 2048, 2048], [211, 4223, 21_119]];
        assert_eq!(["0", "1048576", "2147483648", "-1"].map(quotas), expected);
    }

    #[test]
    fn retention_is_read_as_etcd_reads_it() {
        use replica::HistoryRetention::{Period, Revisions};
        let minutes = |count: u64| Some(Period(Duration::from_secs(60 * count)));
        for (mode, retention, expected, warnings) in [
            ("periodic", "2", minutes(120), 0),
            ("periodic", "1h30m", minutes(90), 0),
            ("periodic", "0s", None, 0),
            ("revision", "1000", Some(Revisions(1000)), 0),
            ("revision", "0", None, 0),
            ("revision", "1s", Some(Revisions(1_000_000_000)), 1),
        ] {
            let mode = format!("--auto-compaction-mode={mode}");
            let config =
                config(&[&mode, &format!("--auto-compaction-retention={retention}")]).unwrap();
            assert_eq!((config.sizes.space.retention, config.warnings.len()), (expected, warnings));
        }
    }

    #[test]
    fn bad_values_are_named() {
        for (argument, part) in [
            ("--name=a\nb", "--name \"a\\nb\": a name"),
            ("--name=", "--name \"\": a name"),
            ("--election-timeout=60000", "expected a number from 1 to 50000"),
            ("--election-timeout=1500us", "whole milliseconds"),
            ("--auth-token-ttl=500ms", "whole seconds"),
            ("--memory-limit=512", "at least 64MiB"),
            ("--auto-compaction-retention=1y", "such as 30m or 72h"),
            ("--auto-compaction-retention=-1h", "such as 30m or 72h"),
            ("--heartbeat-interval=-1", "expected a number"),
            ("--initial-cluster=a=http://h:1/x", "must end after its port"),
            ("--initial-cluster=a", "is not name=http://host:port"),
            ("--initial-cluster=", "is not in --initial-cluster"),
            ("--initial-cluster-state=old", "expected new or existing"),
            ("--listen-peer-urls=https://127.0.0.1:1", "TLS needs --peer-cert-file"),
            ("--listen-peer-urls=unix://", "must be unix://path"),
            ("--listen-peer-urls=http://db:1", "must be an IP address or localhost"),
            ("--max-request-bytes=1.5", "expected a number"),
            ("--max-concurrent-streams=4294967296", "expected a number from 0 to 4294967295"),
            ("--grpc-keepalive-timeout=5", "expected a duration such as"),
            ("--network-threads=256", "expected a number from 0 to 255"),
            ("--quota-backend-bytes=-1G", "or a size such as"),
            ("--quota-backend-bytes=99999999TiB", "or a size such as"),
            ("--log-level=loud", "expected debug, info, warn or error"),
            ("--log-format=xml", "expected text, console or json"),
            ("--log-outputs=", "expected stderr, stdout or a file's path"),
        ] {
            let line = refusal(&[argument]);
            assert!(line.contains(part), "{argument}: {line}");
            assert!(!line.contains('\n'), "{line}");
        }
    }
}
