//! `backup run` and `backup verify`: start a run and follow it. The run continues without the
//! client.

use super::list::format_size;
use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, print_raw, warn};
use crate::service::progress::{POLL_INTERVAL, ProgressMessage, Screen};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use swarm_client::paths;
use swarm_types::BackupRunId;
use swarm_types::backups::status::{
    BackupRunStatus, BackupSelection, BackupStepState, BackupStepStatus, StartedBackupRun,
};

/// Covers an election.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

#[derive(clap::Args, Debug)]
pub(super) struct WaitFlags {
    /// Exit immediately instead of waiting for the run to end
    #[arg(short = 'd', long, boolean_flag())]
    detach: Option<bool>,
    /// Suppress progress output
    #[arg(short = 'q', long, boolean_flag())]
    quiet: Option<bool>,
}

#[derive(clap::Args, Debug)]
pub(super) struct RunArgs {
    #[command(flatten)]
    wait: WaitFlags,
    /// Select only the data of this stack
    #[arg(long, value_name = "string")]
    stack: Option<String>,
    #[arg(hide = true)]
    names: Vec<String>,
}

/// `path` is that of a backup or of a verification.
pub(super) async fn start(path: &str, args: &RunArgs, cli: &Cli) -> CliResult {
    let selection = BackupSelection {
        names: args.names.iter().cloned().collect(),
        stack: args.stack.clone().unwrap_or_default(),
        node: None,
    };
    let StartedBackupRun { id } = cli.api.post(path, &selection).await?;
    report_run(id, &selection, &args.wait, cli).await
}

/// Follows the run to its end, and fails unless it has saved or verified all of the `selection`.
pub(super) async fn report_run(
    id: BackupRunId,
    selection: &BackupSelection,
    flags: &WaitFlags,
    cli: &Cli,
) -> CliResult {
    if flags.detach.unwrap_or_default() {
        return print_line(id.as_str());
    }

    let run = follow_run(id, flags.quiet.unwrap_or_default(), cli).await?;
    run.warnings.iter().for_each(|warning| warn(&format!("WARNING: {warning}")));

    let is_selected = |stack: &str| selection.stack.is_empty() || selection.stack == stack;
    let mut incomplete = BTreeSet::new();
    for omission in run.omissions.iter().filter(|omission| is_selected(&omission.stack)) {
        warn(&format!("WARNING: {}", omission.message));
        incomplete.insert(omission.service.as_str());
    }

    let noun = if run.is_verification { "verification" } else { "backup" };
    let failed = run.steps.iter().filter(|step| step.state != BackupStepState::Succeeded);
    let failures = failed
        .map(|step| CliError::new(format!("the {noun} of {} failed: {}", step.source, step.error)));
    CliError::join(failures.collect())?;

    if run.is_verification {
        print_line("The backups are intact.")
    } else if !selection.names.is_empty() {
        // The run says nothing about the other data.
        print_line("The named data is saved.")
    } else if incomplete.is_empty() {
        print_line("The backup is complete.")
    } else {
        let services = Vec::from_iter(incomplete).join(", ");
        Err(CliError::new(format!("the backup is incomplete for {services}; all else is saved")))
    }
}

async fn follow_run(id: BackupRunId, is_quiet: bool, cli: &Cli) -> CliResult<BackupRunStatus> {
    let mut screen = Screen::for_stdout();
    let mut drawn = Vec::new();
    loop {
        let run = fetch_run(id, cli).await?;

        // The line of an unchanged step may have scrolled off the screen.
        let changed = run.steps.iter().filter(|step| !is_quiet && !drawn.contains(*step));
        for message in changed.filter_map(|step| describe_step(step, run.is_verification)) {
            print_raw(&screen.draw(&message))?;
        }

        if run.ended_at.is_some() {
            return Ok(run);
        }

        drawn = run.steps;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn fetch_run(id: BackupRunId, cli: &Cli) -> CliResult<BackupRunStatus> {
    let path = format!("{}?id={id}", paths::LIST_BACKUP_RUNS);
    let started = Instant::now();

    loop {
        match cli.api.get::<Vec<BackupRunStatus>>(&path).await {
            Ok(mut runs) => {
                return runs.pop().ok_or_else(|| {
                    "the swarm no longer lists the run: see `swarm backup ls`".into()
                });
            }
            Err(_) if started.elapsed() < OUTAGE_MAX => tokio::time::sleep(POLL_INTERVAL).await,
            Err(error) => {
                warn("The run continues in the cluster. Run 'swarm backup ls' to see its outcome.");
                return Err(error);
            }
        }
    }
}

fn describe_step(step: &BackupStepStatus, is_verification: bool) -> Option<ProgressMessage> {
    let done = format_size(step.done_bytes);
    let total = format_size(step.total_bytes);
    let added = format_size(step.added_bytes);
    let verb = if is_verification { "reading" } else { "saving" };

    let text = match step.state {
        BackupStepState::Waiting => return None,
        BackupStepState::Running if step.total_bytes > 0 => format!("{verb} {done:>7} of {total}"),
        BackupStepState::Running if step.done_bytes > 0 => format!("{verb} {done:>7}"),
        BackupStepState::Running => "preparing".to_owned(),
        BackupStepState::Succeeded if is_verification => "intact".to_owned(),
        BackupStepState::Succeeded => format!("saved {total} ({added} new)"),
        BackupStepState::Failed => "failed".to_owned(),
    };

    let id = if step.source.node_id.is_some() {
        step.source.to_string()
    } else {
        step.source.name.clone()
    };
    let is_running = step.state == BackupStepState::Running;
    let bar = is_running.then_some((step.done_bytes, step.total_bytes));
    Some(ProgressMessage::Line { id, text, bar })
}
