//! `volume restore`: starts or cancels a restore, and follows it until its tasks run.

use super::moves::{wait_for_end, wait_for_tasks};
use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::{CliError, CliResult};
use crate::output::{print_line, print_raw, warn};
use crate::query::escape;
use crate::render::list::ago;
use crate::service::progress::{ProgressMessage, Screen};
use crate::times::{rfc_3339, to_seconds_text};
use std::time::{Duration, SystemTime};
use swarm_client::paths;
use swarm_template::human;
use swarm_types::Timestamp;
use swarm_types::backups::policy::MEMBER_HOLD_MAX;
use swarm_types::volumes::{MovePhase, StartedVolumeMove, VolumeMoveStatus};

#[derive(clap::Args, Debug)]
pub(crate) struct RestoreArgs {
    /// Node to restore the volume on (default: its own, or any that fits if that one is down)
    #[arg(long, value_name = "node")]
    node: Option<String>,
    /// Node whose backups to use, if several nodes have some
    #[arg(long, value_name = "node")]
    from: Option<String>,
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

    // An unset variable in a script must not turn the command into one that replaces the volume, or
    // takes another backup.
    for (flag, value) in [("--as", &args.beside), ("--at", &args.at)] {
        if value.as_deref() == Some("") {
            return Err(CliError::new(format!("the value of {flag} is empty")));
        }
    }

    let now = Timestamp::from_system(SystemTime::now());
    let at = args.at.as_deref().map(|text| rfc_3339("at", text, now)).transpose()?;
    let at = escape(at.as_deref().unwrap_or_default());
    let node = escape(args.node.as_deref().unwrap_or_default());
    let from = escape(args.from.as_deref().unwrap_or_default());
    let beside = escape(args.beside.as_deref().unwrap_or_default());
    let path =
        format!("{}?node={node}&from={from}&at={at}&as={beside}", paths::restore_volume(volume));
    let StartedVolumeMove { status, uses, warnings } = cli.api.post(&path, &()).await?;

    let volumes = status.volumes.join(", ");
    let taken_at = status.restore.map(|restore| restore.taken_at).unwrap_or_default();
    let age = ago(taken_at, now).to_lowercase();
    print_line(&format!(
        "Restoring {volumes} on {} from the backup of {} ({age})",
        status.target,
        to_seconds_text(taken_at)
    ))?;
    warnings.iter().for_each(|warning| warn(&format!("WARNING: {warning}")));
    if args.detach.unwrap_or_default() {
        return Ok(());
    }

    let mut screen = Screen::for_stdout();
    let draw = |status: &VolumeMoveStatus| print_raw(&screen.draw(&describe(status)));
    let VolumeMoveStatus { phase, error, target, .. } = wait_for_end(status, draw, cli).await?;
    if phase == MovePhase::Failed {
        return Err(CliError::new(format!("the restore failed: {error}")));
    }

    // The status lists a node for each member, also if they share one.
    let has_members = target.contains(',');
    let hold = if has_members { MEMBER_HOLD_MAX } else { Duration::ZERO };
    if let Err(error) = wait_for_tasks(uses, hold, cli).await {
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
