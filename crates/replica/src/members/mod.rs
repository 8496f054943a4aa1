//! Changes of the cluster's members, as far as they are not replicated. The list of members itself
//! is in `state/cluster/members.rs`.

pub(crate) mod changes;
mod readiness;
pub(crate) mod upgrade;
