//! Reaches hosts through the system's `ssh`, checks them, and installs Swarm on them.
//!
//! For example, the operator adds `root@node3`, a new Debian host. The crate logs in, reads the
//! host's facts, uploads a package to a temporary directory and tests the ports. Only then does it
//! install Docker and Swarm, and tell the new agent to join.
//!
//! Scripts and API requests travel on standard input, so a command line never contains a token.
//! Each helper process and temporary directory ends when its standard input closes, so a killed
//! client leaves none behind.
//!
//! Invariants:
//! - Only a running installation outlives the client.
//! - Only a `CheckedHost` gets a first installation, and `check_hosts` returns all hosts or all
//!   problems.
//! - A reboot stores the boot id and the earlier availability in the write that drains the node, so
//!   any client can finish it.
//!
//! # Where to look
//!
//! - `host.rs` reaches a host as root, locally or through `ssh`.
//! - `checks.rs` checks the host, and `scripts/` installs Swarm.
//! - `maintenance/` decides the order of upgrades, reboots and removals.

mod addresses;
mod archive;
mod checks;
mod concurrency;
mod destination;
mod engine_settings;
mod error;
mod facts;
mod host;
pub mod maintenance;
mod membership;
mod package;
mod package_folder;
mod probe;
mod requirements;
mod roles;
mod shell;
mod terminal;

pub use addresses::choose_address;
pub use checks::{Candidate, CheckOptions, CheckedHost, check_hosts};
pub use concurrency::for_each_host;
pub use destination::{Destination, SSH_LABEL};
pub use engine_settings::observe_engine_caveats;
pub use error::{HostError, collect_all};
pub use facts::{EngineFacts, HostFacts, PackageFormat, observe, observe_system};
pub use host::Host;
pub use membership::{ensure_node_labels, ensure_ready_with_labels, init_swarm, join_swarm};
pub use package::{Package, StagedPackage};
pub use probe::serve_probe;
pub use roles::count_new_managers;
pub use swarm_client::quote;
