//! The cluster's certificate authority.
//!
//! The root key is part of the replicated state, so any manager can sign (`signing.rs`). Only the
//! leader admits a node, because that stores a node object (`admit.rs`). The state records the key
//! of each renewal (`certificate_records.rs`), which alone can renew an expired certificate
//! (`expired.rs`).

mod admit;
mod certificate_records;
mod expired;
pub mod rotation;
mod routes;
mod signing;

pub use admit::{AdmitError, admit, first_node};
pub use certificate_records::record;
pub use expired::renew_expired;
pub use routes::{issue, renew, root};
pub(crate) use signing::issue_with_root_key_first;
pub use signing::{Authority, issue_certificate, pki_role, sign, validity};
