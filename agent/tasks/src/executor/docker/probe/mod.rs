//! Performs the attempts of the probe of `swarm.primary`.
//!
//! Only the first attempt, and the one after a fault, sends requests to the engine. An exec costs
//! tens of milliseconds and three events, so one shell stays in the container and repeats the
//! command.

mod http_probe;

use super::task_command::{TaskCommand, confirm_volumes};
use crate::executor::{ExecutorError, ProbeOutcome, ProbedTask};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use http_probe::HttpProbe;
use std::{
    io,
    time::{Duration, SystemTime},
};
use swarm_engine::Engine;
use swarm_host::blocking::run_blocking;
use swarm_types::{error_chain::chain, members::PrimaryProbe};
use swarm_volumes::FreezeJournal;
use tokio::time::timeout;

const SCRIPT: &str = concat!(include_str!("run_probe.sh"), include_str!("../../../end_command.sh"));
/// A slower attempt counts as unanswered, and its command is killed.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// A shell that the container has suspended never ends, and holds files of the engine. The task
/// gets no further one while this many run.
const SHELLS_MAX: usize = 4;

pub(super) fn attempts<'a>(
    engine: &'a Engine,
    freezes: Option<&'a FreezeJournal>,
    task: &'a ProbedTask,
) -> BoxStream<'a, ProbeOutcome> {
    let outcomes = stream::unfold((None, Vec::new()), move |(open, mut shell_ids)| async move {
        let (outcome, open) = attempt_in_time(engine, freezes, task, open, &mut shell_ids).await;
        Some((outcome, (open, shell_ids)))
    });
    outcomes.boxed()
}

/// Returns the probe again if it can serve the next attempt.
async fn attempt_in_time(
    engine: &Engine,
    freezes: Option<&FreezeJournal>,
    task: &ProbedTask,
    open: Option<OpenProbe>,
    shell_ids: &mut Vec<String>,
) -> (ProbeOutcome, Option<OpenProbe>) {
    let mut running = Box::pin(attempt(engine, task, open, shell_ids));
    loop {
        let started_at = SystemTime::now();
        let failure = match timeout(ATTEMPT_TIMEOUT, &mut running).await {
            Ok(Ok((true, open))) => return (ProbeOutcome::Passed, Some(open)),
            Ok(Ok((false, open))) => return (ProbeOutcome::Failed, Some(open)),
            // With live-restore the container serves while its engine is down.
            Ok(Err(ExecutorError::Unreachable { .. })) => return (ProbeOutcome::Skipped, None),
            Ok(Err(error)) => Some(chain(&error)),
            Err(_) => None,
        };

        let outcome = match (was_frozen(freezes, task, started_at).await, failure) {
            (true, None) => continue,
            (true, Some(_)) => ProbeOutcome::Skipped,
            (false, None) => ProbeOutcome::Unanswered("the probe has timed out".to_owned()),
            (false, Some(reason)) => ProbeOutcome::Unanswered(reason),
        };
        return (outcome, None);
    }
}

/// Returns whether the task has passed.
async fn attempt(
    engine: &Engine,
    task: &ProbedTask,
    open: Option<OpenProbe>,
    shell_ids: &mut Vec<String>,
) -> Result<(bool, OpenProbe), ExecutorError> {
    let mut open = match open {
        Some(open) => open,
        None => OpenProbe::new(engine, task, shell_ids).await?,
    };

    let response = match &mut open {
        OpenProbe::Http(probe) => probe.request().await,
        OpenProbe::Command(shell) => repeat_command(shell).await,
    };
    let has_passed = response.map_err(|error| ExecutorError::Transient {
        what: "could not run the probe".to_owned(),
        source: Some(error.into()),
    })?;
    Ok((has_passed, open))
}

enum OpenProbe {
    Http(HttpProbe),
    Command(TaskCommand),
}

impl OpenProbe {
    /// `shell_ids` has the execs of the earlier shells that may still run.
    async fn new(
        engine: &Engine,
        task: &ProbedTask,
        shell_ids: &mut Vec<String>,
    ) -> Result<Self, ExecutorError> {
        match &task.probe {
            PrimaryProbe::Http { port, path } => {
                confirm_volumes(engine, &task.plain_volumes).await?;
                Ok(Self::Http(HttpProbe::new(task, *port, path)))
            }
            PrimaryProbe::Command(line) => {
                limit_shells(engine, shell_ids).await?;

                let arguments = ["/bin/sh", "-c", SCRIPT, "sh", line.as_str()];
                let shell =
                    TaskCommand::start(engine, &task.container, &task.plain_volumes, &arguments)
                        .await?;
                shell_ids.push(shell.exec_id.clone());
                Ok(Self::Command(shell))
            }
        }
    }
}

/// Forgets the shells that have ended. Fails if no further one may start.
async fn limit_shells(engine: &Engine, shell_ids: &mut Vec<String>) -> Result<(), ExecutorError> {
    let mut running = Vec::new();
    for id in &*shell_ids {
        let exec = engine.inspect_exec(id).optional().await?;
        if exec.is_some_and(|exec| exec.running == Some(true)) {
            running.push(id.clone());
        }
    }
    *shell_ids = running;

    if shell_ids.len() >= SHELLS_MAX {
        let what = format!("{SHELLS_MAX} earlier shells of the probe have not ended");
        return Err(ExecutorError::Transient { what, source: None });
    }
    Ok(())
}

async fn repeat_command(shell: &mut TaskCommand) -> io::Result<bool> {
    shell.send(b"\n").await?;

    match shell.next_output().await?.as_deref() {
        Some([b'+']) => Ok(true),
        Some([b'-']) => Ok(false),
        _ => Err(io::Error::other("the container has stopped, or has no /bin/sh")),
    }
}

/// Whether a backup has frozen the container at any time after `since`.
async fn was_frozen(journal: Option<&FreezeJournal>, task: &ProbedTask, since: SystemTime) -> bool {
    let Some(journal) = journal.cloned() else { return false };
    let container = task.container.clone();

    match run_blocking(move || journal.list_freezes(container.as_str())).await {
        Ok(freezes) => freezes.iter().any(|freeze| freeze.end >= since),
        Err(error) => {
            tracing::warn!(%error, "could not read the freezes of backups");
            false
        }
    }
}
