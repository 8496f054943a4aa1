//! A running replica: its threads, its peers, and the state that it shares with the API.

pub mod access;
pub mod backup;
pub mod crowding;
pub mod declared;
pub mod exit;
pub mod following;
pub mod health;
pub mod lease_ids;
pub mod lifecycle;
pub mod membership;
pub mod peers;
pub mod resources;
pub mod setup;
pub mod shared;
pub mod space;
pub mod threads;
