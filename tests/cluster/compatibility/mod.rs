//! Conformance with Docker Swarm, and real clients and engines.

pub(crate) mod clients;
pub(crate) mod compose_app;
mod compose_data;
pub(crate) mod compose_life;
pub(crate) mod conformance;
pub(crate) mod docker_cli;
pub(crate) mod docker_py;
pub(crate) mod engine_settings;
mod host_access;
pub(crate) mod newer_engine;
pub(crate) mod swarm_cli;
