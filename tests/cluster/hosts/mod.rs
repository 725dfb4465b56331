//! Commands that reach the hosts over SSH.

pub(crate) mod adoption;
