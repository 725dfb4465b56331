//! Waits until the slots that a drain, a move or a restore has stopped work again.

use super::failures::fetch_failure_report;
use super::verdict::{Subject, VerdictReader};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::wait::poll;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use swarm_types::{
    Service, Task,
    deploy::{ProgressCause, ServicePhase, ServiceProgress},
    volumes::GlobalVolumeUse,
};

/// The managers end each wait sooner. This limit is for a swarm that gives no verdict.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// The numbers of slots by the name of their service.
pub(crate) type Slots = BTreeMap<String, BTreeSet<u64>>;

/// Fails with the verdict on each service that does not work. A slot may lack a node for
/// `placement_timeout`.
pub(crate) async fn wait_for_slots(
    slots: &Slots,
    global_uses: &[GlobalVolumeUse],
    placement_timeout: Duration,
    cli: &Cli,
) -> CliResult {
    let mut readers = Vec::new();
    for (name, numbers) in slots {
        readers.push((name.clone(), VerdictReader::new(Subject::Slots(numbers.clone()))));
    }
    for used in global_uses {
        readers.push((used.service.clone(), VerdictReader::new(Subject::GlobalTask(used.node_id))));
    }
    if readers.is_empty() {
        return Ok(());
    }

    let placed_by = Instant::now() + placement_timeout;

    // The outer error repeats the poll, and the inner one is final.
    poll(WAIT_MAX, async || {
        // One time for all services, so that the error names each that has no node.
        let is_late = Instant::now() > placed_by;
        let services: Vec<Service> = cli.api.get("/services").await?;
        let by_name =
            BTreeMap::from_iter(services.iter().map(|service| (&*service.spec.name, service)));

        let mut starting = None;
        let mut failures = Vec::new();
        for (name, reader) in &mut readers {
            let service = by_name.get(name.as_str()).copied();
            let Some(service) = service.filter(|service| !service.spec.mode.is_job()) else {
                continue;
            };

            let progress = reader.read(service, cli).await?;
            let lacks_node = progress.cause == Some(ProgressCause::NoNode);
            if progress.phase == ServicePhase::Failed || lacks_node && is_late {
                failures.push(describe_failure(&progress, cli).await?);
            } else if progress.phase == ServicePhase::Updating {
                starting = Some(CliError::new(format!("{name}: {}", progress.message)));
            }
        }

        match starting {
            Some(state) if failures.is_empty() => Err(state),
            _ => Ok(CliError::join(failures)),
        }
    })
    .await?
}

async fn describe_failure(progress: &ServiceProgress, cli: &Cli) -> CliResult<CliError> {
    let ServiceProgress { name, message, .. } = progress;
    let text = match progress.cause {
        Some(ProgressCause::Dependency) => message.clone(),
        Some(ProgressCause::Sidecar) => format!("a sidecar of {name} does not work: {message}"),
        _ => format!("{name} does not work: {message}"),
    };

    let task = match progress.failed_task {
        Some(id) => cli.api.find::<Task>(&format!("/tasks/{id}")).await?,
        None => None,
    };
    Ok(CliError::new(match task {
        Some(task) if progress.cause != Some(ProgressCause::Sidecar) => {
            format!("{text}\n{}", fetch_failure_report(name, &task, cli).await)
        }
        _ => text,
    }))
}
