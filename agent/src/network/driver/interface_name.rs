//! Gives a container's interface its requested name on engines that ignore the name in the response to `Join`, as 29.7 does.
//!
//! From version 28 on, dockerd calls `EndpointOperInfo` after it has moved the interface and before it starts the container's process.

use super::{Driver, DriverError};
use crate::error_chain::chain;

impl Driver {
    /// Only logs a failure, because dockerd ignores the errors of this call.
    pub(super) async fn ensure_interface_name(&self, id: &str) -> Result<(), DriverError> {
        let Some(endpoint) = self.state().link_of(id).cloned() else { return Ok(()) };
        // dockerd does not notice the new name. It would fail to give an `ethN` that is taken to the next interface.
        let name = endpoint.interface.filter(|name| name.trim_end_matches(|c: char| c.is_ascii_digit()) != "eth");
        let (Some(name), Some(sandbox)) = (name, endpoint.sandbox) else { return Ok(()) };
        let mac = endpoint.mac;
        let renamed = tokio::task::spawn_blocking(move || swarm_dataplane::rename_container_link(&sandbox, mac, &name));
        if let Err(error) = renamed.await.map_err(|_| DriverError::Stopping)? {
            tracing::warn!(endpoint = id, error = %chain(&error), "could not name an interface; that needs Docker 28 and Linux 6.2");
        }
        Ok(())
    }
}
