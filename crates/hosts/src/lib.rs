//! Reaches hosts through the system's `ssh`, checks them, and installs Swarm on them.
//!
//! Scripts and API requests travel on standard input, so a command line never contains a token. Each helper process and temporary
//! directory ends when its standard input closes, so a killed client leaves none behind.

mod concurrency;
mod destination;
mod error;
mod host;
mod shell;

pub use concurrency::for_each_host;
pub use destination::{Destination, SSH_LABEL};
pub use error::{HostError, collect_all};
pub use host::Host;
pub use swarm_client::quote;
