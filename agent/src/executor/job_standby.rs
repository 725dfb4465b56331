//! A process that records which jobs complete while the agent is stopped.
//!
//! After its own restart, the engine cannot tell such a job from one that it has stopped, and the job would run again. The standby appends
//! the ids of their containers to a journal. It exits after the last job, with the engine, or when the next agent replaces the journal.

use super::{Container, DockerExecutor, Executor as _, ExitStatus, Phase};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Write as _},
    os::{
        fd::AsFd as _,
        unix::{fs::MetadataExt as _, process::CommandExt as _},
    },
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};
use swarm_files::{Durability, FileMode, ignore_not_found, replace_file};
use swarm_types::TaskId;

/// The subcommand that calls [`run_job_standby`].
pub const JOB_STANDBY_SUBCOMMAND: &str = "job-standby";
const JOURNAL: &str = "completed-jobs";
/// An agent keeps this many entries, because it may stop again before it reaches the engine.
const ENTRIES_MAX: usize = 1000;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Does nothing without `tasks`.
pub(crate) fn spawn(state_dir: &Path, docker_host: &str, tasks: &[TaskId]) -> io::Result<()> {
    if tasks.is_empty() {
        return Ok(());
    }
    let journal = File::options().create(true).append(true).open(state_dir.join(JOURNAL))?;
    // An upgrade may have replaced the program's file.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("swarm-agent").args([JOB_STANDBY_SUBCOMMAND, docker_host]).args(tasks.iter().map(TaskId::as_str));
    command.stdin(Stdio::null()).stdout(journal).stderr(Stdio::null()).process_group(0).spawn().map(drop)
}

/// Ends the standby of the previous agent, and returns the containers that have completed.
pub(crate) fn dismiss(state_dir: &Path) -> BTreeSet<String> {
    let path = state_dir.join(JOURNAL);
    let mut containers = BTreeSet::new();
    let replaced = fs::read_to_string(&path).and_then(|text| {
        containers.extend(text.lines().map(str::to_owned));
        let newest: String = text.split_inclusive('\n').skip(text.lines().count().saturating_sub(ENTRIES_MAX)).collect();
        replace_file(&path, newest.as_bytes(), FileMode::Private, Durability::Synced)
    });
    if let Err(error) = ignore_not_found(replaced) {
        tracing::warn!(%error, path = %path.display(), "could not take over the journal of completed jobs");
    }
    containers
}

/// Runs the standby. `args` are the address of the engine and the ids of the tasks. Standard output is the journal.
pub fn run_job_standby(mut args: impl Iterator<Item = String>) -> io::Result<()> {
    let docker_host = args.next().unwrap_or_default();
    let mut running: Vec<_> = args.map(|id| TaskId::parse(&id).map_err(io::Error::other)).collect::<Result<_, _>>()?;
    let mut journal = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        // The standby creates no container, so it needs no driver and no directory.
        let executor = DockerExecutor::connect(&docker_host, "", Path::new("")).map_err(io::Error::other)?;
        while !running.is_empty() && journal.metadata()?.nlink() > 0 {
            for task in std::mem::take(&mut running) {
                match executor.find(task).await.map_err(io::Error::other)? {
                    Some(Container { phase: Phase::Running(_), .. }) => running.push(task),
                    Some(Container { id, phase: Phase::Exited(ExitStatus { exit_code: 0, stopped_by: None, .. }) }) => {
                        writeln!(journal, "{}", id.as_str())?;
                        journal.sync_data()?;
                    }
                    _ => {}
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        Ok(())
    })
}
