//! Builds and updates service specs from flags.

mod build;
mod fields;
mod merge;
mod merge_container;
mod merge_lists;
mod merge_networks;
mod routes;
#[cfg(test)]
mod tests;

pub(crate) use build::build;
pub(crate) use merge::merge;
pub(crate) use merge_networks::{merge_networks, network_id};
pub(crate) use routes::route_entries;
