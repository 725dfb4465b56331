//! Proves that the backups go on after an election.
//!
//! For example, `/mnt/backups` is a share on h1 and h2, and a directory of its own disk on h3. The
//! leader writes a marker there, and h3 does not find it.

use super::{BackupRunner as _, RepositoryOrder};
use crate::streams::{NodeStreams, volumes::orders::CopyError};
use http::StatusCode;
use std::time::Duration;
use swarm_backup_job::Operation;
use swarm_protocol::{backups::TargetProbe, calls::ProbeBackupTarget};
use swarm_rpc::RpcError;
use swarm_state::BackupSettings;
use tokio::time::timeout;

/// The leader needs the rest of the time of the request for its own probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a sentence for each manager that could not be asked. It is no error, because a cluster
/// that has lost a manager needs its backups most.
///
/// # Errors
/// Names each manager that cannot use the target, with the cause.
pub async fn probe_other_managers(
    streams: &NodeStreams,
    settings: &BackupSettings,
) -> Result<Vec<String>, CopyError> {
    let others = &streams.nodes.others;
    if others.list().is_empty() {
        return Ok(Vec::new());
    }

    let order = RepositoryOrder::for_target(settings);
    let marker = rand::random();
    let probe = TargetProbe { target: settings.target.clone(), key: settings.key.clone(), marker };
    let time_limit = PROBE_TIMEOUT + others.prompt_response_time();

    streams.maintain(&order, Operation::PlaceMarker(marker)).await?;
    let responses = others.poll_each::<ProbeBackupTarget>(&probe, time_limit).await;
    streams.maintain(&order, Operation::RemoveMarker(marker)).await?;

    let url = &settings.target.url;
    let mut failures = Vec::new();
    let mut unproven = Vec::new();
    for (node, response) in responses {
        let host = streams.store.state().hostname(node);
        match response {
            Ok(Ok(())) => {}
            Ok(Err(cause)) => failures.push(format!("manager {host} cannot use {url}: {cause}")),
            Err(RpcError::Status { status: StatusCode::NOT_FOUND, .. }) => unproven.push(format!(
                "manager {host} has an older release, which cannot test {url}: \
                 repeat the command after its upgrade"
            )),
            Err(error) => unproven.push(format!(
                "manager {host} could not test {url} ({error}): \
                 repeat the command once it is back or removed"
            )),
        }
    }

    if failures.is_empty() { Ok(unproven) } else { Err(CopyError::Refused(failures.join("\n"))) }
}

/// Runs on each manager that the leader asks.
pub(in crate::streams) async fn probe_own_access(
    streams: &NodeStreams,
    TargetProbe { target, key, marker }: TargetProbe,
) -> Result<(), String> {
    let order = RepositoryOrder::for_address(target, key);
    let probe = streams.maintain(&order, Operation::ProbeBesideMarker(marker));

    match timeout(PROBE_TIMEOUT, probe).await {
        Ok(outcome) => outcome.map(drop).map_err(|error| error.to_string()),
        Err(_) => Err(format!("it got no response within {PROBE_TIMEOUT:?}")),
    }
}
