//! The network between members.

pub(crate) mod connections;
pub(crate) mod delivery;
pub(crate) mod frames;
pub(crate) mod links;
pub(crate) mod streams;
