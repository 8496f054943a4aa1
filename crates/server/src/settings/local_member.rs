//! Flags of members that form a cluster on one machine: the playground, benchmarks and tests start such ones.

use std::path::Path;

/// A member of a cluster on one machine.
#[derive(Clone, Debug)]
pub struct LocalMember {
    /// The name.
    pub name: String,
    /// The address that both ports are on.
    pub host: String,
    /// The port for clients.
    pub client_port: u16,
    /// The port for the other members.
    pub peer_port: u16,
}

impl LocalMember {
    /// Returns the flags that start this member with data in this directory, in a new cluster of `all`. etcd takes
    /// the same.
    pub fn flags(&self, data_dir: &Path, all: &[LocalMember]) -> Vec<String> {
        let cluster: Vec<String> =
            all.iter().map(|member| format!("{}={}", member.name, member.peer_url())).collect();
        self.flags_with(data_dir, format!("--initial-cluster={}", cluster.join(",")))
    }

    /// Returns the flags with which this member joins the cluster at these endpoints.
    pub fn join_flags(&self, data_dir: &Path, endpoints: &[String]) -> Vec<String> {
        self.flags_with(data_dir, format!("--join={}", endpoints.join(",")))
    }

    fn flags_with(&self, data_dir: &Path, cluster: String) -> Vec<String> {
        let client = format!("http://{}:{}", self.host, self.client_port);
        vec![
            format!("--name={}", self.name),
            format!("--data-dir={}", data_dir.display()),
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={}", self.peer_url()),
            format!("--initial-advertise-peer-urls={}", self.peer_url()),
            cluster,
        ]
    }

    /// Returns the URL at which other members reach it.
    pub fn peer_url(&self) -> String {
        format!("http://{}:{}", self.host, self.peer_port)
    }
}
