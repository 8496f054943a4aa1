//! The systems that are compared.

/// The two systems whose ratio is reported.
pub const BOTH: [System; 2] = [System::RaftKv, System::Etcd];

/// The program that a cluster's members run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum System {
    RaftKv,
    Etcd,
    /// Servers that do nothing: see [`server::null_server`].
    Empty,
}

impl System {
    pub fn name(self) -> &'static str {
        match self {
            System::RaftKv => "raft-kv",
            System::Etcd => "etcd",
            System::Empty => "empty",
        }
    }
}
