//! Decides which standalone containers the agent starts or restarts, because its own absence has
//! broken them.

use super::{DockerExecutor, container_state::is_task, networks::depends_on};
use crate::executor::{ExecutorError, ExecutorFuture};
use std::collections::BTreeSet;
use swarm_engine::{
    ContainerListing, PING_TIMEOUT,
    models::{
        ContainerInspectResponse, ContainerStateStatusEnum, ContainerSummaryStateEnum,
        RestartPolicyNameEnum,
    },
};
use swarm_network::StandaloneContainers;
use swarm_types::{error_chain::chain, standalone::NETWORK_UNAVAILABLE};

/// dockerd's error for an adopted container while Docker's network is absent: during a boot, and
/// while the host leaves Docker's swarm.
const NETWORK_MODE_MISSING: &str = "could not find a network matching network mode";

#[derive(Debug, PartialEq, Eq)]
enum Fault {
    FailedStart,
    ReleasedAddress,
    StaleSocket,
}

impl StandaloneContainers for DockerExecutor {
    fn ping(&self) -> ExecutorFuture<'_, ()> {
        Box::pin(async { Ok(self.engine.ping(PING_TIMEOUT).await?) })
    }

    fn recover<'a>(&'a self, released: &'a BTreeSet<String>) -> ExecutorFuture<'a, ()> {
        Box::pin(async move {
            let mut networks = self.engine.list_networks().await?;
            networks.retain(|network| network.driver.as_ref() == Some(&self.driver.name));
            let containers = self.engine.list_containers(ContainerListing::All, &[]).await?;

            for container in containers.iter().filter(|listed| !is_task(listed)) {
                let may_lack_network = container.state == Some(ContainerSummaryStateEnum::EXITED)
                    || !released.is_empty();
                let is_candidate = (may_lack_network
                    && networks.iter().any(|network| depends_on(container, network)))
                    || container
                        .mounts
                        .iter()
                        .flatten()
                        .any(|mount| self.api_sockets.source_of(mount).is_some());

                if is_candidate && let Some(id) = &container.id {
                    self.recover_container(id, released).await?;
                }
            }
            Ok(())
        })
    }
}

impl DockerExecutor {
    async fn recover_container(
        &self,
        id: &str,
        released: &BTreeSet<String>,
    ) -> Result<(), ExecutorError> {
        let Some(inspected) = self.engine.inspect_container(id).optional().await? else {
            return Ok(());
        };
        let Some(fault) = self.fault_of(&inspected, released) else { return Ok(()) };

        let result = match fault {
            Fault::FailedStart => self.engine.start_container(id).await,
            Fault::ReleasedAddress | Fault::StaleSocket => self.engine.restart_container(id).await,
        };

        match result {
            Ok(()) => tracing::info!(container = inspected.name, ?fault, "restarted a container"),
            Err(error) => {
                tracing::warn!(
                    container = inspected.name,
                    ?fault,
                    error = %chain(&error),
                    "could not restart a container; retrying"
                )
            }
        }
        Ok(())
    }

    /// Returns `None` for a container without a restart policy, because its owner did not allow a
    /// second run.
    fn fault_of(
        &self,
        container: &ContainerInspectResponse,
        released: &BTreeSet<String>,
    ) -> Option<Fault> {
        let policy = container.host_config.as_ref()?.restart_policy.as_ref()?.name?;
        if matches!(policy, RestartPolicyNameEnum::EMPTY | RestartPolicyNameEnum::NO) {
            return None;
        }

        let state = container.state.as_ref()?;
        match state.status? {
            ContainerStateStatusEnum::EXITED => {
                // dockerd keeps the error of a failed start until a start succeeds.
                let error = state.error.as_deref()?;
                let sockets = container
                    .mounts
                    .iter()
                    .flatten()
                    .filter(|mount| self.api_sockets.source_of(mount).is_some());
                let lacked_socket = sockets
                    .filter_map(|mount| mount.source.as_deref())
                    .any(|source| error.contains(source));
                let lacked_network =
                    error.contains(NETWORK_UNAVAILABLE) || error.contains(NETWORK_MODE_MISSING);
                let lacked_driver = self.driver.is_unreachable_in(error);

                (lacked_socket || lacked_network || lacked_driver).then_some(Fault::FailedStart)
            }
            ContainerStateStatusEnum::RUNNING if self.api_sockets.has_stale_mount(container) => {
                Some(Fault::StaleSocket)
            }
            ContainerStateStatusEnum::RUNNING => {
                let endpoints = container.network_settings.as_ref()?.networks.as_ref()?.values();
                endpoints
                    .filter_map(|endpoint| endpoint.endpoint_id.as_ref())
                    .any(|id| released.contains(id))
                    .then_some(Fault::ReleasedAddress)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_containers_that_the_agent_broke_are_restarted() {
        let executor = DockerExecutor::connect("unix:///nowhere", "sw1", "/nowhere".as_ref())
            .expect("an address");
        for (policy, status, error, endpoint, expected) in [
            ("always", "exited", r#"plugin "sw1" not found"#, "", Some(Fault::FailedStart)),
            ("unless-stopped", "exited", NETWORK_UNAVAILABLE, "", Some(Fault::FailedStart)),
            ("always", "exited", NETWORK_MODE_MISSING, "", Some(Fault::FailedStart)),
            ("always", "running", "", "released", Some(Fault::ReleasedAddress)),
            ("always", "running", "", "held", None),
            ("always", "exited", "", "", None),
            ("always", "exited", "network blue.sw1: address already in use", "", None),
            ("always", "created", NETWORK_UNAVAILABLE, "", None),
            ("no", "exited", NETWORK_UNAVAILABLE, "", None),
        ] {
            let container = json!({
                "HostConfig": {"RestartPolicy": {"Name": policy}},
                "State": {"Status": status, "Error": error},
                "NetworkSettings": {"Networks": {"blue": {"EndpointID": endpoint}}},
            });
            let inspected =
                serde_json::from_value(container.clone()).expect("as the engine writes it");
            assert_eq!(
                executor.fault_of(&inspected, &["released".to_owned()].into()),
                expected,
                "{container}"
            );
        }
    }
}
