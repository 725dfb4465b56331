//! `secret update` and `config update`.

use super::{create::read_data, kind::PayloadKind, versions::VersionList};
use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::query::escape;
use crate::quorum::QuorumFlag;
use crate::render::canary::read_canary;
use crate::service::flags::WaitFlags;
use crate::service::progress::{WaitGoal, is_updating, read_progress, wait_for_all};
use crate::wait::{outlast_outage, poll, require};
use std::time::Duration;
use swarm_types::{PIN_LABEL, PayloadObject, PayloadSpec, Service, Timestamp, UpdateState};

/// A service follows after its running update, and after the deployment of its stack.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(clap::Args, Debug)]
pub(crate) struct UpdateArgs {
    #[command(flatten)]
    wait: WaitFlags,
    #[command(flatten)]
    quorum: QuorumFlag,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// Prints the current version, and waits for the services that follow it unless detached.
pub(super) async fn run(
    kind: PayloadKind,
    args: &UpdateArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    let [name, file] = args.args.as_slice() else {
        return Err(invocation.wrong_args("requires 2 arguments"));
    };
    let data = read_data(kind, file)?.into();

    let PayloadObject::<String> { id, version, spec, .. } =
        cli.api.get(&format!("{}/{}", kind.path(), escape(name))).await?;
    let before = VersionList::fetch(kind, cli).await?.current(&id);
    let spec = PayloadSpec { data, ..spec };
    let path = format!("{}/{id}/update?version={}&follow=true", kind.path(), version.index);
    cli.api.post_empty(&args.quorum.add_to(&path), Some(&spec)).await?;

    let after = VersionList::fetch(kind, cli).await?.current(&id);
    let change = if after == before { "unchanged" } else { "now" };
    print_line(&format!("{} is {change} at version {after}", spec.name))?;
    if args.wait.detach.detach.unwrap_or_default() {
        return Ok(());
    }

    let is_follower = |service: &Service| {
        let spec = &service.spec;
        !spec.mode.is_job()
            && !spec.labels.contains_key(PIN_LABEL)
            && spec.task_template.payload_ids().any(|used| used.as_str() == id)
    };
    let mut followers = Vec::new();
    for service in cli.api.get::<Vec<Service>>("/services").await?.into_iter().filter(is_follower) {
        let name = &service.spec.name;
        let waits_for_canary = read_canary(&service, cli).await?.is_some()
            && !VersionList::fetch(kind, cli).await?.has_reached(&id, name, after);
        if waits_for_canary {
            warn(&format!("WARNING: service {name} gets the version after its canary"));
        } else {
            followers.push(service.spec.name);
        }
    }

    let quiet = args.wait.quiet.unwrap_or_default();
    let stored: PayloadObject<String> = cli.api.get(&format!("{}/{id}", kind.path())).await?;
    poll(FOLLOW_TIMEOUT, async || {
        let versions = VersionList::fetch(kind, cli).await?;
        for name in followers.iter().filter(|name| !versions.has_reached(&id, name, after)) {
            let service: Service = cli.api.get(&format!("/services/{name}")).await?;
            // Without the manager's judgement, an unchanged version may never arrive.
            let is_final = has_rejected(name, &id, cli).await?.unwrap_or(after == before)
                || is_rolled_back_since(&service, stored.updated_at);
            let reason = if is_updating(&service) {
                ", because its previous update is still in progress"
            } else {
                ""
            };
            require(is_final, format!("service {name} does not have version {after} yet{reason}"))?;
        }
        Ok(())
    })
    .await?;

    if after != before {
        return wait_for_all(WaitGoal::Verdict, &followers, quiet, cli).await;
    }

    // The last rollback of a service may concern another change, so only the versions decide.
    require_accepted(&followers, &id, cli).await?;
    wait_for_all(WaitGoal::Convergence, &followers, quiet, cli).await?;
    require_accepted(&followers, &id, cli).await
}

async fn require_accepted(services: &[String], id: &str, cli: &Cli) -> CliResult {
    let mut failures = Vec::new();
    for name in services {
        if outlast_outage(async || has_rejected(name, id, cli).await).await? == Some(true) {
            failures.push(CliError::new(format!(
                "service {name} keeps an older version, because a rollback has rejected this one. \
                 To try it again, run `swarm service update --pin old {name}` and then \
                 `swarm service update --pin '' {name}`."
            )));
        }
    }
    CliError::join(failures)
}

async fn has_rejected(service: &str, id: &str, cli: &Cli) -> CliResult<Option<bool>> {
    let Some(progress) = read_progress(service, &[], cli).await? else { return Ok(None) };
    Ok(Some(progress.rejected_payloads.iter().any(|rejected| rejected == id)))
}

/// A service may have tried the version and left it between two polls.
fn is_rolled_back_since(service: &Service, since: Timestamp) -> bool {
    let Some(status) = &service.update_status else { return false };

    let is_rollback = matches!(
        status.state,
        UpdateState::RollbackStarted | UpdateState::RollbackPaused | UpdateState::RollbackCompleted
    );
    is_rollback && status.started_at >= Some(since)
}
