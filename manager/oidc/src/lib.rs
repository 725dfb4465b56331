//! Talks to providers of OpenID Connect, and verifies their tokens.
//!
//! Example: a job sends a token whose issuer is GitHub. [`Providers`] fetches GitHub's keys, checks
//! the signature, the audience and the times, and returns the claims. `swarm_access::sso` then
//! decides what they are worth.
//!
//! Invariants:
//! - Only an admin's issuer and its discovery document name the addresses that a manager requests.
//!   No part of a token does.
//! - Strangers cause requests to a provider only at a fixed rate, and one provider delays no other.
//! - The token of a person comes only from the provider itself, in exchange for a code.
//! - No token of a provider is stored.
//!
//! # Where to look
//!
//! - `discovery.rs` reads the document and the keys, and `providers.rs` caches them.
//! - `token.rs` has the checks of every token. `jobs.rs` and `people.rs` add their own.

mod discovery;
mod error;
mod https;
mod jobs;
mod people;
mod providers;
mod token;

pub use discovery::Discovery;
pub use error::{InvalidToken, ProviderError, VerifyError};
pub use providers::Providers;
