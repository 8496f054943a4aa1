//! The table of all flags of etcd's, and how this member treats each.

pub use crate::settings::value_type::ValueType;

/// How this member treats a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// The flag has its effect.
    Served,
    /// Accepted without effect, so that a command line written for etcd works.
    Ignored,
    /// Refused, unless it has its default value: without its effect (encryption, say) the member would not
    /// be what the operator asked for. The text says what is missing.
    Refused(&'static str),
}

/// A flag of etcd.
#[derive(Debug)]
pub struct Flag {
    /// The name, without dashes.
    pub name: &'static str,
    /// The default in etcd's syntax; empty if there is none.
    pub default: &'static str,
    /// The syntax of the value.
    pub kind: ValueType,
    /// Whether the flag is served, ignored or refused.
    pub usage: Use,
    /// The description for `--help`; empty unless the flag is served.
    pub help: &'static str,
    /// Whether the value is a comma-separated list, which a configuration file may give as a sequence.
    pub is_list: bool,
    /// Whether etcd has the flag. Others also apply beside a configuration file, because no command
    /// line for etcd relies on their being ignored, and an ignored `--join` would found a cluster.
    pub is_in_etcd: bool,
}

const fn served(name: &'static str, default: &'static str, help: &'static str) -> Flag {
    Flag {
        name,
        default,
        kind: ValueType::Text,
        usage: Use::Served,
        help,
        is_list: false,
        is_in_etcd: true,
    }
}

const fn ignored(name: &'static str, default: &'static str) -> Flag {
    Flag { usage: Use::Ignored, ..served(name, default, "") }
}

const fn refused(name: &'static str, reason: &'static str) -> Flag {
    Flag { usage: Use::Refused(reason), ..served(name, "", "") }
}

impl Flag {
    /// Gives the flag a syntax other than text.
    const fn of(mut self, kind: ValueType) -> Flag {
        self.kind = kind;
        self
    }

    const fn list(self) -> Flag {
        Flag { is_list: true, ..self }
    }

    /// Marks a flag that etcd lacks.
    const fn own(self) -> Flag {
        Flag { is_in_etcd: false, ..self }
    }

    /// Makes the flag a switch that is off by default.
    const fn off(mut self) -> Flag {
        self.default = "false";
        self.of(ValueType::Switch)
    }
}

const NO_DISCOVERY: &str = "v2 discovery is not supported: use --initial-cluster, --discovery-srv or --discovery-endpoints";

