//! Three managers as processes of their own, killed, damaged and short of room, as their clients see them.

#![allow(clippy::unwrap_used, reason = "a test stops at the first surprise")]

mod bad_disk;
mod big_state;
mod container;
mod demoted;
#[path = "../../../../crates/raftlog/tests/it/common/disk.rs"]
mod disk;
mod full_disk;
mod held_connections;
mod hostile_peers;
mod power_cut;
mod rebuild;
mod restarts;
mod world;
mod wrong_clock;
