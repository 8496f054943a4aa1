//! Connections: ports, sockets, and the budget of a client's connection.

pub mod accept;
pub mod account;
pub mod budget;
pub mod charge;
pub mod listeners;
pub mod request_budget;
pub mod resolver;
pub mod security;
pub mod shares;
pub mod socket;
pub mod stall;
