//! Members: what the threads of a server do, on machines with disks and clocks.

pub(crate) mod checkpoints;
pub(crate) mod crash;
pub(crate) mod disk;
pub(crate) mod disk_copies;
pub(crate) mod effects;
pub(crate) mod expected_log;
pub(crate) mod machine;
pub(crate) mod nodes;
pub(crate) mod observe;
pub(crate) mod pieces;
pub(crate) mod process;
pub(crate) mod start;
pub(crate) mod stop;
pub(crate) mod turn;
pub(crate) mod values;
pub(crate) mod watching;
