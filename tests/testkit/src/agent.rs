//! Starts, stops and calls a `swarm-agent` on a test host.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;

use crate::daemon::{bin_dir, find_in_host, spawn_daemon, tail};
use crate::host::Host;
use crate::http::{Request, Response};
use crate::output::{Output, run};
use crate::process::{self, Process};
use crate::tools::default_docker_client;
use crate::wait;

/// How long an agent may take to respond after its start, and to exit after SIGTERM.
const TIMEOUT: Duration = Duration::from_secs(120);

pub const METRICS_PORT: u16 = 9324;

/// The settings of an agent. The defaults suit a host with one agent.
#[derive(Debug, Clone)]
pub struct AgentOptions {
    /// Names the state directory, socket and log, so that one host can run several agents. The
    /// default is `swarm`.
    pub name: String,
    /// The hostname that the node reports. The default is the host's.
    pub hostname: Option<String>,
    /// Engine labels, as `key=value`.
    pub labels: Vec<String>,
    /// The address of the engine. The default is the host's.
    pub docker_host: Option<String>,
    /// Whether a full disk may make the agent remove images. The default is no, because the hosts
    /// share the disk of the machine.
    pub image_gc: bool,
    pub extra_args: Vec<String>,
    pub env: Vec<(String, String)>,
    /// The directory of `swarm-agent` and of the programs that it starts. The default is
    /// [`bin_dir`].
    pub bin_dir: Option<PathBuf>,
}

impl Default for AgentOptions {
    fn default() -> Self {
        Self {
            name: "swarm".to_owned(),
            hostname: None,
            labels: Vec::new(),
            docker_host: None,
            image_gc: false,
            extra_args: Vec::new(),
            env: Vec::new(),
            bin_dir: None,
        }
    }
}

impl AgentOptions {
    /// Serves the metrics, and also the API on its default socket, as `examples/observability`
    /// needs.
    #[must_use]
    pub fn with_metrics() -> Self {
        let extra_args = vec![
            format!("--metrics-addr=tcp://0.0.0.0:{METRICS_PORT}"),
            "--host=unix:///run/swarm/swarm.sock".into(),
        ];
        Self { extra_args, ..Self::default() }
    }
}

/// A running or stopped agent. Its state directory survives restarts.
///
/// Dropping it kills the agent. Its manager and containers run until the testbed is removed.
#[derive(Debug)]
pub struct AgentProcess {
    host: Arc<Host>,
    options: AgentOptions,
    running: Mutex<Option<RunningAgent>>,
    persistent: bool,
}

#[derive(Debug)]
struct RunningAgent {
    /// The `nsenter` process, which exits with the agent.
    child: Child,
    process: Process,
}

impl AgentProcess {
    /// Starts an agent and waits until its socket responds. The error includes the end of its log.
    pub fn start(host: &Arc<Host>, options: AgentOptions) -> Result<Self> {
        let agent =
            Self { host: Arc::clone(host), options, running: Mutex::new(None), persistent: false };
        agent.start_again()?;
        Ok(agent)
    }

    #[must_use]
    pub fn host(&self) -> &Arc<Host> {
        &self.host
    }

    #[must_use]
    pub fn state_dir(&self) -> PathBuf {
        self.host.dir().join(&self.options.name)
    }

