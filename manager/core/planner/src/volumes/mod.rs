//! Owns the rule that local data has one home and one writer.
//!
//! For example, `db.1` has written the sticky volume `data` on node n1, and n1 goes down. The next
//! task of that slot waits for n1, because it would start with an empty volume on any other node.
//!
//! `mounts` resolves the claims of a task to names, and `users` finds the services that claim a
//! name. `records` notes on which node each slot has its data, `binding` derives where its next
//! task may run, and `writers` and `stack_files` when it may start. `conditions` exchanges the
//! records with the nodes. `commands` holds the operator's changes. `volume_moves` starts and ends
//! a move, and `orchestrator/causes/volume_move.rs` replaces its tasks. `missing_data` holds a task
//! until its data is back from a backup. `obstacle` lists why a task waits.
//!
//! Invariants:
//! - A task and the record of its data are placed in one batch. If it leaves data behind, that
//!   batch says so.
//! - A sticky slot never chooses one of several copies while another would stay unused.
//! - Between the stop on the source and the switch, no task may start on either node.

pub(crate) mod binding;
pub(crate) mod commands;
pub(crate) mod conditions;
pub(crate) mod missing_data;
pub(crate) mod mounts;
pub(crate) mod obstacle;
pub(crate) mod queries;
pub(crate) mod records;
pub(crate) mod stack_files;
pub(crate) mod upkeep;
mod users;
pub(crate) mod warnings;
pub(crate) mod writers;
