//! The network between the test hosts.

pub(crate) mod capture;
pub(crate) mod switch;
