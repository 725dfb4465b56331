//! Reads and writes HTTP as dockerd does. Knows no endpoint and no backend.

pub(super) mod body;
pub(super) mod connection;
pub(super) mod filters;
pub(super) mod lookup;
pub(super) mod proxy;
pub(super) mod reply;
pub mod request_reader;
pub(super) mod status;
pub(super) mod target;
pub mod version;
