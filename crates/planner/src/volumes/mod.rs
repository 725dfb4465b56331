//! Keeps tasks with the data in their local volumes.
//!
//! `records` notes on which node each slot has its volumes, and `binding` derives where its next task may run. `commands` holds the
//! operator's changes. `volume_moves` starts and ends a move, and `orchestrator/causes/volume_move.rs` replaces its tasks.
//!
//! Invariants:
//! - A task and the record of its volumes are placed in one batch.
//! - A bound slot never chooses one of several copies while another would stay unused.
//! - Between the stop on the source and the switch, no task may start on either node.

pub(crate) mod binding;
pub(crate) mod commands;
pub(crate) mod mounts;
pub(crate) mod queries;
pub(crate) mod records;
pub(crate) mod upkeep;
