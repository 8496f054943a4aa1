//! Generates the parts of a pod that all replicas of a workload share.

use std::sync::LazyLock;

use splitmix64::SplitMix64;

use super::{Message, digest, field, pair, suffix, uid};

pub const CONDITIONS: [&str; 5] =
    ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"];
/// Number of different sidecars in the cluster. Each workload has two.
const SIDECARS: u64 = 4;
const WORDS: &str = "account address agent alert api archive audit auth backend batch billing \
    broker bucket buffer cache cart catalog cert channel checkout client cluster config consumer \
    database delivery domain driver email enabled endpoint event export feature feed filter fraud \
    gateway graph health host identity image index ingest interval inventory invoice kafka level \
    limit log media metrics mode network order partner path payment policy pool port postgres \
    pricing profile proxy query queue ranking redis region report retry review router sample \
    schema search secret server session shard shipping size storage stream sync tenant thread \
    timeout token topic trace upload user worker";

pub struct Workload {
    pub namespace: String,
    pub replica_set: String,
    /// Labels, annotations and the owner.
    pub metadata: Message,
    /// The spec without containers and node.
    pub spec: Message,
    pub containers: [Container; 3],
    /// The controller's managed fields.
    pub spec_fields: String,
    /// The kubelet's managed fields, before and after the pod's address.
    pub status_fields: Vec<String>,
}

pub struct Container {
    pub name: String,
    pub spec: Message,
    pub status: Message,
    volumes: Vec<String>,
    managed_fields: String,
}

impl Workload {
    pub fn new(number: u64) -> Workload {
        let random = &mut SplitMix64::new(SIDECARS + number);
        let sidecar = |n: u64| Container::new(&mut SplitMix64::new(n % SIDECARS), 12);
        let variables = 8 + random.below(8) * random.below(9);
        let containers = [Container::new(random, variables), sidecar(number), sidecar(number + 1)];
        let (name, hash, owner) = (&containers[0].name, suffix(random, 10), uid(random));
        let replica_set = format!("{name}-{hash}");
        let metadata = field(
            13,
            field(1, "ReplicaSet").field(3, &replica_set).field(4, &owner).field(5, "apps/v1"),
        )
        .field(11, pair("app.kubernetes.io/name", name))
        .field(11, pair("app.kubernetes.io/part-of", words(random, 1)))
        .field(11, pair("pod-template-hash", hash))
        .field(12, pair("prometheus.io/scrape", "true"))
        .field(12, pair("checksum/config", digest(random)));
        let mut spec = default_spec(name);
        let mut volumes = Vec::new();
        for volume in containers.iter().flat_map(|it| &it.volumes) {
            spec = spec.field(1, pair(volume, field(6, field(1, volume).number(3, 0o644))));
            volumes.push(item(
                "name",
                volume,
                &object("secret", &leaves("defaultMode secretName")),
            ));
        }
        let metadata_fields = [
            object("annotations", &leaves("checksum/config prometheus.io/scrape")),
            object(
                "labels",
                &leaves("app.kubernetes.io/name app.kubernetes.io/part-of pod-template-hash"),
            ),
            object(
                "ownerReferences",
                &item("uid", &owner, &leaves("blockOwnerDeletion controller")),
            ),
        ];
        let spec_fields = [
            object("containers", &containers.each_ref().map(|it| &*it.managed_fields).join(",")),
            leaves("dnsPolicy enableServiceLinks restartPolicy schedulerName securityContext"),
            leaves("serviceAccount serviceAccountName terminationGracePeriodSeconds"),
            object("volumes", &volumes.join(",")),
        ];
        let spec_fields = format!(
            "{{{},{}}}",
            object("metadata", &metadata_fields.join(",")),
            object("spec", &spec_fields.join(","))
        );
        let (namespace, status_fields) = (words(random, 1), status_fields());
        Workload { namespace, replica_set, metadata, spec, containers, spec_fields, status_fields }
    }
}

