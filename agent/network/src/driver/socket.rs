//! Keeps the driver's socket in dockerd's plugin directory. A stopping agent never leaves a socket
//! without a listener there.

#![expect(clippy::disallowed_methods, reason = "only root writes these directories")]

use super::{Driver, protocol::serve_call, standby};
use crate::{
    config::NetworkConfig,
    driver_state::{DriverState, STATE_FILE},
};
use std::{
    ffi::OsString,
    fs, io,
    os::{fd::AsFd as _, unix::fs::PermissionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};
use swarm_files::remove_if_exists;
use swarm_host::{helpers::HelperError, socket_file::is_dead};
use tokio::{net::UnixListener, task::JoinSet, time::sleep};

/// The interval between checks of the socket file, and the delay after `bind` or `accept` fails.
/// dockerd retries a call for 15 s.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Only root may connect; dockerd runs as root.
const SOCKET_MODE: u32 = 0o600;

impl Driver {
    /// Serves dockerd on the `inherited` listener, or binds `path`. Binds it again if another
    /// program removes it. Dropping the future aborts the calls in progress.
    pub(crate) async fn serve(
        self,
        path: PathBuf,
        mut inherited: Option<std::os::unix::net::UnixListener>,
    ) {
        let mut calls = JoinSet::new();
        let mut has_warned = false;

        loop {
            let is_owned = inherited.is_none();
            let bound = match inherited.take() {
                Some(listener) => Ok(listener),
                None => bind(&path),
            };

            match bound.and_then(adopt) {
                Ok(listener) => {
                    let mut socket =
                        DriverSocket { listener, path: &path, driver: &self, is_owned };
                    self.replay_standby_journal().await;
                    socket.serve_until_removed(&mut calls).await;

                    tracing::warn!(
                        socket = %path.display(),
                        "another program removed the network driver's socket; creating it again"
                    );
                    has_warned = false;
                }
                Err(error) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        tracing::warn!(
                            %error,
                            socket = %path.display(),
                            "could not bind the network driver's socket; retrying"
                        );
                    }
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }
}

/// On drop, passes an owned socket to the standby if a member's dockerd has networks of this
/// driver, and removes it otherwise.
struct DriverSocket<'a> {
    listener: UnixListener,
    path: &'a Path,
    driver: &'a Driver,
    /// False for systemd's socket, where a call starts the agent.
    is_owned: bool,
}

impl DriverSocket<'_> {
    async fn serve_until_removed(&mut self, calls: &mut JoinSet<()>) {
        loop {
            tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, _)) => {
                        let driver = self.driver.clone();
                        calls.spawn(serve_call(stream, move |path, body| {
                            driver.clone().respond(path, body)
                        }));
                    }
                    Err(error) => {
                        tracing::warn!(%error, "could not accept a connection from the engine");
                        sleep(RETRY_AFTER).await;
                    }
                },
                Some(_) = calls.join_next() => {}
                () = sleep(RETRY_AFTER) => if is_dead(self.path).await { break },
            }
        }

        self.is_owned = false;
    }
}

impl Drop for DriverSocket<'_> {
    fn drop(&mut self) {
        if !self.is_owned {
            return;
        }

        let has_left = matches!(*self.driver.attachments.config(), NetworkConfig::NoCluster);
        let state = self.driver.state();
        let has_networks = state.network_ids().next().is_some();
        if !has_left && has_networks {
            match standby::spawn(self.listener.as_fd(), self.path, &state) {
                Ok(pid) => {
                    return tracing::info!(
                        pid,
                        "a standby process answers dockerd until the agent returns"
                    );
                }
                Err(error) => {
                    tracing::warn!(%error, "could not start the network driver's standby process")
                }
            }
        }

        if let Err(error) = remove_if_exists(self.path) {
            tracing::warn!(
                %error,
                socket = %self.path.display(),
                "could not remove the network driver's socket"
            );
        }
    }
}

/// Binds `path` and passes it to a standby, if dockerd has networks of this driver. The socket unit
/// calls this after it has stopped.
pub(super) fn start_standby(arguments: &[OsString]) -> Result<(), HelperError> {
    let [state_dir, path] = arguments else { return Err(HelperError::Arguments) };
    let path = Path::new(path);

    let state = DriverState::open(&Path::new(state_dir).join(STATE_FILE));
    if state.network_ids().next().is_none() {
        return Ok(());
    }

    let listener = bind(path)?;
    let spawned = listener
        .set_nonblocking(true)
        .and_then(|()| standby::spawn(listener.as_fd(), path, &state));
    if let Err(error) = spawned {
        remove_if_exists(path)?;
        return Err(error.into());
    }
    Ok(())
}

fn adopt(inherited: std::os::unix::net::UnixListener) -> io::Result<UnixListener> {
    inherited.set_nonblocking(true)?;
    UnixListener::from_std(inherited)
}

/// An existing file is stale or belongs to the standby, because only one agent runs per state
/// directory.
fn bind(path: &Path) -> io::Result<std::os::unix::net::UnixListener> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    remove_if_exists(path)?;

    let listener = std::os::unix::net::UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(SOCKET_MODE))?;
    Ok(listener)
}
