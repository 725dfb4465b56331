//! Autolock: the data key of this manager sealed with the cluster's unlock key, and a locked manager that waits for it. The key of
//! the node's certificate is sealed with what the data key tells.

use crate::{control, raft::RaftNode};
use anyhow::{Context, Result};
use axum::{Json, Router, extract::State as Held, routing::get, routing::post};
use http::StatusCode;
use std::{path::Path, sync::Arc, time::Duration};
use swarm_pki::{CertStore, Seal, StoreError, UnlockKey};
use swarm_protocol::{ManagerPhase, ManagerStatus, UnlockRequest, paths};
use swarm_raftlog::{Kek, Keys, KeysError};
use swarm_state::Autolock;
use swarm_types::Backoff;
use tokio::sync::{Notify, mpsc, oneshot};

/// How long connections to a locked manager may take to end once it is unlocked.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Pauses after the key could not be written.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The key-encryption key of an unlock key in its text form.
///
/// # Errors
/// On a text that is none.
fn kek_of(key: &str) -> Result<Kek, swarm_pki::InvalidUnlockKey> {
    key.parse::<UnlockKey>().map(|key| Kek::from_bytes(*key.as_bytes()))
}

/// A try with its answer.
type Attempt = (Kek, oneshot::Sender<Result<(), KeysError>>);

/// What the handlers of a locked manager hold.
#[derive(Clone)]
struct Locked {
    attempts: mpsc::Sender<Attempt>,
    stop: Arc<Notify>,
}

/// What opens the data key in `state_dir`. If it is locked, waits on the control socket until somebody gives the right key, or
/// until the manager is asked to stop there or by `stopped`.
///
/// # Errors
/// When the socket cannot be listened on.
pub(crate) async fn until_unlocked(state_dir: &Path, socket: &Path, stopped: impl Future<Output = Result<()>>) -> Result<Unlocked> {
    match Keys::is_locked(state_dir) {
        Ok(Some(true)) => {}
        // What cannot be read is found, and named, by whoever opens it.
        Ok(_) | Err(_) => return Ok(Unlocked::With(None)),
    }
    tracing::warn!("this manager is locked and waits for the unlock key");
    let (attempts, mut received) = mpsc::channel(1);
    let stop = Arc::new(Notify::new());
    let listener = control::listen(socket).with_context(|| format!("could not listen on {}", socket.display()))?;
    let routes = Router::new()
        .route(paths::INTERNAL_STATUS, get(async || Json(ManagerStatus { state: ManagerPhase::Locked, ..ManagerStatus::default() })))
        .route(paths::INTERNAL_STOP, post(async |Held(locked): Held<Locked>| locked.stop.notify_one()))
        .route(paths::INTERNAL_UNLOCK, post(unlock))
        .with_state(Locked { attempts, stop: Arc::clone(&stop) });
    let opened = Arc::new(Notify::new());
    let closing = Arc::clone(&opened);
    // In order: whoever gave the key is answered before the socket goes.
    let server = axum::serve(listener, routes).with_graceful_shutdown(async move { closing.notified().await });
    let server = tokio::spawn(server.into_future());
    let attempts = async {
        while let Some((kek, answer)) = received.recv().await {
            let dir = state_dir.to_owned();
            let tried = kek.clone();
            let result = crate::blocking::run(move || Keys::open(&dir, Some(&tried)).map(drop)).await?;
            let is_open = result.is_ok();
            // Whoever asked may be gone; the key is right all the same.
            drop(answer.send(result));
            if is_open {
                return Ok(Unlocked::With(Some(kek)));
            }
        }
        Ok(Unlocked::Stopped)
    };
    let end = tokio::select! {
        end = attempts => end,
        stopped = stopped => stopped.map(|()| Unlocked::Stopped),
        () = stop.notified() => Ok(Unlocked::Stopped),
    };
    opened.notify_one();
    // A connection that is kept open without a request must not keep the manager from starting.
    if tokio::time::timeout(CLOSE_TIMEOUT, server).await.is_err() {
        tracing::debug!("a connection to the locked manager was cut");
    }
    end
}

/// How the wait for a key ended.
pub(crate) enum Unlocked {
    /// The data key opens with this; `None` when it is not locked.
    With(Option<Kek>),
    /// The manager was asked to stop.
    Stopped,
}

