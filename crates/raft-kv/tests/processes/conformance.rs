//! The same requests, commands and flags at Raft-KV and at a real etcd.

mod auth;
mod etcdctl;
mod flags;
mod gateway;
mod locks;
mod members;
mod protobuf_output;
mod requests;
