//! The made-up keys and values of `--demo`: a small Kubernetes cluster, and settings of services.

use serde_json::json;

pub const SERVICES: [&str; 6] = ["billing", "catalog", "checkout", "mail", "search", "web"];
pub const NODES: usize = 12;
pub const PODS: usize = 600;

/// Returns the keys that are written once.
pub fn objects() -> Vec<(String, Vec<u8>)> {
    let flag = |(name, value): (&str, &str)| (format!("/flags/{name}"), value.into());
    let flags = [("dark-mode", "on"), ("new-checkout", "25%"), ("maintenance", "off")].map(flag);
    let nodes = (0..NODES).map(|n| node(n, 0));
    let maps = SERVICES.map(|service| {
        let metadata = json!({"name": "settings", "namespace": service});
        let data = json!({"LOG_LEVEL": "info", "DATABASE": format!("postgres://db/{service}")});
        let map =
            json!({"kind": "ConfigMap", "apiVersion": "v1", "metadata": metadata, "data": data});
        (format!("/registry/configmaps/{service}/settings"), map.to_string().into())
    });
    (0..PODS).map(|n| pod(n, 0)).chain(nodes).chain(maps).chain(flags).collect()
}

/// Returns one version of the settings of a service.
pub fn config(service: &str, version: usize) -> String {
    let config = json!({
        "image": format!("registry.example/{service}:1.{}.0", 4 + version),
        "replicas": 2 + version / 2,
        "database": {"host": "db.example", "pool": 10 + 5 * version},
        "timeouts": {"connect": "2s", "request": if version < 3 { "30s" } else { "10s" }},
    });
    format!("{config:#}\n")
}

/// Returns the key and the value of a pod. Its `generation` makes each version differ.
pub fn pod(n: usize, generation: usize) -> (String, Vec<u8>) {
    let service = SERVICES[n % 11 % SERVICES.len()];
    let name = format!("{service}-{:05x}", (n + 1) * 40_503 % 0x10_0000);
    let container = [field(1, service), field(2, format!("registry.example/{service}:1.7.0"))];
    let spec = [field(2, container.concat()), field(10, format!("node-{:02}", n % NODES))];
    let value = object("Pod", (&name, service), generation, &spec.concat());
    (format!("/registry/pods/{service}/{name}"), value)
}

/// Returns the key and the value of a node's heartbeat.
pub fn node(n: usize, generation: usize) -> (String, Vec<u8>) {
    let name = format!("node-{n:02}");
    let value = object("Lease", (&name, "kube-node-lease"), generation, &field(1, &name));
    (format!("/registry/leases/kube-node-lease/{name}"), value)
}

/// Encodes an object in the envelope in which Kubernetes stores protobuf.
fn object(kind: &str, (name, namespace): (&str, &str), generation: usize, spec: &[u8]) -> Vec<u8> {
    let annotation = [field(1, "example.com/generation"), field(2, generation.to_string())];
    let metadata = [field(1, name), field(3, namespace), field(12, annotation.concat())];
    let raw = [field(1, metadata.concat()), field(2, spec)];
    let version = if kind == "Lease" { "coordination.k8s.io/v1" } else { "v1" };
    let kind = [field(1, version), field(2, kind)];
    [b"k8s\0".to_vec(), field(1, kind.concat()), field(2, raw.concat())].concat()
}

/// Encodes a protobuf field of bytes.
fn field(number: u32, bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoded = Vec::new();
    prost::encoding::bytes::encode(number, &bytes.as_ref().to_vec(), &mut encoded);
    encoded
}
