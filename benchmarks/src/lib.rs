//! Compares this project with Docker Swarm, Nomad and etcd on one machine, and loads the control
//! plane with simulated nodes.
//!
//! For example, `suite/services/create.rs` creates a service on three hosts, and measures the time
//! until all its tasks run. It reports the median beside those of Docker Swarm and Nomad.
//!
//! `make bench` measures all systems in turn within one run, so that other load on the machine
//! affects them equally. Nothing here is part of the product.

pub mod api;
mod baseline;
pub mod benchmark;
pub mod docker_swarm;
pub mod etcd;
pub mod hollow;
pub mod load;
pub mod managers;
mod nomad;
mod queries;
pub mod report;
pub mod suite;
pub mod usage;
