//! Clusters that follow etcd or another Raft-KV, relay their clients to it, and take over from it.
//! Most of them require mutual TLS, and have users.

mod commands;
mod connections;
mod etcd_releases;
mod from_etcd;
mod logins;
mod promotion_checks;
mod proxy;
mod relay;
pub mod site;
pub mod standby;
mod switchover;
mod verdicts;
