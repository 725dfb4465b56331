//! Prepares an IPv6-only host for the engine's bridges with IPv6, so that it keeps its default
//! route and does not become a router.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use std::{
    io,
    path::{Path, PathBuf},
};
use swarm_dataplane::{HostEgress, HostForwarding};

/// Exists in the state directory once the engine may have such a bridge.
const MARKER: &str = "ipv6-egress";

#[derive(Debug, Clone)]
pub struct Ipv6Egress {
    marker: PathBuf,
    forwarding: HostForwarding,
}

impl Ipv6Egress {
    /// After a boot the agent starts before the engine restores its bridges. The host may have no
    /// route yet.
    pub fn restore(state_dir: &Path, forwarding: HostForwarding) -> Self {
        let marker = state_dir.join(MARKER);
        if marker.exists()
            && let Err(error) = prepare_outside_runtime(&forwarding)
        {
            tracing::warn!(
                error = %swarm_types::error_chain::chain(&error),
                "the host may route IPv6 for its neighbours, or lose its advertised routes"
            );
        }

        Self { marker, forwarding }
    }

    /// Returns whether the tasks need bridges with IPv6. Blocks.
    pub fn prepare_host(&self) -> io::Result<bool> {
        let is_needed = HostEgress::observe().map_err(io::Error::other)?.is_ipv6_only;
        if !is_needed {
            return Ok(false);
        }

        if !self.marker.exists() {
            std::fs::File::create(&self.marker)?.sync_all()?;
        }
        self.forwarding.prepare_ipv6_bridge().map_err(io::Error::other)?;
        Ok(true)
    }
}

/// The start of the agent runs on the runtime's thread, where the data plane cannot start its own
/// runtime for netlink.
fn prepare_outside_runtime(forwarding: &HostForwarding) -> Result<(), swarm_dataplane::Error> {
    let joined =
        std::thread::scope(|scope| scope.spawn(|| forwarding.prepare_ipv6_bridge()).join());
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
