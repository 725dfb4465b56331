//! Defines the responses that are not stored objects.

pub mod alerts;
pub mod diagnosis;
pub mod distribution;
pub(crate) mod finding;
pub mod network_inspection;
pub mod routes;
pub mod settings;
