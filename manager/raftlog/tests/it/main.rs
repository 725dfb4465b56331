//! Tests of the log and the snapshots from outside, on real files.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod common;
mod damage;
mod failed_sync;
mod full_disk;
mod kill;
mod log;
mod power_cut;
mod snapshots;
mod suite;

/// The entry point of the workload process that other tests start. Does nothing in a normal run.
#[test]
fn child() {
    common::workload::run_if_child();
}
