//! The state and the health of this member and of the cluster.

pub mod cluster_health;
pub mod cluster_status;
mod history_fit;
pub mod local_status;
pub mod member_status;
pub mod overview;
pub mod stop_reservation;
