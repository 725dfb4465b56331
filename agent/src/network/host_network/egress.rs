//! Keeps the default route of an IPv6-only host when the engine starts a bridge with IPv6.

use std::{
    io,
    path::{Path, PathBuf},
};
use swarm_dataplane::{HostEgress, keep_router_advertisements};

/// Exists in the state directory once the engine may have such a bridge.
const MARKER: &str = "ipv6-egress";

#[derive(Debug, Clone)]
pub(crate) struct Ipv6Egress {
    marker: PathBuf,
}

impl Ipv6Egress {
    /// After a boot the agent starts before the engine restores its bridges. The host may have no route yet.
    pub(in crate::network) fn restore(state_dir: &Path) -> Self {
        let marker = state_dir.join(MARKER);
        if marker.exists()
            && let Err(error) = keep_router_advertisements()
        {
            tracing::warn!(error = %crate::chain(&error), "the host may lose the IPv6 routes that routers advertise");
        }
        Self { marker }
    }

    /// Returns whether the tasks need bridges with IPv6. Blocks.
    pub(crate) fn prepare_host(&self) -> io::Result<bool> {
        let is_needed = HostEgress::observe().map_err(io::Error::other)?.is_ipv6_only;
        if is_needed {
            if !self.marker.exists() {
                std::fs::File::create(&self.marker)?.sync_all()?;
            }
            keep_router_advertisements().map_err(io::Error::other)?;
        }
        Ok(is_needed)
    }
}
