//! Readiness notification, watchdog and socket activation. All of them do nothing without systemd.

use sd_notify::NotifyState;
use std::{
    os::{fd::FromRawFd as _, unix::net::UnixListener},
    path::{Path, PathBuf},
};
use swarm_host::socket_file::{is_dead, is_same_file};

/// The listeners of the socket unit. Their files outlive the agent, so a container's mount of one
/// stays valid.
pub(super) struct InheritedSockets(Vec<(PathBuf, UnixListener)>);

impl InheritedSockets {
    /// Omits the sockets whose file was removed. Must be called only once.
    pub(super) async fn from_environment() -> Self {
        let inherited = sd_notify::listen_fds().inspect_err(
            |error| tracing::warn!(%error, "could not inherit the sockets from systemd"),
        );

        let mut sockets = Vec::new();
        for fd in inherited.into_iter().flatten() {
            // SAFETY: systemd opened the descriptors for this process, and only this function,
            // called once, takes them.
            let socket = unsafe { UnixListener::from_raw_fd(fd) };
            if let Ok(address) = socket.local_addr()
                && let Some(path) = address.as_pathname().map(Path::to_owned)
                && !is_dead(&path).await
            {
                sockets.push((path, socket));
            }
        }
        Self(sockets)
    }

    pub(super) fn take(&mut self, path: &Path) -> Option<UnixListener> {
        let index = self.0.iter().position(|(bound, _)| is_same_file(bound, path))?;
        Some(self.0.swap_remove(index).1)
    }

    /// systemd keeps listening on these sockets, so their clients would wait forever.
    #[expect(clippy::disallowed_methods, reason = "only root writes these directories")]
    pub(super) fn remove_unused(self) {
        for (path, _) in self.0 {
            tracing::warn!(
                socket = %path.display(),
                "removing a socket that the configuration does not use; correct swarm-agent.socket"
            );
            if let Err(error) = std::fs::remove_file(&path) {
                tracing::warn!(%error, socket = %path.display(), "could not remove the socket");
            }
        }
    }
}

pub(super) fn ready() {
    notify(NotifyState::Ready);
}

pub(super) fn stopping() {
    notify(NotifyState::Stopping);
}

pub(super) async fn feed_watchdog() {
    let Some(limit) = sd_notify::watchdog_enabled() else {
        return;
    };

    let mut interval = tokio::time::interval(limit / 2);
    loop {
        interval.tick().await;
        notify(NotifyState::Watchdog);
    }
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "could not notify systemd");
    }
}
