//! Implements autolock: wraps this manager's data key with the cluster's unlock key, and makes a
//! locked manager wait for that key.
//!
//! The unlock key is in the replicated state. Each manager rewraps its data key as soon as it
//! applies a newer autolock setting. Enabling autolock also adds a data key and triggers a
//! snapshot, because the old key was stored in the clear. The old key stays, wrapped, to decrypt
//! older data.
//!
//! The private key of the node's certificate would let a thief of the disk act as a manager. So the
//! agent renews it, and encrypts it with a key that is derived from the data key. The derived key
//! stays in a tmpfs until the host reboots.
//!
//! Autolock does not protect the keys of workers or WireGuard keys. A certificate that was copied
//! earlier stays valid until it expires or its node is removed.

use crate::control;
use anyhow::{Context, Result};
use axum::{Json, Router, extract::State};
use http::StatusCode;
use std::{path::Path, sync::Arc, time::Duration};
use swarm_pki::{CertStore, StoreError, UnlockKey, WrappingKey};
use swarm_protocol::{ManagerPhase, ManagerStatus, UnlockRequest, calls};
use swarm_raft::RaftNode;
use swarm_raftlog::{Kek, Keys, KeysError};
use swarm_state::Autolock;
use swarm_store::call_handler::CallRouter as _;
use swarm_types::{Backoff, Finding};
use tokio::sync::{Notify, mpsc, oneshot, watch};

/// How long open connections may delay the start after the manager is unlocked.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Pauses after the key could not be written.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

fn parse_kek(key: &str) -> Result<Kek, swarm_pki::InvalidUnlockKey> {
    key.parse::<UnlockKey>().map(|key| Kek::from_bytes(*key.as_bytes()))
}

type UnlockAttempt = (Kek, oneshot::Sender<Result<(), KeysError>>);

#[derive(Clone)]
struct UnlockHandler {
    attempts: mpsc::Sender<UnlockAttempt>,
    stop: Arc<Notify>,
}

/// Returns the key that opens the data key in `state_dir`. If the data key is locked, serves the
/// private socket until the operator sends the right unlock key or the manager is stopped.
pub(crate) async fn until_unlocked(
    state_dir: &Path,
    socket: &Path,
    stopped: impl Future<Output = Result<()>>,
) -> Result<UnlockOutcome> {
    match Keys::is_locked(state_dir) {
        Ok(Some(true)) => {}
        // An unreadable key file is reported later, when the state is opened.
        Ok(_) | Err(_) => return Ok(UnlockOutcome::Unlocked(None)),
    }

    tracing::warn!("this manager is locked and waits for the unlock key");
    let (attempts, mut attempts_rx) = mpsc::channel(1);
    let stop = Arc::new(Notify::new());
    let listener = control::listen(socket)
        .with_context(|| format!("could not listen on {}", socket.display()))?;
    let routes = Router::new()
        .route_call(calls::GetManagerStatus, report_locked)
        .route_call(calls::StopManager, stop_locked)
        .route_call(calls::UnlockManager, unlock)
        .with_state(UnlockHandler { attempts, stop: Arc::clone(&stop) });

    let opened = Arc::new(Notify::new());
    let closing = Arc::clone(&opened);
    // The graceful shutdown sends the unlock response before the socket closes.
    let server = axum::serve(listener, routes)
        .with_graceful_shutdown(async move { closing.notified().await });
    let server = tokio::spawn(server.into_future());

    let attempts = async {
        while let Some((kek, result_tx)) = attempts_rx.recv().await {
            let dir = state_dir.to_owned();
            let candidate = kek.clone();
            let result =
                swarm_store::blocking::run(move || Keys::open(&dir, Some(&candidate)).map(drop))
                    .await?;

            let is_open = result.is_ok();
            // The key is valid even if the client has disconnected.
            drop(result_tx.send(result));
            if is_open {
                return Ok(UnlockOutcome::Unlocked(Some(kek)));
            }
        }
        Ok(UnlockOutcome::Stopped)
    };

    let end = tokio::select! {
        end = attempts => end,
        stopped = stopped => stopped.map(|()| UnlockOutcome::Stopped),
        () = stop.notified() => Ok(UnlockOutcome::Stopped),
    };

    opened.notify_one();
    // An idle connection must not block the start.
    if tokio::time::timeout(CLOSE_TIMEOUT, server).await.is_err() {
        tracing::debug!("a connection to the locked manager did not close in time");
    }
    end
}

