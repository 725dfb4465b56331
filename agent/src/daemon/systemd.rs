//! What a service manager such as systemd is told. Without one, nothing happens.

use sd_notify::NotifyState;
use std::{
    os::{fd::FromRawFd as _, unix::net::UnixListener},
    path::Path,
};

/// The socket of this path, if the service manager made it before it started the agent. To be called once.
pub(super) fn socket(path: &Path) -> Option<UnixListener> {
    let inherited = match sd_notify::listen_fds() {
        Ok(inherited) => inherited,
        Err(error) => {
            tracing::warn!(%error, "the service manager's sockets cannot be taken");
            return None;
        }
    };
    // SAFETY: they were opened for this process, and only this function, called once, takes them.
    let sockets: Vec<_> = inherited.map(|fd| unsafe { UnixListener::from_raw_fd(fd) }).collect();
    sockets.into_iter().find(|socket| socket.local_addr().is_ok_and(|address| address.as_pathname() == Some(path)))
}

/// The API is served.
pub(super) fn ready() {
    notify(NotifyState::Ready);
}

/// The agent is on its way out.
pub(super) fn stopping() {
    notify(NotifyState::Stopping);
}

/// Tells that the agent lives, as often as the service manager wants it; runs until dropped.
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
        tracing::warn!(%error, "the service manager could not be told");
    }
}
