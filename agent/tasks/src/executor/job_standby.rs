//! A process that records which jobs complete while the agent is stopped or has crashed.
//!
//! After its own restart, the engine cannot tell such a job from one that it has stopped, and the
//! job would run again. The standby runs while the node has a job, and sleeps until the agent's end
//! closes its standard input. It then appends the ids of the completed containers to a journal. It
//! exits after the last job, without the engine, or when the next agent replaces the journal.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use super::{
    Container, ContainerId, DockerExecutor, Executor as _, ExecutorError, ExitStatus, Phase,
    process_exit::watch_process,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{
    ffi::OsString,
    fs::File,
    io::{self, Write as _},
    os::{fd::AsFd as _, unix::fs::MetadataExt as _},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};
use swarm_host::{
    blocking::run_blocking,
    helpers::{Helper, HelperError, Lifetime, Locator, Program, Starter, block_on},
};
use swarm_types::TaskId;
use tokio::{
    io::AsyncWriteExt as _,
    process::Command,
    sync::watch,
    time::{Instant, sleep},
};

/// It starts with the first job, so it also covers a crash of the agent.
pub const JOB_STANDBY: Helper = Helper {
    name: "job-standby",
    program: Program::Agent(run),
    starter: Starter::Module,
    lifetime: Lifetime::UntilAgentReturns,
    locator: Locator::OutputInStateDir,
};

/// An agent keeps this many entries, because it may stop again before it reaches the engine.
const ENTRIES_MAX: usize = 1000;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// In this time the engine finishes a start that the agent has requested, or answers again.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(30);

declare_record! {
    /// One container id per line, which the standby appends. A torn line matches no id.
    const COMPLETED_JOBS: Record<Vec<u8>> = Record {
        format: Format::bytes(),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Harmless,
    };
}

#[derive(Clone)]
pub struct JobJournal {
    path: PathBuf,
    open_jobs_tx: watch::Sender<Vec<TaskId>>,
}

impl JobJournal {
    pub fn new(state_dir: &Path) -> Self {
        Self { path: state_dir.join("completed-jobs"), open_jobs_tx: watch::Sender::default() }
    }

    pub(crate) fn set_open_jobs(&self, tasks: Vec<TaskId>) {
        self.open_jobs_tx.send_if_modified(|open| std::mem::replace(open, tasks) != *open);
    }

    pub(crate) async fn has_completed(&self, id: &ContainerId) -> Result<bool, ExecutorError> {
        let path = self.path.clone();
        let bytes = run_blocking(move || COMPLETED_JOBS.load(&path)).await.map_err(|error| {
            ExecutorError::Transient {
                what: format!("could not read {}", self.path.display()),
                source: Some(error.into()),
            }
        })?;

        Ok(String::from_utf8_lossy(&bytes.unwrap_or_default()).contains(id.as_str()))
    }

    /// Replaces the file, which ends an earlier standby. Blocks.
    fn take_over(&self) -> io::Result<File> {
        let bytes = COMPLETED_JOBS.load(&self.path)?.unwrap_or_default();
        let entries = Vec::from_iter(bytes.split_inclusive(|byte| *byte == b'\n'));
        let kept = entries[entries.len().saturating_sub(ENTRIES_MAX)..].concat();

        COMPLETED_JOBS.save(&self.path, &kept)?;
        File::options().append(true).open(&self.path)
    }
}

/// Keeps a standby ready while a job is open. Never returns. Dropping the future wakes the standby.
pub async fn supervise(journal: JobJournal, docker_host: String) {
    let mut jobs_rx = journal.open_jobs_tx.subscribe();
    while jobs_rx.wait_for(|tasks| !tasks.is_empty()).await.is_ok() {
        if let Err(error) = feed_standby(journal.clone(), &docker_host, &mut jobs_rx).await {
            tracing::warn!(%error, "the standby for jobs has failed, and starts again");
            sleep(RESTART_DELAY).await;
        }
    }
}

/// Starts a standby, and sends it each list of tasks as one line. Ends it when the list is empty.
async fn feed_standby(
    journal: JobJournal,
    docker_host: &str,
    jobs_rx: &mut watch::Receiver<Vec<TaskId>>,
) -> io::Result<()> {
    let file = run_blocking(move || journal.take_over()).await?;

    let mut command = Command::from(JOB_STANDBY.command());
    command.arg(docker_host).stdin(Stdio::piped()).stdout(file).stderr(Stdio::null());
    let mut standby = command.spawn()?;
    let mut input = standby.stdin.take().expect("the input is a pipe");

    loop {
        let line = Vec::from_iter(jobs_rx.borrow_and_update().iter().map(TaskId::as_str)).join(" ");
        if line.is_empty() {
            return standby.kill().await;
        }

        input.write_all((line + "\n").as_bytes()).await?;
        tokio::select! {
            Ok(()) = jobs_rx.changed() => {}
            status = standby.wait() => return Err(io::Error::other(status?.to_string())),
        }
    }
}

/// Runs the standby for the tasks in the last line of standard input. Standard output is the
/// journal.
fn run(arguments: &[OsString]) -> Result<(), HelperError> {
    let [docker_host] = arguments else { return Err(HelperError::Arguments) };
    let docker_host = docker_host.to_str().ok_or(HelperError::Arguments)?;

    let line = io::stdin().lines().try_fold(String::new(), |_, line| line)?;
    // A crash may have cut off the last id.
    let tasks = line.split(' ').map_while(|id| TaskId::parse(id).ok());
    let mut journal = File::from(io::stdout().as_fd().try_clone_to_owned()?);

    block_on(async {
        // The standby creates no container, so it needs no driver and no directory.
        let executor =
            DockerExecutor::connect(docker_host, "", Path::new("")).map_err(io::Error::other)?;
        let mut ends =
            FuturesUnordered::from_iter(tasks.map(|task| observe_completion(&executor, task)));

        // The journal has no link once the next agent has replaced it.
        while !ends.is_empty() && journal.metadata()?.nlink() > 0 {
            if let Ok(Some(Some(id))) = tokio::time::timeout(CHECK_INTERVAL, ends.next()).await {
                writeln!(journal, "{}", id.as_str())?;
                journal.sync_data()?;
            }
        }
        Ok(())
    })
}

/// Returns the task's container once its program has succeeded by itself.
async fn observe_completion(executor: &DockerExecutor, task: TaskId) -> Option<ContainerId> {
    let mut deadline = Instant::now() + ENGINE_TIMEOUT;
    while Instant::now() < deadline {
        match executor.find(task).await.transpose()? {
            Ok(Container { id, phase: Phase::Exited(exit), .. }) => {
                let has_succeeded =
                    matches!(exit, ExitStatus { exit_code: 0, stopped_by: None, .. });
                return has_succeeded.then_some(id);
            }
            Ok(Container { id, phase: Phase::Running(running), .. }) => {
                if let Ok(exit) = watch_process(id.as_str(), running.pid) {
                    exit.await;
                }
                deadline = Instant::now() + ENGINE_TIMEOUT;
            }
            Ok(Container { phase: Phase::Created, .. }) | Err(_) => {}
        }

        sleep(CHECK_INTERVAL).await;
    }
    None
}
