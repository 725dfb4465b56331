//! Allocates subnets, VNIs, task addresses, VIPs and ingress ports.
//!
//! The state indexes the holder of every address and ingress port, and rejects a batch that adds a
//! second holder.

pub(crate) mod addresses;
pub mod awaited_ports;
pub(crate) mod endpoints;
pub(crate) mod lost_holders;
pub mod moved_entry_points;
pub(crate) mod networks;
pub(crate) mod reservations;
pub(crate) mod slot_addresses;

pub use addresses::FreeAddresses;
pub use endpoints::leave_taken_ports;
pub use networks::{CreateNetworkError, NetworkInUse, new_network, remove_network};
