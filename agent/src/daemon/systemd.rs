//! Readiness notification, watchdog and socket activation. All of them do nothing without systemd.

use sd_notify::NotifyState;
use std::{
    os::{fd::FromRawFd as _, unix::net::UnixListener},
    path::Path,
};

/// Returns the socket that systemd bound to `path`, if there is one. Must be called only once.
pub(super) fn socket(path: &Path) -> Option<UnixListener> {
    let inherited = match sd_notify::listen_fds() {
        Ok(inherited) => inherited,
        Err(error) => {
            tracing::warn!(%error, "could not inherit the sockets from systemd");
            return None;
        }
    };
    // SAFETY: systemd opened the descriptors for this process, and only this function, called once, takes them.
    let sockets: Vec<_> = inherited.map(|fd| unsafe { UnixListener::from_raw_fd(fd) }).collect();
    sockets.into_iter().find(|socket| socket.local_addr().is_ok_and(|address| address.as_pathname() == Some(path)))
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
