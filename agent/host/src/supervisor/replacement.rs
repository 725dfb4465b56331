//! Decides when to restart a manager whose program an upgrade has replaced.

use super::{STATUS_BYTES_MAX, process::ManagerProcess};
use crate::manager_socket::{self, ManagerCallError};
use http::StatusCode;
use std::{ops::Range, path::Path, time::Duration};
use swarm_backend::Endpoint;
use swarm_protocol::{ManagerPhase, ManagerStatus, calls};
use tokio::time::Instant;

/// The manager queries the others within this time.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(5);
/// Random, so that two managers that block each other do not try at the same time again.
const RETRY_AFTER_MS: Range<u64> = 1000..4000;

pub(super) struct Replacement {
    next_attempt: Instant,
    /// Why the last attempt failed.
    obstacle: Option<String>,
}

impl Replacement {
    /// Called once per process. An upgrade restarts the agent after it has installed all files, so
    /// a later check could see half of them.
    pub(super) fn of(process: &ManagerProcess) -> Option<Self> {
        if !process.identity.is_program_replaced() {
            return None;
        }

        Some(Self { next_attempt: Instant::now(), obstacle: None })
    }

    /// Returns whether the manager must restart now.
    pub(super) async fn is_due(&mut self, socket: &Path, status: &ManagerStatus) -> bool {
        if Instant::now() < self.next_attempt {
            return false;
        }
        let Err(obstacle) = prepare_restart(socket, status).await else { return true };

        if self.obstacle.as_ref() != Some(&obstacle) {
            tracing::info!(reason = obstacle, "the manager keeps running its previous build");
        }
        self.obstacle = Some(obstacle);
        self.next_attempt =
            Instant::now() + Duration::from_millis(rand::random_range(RETRY_AFTER_MS));
        false
    }
}

async fn prepare_restart(socket: &Path, status: &ManagerStatus) -> Result<(), String> {
    // The other managers already do without this one.
    if matches!(status.state, ManagerPhase::Locked | ManagerPhase::Error) {
        return Ok(());
    }

    let endpoint = Endpoint::Unix(socket.to_owned());
    let result = manager_socket::call::<calls::PrepareRestart>(
        &endpoint,
        &(),
        PREPARE_TIMEOUT,
        STATUS_BYTES_MAX,
    )
    .await;
    let refusal = match result {
        Ok(()) => return Ok(()),
        Err(ManagerCallError::Refused(refusal)) => refusal,
        Err(error) => return Err(swarm_types::error_chain::chain(&error)),
    };

    match refusal.status {
        StatusCode::CONFLICT => Err(String::from_utf8_lossy(&refusal.body).into_owned()),
        _ => Err("it cannot coordinate a restart; restart the managers by hand, one at a time"
            .to_owned()),
    }
}
