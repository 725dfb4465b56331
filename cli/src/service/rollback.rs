//! `service rollback` and `service update --rollback`.

use super::flags::WaitFlags;
use super::progress;
use super::update::StoredService;
use crate::cli::Cli;
use crate::error::CliResult;
use crate::output::{print_line, warn};
use crate::quorum::QuorumFlag;
use swarm_client::paths;
use swarm_types::deploy::{RollbackMethod, ServiceRollback};

/// Returns to the target that the manager chooses, and waits for convergence unless detached. The
/// target goes to standard error, because scripts read the name from standard output.
pub(super) async fn rollback(
    wait: WaitFlags,
    quorum: QuorumFlag,
    service: &str,
    cli: &Cli,
) -> CliResult {
    let stored = StoredService::read(service, cli).await?;
    // Docker's swarm lacks the endpoint, and has only the previous spec.
    let rollback: ServiceRollback =
        cli.api.find(&paths::inspect_rollback_target(service)).await?.unwrap_or_default();
    let target = rollback.describe_target();

    // Each write names the version that was read first, so it fails if the target has changed.
    match rollback.method {
        RollbackMethod::Previous => {
            let warnings = stored.roll_back(quorum, cli).await?;
            announce(service, &target);
            warnings.iter().for_each(|warning| warn(warning));
        }
        RollbackMethod::Restore | RollbackMethod::Resume => {
            let version = stored.version().index;
            let path = format!("{}?version={version}", paths::roll_back_service(service));
            cli.api.post_and_warn(&quorum.add_to(&path), &()).await?;
            announce(service, &target);
        }
        RollbackMethod::Stay => warn(&format!(
            "Service {service} is already rolled back to {target}. To choose another revision, \
             use `swarm service rollback --to`."
        )),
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
    announce(service, &format!("revision {revision}"));

    print_line(service)?;
    progress::wait(service, wait, cli).await
}

fn announce(service: &str, target: &str) {
    warn(&format!("Rolling back service {service} to {target}"));
}
