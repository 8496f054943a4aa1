//! Members that are killed or fall behind, corrupt and lost files, and slow disks and links.

mod checkpoints;
mod kills;
mod lost_disk;
mod pieces;
mod repair;
mod slow_link;
mod stall;
