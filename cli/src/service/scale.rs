//! `service scale`: sets the replica counts of services.

use super::progress;
use super::update::StoredService;
use crate::cli::Cli;
use crate::command_line::{Invocation, values};
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::query::escape;
use crate::quorum::QuorumFlag;
use crate::wait::outlast_outage;
use swarm_types::autoscale::{AutoscalePolicy, explain_ignored_count};
use swarm_types::{Service, UpdateState};

/// Scales every service even if some fail, then waits for each unless `detach`.
pub(super) async fn scale(
    detach: bool,
    quorum: QuorumFlag,
    args: &[String],
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    let pairs = args.iter().map(|arg| specifier(arg, invocation)).collect::<CliResult<Vec<_>>>()?;

    let mut failures = Vec::new();
    let mut scaled = Vec::new();
    for (service, replicas) in pairs {
        match scale_one(service, replicas, quorum, cli).await {
            Ok(replicas) => {
                print_line(&format!("{service} scaled to {replicas}"))?;
                scaled.push((service, replicas));
            }
            Err(failure) => failures.push(failure.context(service)),
        }
    }

    if detach {
        return CliError::join(failures);
    }

    let names = Vec::from_iter(scaled.iter().map(|(service, _)| *service));
    let waited = progress::wait_for_all(progress::WaitGoal::Convergence, &names, false, cli).await;
    failures.extend(waited.err());

    for (service, replicas) in scaled {
        let confirmed = confirm_count(service, replicas, cli).await;
        failures.extend(confirmed.err().map(|failure| failure.context(service)));
    }
    CliError::join(failures)
}

/// Fails if the rollback of an update that was under way has brought its earlier count back.
async fn confirm_count(name: &str, requested: u64, cli: &Cli) -> CliResult {
    let path = format!("/services/{}", escape(name));
    let service: Service = outlast_outage(async || cli.api.get(&path).await).await?;

    let is_rolled_back = service.update_status.is_some_and(|status| {
        matches!(
            status.state,
            UpdateState::RollbackStarted
                | UpdateState::RollbackPaused
                | UpdateState::RollbackCompleted
        )
    });
    match service.spec.mode.replicated.and_then(|mode| mode.replicas) {
        Some(count) if is_rolled_back && count != requested => Err(CliError::new(format!(
            "the rollback of an update has set the count back to {count}; scale the service again"
        ))),
        _ => Ok(()),
    }
}

fn specifier<'a>(arg: &'a str, invocation: &Invocation) -> CliResult<(&'a str, &'a str)> {
    if let Some((service, replicas)) = arg.split_once('=')
        && !service.is_empty()
        && !replicas.is_empty()
    {
        return Ok((service, replicas));
    }

    let Invocation { path, usage, about, .. } = invocation;
    Err(CliError::new(format!(
        "invalid scale specifier '{arg}'.\nSee '{path} --help'.\n\nUsage:  {usage}\n\n{about}"
    )))
}

async fn scale_one(service: &str, replicas: &str, quorum: QuorumFlag, cli: &Cli) -> CliResult<u64> {
    let mut replicas = values::decimal(replicas)
        .map_err(|reason| CliError::new(format!("invalid replicas value {replicas}: {reason}")))?;

    let stored = StoredService::read(service, cli).await?;
    let before = stored.spec()?;
    if let Some(primary) = swarm_types::sidecar::primary_name(&before.labels) {
        return Err(CliError::new(format!(
            "a sidecar has one task for each task of its primary; scale {primary} instead"
        )));
    }

    let mut after = before.clone();
    if let Some(replicated) = &mut after.mode.replicated {
        // The operator can stop an autoscaled service and start it again, but cannot change the
        // count while it runs.
        if let Some(policy) = AutoscalePolicy::of(&before)
            && replicas > 0
        {
            if let Some(count) = replicated.replicas
                && count != 0
                && count != replicas
            {
                return Err(explain_ignored_count(count).into());
            }
            replicas = replicas.clamp(policy.min, policy.max);
        }
        replicated.replicas = Some(replicas);
    } else if let Some(job) = &mut after.mode.replicated_job {
        job.total_completions = Some(replicas);
    } else {
        return Err("scale can only be used with replicated or replicated-job mode".into());
    }

    for warning in stored.store(&before, &after, quorum, None, cli).await? {
        warn(&warning);
    }
    Ok(replicas)
}
