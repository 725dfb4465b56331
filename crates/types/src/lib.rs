//! Defines the domain objects of Swarm.
//!
//! For example, `docker service create --name web nginx` sends a [`ServiceSpec`]. A manager checks
//! it with the functions of [`validate`], and the API then shows a [`Service`] with one [`Task`].
//!
//! The serde form of every API object **is** the JSON of the Docker Engine API, whose reference
//! also describes the fields. The Raft log, snapshots and sessions use the same form as MessagePack
//! with field names. An API object therefore never has an internal field.
//!
//! Invariants:
//! - Ids, states and enums are parsed once at the edge and are typed from there on.
//! - Durations are integer nanoseconds, as in Docker's JSON.
//! - Maps are ordered, so equal objects have equal bytes.
//! - An API object has no internal fields, because its serde form is the API's JSON.
//! - Each size limit (`limits.rs`) is below the limit of the next step, so a stored change can
//!   always be replicated.
//!
//! The crate has no clock, randomness or I/O, and does not know how the state is stored or planned.
//!
//! # Where to look
//!
//! - `extensions/` parses our own `swarm.*` labels into `Extensions`.
//! - `extensions/claims.rs` alone decides which mounts hold data.
//! - `extensions/bound_ports.rs` keeps a port with an address out of the endpoint spec, so a reader
//!   that ignores the address opens nothing.
//! - `objects/causes/` has the types that a decision reads in place of the text of an error.
//! - `private_values.rs` decides which values may be a password, and hides them in outputs.
//! - `framing.rs` reads and writes frames with a length.
//! - `ReadLimit` bounds what the parser of a library buffers. The programs also share `ApiVersion`,
//!   `Backoff` and `error_chain`.

mod anchor_address;
mod api_version;
mod backoff;
pub mod error_chain;
mod extensions;
pub mod framing;
pub mod hosts;
pub mod ids;
pub mod lookup;
pub mod msgpack;
mod parse_text;
mod period;
mod release;
mod schema;
pub mod text_enum;
pub mod time;

pub mod access;
pub mod backups;
pub mod capabilities;
pub mod deploy;
pub mod limits;
mod objects;
pub mod private_values;
pub mod read_limit;
pub mod registries;
pub mod registry_attempts;
mod responses;
pub mod standalone;
pub mod validate;

pub use anchor_address::may_be_anchor_address;
pub use api_version::{ApiVersion, InvalidVersion};
pub use backoff::Backoff;
pub use causes::{CauseKind, TaskCause};
pub use container::*;
pub use diagnosis::*;
pub use extensions::anonymous_volumes;
pub use extensions::fixed_addresses::{ADDRESS_LABEL, fixed_addresses};
pub use extensions::placement;
pub use extensions::port_handover::PortHandover;
pub use extensions::schedule;
pub use extensions::sidecar;
pub use extensions::volumes;
pub use extensions::{Extensions, MalformedLabel, PIN_LABEL, RELOAD_LABEL, host_access};
pub use extensions::{autoscale, bound_ports, canary, claims, hooks, members, readiness, restart};
pub use ids::*;
pub use mount::*;
pub use network::*;
pub use node::*;
pub use objects::dns_provider::{DnsProvider, DnsProviderProfile, DnsValueForm, DnsVariable};
pub use objects::dns_zone::{DnsVariables, DnsZoneSpec, InvalidDnsZone};
pub use objects::metadata::{Labels, STACK_IMAGE_LABEL, STACK_LABEL, Version, is_default};
pub use objects::proxy::{
    AcmeSpec, CERTIFICATE_LABEL, DefaultEntryPoints, DefinitionOption, EntryPoint, EntryPoints,
    HttpsRedirect, ProxySpec, ROUTE_LABEL, STALE_PROXY_WARNING, is_request_label,
};
pub use objects::tunnel::TunnelEndpoint;
pub use objects::{
    causes, container, mount, network, node, payload, service, swarm, task, task_spec,
};
pub use payload::*;
pub use registries::*;
pub use release::Release;
pub use responses::finding::{Finding, Severity};
pub use responses::routes::DnsZoneStatus;
pub use responses::{alerts, diagnosis, distribution, network_inspection, routes, settings};
pub use service::*;
pub use swarm::*;
pub use task::*;
pub use task_spec::*;
pub use text_enum::InvalidWord;
pub use time::{Nanos, Timestamp};

/// Stands in a response or an error for a value that its reader must not see.
pub const REDACTED: &str = "<redacted>";
