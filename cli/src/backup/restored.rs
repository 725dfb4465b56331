//! Tells after `swarm restore URL` which state is back, and whether the swarm owns its target.

use super::warn_of_awaited_managers;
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
const SECOND_NANOS: i64 = 1_000_000_000;

pub(crate) fn parse_restore_time(text: &str) -> CliResult<Timestamp> {
    // An unset variable in a script must not select another state.
    if text.is_empty() {
        return Err("the value of --at is empty".into());
    }

    let time = rfc_3339("at", text, Timestamp::from_system(SystemTime::now()))?;
    let at = Timestamp::parse(&time).map_err(CliError::new)?;

    // A rehearsal prints the time of its state without the fraction. That text must not select the
    // state of the night before, so it stands for the whole second.
    let has_fraction = at.as_nanos() % SECOND_NANOS != 0;
    if has_fraction {
        Ok(at)
    } else {
        Ok(Timestamp::from_nanos(at.as_nanos().saturating_add(SECOND_NANOS - 1)))
    }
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

    if warn_of_awaited_managers(cli).await? {
        return Ok(());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_printed_time_of_a_state_selects_that_state() {
        let saved_at = Timestamp::parse("2027-01-03T03:00:12.513514074Z").unwrap();

        let of_list = parse_restore_time(&saved_at.to_string()).unwrap();
        let of_rehearsal = parse_restore_time(&to_seconds_text(saved_at)).unwrap();

        assert_eq!(of_list, saved_at);
        assert!(of_rehearsal >= saved_at);
    }
}