pub(crate) enum UnlockOutcome {
    /// The key-encryption key; `None` if the data key is not locked.
    Unlocked(Option<Kek>),
    Stopped,
}

async fn report_locked(_: State<UnlockHandler>) -> Json<ManagerStatus> {
    Json(ManagerStatus { state: ManagerPhase::Locked, ..ManagerStatus::default() })
}

async fn stop_locked(State(handler): State<UnlockHandler>) {
    handler.stop.notify_one();
}

async fn unlock(
    State(handler): State<UnlockHandler>,
    Json(request): Json<UnlockRequest>,
) -> Result<(), (StatusCode, String)> {
    let kek = parse_kek(&request.unlock_key)
        .map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))?;

    let (result_tx, result_rx) = oneshot::channel();
    let stopping = || (StatusCode::SERVICE_UNAVAILABLE, "the manager is stopping".to_owned());
    handler.attempts.send((kek, result_tx)).await.map_err(|_| stopping())?;

    match result_rx.await.map_err(|_| stopping())? {
        Ok(()) => Ok(()),
        Err(KeysError::WrongKek { .. }) => Err((
            StatusCode::UNAUTHORIZED,
            "swarm could not be unlocked: invalid key provided".to_owned(),
        )),
        Err(error) => Err((StatusCode::INTERNAL_SERVER_ERROR, crate::chain(&error))),
    }
}

/// The label for deriving the key that encrypts the node's private key. A different text derives a
/// different key.
const DERIVATION_LABEL: &str = "the key of the node's certificate";

/// Publishes the keys that decrypt the node's private key, if autolock is on or was being changed
/// when the manager stopped. After a reboot no process can read the private key before this call.
pub(crate) fn unseal_certificate(
    state_dir: &Path,
    kek: Option<&Kek>,
    certs: &CertStore,
) -> Result<()> {
    let is_sealed = || {
        Ok::<_, StoreError>(
            certs.sealed_with()?.is_some() || certs.active_wrapping_key()?.is_some(),
        )
    };
    let uses_autolock =
        kek.is_some() || is_sealed().context("could not inspect this node's key")?;
    // `Keys::open` would create a missing data key, which must not happen here.
    if !uses_autolock || !matches!(Keys::is_locked(state_dir), Ok(Some(_))) {
        return Ok(());
    }

    match Keys::open(state_dir, kek) {
        Ok(keys) => publish_sealing_keys(&keys, certs),
        // Opening the state hits the same error and handles it.
        Err(error) => {
            tracing::warn!(
                error = crate::chain(&error),
                "could not derive the key that decrypts this node's key"
            );
            Ok(())
        }
    }
}

/// The agent renews the node's private key when the active sealing key changes or disappears.
fn publish_sealing_keys(keys: &Keys, certs: &CertStore) -> Result<()> {
    let seals: Vec<WrappingKey> =
        keys.derive_keys(DERIVATION_LABEL).into_iter().map(WrappingKey::from_bytes).collect();
    certs
        .add_wrapping_keys(&seals, keys.are_locked())
        .context("could not publish the key that decrypts this node's key")
}

