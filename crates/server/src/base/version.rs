//! The versions that a member reports.

/// The version of etcd whose API this is. Clients parse it, and decide by it which methods they use.
pub const API_VERSION: &str = "3.7.3";
/// The version of the cluster and of its storage, whose patch number is always 0 in etcd.
pub const CLUSTER_VERSION: &str = "3.7.0";
