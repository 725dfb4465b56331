//! `node rebalance`: shows the moves that the leader has planned, and follows them.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::render::list::print_rows;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use swarm_client::paths;
use swarm_template::{Formats, Header, Row};
use swarm_types::placement::{Rebalance, TaskMove, TaskMoveState};

const FORMATS: Formats = Formats {
    table: "table {{.Task}}\t{{.From}}\t{{.To}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Task}}",
};
/// Each request makes a manager read all tasks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Covers an election and the restart of a manager.
const OUTAGE_MAX: Duration = Duration::from_secs(120);
const FOLLOW_HINT: &str = "The managers continue the rebalance; `swarm node rebalance` follows it.";

#[derive(clap::Args, Debug)]
pub(crate) struct RebalanceArgs {
    /// Cancel the moves that have not begun
    #[arg(long, conflicts_with = "dry_run", boolean_flag())]
    cancel: Option<bool>,
    /// Exit immediately instead of waiting for the moves
    #[arg(short = 'd', long, boolean_flag())]
    detach: Option<bool>,
    /// Show the moves and change nothing
    #[arg(long, boolean_flag())]
    dry_run: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(super) async fn rebalance(
    args: &RebalanceArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    invocation.no_args(&args.args)?;
    let last: Rebalance = cli.api.get(paths::INSPECT_REBALANCE).await?;

    if args.cancel.unwrap_or_default() {
        if !last.is_running() {
            return print_line("No rebalance is running.");
        }
        cli.api.delete(paths::CANCEL_REBALANCE).await?;
        return print_line("The rebalance is cancelled. The moves that have begun continue.");
    }

    let is_dry_run = args.dry_run.unwrap_or_default();
    let plan = if last.is_running() {
        print_line("A rebalance is already running.")?;
        last
    } else if is_dry_run {
        cli.api.get(paths::PLAN_REBALANCE).await?
    } else {
        cli.api.post(paths::START_REBALANCE, &serde_json::json!({})).await?
    };

    print_plan(&plan)?;
    if plan.moves.is_empty() {
        print_line("No move improves the spread.")
    } else if is_dry_run {
        print_line("This dry run has changed nothing.")
    } else if args.detach.unwrap_or_default() {
        print_line(FOLLOW_HINT)
    } else {
        follow(&plan.moves, cli).await
    }
}

fn print_plan(plan: &Rebalance) -> CliResult {
    if !plan.skipped.is_empty() {
        print_line("Left alone:")?;
        for skipped in &plan.skipped {
            print_line(&format!("  {}: {}", skipped.service, skipped.reason))?;
        }
        print_line("")?;
    }

    if !plan.moves.is_empty() {
        let rows = plan.moves.iter().map(|TaskMove { service, slot, from, to, .. }| {
            Row::new("formatter.moveContext")
                .column("Task", format!("{service}.{slot}"))
                .column("From", from.as_str())
                .column("To", to.as_str())
        });
        let header = Header::new([("Task", "TASK"), ("From", "FROM"), ("To", "TO")]);
        print_rows(&FORMATS, "table", false, &header, rows)?;
        print_line("")?;
    }

    if plan.truncated {
        warn("WARNING: the plan has reached its size limit; another rebalance may move more tasks");
    }
    Ok(())
}

async fn follow(planned: &[TaskMove], cli: &Cli) -> CliResult {
    let key = |entry: &TaskMove| (entry.service_id, entry.slot, entry.to.clone());
    let mut unfinished: BTreeSet<_> = planned.iter().map(key).collect();
    let mut moved = 0;

    loop {
        let status = fetch_status(cli).await?;
        for entry in &status.moves {
            let has_just_ended = entry.state.is_final() && unfinished.remove(&key(entry));
            if !has_just_ended {
                continue;
            }

            let TaskMove { service, slot, to, state, error, .. } = entry;
            if *state == TaskMoveState::Moved {
                moved += 1;
                print_line(&format!("{service}.{slot} moved to {to}"))?;
            } else {
                print_line(&format!("{service}.{slot} did not move: {error}"))?;
            }
        }

        if unfinished.is_empty() || !status.is_running() {
            let summary = format!("{moved} of {} tasks moved", planned.len());
            return if moved == planned.len() {
                print_line(&format!("{summary}."))
            } else {
                Err(CliError::new(format!("only {summary}")))
            };
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Repeats the request during an outage.
async fn fetch_status(cli: &Cli) -> CliResult<Rebalance> {
    let start = Instant::now();
    loop {
        let request = cli.api.client().get(paths::INSPECT_REBALANCE).unversioned();
        let failure = match tokio::time::timeout(OUTAGE_MAX, request.fetch()).await {
            Ok(Ok(status)) => return Ok(status),
            Ok(Err(error))
                if error
                    .status()
                    .is_some_and(|status| status.is_client_error() && status != 429) =>
            {
                return Err(error.into());
            }
            Ok(Err(error)) => CliError::from(error),
            Err(_) => CliError::new("the manager does not respond"),
        };

        if start.elapsed() >= OUTAGE_MAX {
            return Err(CliError::new(format!("{failure}\n{FOLLOW_HINT}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
