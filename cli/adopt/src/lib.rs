//! Decides how a running Docker swarm becomes one of ours: [`plan_adoption`] turns an [`Inventory`]
//! into a [`Plan`].
//!
//! For example, a stack has three replicas of `web` and one `db` with a volume on `node2`. Both
//! form one group. The new `web` starts beside the old one. The new `db` starts on `node2` with the
//! same volume, and only after Docker's `db` has stopped.
//!
//! Invariants:
//! - The plan never guesses where data is. Several candidates are a blocker.
//! - A service that has finished gets a spec that starts no task.
//! - A network, a volume and a standalone container belong to at most one [`Group`].
//! - Services that share a network or a volume move as one group, so networks keep their names and
//!   subnets.
//! - An undo is the same move in the other direction. Each step is idempotent, so either direction
//!   can follow an interruption.
//! - A service with data starts in one swarm only after the other has given up its tasks and no
//!   engine runs their containers, because Docker can drop a scale to 0 that it has accepted.
//! - The engine behind an ssh destination must report the expected node id, because a worker
//!   chooses its own name and address.
//! - A standalone container is reconnected and never recreated, so it keeps its process and its
//!   files.
//! - `finish` removes Docker's task containers before it leaves, because leaving would delete their
//!   anonymous volumes.
//!
//! The crate has no clock, randomness or I/O.
//!
//! # Where to look
//!
//! `transfer/steps.rs` orders the move of one group. `cli/adopt-runner` reads the inventory, runs
//! the steps and keeps the journal of the adoption.

mod inventory;
mod plan;

mod constraints;
mod groups;
mod id_map;
mod objects;
mod planning;
mod service;

pub mod transfer;

pub use id_map::{IdMap, MissingObject};
pub use inventory::{
    Choices, ContainerMount, ContainerNetworks, DockerTask, EngineContainer, EngineInventory,
    EngineVolume, HELPER_LABEL, Inventory,
};
pub use plan::{
    ContainerPlan, Group, Handover, PayloadPlan, Plan, Remarks, ServicePlan, SlotVolume, VolumePlan,
};
pub use planning::plan_adoption;
