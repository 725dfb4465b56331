//! Validates specs before they are stored. A check that depends on other objects takes them as
//! arguments.
//!
//! The messages are Docker's, and Docker has two kinds. It reports a [`MalformedSpec`] while it
//! decodes a request. It reports an [`InvalidSpec`] from the cluster, with an RPC prefix.

mod container;
mod endpoint;
mod engine_network;
mod error;
mod go_text;
mod images;
mod name;
mod network;
mod payload;
mod policy;
mod resources;
mod swarm;

pub use crate::objects::swarm::is_api_host;
pub use container::{check_container, check_container_form};
pub use endpoint::{PortHolder, check_endpoint, check_ports_free};
pub use engine_network::check_engine_networks;
pub use error::{InvalidSpec, MalformedSpec, PortInUse};
pub use images::{ImageReference, InvalidImageReference};
pub use name::{NAME_CHARS_MAX, check_service_name};
pub use network::{
    CheckedNetwork, InvalidNetwork, PREDEFINED_NETWORKS, check_network, default_gateway, overlap,
};
pub use payload::{
    InvalidPayload, InvalidReference, PAYLOAD_NAME_CHARS_MAX, check_payload, check_references,
};
pub use policy::{check_mode, check_mode_form, check_restart, check_update};
pub use resources::{CPU_NANOS_MIN, MEMORY_BYTES_MIN, check_resources, check_resources_form};
pub use swarm::{InvalidSwarmSpec, check_api, check_proxy, check_swarm, complete_swarm};
