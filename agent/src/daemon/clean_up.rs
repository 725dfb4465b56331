//! Removes what a stopped agent has left running on the host, before its programs are removed.

use super::{
    DaemonError, HELPERS, Paths, StateLock, prepare_containers, systemd::InheritedSockets,
    with_runtime,
};
use crate::config::Config;
use crate::member::stop_orphaned_manager;
use swarm_engine::Engine;
use swarm_host::{identity::record::RecordFile, logging};
use swarm_pki::CertStore;
use swarm_tasks::{
    executor::{Executor, ExecutorError, stop_and_remove_all},
    log_files::LogArchive,
};
use swarm_types::{NodeId, error_chain::chain};

/// Ends all helper processes, and removes the task containers, their secrets, the cluster
/// networks and the driver's socket. Standalone containers lose their cluster networks and keep
/// running. The state directory keeps the membership, so a later agent resumes it.
///
/// Continues after a failure. Fails at once if an agent runs.
#[expect(clippy::disallowed_methods, reason = "these files are in the state directory")]
pub fn clean_up(config: &Config) -> Result<(), DaemonError> {
    logging::init(config.log_level, config.log_format);
    let paths = Paths::new(&config.state_dir);

    // No agent has run with this configuration.
    if !paths.state_dir.exists() {
        return Ok(());
    }

    let _lock = StateLock::acquire(&paths.lock)?;
    with_runtime(async {
        // The manager stops first, so that it does not react to the removals.
        stop_orphaned_manager(config, &paths).await;

        let inherited = InheritedSockets::from_environment().await;
        let log_archive = LogArchive::new(paths.kept_logs.clone());
        let engine = Engine::new(config.docker_host.clone());
        let (executor, networks, network_loops) =
            prepare_containers(config, &engine, &paths, inherited, None, log_archive)?;

        let removal = async {
            let mut errors = Vec::new();
            let record = RecordFile::new(&paths.state_dir).load();
            match record.map(|record| record.and_then(|record| record.node_id)) {
                Ok(node) => match remove_tasks(&*executor, node).await {
                    // A host outside a swarm can do without an engine.
                    Err(ExecutorError::Unreachable { .. }) if node.is_none() => {}
                    Err(error) => errors.push(chain(&error)),
                    Ok(()) => {}
                },
                Err(error) => errors.push(chain(&error)),
            }

            if let Err(error) = executor.remove_all_files().await {
                errors.push(chain(&error));
            }
            if let Err(error) = CertStore::new(&paths.state_dir).remove_key_ring() {
                errors.push(chain(&error));
            }

            networks.leave_cluster();
            if !networks.wait_until_cleared().await {
                errors.push("some cluster networks remain".to_owned());
            }

            // The loops have ended the proxy and the tunnel in order, unless they have failed.
            match HELPERS.end_all(&paths.state_dir).await {
                Ok(remaining) => {
                    errors.extend(remaining.iter().map(|helper| format!("{helper} still runs")));
                }
                Err(error) => errors.push(format!("could not list the helper processes: {error}")),
            }

            if errors.is_empty() { Ok(()) } else { Err(DaemonError::CleanUp(errors)) }
        };

        // dockerd calls the network driver while it removes containers and networks.
        tokio::select! {
            result = removal => result,
            () = network_loops => Err(DaemonError::NetworkLoopExit),
        }
    })
}

async fn remove_tasks(executor: &dyn Executor, node: Option<NodeId>) -> Result<(), ExecutorError> {
    let mut containers = executor.list_former_containers(node).await?;
    if let Some(node) = node {
        containers.extend(executor.list_containers(node).await?);
    }

    stop_and_remove_all(executor, &containers).await
}
