//! The identity of this node: its addresses, its certificate and its membership record.
//!
//! Invariants:
//! - A joining node sends its token only after the manager's root certificate has matched the
//!   digest in the token.
//! - A host is a member only if it has both a record and a complete certificate. A crash leaves a
//!   complete membership or none.

pub mod address;
pub mod bootstrap;
pub mod host_name;
pub mod interfaces;
pub mod manager_dir;
pub mod manager_requests;
pub mod record;
pub mod relocation;
pub mod renewal;
pub mod request;

use swarm_types::Role;

/// Converts the role of a certificate to the role type of the API.
#[must_use]
pub fn role_of(role: swarm_pki::Role) -> Role {
    match role {
        swarm_pki::Role::Worker => Role::Worker,
        swarm_pki::Role::Manager => Role::Manager,
    }
}
