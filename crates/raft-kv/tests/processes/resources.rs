//! The limits of a member's memory, connections and space, and each client's share of them.

mod heavy_use;
mod history;
mod limits;
mod quotas;
mod replay;
mod sharing;
mod space;