/// Applies each new autolock setting to the data keys and the node's private key. While that
/// fails, for example on a full disk, `fault_tx` holds a finding for the doctor.
pub(crate) async fn run(
    mut keys: Keys,
    raft: RaftNode,
    certs: CertStore,
    fault_tx: watch::Sender<Option<Finding>>,
) {
    let mut clusters = raft.store().watch_cluster();
    let mut backoff = RETRY_BACKOFF;
    // The version of the last setting that was applied completely.
    let mut applied_version = keys.kek_version();
    let mut has_new_key = false;

    loop {
        let desired = clusters.borrow_and_update().as_ref().map(|cluster| cluster.autolock.clone());
        // After a restart the state may lag behind the key file, so older settings are ignored.
        let due = desired.filter(|desired| desired.version > applied_version);
        let Some(desired) = due else {
            if clusters.changed().await.is_err() {
                return;
            }
            continue;
        };

        let is_locked = desired.key.is_some();
        let version = desired.version;
        let certs = certs.clone();
        let fault_tx = fault_tx.clone();
        let written = swarm_store::blocking::run(move || {
            let result = reseal(&mut keys, &desired, &certs, &mut has_new_key);
            fault_tx.send_replace(check_reseal(&result, &keys, &desired));
            (keys, has_new_key, result)
        });
        let result;
        (keys, has_new_key, result) = match written.await {
            Ok(done) => done,
            Err(error) => {
                tracing::error!(%error, "the autolock loop stops");
                return;
            }
        };

        match result {
            Ok(()) => {
                tracing::info!(
                    is_locked,
                    has_new_key,
                    "applied the autolock setting to the data key"
                );
                backoff.reset();
                applied_version = version;

                // A new snapshot replaces the data that is encrypted with the old key.
                if std::mem::take(&mut has_new_key)
                    && let Err(error) = raft.raft.trigger().snapshot().await
                {
                    tracing::debug!(%error, "could not trigger a snapshot with the new data key");
                }
            }
            Err(error) => {
                tracing::error!(
                    error = format!("{error:#}"),
                    "could not apply the autolock setting to the data key"
                );
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Applies an autolock setting. Idempotent.
fn reseal(
    keys: &mut Keys,
    desired: &Autolock,
    certs: &CertStore,
    has_new_key: &mut bool,
) -> Result<()> {
    let kek = desired
        .key
        .as_deref()
        .map(parse_kek)
        .transpose()
        .context("the unlock key in the state is unreadable")?;
    *has_new_key |= keys.reseal(kek.as_ref(), desired.version)?;

    // A cluster that never used autolock has no sealing keys to update.
    if keys.are_locked() || certs.active_wrapping_key()?.is_some() {
        publish_sealing_keys(keys, certs)
    } else {
        Ok(())
    }
}

/// Returns what a failed [`reseal`] means for the operator, or `None` after a success.
fn check_reseal(result: &Result<()>, keys: &Keys, desired: &Autolock) -> Option<Finding> {
    const ADVICE: &str = "Free space on the manager's disk, or mend the other cause. The manager \
                          retries each minute. Keep the former unlock key, if there is one, until \
                          this finding is gone";

    let Err(error) = result else {
        return None;
    };

    let is_data_key_stored = keys.kek_version() == desired.version;
    let consequence = if is_data_key_stored {
        "the TLS key of this manager may still follow the former setting"
    } else if keys.are_locked() {
        "only the former unlock key opens this manager after a restart"
    } else {
        "the keys of this manager are not sealed"
    };

    let message =
        format!("{consequence}, because it could not store a change of autolock: {error:#}");
    Some(Finding::warning("autolock", message, ADVICE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Applies `desired` while the key file cannot be written, and again after the repair. Returns
    /// the finding of each attempt.
    fn fail_and_retry(kek: Option<&Kek>, desired: &Autolock) -> Result<[Option<Finding>; 2]> {
        let root = tempfile::tempdir()?;
        let dir = root.path().join("manager");
        let moved_dir = root.path().join("moved");
        let mut keys = Keys::open(&dir, kek)?;
        let certs = CertStore::new(root.path());

        // A file in place of the directory fails the write for root too.
        fs::rename(&dir, &moved_dir)?;
        fs::write(&dir, "")?;
        let result = reseal(&mut keys, desired, &certs, &mut false);
        let after_failure = check_reseal(&result, &keys, desired);

        // The retry omits the node's key, because its wrapping keys need the host's tmpfs.
        fs::remove_file(&dir)?;
        fs::rename(&moved_dir, &dir)?;
        let new_kek = desired.key.as_deref().map(parse_kek).transpose()?;
        keys.reseal(new_kek.as_ref(), desired.version)?;
        let after_retry = check_reseal(&Ok(()), &keys, desired);

        Ok([after_failure, after_retry])
    }

    #[test]
    fn a_setting_that_is_not_stored_is_a_finding_until_the_retry_succeeds() -> Result<()> {
        let former_kek = Kek::from_bytes([1; 32]);
        let new_key = UnlockKey::new([2; 32]).to_string();
        let cases = [
            (None, Some(new_key.clone()), "the keys of this manager are not sealed"),
            (Some(&former_kek), Some(new_key), "only the former unlock key opens"),
            (Some(&former_kek), None, "only the former unlock key opens"),
        ];

        for (kek, key, expected) in cases {
            let [after_failure, after_retry] = fail_and_retry(kek, &Autolock { key, version: 1 })?;

            let finding = after_failure.context("the failure has no finding")?;
            assert_eq!(finding.check, "autolock");
            assert!(finding.message.starts_with(expected), "{}", finding.message);
            assert_eq!(after_retry, None);
        }
        Ok(())
    }
}
