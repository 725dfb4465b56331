//! Moves standalone containers between Docker's networks and ours.
//!
//! A container is disconnected and connected, and never created anew. So it keeps its id, its
//! process, its files and its settings.

mod helpers;
mod record;
mod switch;

pub(super) use helpers::{ensure_placeholder_networks, reserve};
pub(super) use record::{ContainerRecord, Direction, observe};
pub(super) use switch::switch;
