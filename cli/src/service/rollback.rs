//! `service rollback` and `service update --rollback`.

use super::flags::WaitFlags;
use super::progress;
use super::update::StoredService;
use crate::cli::Cli;
use crate::error::CliResult;
use crate::output::{print_line, warn};
use crate::quorum::QuorumFlag;
use swarm_client::paths;

/// Restores the previous spec, which the cluster stores, and waits for convergence unless detached.
/// A second rollback undoes the first, unless that has rejected a canary.
pub(super) async fn rollback(
    wait: WaitFlags,
    quorum: QuorumFlag,
    service: &str,
    cli: &Cli,
) -> CliResult {
    let stored = StoredService::read(service, cli).await?;
    for warning in stored.roll_back(quorum, cli).await? {
        warn(&warning);
    }

    print_line(service)?;
    progress::wait(service, wait, cli).await
}

pub(super) async fn restore_revision(
    wait: WaitFlags,
    quorum: QuorumFlag,
    service: &str,
    revision: u64,
    cli: &Cli,
) -> CliResult {
    let path = format!("{}?to={revision}", paths::roll_back_service(service));
    cli.api.post_and_warn(&quorum.add_to(&path), &()).await?;

    print_line(service)?;
    progress::wait(service, wait, cli).await
}
