//! Runs the checks that compare the writable mounts of the running containers with the host's files.

use super::{
    binds::{self, GrantedBind},
    writers,
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use swarm_engine::{Engine, EngineError};
use swarm_host::blocking::run_blocking;
use swarm_network::NetworkConfig;
use swarm_tasks::executor::docker::list_writable_mounts;
use swarm_types::{Finding, error_chain::chain};
use tokio::{sync::Mutex, time::timeout};

/// Shorter than the time for which a manager waits for the findings.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The paths and volumes that the cluster wants this node to check.
pub(super) struct WatchedMounts {
    granted_binds: BTreeSet<GrantedBind>,
    exclusive_data: BTreeSet<String>,
}

impl WatchedMounts {
    pub(super) fn of(config: &NetworkConfig) -> Self {
        Self {
            granted_binds: binds::list_granted_binds(config),
            exclusive_data: writers::list_exclusive_data(config),
        }
    }

    /// Returns the names of the checks that have a subject on this node.
    fn list_checks(&self) -> Vec<&'static str> {
        let mut checks = Vec::new();
        if !self.granted_binds.is_empty() {
            checks.push(binds::CHECK);
        }
        if !self.exclusive_data.is_empty() {
            checks.push(writers::CHECK);
        }
        checks
    }
}

#[derive(Default)]
pub(super) struct MountChecks {
    /// A network file system that hangs then blocks one thread, and not one for each run.
    running: Arc<Mutex<()>>,
}

impl MountChecks {
    pub(super) async fn run(&self, engine: &Engine, watched: WatchedMounts) -> Vec<Finding> {
        const ADVICE: &str = "Check dockerd and the network file systems";

        let checks = watched.list_checks();
        if checks.is_empty() {
            return Vec::new();
        }

        let cause = match timeout(TIMEOUT, self.observe(engine, watched)).await {
            Ok(Ok(findings)) => return findings,
            Ok(Err(error)) => chain(&error),
            Err(_) => "the engine or a file system does not respond".to_owned(),
        };
        let message = format!("could not check the mounts of the containers: {cause}");
        checks.into_iter().map(|check| Finding::warning(check, &message, ADVICE)).collect()
    }

    async fn observe(
        &self,
        engine: &Engine,
        watched: WatchedMounts,
    ) -> Result<Vec<Finding>, EngineError> {
        let mounts = list_writable_mounts(engine).await?;
        let turn = Arc::clone(&self.running).lock_owned().await;

        let findings: Vec<Finding> = run_blocking(move || {
            let _turn = turn;
            let of_binds =
                watched.granted_binds.iter().filter_map(|bind| binds::check_bind(bind, &mounts));
            of_binds.chain(writers::check_writers(&watched.exclusive_data, &mounts)).collect()
        })
        .await;
        Ok(findings)
    }
}
