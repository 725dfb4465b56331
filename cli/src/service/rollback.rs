//! `service rollback` and `service update --rollback`.

use super::flags::WaitFlags;
use super::progress;
use super::update::Stored;
use crate::cli::Session;
use crate::error::Outcome;
use crate::output::{print_line, warn};

/// Restores the previous spec, which the cluster stores, and waits for convergence unless detached. A second rollback undoes the first.
pub(super) async fn rollback(wait: WaitFlags, service: &str, session: &Session) -> Outcome {
    for warning in Stored::read(service, session).await?.roll_back(session).await? {
        warn(&warning);
    }
    print_line(service)?;
    if wait.detach.detach.unwrap_or_default() {
        return Ok(());
    }
    progress::wait(service, wait.quiet.unwrap_or_default(), session).await
}
