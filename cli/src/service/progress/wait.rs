//! Polls the API until a service has converged.

use super::message::ProgressMessage;
use super::screen::Screen;
use super::tracker::{PollOutcome, Tracker};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print, print_raw, terminal_width};
use crate::query::{Filters, escape};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use swarm_types::{Node, NodeState, Service, Task};
use tokio::signal::unix::{Signal, SignalKind, signal};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

enum WaitOutcome {
    Converged,
    Interrupted,
}

/// Waits until the service has converged, and displays progress unless `quiet`. Fails if the update is paused.
///
/// SIGINT stops the wait, but the update continues in the cluster.
pub(crate) async fn wait(name: &str, quiet: bool, cli: &Cli) -> CliResult {
    until_converged(name, quiet, &mut signal(SignalKind::interrupt())?, cli).await.map(drop)
}

/// Like [`wait`] for each service in turn, and collects the errors. SIGINT stops the wait for all services.
pub(crate) async fn wait_for_all(names: &[impl AsRef<str>], quiet: bool, cli: &Cli) -> CliResult {
    // The services share one listener, so that a signal between two services is not lost.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut failures = Vec::new();
    for name in names.iter().map(AsRef::as_ref) {
        match until_converged(name, quiet, &mut interrupt, cli).await {
            Ok(WaitOutcome::Converged) => {}
            Ok(WaitOutcome::Interrupted) => break,
            Err(failure) => failures.push(failure.context(name)),
        }
    }
    CliError::join(failures)
}

async fn until_converged(name: &str, quiet: bool, interrupt: &mut Signal, cli: &Cli) -> CliResult<WaitOutcome> {
    let mut screen = terminal_width().map_or_else(Screen::plain, Screen::terminal);
    let mut tracker = Tracker::default();
    let start = Instant::now();
    loop {
        let mut messages = Vec::new();
        let step = tokio::select! {
            step = poll(name, &mut tracker, start, &mut messages, cli) => step,
            _ = interrupt.recv() => return interrupted(name, quiet, &tracker),
        };
        if !quiet {
            let text: String = messages.iter().map(|message| screen.draw(message)).collect();
            print_raw(&text)?;
        }
        match step? {
            PollOutcome::Pending => {}
            PollOutcome::Finished => return Ok(WaitOutcome::Converged),
            PollOutcome::Failed(failure) => return Err(failure),
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = interrupt.recv() => return interrupted(name, quiet, &tracker),
        }
    }
}

async fn poll(name: &str, tracker: &mut Tracker, start: Instant, messages: &mut Vec<ProgressMessage>, cli: &Cli) -> CliResult<PollOutcome> {
    let service: Service = cli.api.get(&format!("/services/{}", escape(name))).await?;
    match tracker.observe_service(name, &service, start.elapsed(), messages) {
        PollOutcome::Pending => {}
        end => return Ok(end),
    }
    let mut filters = Filters::default();
    filters.add("service", service.id.as_str());
    filters.add("_up-to-date", "true");
    let path = filters.url("/tasks", &[]);
    let (tasks, nodes) = futures_util::future::try_join(cli.api.get::<Vec<Task>>(&path), cli.api.get::<Vec<Node>>("/nodes")).await?;
    let active: BTreeSet<String> =
        nodes.into_iter().filter(|node| node.status.state != NodeState::Down).map(|node| node.id.to_string()).collect();
    Ok(tracker.observe_tasks(&service, &tasks, &active, start.elapsed(), messages))
}

fn interrupted(name: &str, quiet: bool, tracker: &Tracker) -> CliResult<WaitOutcome> {
    if !tracker.has_converged() && !quiet {
        print(&format!("Operation continuing in background.\nUse `swarm service ps {name}` to check progress.\n"))?;
    }
    Ok(WaitOutcome::Interrupted)
}
