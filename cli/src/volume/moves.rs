//! `volume move`: starts or cancels a move, and follows it until its tasks run.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::{CliError, CliResult};
use crate::output::{print_line, print_raw, warn};
use crate::query::escape;
use crate::quorum::QuorumFlag;
use crate::service::progress::{POLL_INTERVAL, ProgressMessage, Screen, Slots, wait_for_slots};
use std::time::{Duration, Instant};
use swarm_client::paths;
use swarm_template::human;
use swarm_types::volumes::{MovePhase, StartedVolumeMove, VolumeMoveStatus};

/// Covers an election.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
/// Until then the error of a pending task may still refer to the move.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(clap::Args, Debug)]
pub(crate) struct MoveArgs {
    /// Node to move the volume from, if several nodes have it
    #[arg(long, value_name = "node")]
    from: Option<String>,
    /// Cancel the move of the volume; its tasks continue on the source
    #[arg(long, boolean_flag())]
    cancel: Option<bool>,
    /// Exit immediately instead of waiting for the move to end
    #[arg(short = 'd', long, boolean_flag())]
    detach: Option<bool>,
    #[command(flatten)]
    quorum: QuorumFlag,
    #[arg(hide = true)]
    names: Vec<String>,
}

pub(super) async fn run(args: &MoveArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    if args.cancel.unwrap_or_default() {
        let path = paths::cancel_volume_move(invocation.one_arg(&args.names)?);
        let status = wait_for_end(cli.api.post(&path, &()).await?, |_| Ok(()), cli).await?;
        return print_line(&format!(
            "Cancelled the move of {}. The data stays on {}.",
            status.volumes.join(", "),
            status.source
        ));
    }

    let [volume, node] = &args.names[..] else {
        return Err(invocation.wrong_args("requires 2 arguments"));
    };
    let from = args.from.as_deref().unwrap_or_default();
    let started = start_move(volume, from, node, args.quorum, cli).await?;
    if args.detach.unwrap_or_default() { Ok(()) } else { follow_move(started, cli).await }
}

/// The scheduler chooses the target if `to` is empty.
pub(crate) async fn start_move(
    volume: &str,
    from: &str,
    to: &str,
    quorum: QuorumFlag,
    cli: &Cli,
) -> CliResult<StartedVolumeMove> {
    let path = format!("{}?from={}&to={}", paths::move_volume(volume), escape(from), escape(to));
    let started: StartedVolumeMove = cli.api.post(&quorum.add_to(&path), &()).await?;

    let status = &started.status;
    print_line(&format!(
        "Moving {} from {} to {}",
        status.volumes.join(", "),
        status.source,
        status.target
    ))?;
    started.warnings.iter().for_each(|warning| warn(&format!("WARNING: {warning}")));
    Ok(started)
}

/// Fails unless the move completes and its tasks run. SIGINT keeps its default action, and the move
/// continues.
pub(crate) async fn follow_move(started: StartedVolumeMove, cli: &Cli) -> CliResult {
    let volumes = started.status.volumes.join(", ");
    let mut screen = Screen::for_stdout();
    let draw = |status: &VolumeMoveStatus| {
        print_raw(&screen.draw(&ProgressMessage::Line {
            id: volumes.clone(),
            text: describe(status),
            bar: None,
        }))
    };

    let VolumeMoveStatus { phase, error, source, target, .. } =
        wait_for_end(started.status.clone(), draw, cli).await?;
    if phase == MovePhase::Failed {
        return Err(CliError::new(format!(
            "the move failed, and the data stays on {source}: {error}"
        )));
    }

    if let Err(error) = wait_for_tasks(&started, Duration::ZERO, cli).await {
        return Err(CliError::new(format!(
            "the data of {volumes} has moved to {target}, but not all of its tasks run: {error}"
        )));
    }

    print_line(&format!(
        "Moved {volumes} to {target}. The old copy stays on {source} until 'swarm volume rm \
         --node {source}' removes it."
    ))
}

/// All earlier tasks have stopped before the last pass, and the move binds the slots. So a task
/// that runs is on the target. The leader may keep a task pending for `hold`.
pub(super) async fn wait_for_tasks(
    started: &StartedVolumeMove,
    hold: Duration,
    cli: &Cli,
) -> CliResult {
    let mut slots = Slots::new();
    for used in started.uses.iter().filter(|used| used.slot > 0) {
        slots.entry(used.service.clone()).or_default().insert(used.slot);
    }

    wait_for_slots(&slots, &started.global_uses, hold + PLACEMENT_TIMEOUT, cli).await
}

pub(super) async fn wait_for_end(
    mut status: VolumeMoveStatus,
    mut draw: impl FnMut(&VolumeMoveStatus) -> CliResult,
    cli: &Cli,
) -> CliResult<VolumeMoveStatus> {
    let mut responded_at = Instant::now();
    while !status.phase.is_terminal() {
        tokio::time::sleep(POLL_INTERVAL).await;

        match cli.api.get::<Vec<VolumeMoveStatus>>(paths::LIST_VOLUME_MOVES).await {
            Ok(moves) => {
                responded_at = Instant::now();
                status = moves
                    .into_iter()
                    .find(|other| other.id == status.id)
                    .ok_or("the swarm no longer lists the move")?;
                draw(&status)?;
            }
            Err(_) if responded_at.elapsed() < OUTAGE_MAX => {}
            Err(error) => {
                warn(
                    "The move continues in the cluster. Run 'swarm volume ls' to see its outcome.",
                );
                return Err(error);
            }
        }
    }

    Ok(status)
}

fn describe(status: &VolumeMoveStatus) -> String {
    #[expect(clippy::cast_precision_loss, reason = "the text has four digits")]
    let copied = human::decimal_bytes(status.copied_bytes as f64);
    match status.phase {
        MovePhase::Copying => format!("copying ({copied})"),
        MovePhase::Preparing => format!("preparing the tasks on {}", status.target),
        MovePhase::Stopping => format!("stopping the tasks on {}", status.source),
        MovePhase::Finishing => "copying the rest and verifying".to_owned(),
        MovePhase::Completed => format!("copied and verified ({copied})"),
        MovePhase::Cancelling | MovePhase::Failed => status.phase.to_string(),
    }
}
