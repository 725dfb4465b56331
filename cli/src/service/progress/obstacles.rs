//! Reads the manager's judgement of a service, and waits for the services that it depends on.

use crate::cli::{Cli, decode};
use crate::error::{CliError, CliResult};
use crate::wait::poll;
use std::time::Duration;
use swarm_client::paths;
use swarm_types::deploy::ServiceObstacles;

/// Covers the recovery of a database and its first health check.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns `None` on Docker Swarm, and behind a proxy that permits only Docker's paths.
pub(crate) async fn read_obstacles(
    service: &str,
    cli: &Cli,
) -> CliResult<Option<ServiceObstacles>> {
    cli.api
        .find_permitted_text(&paths::inspect_obstacles(service))
        .await?
        .map(|text| decode(text.as_bytes()))
        .transpose()
}

/// Waits for the dependencies that start, and fails at once for any other that does not work.
pub(super) async fn wait_for_dependencies(services: &[&str], cli: &Cli) -> CliResult {
    poll(START_TIMEOUT, async || {
        let mut unmet = Vec::new();
        for service in services {
            unmet.extend(read_obstacles(service, cli).await?.unwrap_or_default().dependencies);
        }

        let may_start = unmet.iter().all(|dependency| dependency.is_starting);
        let result = CliError::join(Vec::from_iter(
            unmet.into_iter().map(|dependency| CliError::new(dependency.message)),
        ));
        // The outer error repeats the poll, and the inner one is final.
        if may_start { result.map(Ok) } else { Ok(result) }
    })
    .await?
}
