//! Holds the replicated state of a cluster and applies log entries to it.
//!
//! For example, two writers read the service `web` at version 40, and each proposes a change. The
//! first batch applies at log index 41, which becomes the version of `web`. The second one still
//! names version 40, so it fails on every manager with "update out of sequence".
//!
//! Invariants:
//! - A [`State`] is a value whose clone costs one reference count per table. Readers, the planner
//!   and the snapshot writer each hold a clone and never lock.
//! - A log entry is a list of [`Batch`]es. A batch applies completely, or fails with a [`Conflict`]
//!   and changes nothing.
//! - Applying decides nothing. It checks versions, guards, uniqueness and task state transitions,
//!   and then stores. Every manager therefore derives the same state from the same log.
//! - The [`swarm_types::Version`] of an object is the log index of its last change.
//! - A template is stored once. Tasks refer to it by [`swarm_types::SpecId`].
//! - Snapshots, backups and equality cover every table, because `write_to` names each field of
//!   `State` and equality is derived.
//! - Applying moves a replaced revision of a service into its history (`service_history.rs`), so
//!   the log carries no copy of it.
//! - A full audit log drops the records of its largest author (`audit_log.rs`), so no user can
//!   erase those of another.
//! - An address or an ingress port has one holder (`claims.rs`). The manager rejects a second
//!   service on a published port.
//! - Task states only advance, so a late report cannot revive a task.
//!
//! The crate has no clock, randomness or I/O.
//!
//! # Whether a task runs
//!
//! The stored state of a task does not tell, so readers ask its methods.
//!
//! - A restarting task does not run, although its stored state stays (`Task::is_running`). A crash
//!   that is healed in place counts like a failed task (`swarm_specs::predicates::last_end`).
//! - A task that does not listen yet, or an unhealthy one that is kept, has a container, but is not
//!   available. So backups cover it, and updates wait for it (`objects/task_health.rs`).
//! - A task of a restored state counts once its node has reported it, but keeps its connections.
//!   Readers that show, count or await tasks ask `Task::observed_state`.
//! - The task of a node that is down is *absent* until a successor has another node. It counts as
//!   stopped, but its stored desired state stays, so it can return. `is_desired` and
//!   `is_stop_final` tell the two apart.
//!
//! # Where to look
//!
//! - `objects/` has the stored objects, and `apply.rs` applies a batch.
//! - `objects/task_marks.rs` names each question about the private marks of a task, and each
//!   change.
//! - `objects/task_crashes.rs` says what a restart in place means to the readers of a task.
//! - `objects/task_health.rs` decides whether a task is available.
//! - `primary.rs` alone decides which task is the primary of a service.
//! - `rows.rs` keeps tasks, secrets and configs in the order of their creation, and `row_index.rs`
//!   finds them by a hash.
//! - `task_table.rs` counts the tasks per service and state.
//! - `snapshot.rs` loads a state in two threads. This exception to purity affects no result.
//! - `upgrade/` converts what earlier releases have stored.

mod access;
mod alerts;
pub mod apply;
mod audit_log;
mod backups;
mod certificate;
pub mod change;
mod claims;
mod collections;
pub mod objects;
mod payloads;
mod primary;
mod relocation;
mod requirement;
mod row_index;
mod rows;
mod schedule;
mod service_history;
pub mod snapshot;
mod sso;
mod stacks;
pub mod tables;
mod task_table;
pub mod upgrade;
pub mod view;
mod volumes;

pub use access::{AccessTables, BrowserSession, RegistryLogin, SessionIssuer, SessionStage, User};
pub use alerts::{AlertChannel, AlertLog, AlertSettings, AlertTables, Notice, OpenAlert};
pub use apply::{ApplyOutcome, Event};
pub use audit_log::AuditLog;
pub use backups::*;
pub use certificate::*;
pub use change::{Batch, Change, Conflict, Entry, Guard, Key, Object, Table};
pub use collections::id_map::{IdHasher, IdMap};
pub use objects::*;
pub use payloads::{CurrentVersion, PayloadVersion, VersionContent};
pub use primary::{
    find_claimants, find_primary, find_unconfirmed_primary, has_primary, has_probed_primary,
    is_primary, plan_stale_claims,
};
pub use relocation::RebalanceMove;
pub use requirement::{Feature, NewerState, Requirement};
pub use schedule::{RunLimits, ScheduleState};
pub use service_history::{ServiceHistory, ServiceRevision};
pub use sso::{SpentToken, SsoProvider};
pub use stacks::*;
pub use tables::State;
pub use task_table::TaskClass;
pub use volumes::{
    AnonymousMount, CopyRecovery, CopyReplacement, CopyState, Departure, MemberRestore,
    ReplacingData, RestoreKind, RestorePart, RestoredSnapshot, Volume, VolumeCopy, VolumeMove,
    VolumeRestore, VolumeTables,
};
