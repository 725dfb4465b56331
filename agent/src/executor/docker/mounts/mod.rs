//! Prepares and checks what a container mounts: secrets and configs, volumes, and API sockets.

pub(super) mod existing_volumes;
pub(super) mod files;
pub(super) mod service_account;
pub(super) mod socket_mounts;
pub(super) mod stand_ins;
