//! Follows a restored swarm until the present nodes have the data that they can take.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use swarm_client::paths;
use swarm_types::NodeId;
use swarm_types::backups::recovery::{MissingData, MissingDataState, RecoveryStatus};

/// Each request plans the restores of all missing data.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Covers a restart of the manager.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// Warns while the swarm leaves the target of its backups to the former managers. Returns whether
/// it does.
pub(crate) async fn warn_of_awaited_managers(cli: &Cli) -> CliResult<bool> {
    let status = cli.api.find::<RecoveryStatus>(paths::INSPECT_RECOVERY).await?;
    let managers = status.map(|status| status.awaited_managers).unwrap_or_default();
    if managers.is_empty() {
        return Ok(false);
    }

    let ids = Vec::from_iter(managers.iter().map(NodeId::as_str)).join(" ");
    warn(
        "WARNING: this swarm saves no backups, because its former managers may still use the \
         target. If they are gone for good, and only then, take it over:",
    );
    warn(&format!("    swarm node rm --force {ids}"));
    Ok(true)
}

/// Fails if some data needs a decision of the operator. Data that only needs another node is no
/// failure, because a script joins that node next, and the leader then restores it.
///
/// SIGINT keeps its default action, and the restores continue.
pub(crate) async fn wait_for_data(cli: &Cli) -> CliResult {
    let mut missing = wait_for_restores(cli).await?;
    for unused in missing.extract_if(.., |data| data.state == MissingDataState::Unused) {
        print_line(&format!("Note: {}", unused.message))?;
    }
    if missing.is_empty() {
        return print_line("No task waits for data.");
    }

    let mut blocked = Vec::new();
    for MissingData { state, message, .. } in missing {
        if state == MissingDataState::Blocked {
            blocked.push(message);
        } else {
            warn(&format!("WARNING: {message}"));
        }
    }

    if !blocked.is_empty() {
        return Err(CliError::new(format!(
            "the swarm runs, but not all of its data is back:\n  {}",
            blocked.join("\n  ")
        )));
    }
    print_line("The present nodes can take no more data. The warnings name what is not back.")
}

/// Returns the data that is still missing then.
async fn wait_for_restores(cli: &Cli) -> CliResult<Vec<MissingData>> {
    let mut responded_at = Instant::now();
    let mut printed = String::new();

    loop {
        match cli.api.get::<RecoveryStatus>(paths::INSPECT_RECOVERY).await {
            Ok(RecoveryStatus { missing_data, .. }) => {
                responded_at = Instant::now();
                let Some(line) = describe_wait(&missing_data) else { return Ok(missing_data) };
                if line != printed {
                    print_line(&line)?;
                    printed = line;
                }
            }
            Err(_) if responded_at.elapsed() < OUTAGE_MAX => {}
            Err(error) => {
                warn(
                    "The restore continues in the cluster. Run 'swarm doctor' to see its outcome.",
                );
                return Err(error);
            }
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns `None` if no more data returns without the operator.
fn describe_wait(missing: &[MissingData]) -> Option<String> {
    let list_names = |state| {
        let matching = missing.iter().filter(|data| data.state == state);
        let names = BTreeSet::from_iter(matching.map(|data| data.name.as_str()));
        Vec::from_iter(names).join(", ")
    };
    let restoring = list_names(MissingDataState::Restoring);
    let on_former_nodes = list_names(MissingDataState::AwaitsFormerNode);

    if !restoring.is_empty() {
        Some(format!("Waiting for the data of {restoring}"))
    } else if !on_former_nodes.is_empty() {
        Some(format!("Waiting for the former nodes of {on_former_nodes}"))
    } else {
        None
    }
}
