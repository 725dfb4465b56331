//! Names the volumes of images in which a task has written, and which its slot has left on this
//! host. That is a note, because each cache that fails over leaves one.

use std::time::{Duration, SystemTime};
use swarm_engine::Engine;
use swarm_tasks::executor::docker::{LeftVolume, list_left_volumes};
use swarm_types::{Finding, Timestamp, error_chain::chain};

const CHECK: &str = "left-volumes";
/// The engine's list waits for each volume plugin, and the other checks must not.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// Keeps the output short after a large service has been removed.
const NAMED_VOLUMES_MAX: usize = 5;
const DAY_SECONDS: u64 = 24 * 3600;

/// Returns nothing if the engine does not respond, which the check `engine` reports.
pub(super) async fn check_left_volumes(engine: &Engine) -> Vec<Finding> {
    let volumes = match tokio::time::timeout(LIST_TIMEOUT, list_left_volumes(engine)).await {
        Ok(Ok(volumes)) => volumes,
        Ok(Err(error)) => {
            tracing::debug!(error = %chain(&error), "could not list the left volumes");
            return Vec::new();
        }
        Err(_) => return Vec::new(),
    };

    let now = Timestamp::from_system(SystemTime::now());
    let named = volumes.iter().take(NAMED_VOLUMES_MAX);
    let mut findings = Vec::from_iter(named.map(|volume| describe_volume(volume, now)));

    let further = volumes.len() - findings.len();
    if further > 0 {
        let message = format!("slots have left {further} more volumes of their images here");
        findings.push(Finding::note(CHECK, message, "`swarm volume ls` on a manager lists them"));
    }
    findings
}

fn describe_volume(LeftVolume { name, owner, kept_until }: &LeftVolume, now: Timestamp) -> Finding {
    let lifetime = match kept_until.since(now).as_secs().div_ceil(DAY_SECONDS) {
        0 => "until its last container is removed".to_owned(),
        1 => "for one more day".to_owned(),
        days => format!("for {days} more days"),
    };

    Finding::note(
        CHECK,
        format!(
            "{} has left its files of {:?} in the volume {name}, which stays {lifetime}",
            owner.slot, owner.target
        ),
        "If they matter, save them with `swarm volume export`, and mount a named volume at that path",
    )
}
