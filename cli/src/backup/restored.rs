//! Tells after `swarm restore URL` which state is back, and whether the swarm owns its target.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::render::list::ago;
use crate::times::{rfc_3339, to_seconds_text};
use std::time::{Duration, Instant, SystemTime};
use swarm_client::paths;
use swarm_types::Timestamp;
use swarm_types::backups::ClusterRestore;
use swarm_types::backups::epochs::RestoredState;
use swarm_types::backups::status::{BackupCondition, BackupListing, BackupTargetOwner};

/// A claim takes a few requests. It never succeeds with credentials that may only read.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn parse_restore_time(text: &str) -> CliResult<Timestamp> {
    // An unset variable in a script must not select another state.
    if text.is_empty() {
        return Err("the value of --at is empty".into());
    }

    let time = rfc_3339("at", text, Timestamp::from_system(SystemTime::now()))?;
    Timestamp::parse(&time).map_err(CliError::new)
}

/// Waits for the claim, so that the former swarm saves no backup after the command has returned.
pub(crate) async fn report_restored_state(cli: &Cli, request: &ClusterRestore) -> CliResult {
    let BackupListing { settings, sources, .. } = wait_for_claim(cli).await?;
    let Some(settings) = settings else { return Ok(()) };
    let url = &request.target.url;

    if let Some(RestoredState { saved_at, newest_at }) = settings.restored_from {
        let age = ago(saved_at, Timestamp::from_system(SystemTime::now())).to_lowercase();
        print_line(&format!("The state is that of {} ({age}).", to_seconds_text(saved_at)))?;

        if request.at.is_none() && newest_at > saved_at {
            warn(&format!(
                "WARNING: {url} also has a later state, of a swarm that was replaced. To get that \
                 one, leave this swarm and restore with `--at {newest_at}`."
            ));
        }
    }

    for status in sources.iter().filter(|status| status.condition == BackupCondition::Unverified) {
        warn(&format!("WARNING: {} may not come back: {}", status.source, status.reason));
    }

    match settings.owner {
        Some(BackupTargetOwner::ThisSwarm) => {
            print_line(&format!("This swarm now owns {url}, and continues the backups there."))?;
        }
        Some(BackupTargetOwner::Pending) => warn(&format!(
            "WARNING: the swarm could not write to {url}, so the former swarm still owns it. \
             `swarm backup enable` shows the error, or names another target."
        )),
        Some(BackupTargetOwner::OtherSwarm) => warn(&format!(
            "WARNING: another swarm has written to {url} during this restore, so this one takes \
             no backups. See `swarm doctor`."
        )),
        // A rehearsal claims nothing.
        None => {}
    }
    Ok(())
}

async fn wait_for_claim(cli: &Cli) -> CliResult<BackupListing> {
    let started_at = Instant::now();
    loop {
        let listing: BackupListing = cli.api.get(paths::LIST_BACKUPS).await?;
        let owner = listing.settings.as_ref().and_then(|settings| settings.owner);
        if owner != Some(BackupTargetOwner::Pending) || started_at.elapsed() > CLAIM_TIMEOUT {
            return Ok(listing);
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
