//! Moves one group between the two swarms, with the steps of [`swarm_adopt::transfer`].
//!
//! An exclusive service starts in one swarm only when it is parked in the other and no engine runs
//! a container of it.

mod health;
mod logs;
mod mover;
mod orchestrator;
mod placement;
mod ports;
mod prepare;
mod signals;
mod verify;

pub(super) use mover::Mover;
pub(super) use orchestrator::{Orchestrator, StoredObject};
pub(super) use placement::{pause_docker, recover};
pub(super) use prepare::prepare_group;
pub(super) use signals::{SignalGuard, announce};
