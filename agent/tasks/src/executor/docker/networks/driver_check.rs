//! Checks that the engine can call the agent's network driver.

use crate::executor::ExecutorError;
use std::sync::atomic::{AtomicBool, Ordering};
use swarm_engine::{
    Engine,
    models::{Ipam, NetworkCreateRequest},
};

/// The agent's network driver, as the engine knows it.
pub(crate) struct EngineDriver {
    pub name: String,
    is_verified: AtomicBool,
}

impl EngineDriver {
    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), is_verified: AtomicBool::new(false) }
    }

    /// Requests a network that the driver rejects. The call therefore reaches the driver, but
    /// creates no object and no event.
    pub(crate) async fn verify(&self, engine: &Engine, force: bool) -> Result<(), ExecutorError> {
        if !force && self.is_verified.load(Ordering::Relaxed) {
            return Ok(());
        }

        let request = NetworkCreateRequest {
            name: format!("driver-check-{}", self.name),
            driver: Some(self.name.clone()),
            ipam: Some(Ipam { driver: Some("null".to_owned()), ..Ipam::default() }),
            ..NetworkCreateRequest::default()
        };

        let created = engine.create_network(&request).await;
        match created.map_err(|error| self.detect_fault(error.into())) {
            Err(error) if error.is_temporary() => Err(error),
            _ => {
                self.is_verified.store(true, Ordering::Relaxed);
                Ok(())
            }
        }
    }

    /// Makes the fault a temporary error, so that the task waits until the next check takes this
    /// node out of service.
    pub(crate) fn detect_fault(&self, error: ExecutorError) -> ExecutorError {
        match error {
            ExecutorError::Rejected(text) if self.is_unreachable_in(&text) => {
                self.is_verified.store(false, Ordering::Relaxed);
                ExecutorError::DriverUnreachable(text.into())
            }
            error => error,
        }
    }

    /// Matches dockerd's errors for a plugin that it cannot find or connect to.
    pub(crate) fn is_unreachable_in(&self, error: &str) -> bool {
        [format!("plugin \"{}\" not found", self.name), format!("{}.sock", self.name)]
            .iter()
            .any(|pattern| error.contains(pattern))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::docker::DockerExecutor;
    use crate::executor::{ContainerId, Executor as _};
    use std::sync::Arc;
    use swarm_agent_peers::stub_dockerd;

    #[tokio::test]
    async fn a_failed_start_repeats_the_check() {
        let is_broken = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_broken);
        let (dir, address) = stub_dockerd::engine(move |request| {
            match (request.starts_with("POST"), flag.load(Ordering::Relaxed)) {
                (true, true) => (
                    500,
                    r#"{"message":"dial unix /run/docker/plugins/sw1.sock: connection refused"}"#
                        .to_owned(),
                ),
                (true, false) => {
                    (500, r#"{"message":"remote: rejected driver-check-sw1"}"#.to_owned())
                }
                (false, _) => (200, r#"{"ApiVersion":"1.41"}"#.to_owned()),
            }
        });
        let executor = DockerExecutor::connect(&address, "sw1", dir.path()).expect("an address");
        executor.check_network_driver(false).await.expect("the driver responds");
        is_broken.store(true, Ordering::Relaxed);
        executor.check_network_driver(false).await.expect("the result is cached");
        assert!(
            executor
                .start(
                    swarm_types::TaskId::from_random([1; 16]),
                    &ContainerId::new("c"),
                    Default::default()
                )
                .await
                .is_err_and(|error| error.is_temporary())
        );
        assert!(matches!(
            executor.check_network_driver(false).await,
            Err(ExecutorError::DriverUnreachable(_))
        ));
    }
}
