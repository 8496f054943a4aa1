//! Sends the same scripted and random JSON requests to a member of ours and to a real etcd 3.7.
//! `RAFT_KV_CONFORMANCE_REQUESTS` and `RAFT_KV_SEED` apply as in `requests`.

use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, SerializeOptions};
use serde_json::{Deserializer, Value, json};
use tonic::{Code, Status};

use crate::support::cluster::{Cluster, Kind};
use crate::support::comparison::{CallResult, difference};
use crate::support::http1::Http;
use crate::support::program::{Program, Step};
use crate::support::{block_on, count_from_env, repeat, seed};

/// A method, a path and a body on each line. They run in order, and reach every route.
const SCRIPT: &str = include_str!("gateway.txt");

/// Fields whose values differ between any two servers. Their types are compared.
const OWN_VALUES: [&str; 12] = [
    "cluster_id",
    "member_id",
    "raft_term",
    "members",
    "member",
    "memberID",
    "token",
    "authRevision",
    "leader",
    "hash",
    "TTL",
    "blob",
];

async fn both() -> [(Http, Cluster); 2] {
    let start = async |kind| Cluster::start(kind, 1, &["--bcrypt-cost=4"]).await;
    // Connects last, because building etcd can take longer than a silent connection stays open.
    let clusters = [start(Kind::under_test()).await, start(Kind::Etcd).await];
    clusters.map(|cluster| (Http::new(&cluster.members[0].endpoint()), cluster))
}

fn mask(value: &mut Value) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(mask),
        Value::Object(fields) => {
            for (name, value) in fields {
                if OWN_VALUES.contains(&name.as_str()) {
                    *value = json!(format!("{:?}", std::mem::discriminant(value)));
                }
                mask(value);
            }
        }
        _ => {}
    }
}

/// Returns the status and the objects of the response to a line of the script. A line that starts
/// with `~` ignores texts of errors, and one that starts with a number reads so many lines only.
fn run(http: &mut Http, endpoint: &str, line: &str) -> (u16, Vec<Value>) {
    let (mark, line) = line.split_at(line.find(char::is_alphabetic).unwrap());
    let mut words = line.splitn(3, ' ');
    let request = format!("{} {}", words.next().unwrap(), words.next().unwrap());
    http.send(&request, words.next().unwrap_or(""));
    let status = http.status();
    let mut objects: Vec<Value> = match mark.trim().parse() {
        Ok(count) => (0..count).map(|_: u8| http.line()).collect(),
        Err(_) => Deserializer::from_str(&http.body()).into_iter().map(Result::unwrap).collect(),
    };
    let headers = std::mem::take(&mut http.headers);
    *http = Http::new(endpoint);
    http.headers = headers;
    for object in &mut objects {
        if let Some(token) = object["token"].as_str() {
            http.headers += &format!("Authorization: {token}\r\n");
        }
        drop_fields_of_3_4(object);
        if mark.starts_with('~') {
            *object = object["code"].take();
        }
        mask(object);
    }
    (status, objects)
}

fn drop_fields_of_3_4(object: &mut Value) {
    let has_code = object.get("code").is_some();
    match object.get_mut("error") {
        Some(Value::Object(error)) => error.retain(|name, _| name == "code" || name == "message"),
        Some(_) if has_code => drop(object.as_object_mut().unwrap().remove("error")),
        _ => {}
    }
}

#[test]
#[ignore = "needs Go, to build etcd"]
fn scripted_requests_get_etcds_responses() {
    block_on(async {
        let (mut sides, mut differences) = (both().await, Vec::new());
        for line in SCRIPT.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let [ours, etcd] = (sides.each_mut())
                .map(|(http, cluster)| run(http, &cluster.members[0].endpoint(), line));
            if ours != etcd {
                differences.push(format!(
                    "{line}\n  ours: {}\n  etcd: {}",
                    json!(ours),
                    json!(etcd)
                ));
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    });
}

fn path(step: &Step) -> Option<&'static str> {
    Some(match step {
        Step::Range(_) => "/v3/kv/range",
        Step::Put(_) => "/v3/kv/put",
        Step::Delete(_) => "/v3/kv/deleterange",
        Step::Txn(_) => "/v3/kv/txn",
        Step::Compact(_) => "/v3/kv/compaction",
        Step::Grant(_) => "/v3/lease/grant",
        Step::Revoke(_) => "/v3/lease/revoke",
        Step::KeepAlive(_) => "/v3/lease/keepalive",
        Step::TimeToLive(_) => "/v3/lease/timetolive",
        Step::Leases(_) => "/v3/lease/leases",
        Step::Raw { .. } => return None,
    })
}

fn to_json(message: &DynamicMessage, options: &SerializeOptions) -> Value {
    message.serialize_with_options(serde_json::value::Serializer, options).unwrap()
}

/// Converts a response to protobuf, after checking that nothing is lost: its JSON must be canonical.
fn to_protobuf(rpc: &MethodDescriptor, (status, json): (u16, Value)) -> CallResult {
    let inner = json.get(if status == 200 { "result" } else { "error" });
    let json = inner.filter(|it| it.is_object()).unwrap_or(&json);
    if status != 200 {
        let code = Code::from(json["code"].as_i64().unwrap() as i32);
        return Err(Status::new(code, format!("{status}: {}", json["message"])));
    }
    let message = DynamicMessage::deserialize(rpc.output(), json).unwrap();
    assert_eq!(json, &to_json(&message, &SerializeOptions::new().use_proto_field_name(true)));
    Ok(message.encode_to_vec().into())
}

#[test]
#[ignore = "needs Go, to build etcd"]
fn random_requests_get_etcds_responses() {
    block_on(async {
        let (seed, mut sides) = (seed("conformance::gateway"), both().await);
        let pool = DescriptorPool::decode(
            &include_bytes!("../../../../../support/proto-json/src/descriptors.bin")[..],
        );
        let services = pool.unwrap().services().collect::<Vec<_>>();
        let rpcs: Vec<_> = services.iter().flat_map(|service| service.methods()).collect();
        let requests = count_from_env("RAFT_KV_CONFORMANCE_REQUESTS", 3000) / 4;
        let (mut program, mut successes) = (Program::new(seed), 0);
        for at in 0..requests {
            let step = program.step();
            let Some(path) = path(&step) else { continue };
            let rpc =
                rpcs.iter().find(|rpc| step.path().ends_with(&format!("/{}", rpc.name()))).unwrap();
            let options = SerializeOptions::new()
                .use_proto_field_name(program.random().one_in(2))
                .use_enum_numbers(program.random().one_in(2))
                .stringify_64_bit_integers(program.random().one_in(2))
                .skip_default_fields(program.random().one_in(2));
            let json =
                to_json(&DynamicMessage::decode(rpc.input(), step.message()).unwrap(), &options);
            let json = json.to_string();
            // The depth of JSON limits nested transactions sooner than that of protobuf does.
            if json.matches("equest_txn").count() + json.matches("equestTxn").count() > 40 {
                continue;
            }
            let [ours, etcd] =
                sides.each_mut().map(|(http, _)| to_protobuf(rpc, http.post(path, &json)));
            if let Some(difference) = difference(&step, &ours, &etcd) {
                let repeat = repeat("conformance::gateway", seed);
                panic!("step {at}: {path} {json:.2000}\n{difference}\nrepeat: {repeat}");
            }
            successes += u64::from(etcd.is_ok());
            crate::support::sides::note(&mut program, &step, &etcd);
        }
        assert!((requests / 3..requests).contains(&successes), "the program is one-sided");
    });
}
