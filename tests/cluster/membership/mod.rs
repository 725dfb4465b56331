//! Nodes join, change their roles and addresses, and renew their certificates.

pub(crate) mod addresses;
pub(crate) mod autolock_and_ca;
pub(crate) mod copies;
pub(crate) mod external_ca;
pub(crate) mod joining;
pub(crate) mod manager_copies;
pub(crate) mod nat;
pub(crate) mod nodes;
pub(crate) mod roles;
