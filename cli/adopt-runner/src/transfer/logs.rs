//! Shows why a service fails in our cluster. Its return to Docker removes the service, and with it
//! the logs.

use super::orchestrator::Orchestrator;
use futures_util::future::join_all;
use std::time::Duration;
use swarm_adopt::transfer::ServiceRecord;
use swarm_console::error::CliResult;
use swarm_console::frames::FrameDecoder;
use swarm_console::output::warn;

/// The return waits for the logs.
const TIMEOUT: Duration = Duration::from_secs(5);
const LINES_MAX: usize = 10;

pub(super) async fn show_failures(swarm: Orchestrator<'_>, services: &[ServiceRecord]) {
    let shown = services.iter().map(async |service| {
        let read = tokio::time::timeout(TIMEOUT, read_if_failing(swarm, service)).await;
        match read.unwrap_or_else(|_| Err("no response".into())) {
            Ok(log) => {
                let lines = log.lines().skip(log.lines().count().saturating_sub(LINES_MAX));
                lines.for_each(|line| warn(&format!("{} | {line}", service.name)));
            }
            Err(error) => {
                warn(&format!("WARNING: cannot read the log of service {}: {error}", service.name))
            }
        }
    });
    join_all(shown).await;
}

async fn read_if_failing(swarm: Orchestrator<'_>, service: &ServiceRecord) -> CliResult<String> {
    if swarm.count_running(&service.name).await? >= service.running_tasks {
        return Ok(String::new());
    }

    let stored = swarm.require(&service.name).await?;
    let path = format!("/services/{}/logs?stdout=1&stderr=1&tail={LINES_MAX}", stored.id);
    let body = swarm.client.get(&path).send().await?.bytes().await?;

    let has_terminal = stored.spec["TaskTemplate"]["ContainerSpec"]["TTY"] == true;
    let text = if has_terminal { body.to_vec() } else { FrameDecoder::decode_all(&body)? };
    Ok(String::from_utf8_lossy(&text).into_owned())
}
