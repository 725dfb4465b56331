//! `volume restore`: starts or cancels the restore of a volume or of all data of a node, and
//! follows it until its tasks run.

use super::moves::{wait_for_end, wait_for_tasks};
use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::{CliError, CliResult};
use crate::output::{print_line, print_raw, warn};
use crate::query::escape;
use crate::render::list::ago;
use crate::service::progress::{ProgressMessage, Screen};
use crate::times::{rfc_3339, to_seconds_text};
use futures_util::future::join_all;
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, SystemTime};
use swarm_client::paths;
use swarm_template::human;
use swarm_types::Timestamp;
use swarm_types::backups::policy::MEMBER_HOLD_MAX;
use swarm_types::volumes::{
    MovePhase, NodeRestorePlan, PlannedRestore, StartedVolumeMove, VolumeMoveStatus,
};

/// Half of the cluster's limit of moves, so that other clients can still start one.
const CONCURRENT_RESTORES_MAX: usize = 4;

#[derive(clap::Args, Debug)]
pub(crate) struct RestoreArgs {
    /// Node to restore the volume on (default: its own, or any that fits if that one is down)
    #[arg(long, value_name = "node")]
    node: Option<String>,
    /// Node whose backups to use, if several nodes have some
    #[arg(long, value_name = "node")]
    from: Option<String>,
    /// Restore all data of the lost node that --from names, in place of one VOLUME
    #[arg(short = 'a', long, boolean_flag())]
    all: Option<bool>,
    /// Use the newest backup until this time (e.g. "2026-01-02T13:23:37Z", or "24h" for a day ago)
    #[arg(long, value_name = "time")]
    at: Option<String>,
    /// Restore into a new volume with this name, and stop no task
    #[arg(long = "as", value_name = "name")]
    beside: Option<String>,
    /// Cancel the restore of the volume
    #[arg(long, boolean_flag())]
    cancel: Option<bool>,
    /// Exit immediately instead of waiting for the restore to end
    #[arg(short = 'd', long, boolean_flag())]
    detach: Option<bool>,
    #[arg(hide = true)]
    names: Vec<String>,
}

pub(super) async fn run(args: &RestoreArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    if args.all.unwrap_or_default() {
        return restore_node(args, cli).await;
    }

    let volume = invocation.one_arg(&args.names)?;
    if args.cancel.unwrap_or_default() {
        let cancelled = cli.api.post(&paths::cancel_volume_move(volume), &()).await?;
        let status = wait_for_end(cancelled, |_| Ok(()), cli).await?;
        return print_line(&format!(
            "The restore of {} has ended: {}",
            status.volumes.join(", "),
            status.error
        ));
    }

    let from = args.from.as_deref().unwrap_or_default();
    let started = RestoreStarter::new(args, cli)?.start(volume, from).await?;
    if args.detach.unwrap_or_default() {
        return Ok(());
    }

    wait_for_files(&started.status, cli).await?;
    confirm_tasks(started, cli).await
}

/// One failure holds back no other volume. The command fails at its end, and names them all.
async fn restore_node(args: &RestoreArgs, cli: &Cli) -> CliResult {
    let node = args.from.as_deref().ok_or("--all needs --from with the lost node")?;
    let has_conflict = !args.names.is_empty()
        || args.beside.is_some()
        || args.cancel.unwrap_or_default()
        || args.detach.unwrap_or_default();
    if has_conflict {
        return Err("--all takes no VOLUME, --as, --cancel or --detach".into());
    }

    let mut starter = RestoreStarter::new(args, cli)?;
    let path = format!("{}?from={}", paths::PLAN_NODE_RESTORE, escape(node));
    let NodeRestorePlan { restores, running, obstacles, omissions } = cli.api.get(&path).await?;
    omissions.iter().for_each(|omission| warn(&format!("WARNING: {omission}")));
    if restores.is_empty() && running.is_empty() && obstacles.is_empty() {
        return print_line(&format!("No data of {node} is left to restore."));
    }

    let mut failures = obstacles;
    let mut waiting = VecDeque::from(restores);
    let mut running = VecDeque::from(running);
    let mut installed = Vec::new();
    loop {
        while running.len() < CONCURRENT_RESTORES_MAX
            && let Some(PlannedRestore { volume, from, volumes }) = waiting.pop_front()
        {
            match starter.start(&volume, from.as_str()).await {
                Ok(started) => running.push_back(started),
                Err(error) => failures.push(format!("{}: {error}", volumes.join(", "))),
            }
        }

        let Some(oldest) = running.pop_front() else { break };
        match wait_for_files(&oldest.status, cli).await {
            Ok(()) => installed.push(oldest),
            Err(error) => failures.push(format!("{}: {error}", oldest.status.volumes.join(", "))),
        }
    }

    // The tasks come last, because one service may need another one to become healthy.
    let confirmations = installed.into_iter().map(|restore| confirm_tasks(restore, cli));
    for result in join_all(confirmations).await {
        if let Err(error) = result {
            failures.push(error.to_string());
        }
    }

    if failures.is_empty() {
        Ok(())
    } else {
        Err(format!("not all data of {node} is back:\n  {}", failures.join("\n  ")).into())
    }
}

