//! Tests real manager processes under kills, damaged state and full disks.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod alerts;
mod bad_disk;
mod big_state;
mod container;
mod demoted;
#[path = "../../../../manager/raftlog/tests/it/common/disk.rs"]
mod disk;
mod full_disk;
mod held_connections;
mod hostile_peers;
mod power_cut;
mod rebuild;
mod restarts;
mod world;
mod wrong_clock;
