//! Decides from the journal what each command of `adopt` may do.

mod changes;
mod forward;
mod undo;

use super::adoption_journal::{Journal, Phase};
use super::hosts::{SshFlags, SwarmHosts};
use super::options::{Consent, MoveOptions, NOT_CONFIRMED, PlanOptions, UndoOptions};
use super::{claim, finish};
use futures_util::future::LocalBoxFuture;
use swarm_client::Client;
use swarm_console::error::CliResult;

/// Prints what the adoption would do, and changes nothing.
pub fn plan(options: PlanOptions<'_>) -> LocalBoxFuture<'_, CliResult> {
    Box::pin(forward::plan(options))
}

/// Moves every group of services that Docker still runs.
pub fn adopt(options: PlanOptions<'_>, moves: MoveOptions) -> LocalBoxFuture<'_, CliResult> {
    Box::pin(forward::adopt(options, moves))
}

/// Returns everything to Docker's swarm.
pub fn undo(options: UndoOptions<'_>) -> LocalBoxFuture<'_, CliResult> {
    Box::pin(undo::undo(options))
}

/// Ends Docker's swarm for good. Returns a client of the agent on this host.
pub fn finish_adoption(ssh: &SshFlags, consent: Consent) -> LocalBoxFuture<'_, CliResult<Client>> {
    Box::pin(run_finish(ssh, consent))
}

async fn run_finish(ssh: &SshFlags, consent: Consent) -> CliResult<Client> {
    let mut journal = Journal::open()?;
    let (hosts, record) = match &journal.adoption.phase {
        Phase::NotStarted => {
            claim::require_unclaimed().await?;
            return Err("no adoption is in progress on this host".into());
        }
        Phase::Moving | Phase::Dissolving => {
            return Err("not everything has moved: run `swarm adopt` first".into());
        }
        // An interrupted run continues, and some hosts may have left Docker's swarm.
        Phase::Finishing(record) => {
            (SwarmHosts::reconnect(ssh, &journal.adoption.hosts).await?, record.clone())
        }
        Phase::Moved => {
            let hosts = SwarmHosts::connect(ssh, &journal.adoption.hosts).await?;
            changes::check_parked_services(&hosts, &journal.adoption).await?;
            let moved = journal.adoption.moved_services().iter().map(ToString::to_string).collect();
            let record = finish::check(&hosts, &moved).await?;
            if consent == Consent::Ask && !finish::confirm()? {
                return Err(NOT_CONFIRMED.into());
            }

            journal.commit(|adoption| {
                adoption.hosts = hosts.records();
                adoption.phase = Phase::Finishing(record.clone());
            })?;
            (hosts, record)
        }
    };

    finish::run(&hosts, &record).await?;
    crate::report::print_file_changes(&journal.adoption.file_changes)?;
    journal.delete()?;

    Ok(hosts.local().agent.clone())
}