/// Starts the restores of one command.
struct RestoreStarter<'a> {
    cli: &'a Cli,
    /// All restores get the same time, also for a relative `--at`.
    query: String,
    /// The restores of one node share the warning about that node.
    printed_warnings: BTreeSet<String>,
}

impl<'a> RestoreStarter<'a> {
    fn new(args: &RestoreArgs, cli: &'a Cli) -> CliResult<Self> {
        // An unset variable in a script must not turn the command into one that replaces the
        // volume, or takes another backup.
        for (flag, value) in [("--as", &args.beside), ("--at", &args.at)] {
            if value.as_deref() == Some("") {
                return Err(CliError::new(format!("the value of {flag} is empty")));
            }
        }

        let now = Timestamp::from_system(SystemTime::now());
        let at = args.at.as_deref().map(|text| rfc_3339("at", text, now)).transpose()?;
        let at = escape(at.as_deref().unwrap_or_default());
        let node = escape(args.node.as_deref().unwrap_or_default());
        let beside = escape(args.beside.as_deref().unwrap_or_default());

        let query = format!("node={node}&at={at}&as={beside}");
        Ok(Self { cli, query, printed_warnings: BTreeSet::new() })
    }

    async fn start(&mut self, volume: &str, from: &str) -> CliResult<StartedVolumeMove> {
        let path =
            format!("{}?from={}&{}", paths::restore_volume(volume), escape(from), self.query);
        let started: StartedVolumeMove = self.cli.api.post(&path, &()).await?;

        let status = &started.status;
        let taken_at = status.restore.map(|restore| restore.taken_at).unwrap_or_default();
        let age = ago(taken_at, Timestamp::from_system(SystemTime::now())).to_lowercase();
        print_line(&format!(
            "Restoring {} on {} from the backup of {} ({age})",
            status.volumes.join(", "),
            status.target,
            to_seconds_text(taken_at)
        ))?;

        for warning in &started.warnings {
            if self.printed_warnings.insert(warning.clone()) {
                warn(&format!("WARNING: {warning}"));
            }
        }
        Ok(started)
    }
}

async fn wait_for_files(status: &VolumeMoveStatus, cli: &Cli) -> CliResult {
    let mut screen = Screen::for_stdout();
    let draw = |status: &VolumeMoveStatus| print_raw(&screen.draw(&describe(status)));

    let VolumeMoveStatus { phase, error, .. } = wait_for_end(status.clone(), draw, cli).await?;
    if phase == MovePhase::Failed {
        return Err(CliError::new(format!("the restore failed: {error}")));
    }
    Ok(())
}

async fn confirm_tasks(restore: StartedVolumeMove, cli: &Cli) -> CliResult {
    let volumes = restore.status.volumes.join(", ");
    let target = &restore.status.target;

    // The status lists a node for each member, also if they share one.
    let has_members = target.contains(',');
    let hold = if has_members { MEMBER_HOLD_MAX } else { Duration::ZERO };
    if let Err(error) = wait_for_tasks(&restore, hold, cli).await {
        return Err(CliError::new(format!(
            "the data of {volumes} is back on {target}, but not all of its tasks run: {error}"
        )));
    }

    print_line(&format!("Restored {volumes} on {target}."))
}

fn describe(status: &VolumeMoveStatus) -> ProgressMessage {
    let total_bytes = status.restore.map_or(0, |restore| restore.total_bytes);
    let copied_bytes = status.copied_bytes.min(total_bytes);
    #[expect(clippy::cast_precision_loss, reason = "the text has four digits")]
    let format_size = |bytes: u64| human::decimal_bytes(bytes as f64);
    let copied = format_size(copied_bytes);
    let total = format_size(total_bytes);

    let text = match status.phase {
        MovePhase::Copying => format!("downloading {copied} of {total}"),
        MovePhase::Preparing | MovePhase::Stopping => "waiting for its tasks to end".to_owned(),
        MovePhase::Finishing => "installing the files".to_owned(),
        MovePhase::Completed => format!("downloaded and verified ({total})"),
        MovePhase::Cancelling => {
            format!("waiting for {} to put the former files back", status.target)
        }
        MovePhase::Failed => status.phase.to_string(),
    };

    let bar = (status.phase == MovePhase::Copying).then_some((copied_bytes, total_bytes));
    ProgressMessage::Line { id: status.volumes.join(", "), text, bar }
}
