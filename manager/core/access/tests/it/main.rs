//! Tests the decisions of the crate: a state and a request in, a verdict out.
//!
//! The proofs have their tests in `src/proofs`. The API tests of the manager check that each
//! endpoint asks for these decisions.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic like tests")]

mod admission;
mod budgets;
mod completion;
mod credentials;
mod host_access;
mod names;
mod policies;
mod quotas;
mod registries;
mod restriction;
mod roles;
mod sidecars;
mod sso;
mod user_data;
mod visibility;
mod world;