async fn unlock(Held(locked): Held<Locked>, Json(request): Json<UnlockRequest>) -> Result<(), (StatusCode, String)> {
    let kek = kek_of(&request.unlock_key).map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))?;
    let (answer, answered) = oneshot::channel();
    let gone = || (StatusCode::SERVICE_UNAVAILABLE, "the manager is stopping".to_owned());
    locked.attempts.send((kek, answer)).await.map_err(|_| gone())?;
    match answered.await.map_err(|_| gone())? {
        Ok(()) => Ok(()),
        Err(KeysError::WrongKek { .. }) => Err((StatusCode::UNAUTHORIZED, "swarm could not be unlocked: invalid key provided".to_owned())),
        Err(error) => Err((StatusCode::INTERNAL_SERVER_ERROR, crate::chain(&error))),
    }
}

/// For what the node's key is sealed with.
const PURPOSE: &str = "the key of the node's certificate";

/// Lets this host's processes open the node's key, if it is sealed or is to be, or was to be when the manager was killed. Called before
/// anybody needs it: after a boot nobody else knows how.
///
/// # Errors
/// When the certificates cannot be looked at or the seals cannot be told.
pub(crate) fn unseal_certificate(state_dir: &Path, kek: Option<&Kek>, certs: &CertStore) -> Result<()> {
    let is_sealed = || Ok::<_, StoreError>(certs.sealed_with()?.is_some() || certs.seal_in_force()?.is_some());
    let is_concerned = kek.is_some() || is_sealed().context("could not look at this node's key")?;
    // Without a data key there is nothing to be told, and none may be made here.
    if !is_concerned || !matches!(Keys::is_locked(state_dir), Ok(Some(_))) {
        return Ok(());
    }
    match Keys::open(state_dir, kek) {
        Ok(keys) => tell_seals(&keys, certs),
        // Whoever opens the state finds it out as well, and does what helps.
        Err(error) => {
            tracing::warn!(error = crate::chain(&error), "the data key tells nothing of how this node's key is sealed");
            Ok(())
        }
    }
}

/// The agent has the node's key renewed when it sees that another seal is in force, or none any more.
fn tell_seals(keys: &Keys, certs: &CertStore) -> Result<()> {
    let seals: Vec<Seal> = keys.derive_keys(PURPOSE).into_iter().map(Seal::from_bytes).collect();
    certs.keep_seals(&seals, keys.are_locked()).context("could not tell what this node's key is sealed with")
}

/// Keeps the data keys sealed as the cluster's state says, and with them the node's key, for as long as the manager runs.
pub(crate) async fn keep(mut keys: Keys, raft: RaftNode, certs: CertStore) {
    let mut clusters = raft.store().watch_cluster();
    let mut backoff = RETRY_BACKOFF;
    // The decision that was followed to the end.
    let mut followed = keys.kek_version();
    let mut has_new_key = false;
    loop {
        let wanted = clusters.borrow_and_update().as_ref().map(|cluster| cluster.autolock.clone());
        // An older one than the file follows: this state is still behind what this manager knew before it started.
        let due = wanted.filter(|wanted| wanted.version > followed);
        let Some(wanted) = due else {
            if clusters.changed().await.is_err() {
                return;
            }
            continue;
        };
        let (is_locked, version, certs) = (wanted.key.is_some(), wanted.version, certs.clone());
        let written = crate::blocking::run(move || {
            let result = reseal(&mut keys, &wanted, &certs, &mut has_new_key);
            (keys, has_new_key, result)
        });
        let result;
        (keys, has_new_key, result) = match written.await {
            Ok(done) => done,
            Err(error) => {
                tracing::error!(%error, "the data key is not kept any more");
                return;
            }
        };
        match result {
            Ok(()) => {
                tracing::info!(is_locked, has_new_key, "the data key of this manager was sealed anew");
                backoff.reset();
                followed = version;
                // What lies there under the old key goes with the snapshot and the entries that this one replaces.
                if std::mem::take(&mut has_new_key)
                    && let Err(error) = raft.raft.trigger().snapshot().await
                {
                    tracing::debug!(%error, "no snapshot under the new data key");
                }
            }
            Err(error) => {
                tracing::error!(error = format!("{error:#}"), "the data key of this manager could not be sealed anew");
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Seals as the cluster decided. Can be repeated.
fn reseal(keys: &mut Keys, wanted: &Autolock, certs: &CertStore, has_new_key: &mut bool) -> Result<()> {
    let kek = wanted.key.as_deref().map(kek_of).transpose().context("the unlock key in the state is unreadable")?;
    *has_new_key |= keys.reseal(kek.as_ref(), wanted.version)?;
    // A cluster that never locked its managers has nothing in memory.
    if keys.are_locked() || certs.seal_in_force()?.is_some() { tell_seals(keys, certs) } else { Ok(()) }
}
