//! Decides how a running Docker swarm becomes one of ours: [`plan_adoption`] turns an [`Inventory`] into a [`Plan`].
//!
//! Invariants:
//! - The plan never guesses where data is. Several candidates are a blocker.
//! - A service that has finished gets a spec that starts no task.
//! - A network, a volume and a standalone container belong to at most one [`Group`].
//!
//! The crate has no clock, randomness or I/O.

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
    Choices, ContainerMount, ContainerNetworks, DockerTask, EngineContainer, EngineInventory, EngineVolume, HELPER_LABEL, Inventory,
};
pub use plan::{ContainerPlan, Group, Handover, PayloadPlan, Plan, Remarks, ServicePlan, SlotVolume, VolumePlan};
pub use planning::plan_adoption;
