//! Serves the requests about the volumes of this host that the engine cannot serve alone.

pub(super) mod guard;
pub(super) mod stream;
