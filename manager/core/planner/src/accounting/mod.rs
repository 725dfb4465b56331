//! Records which addresses, ports and resources of nodes are taken. The stages of a pass read and
//! update these records.

pub(crate) mod affinities;
pub(crate) mod allocations;
pub(crate) mod devices;
pub(crate) mod loads;
pub(crate) mod quarantine;
pub(crate) mod resources;

pub use affinities::{resolve_partners, resolve_rivals, unresolved_affinities};
pub use devices::{device_statuses, has_devices_for};
