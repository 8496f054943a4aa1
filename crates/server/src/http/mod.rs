//! Plain HTTP: the health, version and status pages, and HTTP/1 connections.

pub mod http1;
pub mod pages;
pub mod repairing;