/// All flags, in the order that they have within each group of the help text.
pub static FLAGS: &[Flag] = &[
    served("name", "default", "name of this member, as listed in --initial-cluster"),
    served("data-dir", "", "path of the data directory [${name}.raft-kv]"),
    served("listen-peer-urls", "http://localhost:2380", "URLs to listen on for peer traffic").list(),
    served("listen-client-urls", "http://localhost:2379", "URLs to listen on for client traffic").list(),
    served(
        "listen-client-http-urls",
        "",
        "additional URLs that serve the HTTP endpoints and the JSON gateway, but not gRPC",
    ).list(),
    served(
        "listen-metrics-urls",
        "",
        "additional URLs that serve the HTTP endpoints, even before the member is ready",
    ).list(),
    served("enable-grpc-gateway", "true", "serve the API as JSON over HTTP, below `/v3/`")
        .of(ValueType::Switch),
    served("enable-ui", "true", "serve the web console at `/ui/`; it needs the JSON gateway")
        .of(ValueType::Switch).own(),
    served("cors", "", "other origins whose web pages may use the JSON gateway; `*` for all").list(),
    served("host-whitelist", "*", "hosts that an HTTP request without TLS may name").list(),
    served(
        "initial-advertise-peer-urls",
        "http://localhost:2380",
        "URLs at which peers reach this member; a member that moved publishes the new value",
    ).list(),
    served(
        "advertise-client-urls",
        "http://localhost:2379",
        "URLs at which clients reach this member",
    ).list(),
    served(
        "initial-cluster",
        "",
        "initial members as `name=url,name=url,...`; used at the first start [only this member]",
    ).list(),
    served(
        "initial-cluster-state",
        "new",
        "`new` for a new cluster, or `existing` after `member add`",
    )
    .of(ValueType::OneOf(&["new", "existing"])),
    served(
        "initial-cluster-token",
        "etcd-cluster",
        "token that gives clusters with the same peer URLs different IDs",
    ),
    served(
        "discovery-srv",
        "",
        "domain whose DNS SRV records list the initial members; used at the first start",
    ),
    served(
        "discovery-srv-name",
        "",
        "suffix of the SRV service name, for clusters that share a domain",
    ),
    served(
        "discovery-endpoints",
        "",
        "client endpoints of a cluster in which the initial members register; used at the first start",
    ).list(),
    served("discovery-token", "", "name of the new cluster at --discovery-endpoints"),
    served("discovery-dial-timeout", "2s", "timeout for a connection to --discovery-endpoints")
        .of(ValueType::Duration),
    served("discovery-request-timeout", "5s", "timeout for a request to --discovery-endpoints")
        .of(ValueType::Duration),
    served(
        "discovery-insecure-transport",
        "true",
        "if false, use TLS for discovery endpoints without a scheme",
    )
    .of(ValueType::Switch),
    served(
        "discovery-insecure-skip-tls-verify",
        "",
        "accept any certificate of --discovery-endpoints; only for tests",
    )
    .off(),
    served("discovery-cacert", "", "CA bundle that verifies --discovery-endpoints"),
    served("discovery-cert", "", "client certificate for --discovery-endpoints"),
    served("discovery-key", "", "key of --discovery-cert"),
    served("discovery-user", "", "name or name:password of a user at --discovery-endpoints"),
    served("discovery-password", "", "password of --discovery-user"),
    served(
        "join",
        "",
        "join a running cluster through these members, `host:port,...`, if the data directory is \
         empty; a member with data asks them whether a restore has replaced its cluster",
    ).list().own(),
    served("replace", "", "with --join: name or ID of a failed member to replace").own(),
    served(
        "planned-members",
        "",
        "lower the number of members that a restored cluster waits for, if their machines are gone",
    ).own(),
    served(
        "wait-for-founders",
        "true",
        "elect a new cluster's first leader only when all of its members run, so that a wiped \
         majority cannot found the cluster again; restored members wait only if you give the flag",
    )
    .of(ValueType::Switch)
    .own(),
    served(
        "import-etcd-data",
        "false",
        "take over the data directory of a stopped etcd that was its cluster's only member; \
         the first start fails if etcd's data is missing, and later starts ignore the flag",
    )
    .of(ValueType::Switch)
    .own(),
    served(
        "wal-dir",
        "",
        "directory of etcd's log, which only --import-etcd-data reads; this member's log is in \
         --data-dir",
    ),
    served(
        "force-new-cluster",
        "false",
        "keep the data and remove all other members from the cluster; see `raft-kv recover`",
    )
    .of(ValueType::Switch),
    served(
        "repeat-force-new-cluster",
        "false",
        "let --force-new-cluster act at every start, as in etcd, and not only at the first; for \
         cluster managers that pass that flag only when it is needed",
    )
    .of(ValueType::Switch)
    .own(),
    served(
        "strict-reconfig-check",
        "true",
        "reject adding a voter unless the running members would still form a quorum",
    )
    .of(ValueType::Switch),
    served(
        "max-learners",
        "1",
        "maximum number of learners for `member add`; members added by --join do not count",
    )
    .of(ValueType::Integer),
    served(
        "backup-url",
        "",
        "archive for continuous backup, the same on all members: file:///path or s3://bucket/prefix",
    ).own(),
    served("backup-interval", "1s", "time between two uploads of new writes to the archive")
        .of(ValueType::Duration).own(),
    served(
        "backup-retention",
        "7d",
        "time for which past states stay restorable, such as 36h or 30d; 0 keeps all",
    ).own(),
    served("backup-keep", "1", "minimum number of bases that --backup-retention leaves")
        .of(ValueType::Integer).own(),
    served(
        "backup-key-file",
        "",
        "file from `raft-kv backup keygen`; its first key encrypts the archive, and all decrypt",
    ).own(),
    served("backup-unencrypted", "", "allow an unencrypted new archive if there is no --backup-key-file")
        .off().own(),
    served("backup-begin-again", "", "allow a new backup in an archive directory that has been emptied")
        .off().own(),
    served(
        "backup-verify-interval",
        "1h",
        "time after which the leader reads the archive's newest state back again; unless given, an object \
         that it has verified is read again only after a day",
    )
    .of(ValueType::Duration).own(),
    served("follow", "", "client URLs of an etcd or Raft-KV that this new cluster copies and keeps following").own(),
    served("follow-cacert", "", "CA file that verifies the members of the followed cluster").own(),
    served("follow-cert", "", "client certificate file for the followed cluster").own(),
    served("follow-key", "", "key file of --follow-cert").own(),
    served("follow-user", "", "user with the role root in the followed cluster").own(),
    served("follow-password-file", "", "file whose first line is the password of --follow-user").own(),
    served("follow-relay", "false", "send clients' calls to the followed cluster, unless `follow relay` has decided")
        .of(ValueType::Switch).own(),
    served(
        "heartbeat-interval",
        "100",
        "interval between the leader's heartbeats: a duration, or milliseconds",
    )
    .of(ValueType::Millis),
    served(
        "election-timeout",
        "1000",
        "time without a leader before an election starts: a duration, or milliseconds",
    )
    .of(ValueType::Millis),
    served(
        "pre-vote",
        "true",
        "run a pre-vote before each election, so that a rejoining member cannot disrupt the \
         leader",
    )
    .of(ValueType::Switch),
    served(
        "hold-upgrade",
        "false",
        "keep the way back to the previous release open until `raft-kv upgrade finish`; applies if \
         any member has the flag",
    )
    .of(ValueType::Switch)
    .own(),
    served(
        "leader-priority",
        "100",
        "leadership moves to the healthy voter with the highest value; any voter leads if it must",
    )
    .of(ValueType::Unsigned)
    .own(),
    served("max-request-bytes", "1572864", "maximum size of a write request, such as 2MiB")
        .of(ValueType::Size),
    served(
        "max-txn-ops",
        "128",
        "maximum number of compares, or of operations in one branch, in a transaction",
    )
    .of(ValueType::Unsigned),
    served(
        "max-concurrent-streams",
        "4294967295",
        "maximum number of concurrent requests per connection; the memory limit may cap it",
    )
    .of(ValueType::Unsigned),
    served("grpc-keepalive-interval", "2h", "idle time after which a client connection is pinged")
        .of(ValueType::Duration),
    served(
        "grpc-keepalive-timeout",
        "20s",
        "time to wait for the response to a ping before closing the connection",
    )
    .of(ValueType::Duration),
    served(
        "quota-backend-bytes",
        "0",
        "size of the store, such as 8GiB, at which puts are refused; 0 means a third of the volume, \
         and a negative value means no limit. Keys and short values must also fit into the memory limit",
    )
    .of(ValueType::SignedSize),
    served(
        "memory-limit",
        "",
        "memory that the member may use, such as 512MiB; all budgets derive from it [the \
         cgroup's limit, or the machine's memory]",
    ).own(),
    served(
        "auto-compaction-mode",
        "periodic",
        "what --auto-compaction-retention counts: `periodic` for time, or `revision`",
    )
    .of(ValueType::OneOf(&["periodic", "revision"])),
    served(
        "auto-compaction-retention",
        "",
        "history to keep, as far as it fits into the quota: a duration or a number of hours, or a \
         number of revisions in the mode `revision`; 0 keeps all history, even if the full store \
         then refuses puts [as much as fits]",
    ),
    served(
        "corrupt-check-time",
        "0s",
        "interval of the disk scrub, which finds and repairs corruption; 0s means 24h",
    )
    .of(ValueType::Duration),
    served(
        "watch-progress-notify-interval",
        "10m",
        "interval of progress notifications for idle watchers that request them",
    )
    .of(ValueType::Duration),
    served("cert-file", "", "certificate chain of the client and metrics ports, in PEM"),
    served("key-file", "", "private key of --cert-file, in PEM"),
    served(
        "trusted-ca-file",
        "",
        "CA bundle; clients must then present a certificate that it verifies",
    ),
    served(
        "client-cert-auth",
        "",
        "use the common name of a client's certificate as its user name",
    )
    .off(),
    served("client-crl-file", "", "revocation lists for client certificates, in PEM or DER"),
    served(
        "client-cert-allowed-hostname",
        "",
        "comma-separated hosts, one of which a client's certificate must name",
    ).list(),
    served(
        "client-cert-allowed-cn",
        "",
        "comma-separated common names, one of which a client's certificate must have",
    ).list().own(),
    served("auto-tls", "", "serve clients with a self-signed certificate, created at each start")
        .off(),
    served("peer-cert-file", "", "certificate chain for connections between members, in PEM"),
    served("peer-key-file", "", "private key of --peer-cert-file, in PEM"),
    served("peer-client-cert-file", "", "certificate chain for dialling peers [--peer-cert-file]"),
    served("peer-client-key-file", "", "private key of --peer-client-cert-file"),
    served(
        "peer-trusted-ca-file",
        "",
        "CA bundle; peers must then present a certificate that it verifies",
    ),
    served(
        "peer-client-cert-auth",
        "",
        "require peer certificates; implied by --peer-trusted-ca-file",
    )
    .off(),
    served("peer-crl-file", "", "revocation lists for peer certificates, in PEM or DER"),
    served(
        "peer-cert-allowed-cn",
        "",
        "comma-separated common names, one of which a peer's certificate must have",
    ).list(),
    served(
        "peer-cert-allowed-hostname",
        "",
        "comma-separated hosts, one of which a peer's certificate must name",
    ).list(),
    served(
        "peer-skip-client-san-verification",
        "",
        "accept a peer whose certificate does not name the address that it dials from",
    )
    .off(),
    served(
        "peer-auto-tls",
        "",
        "encrypt peer traffic with self-signed certificates, and verify none",
    )
    .off(),
    served("self-signed-cert-validity", "1", "validity of self-signed certificates: a duration, or years")
        .of(ValueType::Years),
    served(
        "cipher-suites",
        "",
        "comma-separated cipher suites for TLS 1.2, by Go's names [all secure ones]",
    ).list(),
    served("tls-min-version", "TLS1.2", "oldest TLS version: TLS1.2 or TLS1.3")
        .of(ValueType::OneOf(&["TLS1.2", "TLS1.3"])),
    served("tls-max-version", "", "newest TLS version: TLS1.2 or TLS1.3 [TLS1.3]")
        .of(ValueType::OneOf(&["", "TLS1.2", "TLS1.3"])),
    served(
        "auth-token",
        "simple",
        "kind of tokens: `simple`, or `jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m`",
    ),
    served("auth-token-ttl", "300", "time after which an unused simple token ends: a duration, or seconds")
        .of(ValueType::Seconds),
    served("bcrypt-cost", "10", "cost of hashing a new password, from 4 to 31")
        .of(ValueType::Unsigned),
    served(
        "root-password",
        "",
        "password of the user root; a new cluster, a restore or a takeover of etcd's data enables \
         authentication with it, and the member serves no client while authentication is off",
    ).own(),
    served("root-password-file", "", "file whose first line is the value of --root-password").own(),
    served("log-level", "info", "minimum log level: debug, info, warn or error"),
    served("log-format", "text", "log format: text (or console), or json"),
    served(
        "log-outputs",
        "default",
        "comma-separated log outputs: stderr (default), stdout or a file path",
    ).list(),
    served(
        "warning-unary-request-duration",
        "300ms",
        "duration from which a request on keys or leases is logged as slow",
    )
    .of(ValueType::Duration),
    served(
        "warning-apply-duration",
        "100ms",
        "duration of applying or reading from which a request is logged as slow",
    )
    .of(ValueType::Duration),
    served(
        "audit-log",
        "",
        "file that gets a line of JSON for each write, administrative call and denial; reopened at \
         SIGHUP",
    )
    .own(),
    served(
        "audit-log-size",
        "0",
        "keep an audit log of at most this size, such as 256MiB, in the folder `audit` of the data \
         directory; ignored if --audit-log names a file",
    )
    .own(),
    served("audit-log-reads", "false", "record reads of keys in the audit log too").of(ValueType::Switch).own(),
    served("metrics", "basic", "basic, or extensive for a histogram of each RPC's duration"),
    served(
        "network-threads",
        "0",
        "number of threads that serve clients; 0 means half the cores, at most 8",
    )
    .of(ValueType::Unsigned).own(),
    served(
        "config-file",
        "",
        "YAML or JSON file with these settings; etcd's other flags and variables are then ignored",
    ),
    ignored("client-cert-file", ""),
    ignored("client-key-file", ""),
    refused("discovery", NO_DISCOVERY),
    ignored("discovery-fallback", "exit").of(ValueType::OneOf(&["exit"])),
    ignored("discovery-proxy", ""),
    ignored("discovery-keepalive-time", "2s").of(ValueType::Duration),
    ignored("discovery-keepalive-timeout", "6s").of(ValueType::Duration),
    ignored("snapshot-count", "10000").of(ValueType::Unsigned),
    ignored("snapshot-catchup-entries", "5000").of(ValueType::Unsigned),
    ignored("initial-election-tick-advance", "true").of(ValueType::Switch),
    ignored("max-snapshots", "5").of(ValueType::Unsigned),
    ignored("max-wals", "5").of(ValueType::Unsigned),
    ignored("grpc-keepalive-min-time", "5s").of(ValueType::Duration),
    ignored("backend-batch-interval", "0s").of(ValueType::Duration),
    ignored("backend-batch-limit", "0").of(ValueType::Integer),
    ignored("backend-bbolt-freelist-type", "map"),
    ignored("compaction-batch-limit", "1000").of(ValueType::Integer),
    ignored("compaction-sleep-interval", "10ms").of(ValueType::Duration),
    ignored("enable-pprof", "false").off(),
    ignored("logger", "zap").of(ValueType::OneOf(&["zap", "capnslog"])),
    ignored("enable-log-rotation", "false").off(),
    ignored("log-rotation-config-json", ""),
    ignored("compact-hash-check-time", "1m").of(ValueType::Duration),
    ignored("downgrade-check-time", "5s").of(ValueType::Duration),
    ignored("memory-mlock", "false").off(),
    ignored("bootstrap-defrag-threshold-megabytes", "0").of(ValueType::Unsigned),
    ignored("socket-reuse-port", "false").off(),
    ignored("socket-reuse-address", "false").off(),
    ignored("raft-read-timeout", "5s").of(ValueType::Duration),
    ignored("raft-write-timeout", "5s").of(ValueType::Duration),
    ignored("unsafe-no-fsync", "false").off(),
    ignored("feature-gates", "").list(),
    ignored("enable-distributed-tracing", "false").off(),
    ignored("distributed-tracing-address", "localhost:4317"),
    ignored("distributed-tracing-service-name", "etcd"),
    ignored("distributed-tracing-instance-id", ""),
    ignored("distributed-tracing-sampling-rate", "0").of(ValueType::Integer),
    ignored("enable-v2", "false").off(),
    ignored("v2-deprecation", ""),
    ignored("proxy", "off"),
    ignored("proxy-failure-wait", "5000"),
    ignored("proxy-refresh-interval", "30000"),
    ignored("proxy-dial-timeout", "1000"),
    ignored("proxy-write-timeout", "5000"),
    ignored("proxy-read-timeout", "0"),
];

/// Served flags whose names began with `experimental-` in older releases of etcd. The old names
/// work too.
pub const ONCE_EXPERIMENTAL: &[&str] = &[
    "corrupt-check-time",
    "max-learners",
    "peer-skip-client-san-verification",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

/// Flags of older releases of etcd, which are ignored. They take a value only after `=`.
pub const RETIRED: &[&str] = &[
    "cluster-active-size",
    "cluster-remove-delay",
    "cluster-sync-interval",
    "config",
    "debug",
    "force",
    "max-result-buffer",
    "max-retry-attempts",
    "peer-heartbeat-interval",
    "peer-election-timeout",
    "retry-interval",
    "snapshot",
    "v",
    "vv",
];

/// Flags of older releases of etcd, which are ignored. Their value may be the next word.
pub const RETIRED_WITH_VALUE: &[&str] =
    &["log-output", "log-package-levels", "test.coverprofile", "test.outputdir"];
