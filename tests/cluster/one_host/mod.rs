//! One socket reaches the containers and images of all nodes.

pub(crate) mod cluster_containers;
pub(crate) mod image_sharing;
pub(crate) mod registry;
pub(crate) mod remote_access;
