//! Decides what a client of the API may see and change.
//!
//! Invariants:
//! - A credential only names a user. The state decides the rights on each request.
//! - An object of another stack is absent from a [`View`], so no list, lookup or error reveals it.
//!
//! The crate has no clock, randomness or I/O.

mod principal;
mod view;

pub use principal::{Denial, InvalidCredential, Principal, PrincipalName};
pub use view::View;
