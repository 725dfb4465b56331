//! The swarm's public key infrastructure: the root CA, node certificates and keys, join tokens, the
//! TLS configurations of the cluster port, and the authorization of its peers.
//!
//! For example, a host joins with the token `SWMTKN-1-<digest>-<secret>`. It fetches the root
//! bundle, compares it with the digest, and only then sends the secret and a signing request. It
//! gets a certificate with `OU=swarm-worker`, so [`permits`] refuses it the routes of managers.
//!
//! Invariants:
//! - The certificate identifies a node: CN is its id, OU its role, O its cluster. No other claim of
//!   a peer is trusted. The CA uses only the public key of a signing request.
//! - A certificate and its key are accepted, stored and served only as a matching pair, even after
//!   a crash during a save ([`CertStore`]).
//! - Certificates are verified during the handshake, by each side's own clock, and only their
//!   expiry counts. TLS sessions are never resumed.
//! - Keys and token secrets are zeroized on drop and hidden from `Debug`.
//! - Verification ignores `notBefore`. The CA never postdates a certificate, so a start in the
//!   future only shows a wrong clock.
//!
//! The crate has no network, runtime or clock: time is an argument. Randomness comes from the
//! operating system through aws-lc-rs.

pub mod tmpfs;

mod base36;
mod crypto;

mod roots;
mod token;
mod unlock_key;

mod clock;
mod identity;
mod key;
mod verifier;
mod x509;

mod ca;
mod credentials;
mod server_certificate;
mod store;

mod authorization;
mod tls;
mod user_ca;

pub use authorization::{Peer, Permission, PermissionDenied, RoleInState, permits};
pub use ca::cross_signing::{CrossSignError, check_successor};
pub use ca::external::{IssuedCertError, check_issued};
pub use ca::{
    CaError, NODE_VALIDITY_DEFAULT, NODE_VALIDITY_MIN, ROOT_VALIDITY, RootCa, SignError,
    csr_key_digest, node_validity,
};
pub use clock::ClockFault;
pub use credentials::{Credentials, CredentialsError};
pub use crypto::{RandomError, random_bytes};
pub use identity::{
    IdentityError, NODE_BACKDATE, NodeIdentity, NodeSubject, ROOT_NAME, Role, StateIndex,
    node_names, peer_identity,
};
pub use key::{KeyError, NodeKey};
pub use roots::{ChainError, DigestMismatch, RootBundle, RootDigest, RootsError, TlsInfo};
pub use server_certificate::{InvalidServerCertificate, IssueError, ServerCertificate};
pub use store::key_wrapping::WrappingKey;
pub use store::{CertStore, StoreError, StoredIdentity};
pub use tls::live_identity::LiveIdentity;
pub use tls::{
    ca_server_name, client_config, client_config_ca, client_config_external_ca,
    client_config_unverified,
};
pub use tls::{manager_server_name, server_config};
pub use token::{InvalidJoinToken, JoinToken};
pub use unlock_key::{InvalidUnlockKey, UnlockKey};
pub use user_ca::{UserCa, credential_digest, is_public_key, unverified_common_name};
pub use x509::PemError;
