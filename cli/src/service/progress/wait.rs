//! Polls the API until a service has converged.

use super::message::Shown;
use super::screen::Screen;
use super::tracker::{Step, Tracker};
use crate::cli::Session;
use crate::error::{Failure, Outcome};
use crate::output::{draw, print, terminal_width};
use crate::query::{Filters, escape};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use swarm_types::{Node, NodeState, Service, Task};
use tokio::signal::unix::{Signal, SignalKind, signal};

const PERIOD: Duration = Duration::from_millis(200);

enum End {
    Converged,
    Interrupted,
}

/// Waits until the service has converged, and displays progress unless `quiet`. Fails if the update is paused.
///
/// SIGINT stops the wait, but the update continues in the cluster.
pub(crate) async fn wait(name: &str, quiet: bool, session: &Session) -> Outcome {
    until_converged(name, quiet, &mut signal(SignalKind::interrupt())?, session).await.map(drop)
}

/// Like [`wait`] for each service in turn, and collects the errors. SIGINT stops the wait for all services.
pub(crate) async fn wait_for_all(names: &[impl AsRef<str>], quiet: bool, session: &Session) -> Outcome {
    // The services share one listener, so that a signal between two services is not lost.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut failures = Vec::new();
    for name in names.iter().map(AsRef::as_ref) {
        match until_converged(name, quiet, &mut interrupt, session).await {
            Ok(End::Converged) => {}
            Ok(End::Interrupted) => break,
            Err(failure) => failures.push(failure.about(name)),
        }
    }
    Failure::join(failures)
}

async fn until_converged(name: &str, quiet: bool, interrupt: &mut Signal, session: &Session) -> Outcome<End> {
    let mut screen = terminal_width().map_or_else(Screen::plain, Screen::terminal);
    let mut tracker = Tracker::default();
    let start = Instant::now();
    loop {
        let mut shown = Vec::new();
        let step = tokio::select! {
            step = look(name, &mut tracker, start, &mut shown, session) => step,
            _ = interrupt.recv() => return interrupted(name, quiet, &tracker),
        };
        if !quiet {
            let text: String = shown.iter().map(|shown| screen.draw(shown)).collect();
            draw(&text)?;
        }
        match step? {
            Step::Again => {}
            Step::Done => return Ok(End::Converged),
            Step::Failed(failure) => return Err(failure),
        }
        tokio::select! {
            () = tokio::time::sleep(PERIOD) => {}
            _ = interrupt.recv() => return interrupted(name, quiet, &tracker),
        }
    }
}

async fn look(name: &str, tracker: &mut Tracker, start: Instant, shown: &mut Vec<Shown>, session: &Session) -> Outcome<Step> {
    let service: Service = session.api.get(&format!("/services/{}", escape(name))).await?;
    match tracker.service(name, &service, start.elapsed(), shown) {
        Step::Again => {}
        end => return Ok(end),
    }
    let mut filters = Filters::default();
    filters.add("service", service.id.as_str());
    filters.add("_up-to-date", "true");
    let path = filters.on("/tasks", &[]);
    let (tasks, nodes) =
        futures_util::future::try_join(session.api.get::<Vec<Task>>(&path), session.api.get::<Vec<Node>>("/nodes")).await?;
    let active: BTreeSet<String> =
        nodes.into_iter().filter(|node| node.status.state != NodeState::Down).map(|node| node.id.to_string()).collect();
    Ok(tracker.tasks(&service, &tasks, &active, start.elapsed(), shown))
}

fn interrupted(name: &str, quiet: bool, tracker: &Tracker) -> Outcome<End> {
    if !tracker.has_converged() && !quiet {
        print(&format!("Operation continuing in background.\nUse `swarm service ps {name}` to check progress.\n"))?;
    }
    Ok(End::Interrupted)
}
