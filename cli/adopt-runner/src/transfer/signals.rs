//! Keeps a signal or a closed terminal from ending the command while a service is stopped in both
//! swarms.

use swarm_console::error::{CliError, CliResult};
use swarm_console::output::{print_line, warn};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Mutex, MutexGuard};

#[derive(Default)]
pub(crate) struct SignalGuard {
    switch: Mutex<()>,
}

impl SignalGuard {
    /// Drops `work` at the first moment after SIGINT or SIGTERM at which it does not defer signals.
    /// SIGHUP does not end it: the operator who has lost the connection cannot continue the move.
    pub(crate) async fn run(&self, work: impl Future<Output = CliResult>) -> CliResult {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let _hangup = signal(SignalKind::hangup())?;

        let interruption = async {
            let code = tokio::select! {
                _ = interrupt.recv() => 130,
                _ = terminate.recv() => 143,
            };

            if self.switch.try_lock().is_err() {
                warn("Completing the switch first.");
            }
            drop(self.switch.lock().await);
            CliError::with_code(
                "interrupted: continue with `swarm adopt` or `swarm adopt undo`".to_owned(),
                code,
            )
        };

        tokio::select! {
            result = work => result,
            error = interruption => Err(error),
        }
    }

    pub(super) async fn defer(&self) -> MutexGuard<'_, ()> {
        self.switch.lock().await
    }
}

/// Prints a line of progress, to standard error if standard output is closed.
pub(crate) fn announce(text: &str) {
    if print_line(text).is_err() {
        warn(text);
    }
}
