//! Obtains certificates from an ACME server (RFC 8555). `settings`, `limits` and `schedule` decide
//! without I/O, and the others act.

pub(super) mod limits;
pub(super) mod schedule;
pub(super) mod settings;

pub(super) mod checks;
pub(super) mod client;
mod https;
pub(super) mod order;