    /// The path of the API socket, valid inside and outside the host.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.host.run_dir().join(format!("{}.sock", self.options.name))
    }

    /// The socket as a `DOCKER_HOST` value.
    #[must_use]
    pub fn url(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// The agent's log file. It includes the manager output that the agent forwards.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.host.dir().join(format!("{}.log", self.options.name))
    }

    /// Returns the command that starts the agent, for tests that expect it to fail.
    pub fn command(&self) -> Result<Command> {
        let bin_dir = self.options.bin_dir.clone().map_or_else(bin_dir, Ok)?;
        let docker_url = self.options.docker_host.clone().unwrap_or_else(|| self.host.docker_url());

        let mut command = self.host.command(bin_dir.join("swarm-agent"));
        command
            .arg("--state-dir")
            .arg(self.state_dir())
            .args(["--host", &self.url(), "--docker-host", &docker_url])
            .arg("--manager-bin")
            .arg(bin_dir.join("swarm-manager"));
        // As in the systemd unit.
        command.env("GLIBC_TUNABLES", "glibc.malloc.tcache_count=200");

        if let Some(hostname) = &self.options.hostname {
            command.args(["--hostname", hostname]);
        }
        for label in &self.options.labels {
            command.args(["--label", label]);
        }
        if !self.options.image_gc {
            command.arg("--image-gc-threshold=0");
        }

        command
            .args(&self.options.extra_args)
            .envs(self.options.env.iter().map(|(name, value)| (name, value)));
        Ok(command)
    }

    /// Starts a stopped agent on its existing state and waits until its socket responds.
    pub fn start_again(&self) -> Result<()> {
        ensure!(self.process().is_none(), "the agent of {} runs", self.host.name());
        // Reaps an agent that exited by itself or with its host.
        if let Some(mut ended) = self.running().take() {
            ended.child.wait()?;
        }

        let mut child = spawn_daemon(self.command()?, &self.log())?;
        let ready = wait::until("a response from the agent", TIMEOUT, || {
            if let Some(status) = child.try_wait()? {
                return Ok(Err(status));
            }
            self.api(&Request::get("/_ping"))?.ok()?;
            Ok(Ok(()))
        });

        let context = || format!("agent of {}:\n{}", self.host.name(), tail(&self.log(), 30));
        match ready {
            Ok(Ok(())) => {}
            Ok(Err(status)) => bail!("the agent exited with {status}: {}", context()),
            Err(error) => {
                process::kill_tree(child.id());
                child.wait()?;
                return Err(error.context(context()));
            }
        }

        let process = find_in_host(&child, OsStr::new("swarm-agent"))?;
        *self.running() = Some(RunningAgent { child, process });
        Ok(())
    }

    /// Stops the agent with SIGTERM and checks that it exits with code 0.
    pub fn stop(&self) -> Result<()> {
        self.stop_with(Signal::SIGTERM)
    }

    /// Like [`AgentProcess::stop`], with another signal.
    pub fn stop_with(&self, signal: Signal) -> Result<()> {
        let mut running = self.take()?;
        running.process.signal(signal)?;
        let ended = process::wait_for_exit(running.process.pid, TIMEOUT);
        if let Err(error) = ended {
            running.process.kill()?;
            running.child.wait()?;
            return Err(error.context(format!("after {signal}:\n{}", tail(&self.log(), 30))));
        }
        let status = running.child.wait()?;
        ensure!(
            status.success(),
            "after {signal} the agent of {} exited with {status}:\n{}",
            self.host.name(),
            tail(&self.log(), 30)
        );
        Ok(())
    }

    /// Kills the agent with SIGKILL. Its manager and containers keep running.
    pub fn kill(&self) -> Result<()> {
        let mut running = self.take()?;
        running.process.kill()?;
        running.child.wait()?;
        Ok(())
    }

    pub fn restart(&self) -> Result<()> {
        self.stop()?;
        self.start_again()
    }

    /// The agent's process; `None` while it does not run.
    #[must_use]
    pub fn process(&self) -> Option<Process> {
        let running = self.running();
        let process = running.as_ref().map(|running| running.process.clone());
        process.filter(Process::alive)
    }

    /// Finds this agent's manager process by binary name and state directory. This also works after
    /// the agent has exited.
    #[must_use]
    pub fn manager(&self) -> Option<Process> {
        let state_dir = self.state_dir().display().to_string();
        // Matches the directory and paths below it, but not the directory of an agent with a longer
        // name.
        let is_state_path = |word: &String| {
            word.split_once(&state_dir)
                .is_some_and(|(_, rest)| rest.is_empty() || rest.starts_with('/'))
        };
        self.host.processes().into_iter().find(|process| {
            process.program() == "swarm-manager"
                && !process.zombie
                && process.args.iter().any(is_state_path)
        })
    }

    /// Empties the state directory of an agent that has exited. Its manager may still run.
    pub fn delete_state(&self) -> Result<()> {
        // The tmpfs of the secrets and that of the unlocked keys are mount points, and stay.
        let script = format!(
            "find '{}' -mindepth 1 ! -name files ! -name certificates.open -delete",
            self.state_dir().display()
        );
        let delete = || self.host.sh(&script)?.ok().map(drop);
        let Some(manager) = self.manager() else { return delete() };

        // A file that the manager writes meanwhile would keep its directory from being deleted.
        manager.signal(Signal::SIGSTOP)?;
        let deleted = delete();
        manager.signal(Signal::SIGCONT)?;

        deleted
    }

    pub fn api(&self, request: &Request) -> Result<Response> {
        self.host.unix_request(&self.socket(), request)
    }

    /// Returns a `swarm` command that runs on the host against this agent.
    pub fn swarm_command(&self) -> Result<Command> {
        let mut command = self.host.command(bin_dir()?.join("swarm"));
        command.env("DOCKER_HOST", self.url());
        Ok(command)
    }

    /// Runs `swarm` against this agent. A non-zero exit code is not an error here.
    pub fn swarm(&self, args: &[&str]) -> Result<Output> {
        let mut command = self.swarm_command()?;
        command.args(args);
        run(command)
    }

    /// Runs the oldest docker client against this agent.
    pub fn docker(&self, args: &[&str]) -> Result<Output> {
        self.docker_with(&default_docker_client(), args)
    }

    /// Runs the given docker client against this agent.
    pub fn docker_with(&self, client: &Path, args: &[&str]) -> Result<Output> {
        let mut command = self.host.docker_command(client, &self.url());
        command.args(args);
        run(command)
    }

    #[must_use]
    pub fn log_tail(&self, lines: usize) -> String {
        tail(&self.log(), lines)
    }

    /// Keeps the agent running when this value is dropped.
    pub(crate) fn persist(&mut self) {
        self.persistent = true;
    }

    fn take(&self) -> Result<RunningAgent> {
        let running = self.running().take();
        running.with_context(|| format!("the agent of {} does not run", self.host.name()))
    }

    fn running(&self) -> MutexGuard<'_, Option<RunningAgent>> {
        self.running.lock().expect("the lock is not poisoned")
    }
}

impl Drop for AgentProcess {
    fn drop(&mut self) {
        if self.persistent {
            return;
        }
        if let Some(mut running) = self.running().take() {
            // The agent may have exited already, and its exit status no longer matters.
            process::kill_tree(running.child.id());
            drop(running.child.wait());
        }
    }
}
