//! The cluster's certificate authority.
//!
//! The root key is part of the replicated state, so any manager can sign (`signing.rs`). Only the leader admits a node, because that stores
//! a node object (`admit.rs`). A renewal writes only if its certificate outlasts all earlier ones (`certificate_expiry.rs`). The state also
//! decides what a certificate permits (`authorization.rs`).

mod admit;
mod authorization;
mod certificate_expiry;
pub mod external;
pub mod rotation;
mod routes;
mod signing;

pub use admit::{AdmitError, admit, first_node};
pub(crate) use authorization::{is_recorded_manager, role_in_state};
pub use certificate_expiry::record_expiry;
pub use external::ExternalCaClient;
pub use routes::{issue, renew, root};
pub use signing::{Authority, issue_certificate, pki_role, sign, validity};
