//! Walks all kinds of helpers: for a subcommand, at the start and the stop of the agent, for the
//! doctor, and for the clean-up.

use super::{
    Helper, HelperError, Lifetime, Locator, LogFile, MainFunction, Process, Program, Starter,
    process::{end_processes, wait_for_exits},
    search::{ProcessList, has_output_in},
};
use crate::blocking::run_blocking;
use futures_util::future::join_all;
use std::{
    ffi::{OsStr, OsString},
    io,
    path::Path,
    process::Stdio,
    time::Duration,
};
use tokio::{process::Command, time::timeout};

/// The time between SIGTERM and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// In this time a helper notices the end of its agent, and undoes its work.
const UNDO_TIMEOUT: Duration = Duration::from_secs(10);

/// Each name and each subcommand occurs once.
#[derive(Debug, Clone, Copy)]
pub struct HelperTable(pub &'static [Helper]);

impl HelperTable {
    /// Runs the hidden subcommand that the first argument names. Returns `None` if it names none.
    #[must_use]
    pub fn run_subcommand(self, arguments: &[OsString]) -> Option<Result<(), HelperError>> {
        let (subcommand, arguments) = arguments.split_first()?;
        let main = self.find_main(subcommand)?;
        Some(main(arguments))
    }

    pub fn find_main(self, word: &OsStr) -> Option<MainFunction> {
        self.0.iter().find_map(|helper| match (helper.program, helper.starter) {
            (Program::Agent(main), _) if word == helper.name => Some(main),
            (_, Starter::ModuleOrUnit { subcommand, start }) if word == subcommand => Some(start),
            _ => None,
        })
    }

    /// Starts, adopts, replaces or dismisses the helpers with [`Starter::Table`]. Logs failures.
    pub async fn take_over(self, state_dir: &Path) {
        for helper in self.0 {
            let result = match (helper.starter, helper.lifetime) {
                (Starter::Table, Lifetime::OutlivesAgent) => {
                    ensure_running(helper, state_dir).await
                }
                (Starter::Table, Lifetime::UntilAgentReturns) => dismiss(helper, state_dir).await,
                _ => continue,
            };

            if let Err(error) = result {
                tracing::warn!(%error, helper = helper.name, "could not take over a helper");
            }
        }
    }

    /// Starts the helpers with [`Starter::Table`] that work for a stopped agent. Logs failures.
    pub fn hand_over(self, state_dir: &Path) {
        for helper in self.0 {
            if let (Starter::Table, Lifetime::UntilAgentReturns) = (helper.starter, helper.lifetime)
                && let Err(error) = start(helper, state_dir)
            {
                tracing::warn!(%error, helper = helper.name, "could not start a helper");
            }
        }
    }

    /// Returns the processes that work for the agent of `state_dir`, in the order of the table.
    pub async fn find_all(self, state_dir: &Path) -> io::Result<Vec<RunningHelper>> {
        let state_dir = state_dir.to_owned();
        run_blocking(move || {
            let processes = ProcessList::observe()?;

            let mut running = Vec::new();
            for helper in self.0 {
                for process in processes.select(helper, &state_dir) {
                    // Any user can imitate a flag, and must not cause an alert with it.
                    let is_imitation = matches!(helper.locator, Locator::FirstFlag { .. })
                        && !has_output_in(process, &state_dir);
                    if !is_imitation {
                        running.push(RunningHelper { helper, process });
                    }
                }
            }
            Ok(running)
        })
        .await
    }

    /// Ends all helpers of a stopped agent, and returns those that still run.
    pub async fn end_all(self, state_dir: &Path) -> io::Result<Vec<RunningHelper>> {
        let mut running = self.find_all(state_dir).await?;
        join_all(running.iter().map(RunningHelper::end)).await;

        running.retain(|running| running.process.is_alive());
        Ok(running)
    }
}

#[derive(Debug)]
pub struct RunningHelper {
    pub helper: &'static Helper,
    pub process: Process,
}

impl RunningHelper {
    async fn end(&self) {
        let processes = [self.process];
        match self.helper.lifetime {
            // The helper is already ending. A signal would keep the freezer from thawing.
            Lifetime::EndsWithAgent => {
                timeout(UNDO_TIMEOUT, wait_for_exits(&processes)).await.ok();
            }
            Lifetime::UntilAgentReturns | Lifetime::OutlivesAgent => {
                end_processes(&processes, STOP_TIMEOUT).await;
            }
        }
    }
}

impl std::fmt::Display for RunningHelper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the helper {} (process {})", self.helper.name, self.process.pid())
    }
}

/// Adopts the process of an earlier agent, unless an upgrade has replaced its program.
async fn ensure_running(helper: &'static Helper, state_dir: &Path) -> io::Result<()> {
    let (outdated, current): (Vec<_>, Vec<_>) =
        helper.find(state_dir).await?.into_iter().partition(Process::is_program_replaced);
    end_processes(&outdated, STOP_TIMEOUT).await;

    if current.is_empty() { start(helper, state_dir) } else { Ok(()) }
}

async fn dismiss(helper: &'static Helper, state_dir: &Path) -> io::Result<()> {
    let processes = helper.find(state_dir).await?;
    end_processes(&processes, STOP_TIMEOUT).await;
    Ok(())
}

fn start(helper: &Helper, state_dir: &Path) -> io::Result<()> {
    let log = LogFile::new(&state_dir.join(format!("{}.log", helper.name))).open()?;

    let mut command = Command::from(helper.command());
    command.arg(state_dir).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);

    // The runtime reaps a child whose handle is dropped.
    command.spawn().map(drop)
}
