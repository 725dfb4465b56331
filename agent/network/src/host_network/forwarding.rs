//! Opens the record of who has turned on the host's forwarding.
//!
//! For example, an agent finds forwarding on and no record. After a boot or an installation, the
//! host is a router. After an upgrade from 0.2.0, the old agent may have turned it on. A marker in
//! the state directory tells the two apart.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use std::{fs::File, path::Path};
use swarm_dataplane::{Error, HostForwarding, Prefix};

/// Exists in the state directory once an agent that keeps the record has run.
const MARKER: &str = "forwarding-recorded";

/// `has_run_before` means that another agent has used the state directory. Blocks.
pub(crate) fn open_forwarding(
    prefix: Prefix,
    state_dir: &Path,
    has_run_before: bool,
) -> Result<HostForwarding, Error> {
    let marker = state_dir.join(MARKER);
    let has_marker = marker.exists();

    let forwarding = HostForwarding::open(prefix, Path::new("/"), has_run_before && !has_marker)?;

    if !has_marker && let Err(error) = File::create(&marker) {
        tracing::warn!(
            %error,
            path = %marker.display(),
            "could not create a marker; after a reboot the doctor may ask about forwarding"
        );
    }
    Ok(forwarding)
}