impl Container {
    fn new(random: &mut SplitMix64, variables: u64) -> Container {
        let name = words(random, 2);
        let repository = format!("registry.example.com/{}/{name}", words(random, 1));
        let image = format!("{repository}:v1.{}.{}", random.below(40), random.below(10));
        let mut spec = pair(&name, &image);
        let mut status =
            field(6, image).field(7, format!("{repository}@sha256:{}", digest(random)));
        for _ in 0..random.below(8) {
            spec = spec.field(4, format!("--{}={}", words(random, 3), setting(random)));
        }
        let (mut env, mut mounts) = (Vec::new(), Vec::new());
        for _ in 0..variables {
            let variable = words(random, 3).to_uppercase().replace('-', "_");
            spec = spec.field(7, pair(&variable, setting(random)));
            env.push(item("name", &variable, &leaves("value")));
        }
        let volumes: Vec<_> = (0..=random.below(3)).map(|_| words(random, 2)).collect();
        for volume in &volumes {
            let path = format!("/etc/{volume}");
            spec = spec.field(9, field(1, volume).number(2, 1).field(3, &path));
            status = status.field(12, pair(volume, &path));
            mounts.push(item("mountPath", &path, &leaves("name readOnly")));
        }
        let cpu = pair("cpu", field(1, format!("{}m", 50 << random.below(5))));
        let memory = pair("memory", field(1, format!("{}Mi", 96 << random.below(6))));
        let resources = field(1, &memory).field(2, cpu).field(2, &memory);
        let port = Message::default().number(2, 8000 + random.below(2000));
        let probe =
            field(1, field(2, pair("/healthz", port).field(4, "HTTP"))).number(2, random.below(60));
        spec = spec
            .field(8, &resources)
            .field(10, &probe)
            .field(11, &probe)
            .field(13, "/dev/termination-log")
            .field(14, "IfNotPresent")
            .field(20, "File");
        let probe_fields =
            leaves("failureThreshold httpGet initialDelaySeconds periodSeconds timeoutSeconds");
        let fields = [
            object("env", &env.join(",")),
            leaves("args image imagePullPolicy terminationMessagePath terminationMessagePolicy"),
            object("livenessProbe", &probe_fields),
            object("readinessProbe", &probe_fields),
            object("resources", &object("requests", &leaves("cpu memory"))),
            object("volumeMounts", &mounts.join(",")),
        ];
        let managed_fields = item("name", &name, &fields.join(","));
        Container { name, spec, status: status.field(11, resources), volumes, managed_fields }
    }
}

/// Returns the fields of a spec that the API server fills in.
fn default_spec(service_account: &str) -> Message {
    let mut spec = field(3, "Always")
        .number(4, 30)
        .field(6, "ClusterFirst")
        .field(8, service_account)
        .field(9, service_account)
        .field(19, "default-scheduler")
        .number(25, 0)
        .number(30, 1)
        .field(31, "PreemptLowerPriority");
    for taint in ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"] {
        spec = spec.field(22, pair(taint, "Exists").field(4, "NoExecute").number(5, 300));
    }
    spec
}

fn status_fields() -> Vec<String> {
    let condition = |name| item("type", name, &leaves("lastProbeTime lastTransitionTime status"));
    let fields = [
        object("conditions", &CONDITIONS.map(condition).join(",")),
        leaves("containerStatuses hostIP hostIPs phase podIP startTime"),
        object("podIPs", r#""k:{\"ip\":\"$\"}":{".":{},"f:ip":{}}"#),
    ];
    format!("{{{}}}", object("status", &fields.join(","))).split('$').map(str::to_owned).collect()
}

fn words(random: &mut SplitMix64, count: usize) -> String {
    static ALL: LazyLock<Vec<&str>> = LazyLock::new(|| WORDS.split(' ').collect());
    (0..count).map(|_| *random.pick(&ALL)).collect::<Vec<_>>().join("-")
}

/// Returns the value of a flag or of an environment variable.
fn setting(random: &mut SplitMix64) -> String {
    match random.below(8) {
        0 => uid(random),
        1 | 2 => format!("http://{}.svc.cluster.local:8080", words(random, 2)),
        3 | 4 => random.below(10_000).to_string(),
        5 => "true".to_owned(),
        _ => words(random, 2),
    }
}

/// Returns the managed fields with these names, which are separated by spaces.
fn leaves(names: &str) -> String {
    names.split(' ').map(|name| format!(r#""f:{name}":{{}}"#)).collect::<Vec<_>>().join(",")
}

/// Returns a managed field that contains others.
fn object(name: &str, fields: &str) -> String {
    format!(r#""f:{name}":{{".":{{}},{fields}}}"#)
}

/// Returns the managed fields of the list item whose field `key` has this value.
fn item(key: &str, value: &str, fields: &str) -> String {
    format!(r#""k:{{\"{key}\":\"{value}\"}}":{{".":{{}},"f:{key}":{{}},{fields}}}"#)
}
