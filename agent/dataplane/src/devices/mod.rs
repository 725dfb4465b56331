//! Manages namespaces, and the devices, addresses and routes in them.

pub(crate) mod desired_entries;
pub(crate) mod entry_text;
pub(crate) mod fwmark_rules;
pub(crate) mod kernel;
pub(crate) mod link_kinds;
pub(crate) mod mesh_routes;
pub(crate) mod netns;
pub(crate) mod network_namespace;
pub(crate) mod reply_routes;
pub(crate) mod routes;
pub(crate) mod underlay;
pub(crate) mod veth;
pub(crate) mod vxlan;
