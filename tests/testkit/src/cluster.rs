//! Runs an agent on each host of a testbed, forms a swarm and queries it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::{Value, json};

use crate::agent::{AgentOptions, AgentProcess};
use crate::daemon::tail;
use crate::faults::FaultInjector;
use crate::host::Host;
use crate::http::{Request, Response};
use crate::later_engine::LaterEngine;
use crate::output::Output;
use crate::testbed::Testbed;
use crate::wait;

/// How long the nodes may take to become ready.
const JOIN_TIMEOUT: Duration = Duration::from_secs(180);
/// The number of lines of each log in a failure message.
const LOG_LINES: usize = 25;
/// If set, names a directory to which a cluster copies its logs when it is dropped.
const LOGS_VARIABLE: &str = "SWARM_TEST_LOGS";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Worker,
    Manager,
}

/// A testbed with one agent on each host.
///
/// Hosts are numbered from 1. A failed [`Cluster::until`] and a panic both show the end of every
/// daemon's log.
#[derive(Debug)]
pub struct Cluster {
    // The order of the fields matters: the agents are dropped before the testbed.
    agents: Vec<AgentProcess>,
    injectors: Vec<FaultInjector>,
    later_engines: Vec<LaterEngine>,
    testbed: Testbed,
}

impl Cluster {
    /// Creates `hosts` hosts with an agent on each. No node is in a swarm.
    pub fn up(hosts: u8) -> Result<Self> {
        Self::on(Testbed::up(hosts)?)
    }

    /// Starts an agent on each host of a testbed.
    pub fn on(testbed: Testbed) -> Result<Self> {
        Self::with_options(testbed, |_| AgentOptions::default())
    }

    /// Like [`Cluster::on`], with the given options for the agent of each host.
    pub fn with_options(testbed: Testbed, options: impl Fn(&Host) -> AgentOptions) -> Result<Self> {
        let agents = testbed
            .hosts()
            .iter()
            .map(|host| AgentProcess::start(host, options(host)))
            .collect::<Result<_>>()?;
        Ok(Self { agents, injectors: Vec::new(), later_engines: Vec::new(), testbed })
    }

    /// Like [`Cluster::on`], but [faults](Cluster::faults) can be injected into the agents and
    /// managers.
    pub fn with_faults(testbed: Testbed) -> Result<Self> {
        let injectors: Vec<_> = testbed
            .hosts()
            .iter()
            .map(|host| FaultInjector::new(host.dir()))
            .collect::<Result<_>>()?;
        let start = |(host, injector): (_, &FaultInjector)| {
            AgentProcess::start(
                host,
                AgentOptions { env: injector.env(), ..AgentOptions::default() },
            )
        };
        let agents = testbed.hosts().iter().zip(&injectors).map(start).collect::<Result<_>>()?;
        Ok(Self { agents, injectors, later_engines: Vec::new(), testbed })
    }

    /// Like [`Cluster::on`], with a [`LaterEngine`] between each agent and its dockerd.
    /// `oldest_minor` returns the first API version that the stand-in of a host accepts.
    pub fn with_later_engines(testbed: Testbed, oldest_minor: fn(&Host) -> u32) -> Result<Self> {
        let later_engines: Vec<_> = testbed
            .hosts()
            .iter()
            .map(|host| LaterEngine::start(host, oldest_minor(host)))
            .collect::<Result<_>>()?;

        let mut cluster = Self::with_options(testbed, |host| AgentOptions {
            docker_host: Some(later_engines[usize::from(host.number()) - 1].url()),
            ..AgentOptions::default()
        })?;

        cluster.later_engines = later_engines;
        Ok(cluster)
    }

    /// Returns the fault injector of a host's agent and manager. Panics unless the cluster comes
    /// from [`Cluster::with_faults`].
    #[must_use]
    pub fn faults(&self, number: u8) -> &FaultInjector {
        &self.injectors[usize::from(number) - 1]
    }

    /// Creates a swarm and waits until all nodes are ready. The first `managers` hosts are
    /// managers, the others are workers.
    pub fn formed(managers: u8, workers: u8) -> Result<Self> {
        Self::up(managers + workers)?.form(managers, workers)
    }

    /// Like [`Cluster::formed`], on existing hosts.
    pub fn form(self, managers: u8, workers: u8) -> Result<Self> {
        ensure!(managers > 0, "a cluster needs a manager");
        self.init(1)?;
        for number in 2..=managers + workers {
            let role = if number <= managers { Role::Manager } else { Role::Worker };
            self.join(number, role)?;
        }
        self.wait_ready(managers, workers)?;
        Ok(self)
    }

    #[must_use]
    pub fn testbed(&self) -> &Testbed {
        &self.testbed
    }

    /// Returns a host by its number, counted from 1. Panics if there is no such host.
    #[must_use]
    pub fn host(&self, number: u8) -> &Arc<Host> {
        self.testbed.host(number)
    }

    /// Returns the agent of a host. Panics if there is no such host.
    #[must_use]
    pub fn agent(&self, number: u8) -> &AgentProcess {
        let found = self.agents.iter().find(|agent| agent.host().number() == number);
        found.unwrap_or_else(|| panic!("{} has no host {number}", self.testbed.name()))
    }

    #[must_use]
    pub fn agents(&self) -> &[AgentProcess] {
        &self.agents
    }

    /// Runs `swarm init` on a host, advertising its address on the switch.
    pub fn init(&self, number: u8) -> Result<()> {
        let address = self.host(number).ip().to_string();
        self.swarm(number, &["init", "--advertise-addr", &address])?.ok()?;
        Ok(())
    }

    /// Joins a host to the swarm of the first host that is a manager.
    pub fn join(&self, number: u8, role: Role) -> Result<()> {
        let (manager, token) = self.join_token(role)?;
        let address = self.host(number).ip().to_string();
        let remote = format!("{}:2377", self.host(manager).ip());
        let args = ["join", "--token", &token, "--advertise-addr", &address, &remote];
        self.swarm(number, &args)?.ok()?;
        Ok(())
    }

    /// Returns the number of the first host that is a manager, and its join token for `role`.
    pub fn join_token(&self, role: Role) -> Result<(u8, String)> {
        let field = match role {
            Role::Worker => "Worker",
            Role::Manager => "Manager",
        };
        for agent in &self.agents {
            let Ok(response) = agent.api(&Request::get("/swarm")) else {
                continue;
            };
            if let Ok(swarm) = response.json()
                && let Some(token) = swarm["JoinTokens"][field].as_str()
            {
                return Ok((agent.host().number(), token.to_owned()));
            }
        }
        bail!("no host is a manager\n{}", self.logs())
    }

    /// Waits until a manager reports all nodes ready and all managers reachable.
    pub fn wait_ready(&self, managers: u8, workers: u8) -> Result<()> {
        let expected = usize::from(managers) + usize::from(workers);
        self.until("all nodes ready", JOIN_TIMEOUT, || {
            let nodes = self.nodes()?;
            let ready = nodes.iter().filter(|node| node["Status"]["State"] == "ready");
            let ready = ready.count();
            let total = nodes.len();
            ensure!(ready == expected, "{ready} of {total} nodes are ready, not {expected}");
            let reachable = nodes
                .iter()
                .filter(|node| node["ManagerStatus"]["Reachability"] == "reachable")
                .count();
            ensure!(
                reachable == usize::from(managers),
                "{reachable} managers are reachable, not {managers}"
            );
            Ok(())
        })
    }

    /// Runs `swarm` on a host, against its agent.
    pub fn swarm(&self, number: u8, args: &[&str]) -> Result<Output> {
        self.agent(number).swarm(args)
    }

    /// Runs the oldest docker client on a host, against its agent.
    pub fn docker(&self, number: u8, args: &[&str]) -> Result<Output> {
        self.agent(number).docker(args)
    }

    pub fn api(&self, number: u8, request: &Request) -> Result<Response> {
        self.agent(number).api(request)
    }

    /// Sends a request to each agent in turn and returns the first successful response as JSON. Any
    /// available manager may serve it.
    pub fn query(&self, request: &Request) -> Result<Value> {
        let mut errors = String::new();
        for agent in &self.agents {
            match agent.api(request).and_then(|response| response.json()) {
                Ok(value) => return Ok(value),
                Err(error) => errors.push_str(&format!("\n{}: {error:#}", agent.host().name())),
            }
        }
        bail!("no agent served {request:?}:{errors}")
    }

    /// Returns the result of `GET /nodes`.
    pub fn nodes(&self) -> Result<Vec<Value>> {
        list(self.query(&Request::get("/nodes"))?)
    }

    /// Finds the node of a host by its hostname.
    pub fn node(&self, number: u8) -> Result<Value> {
        let hostname = self.host(number).hostname();
        let nodes = self.nodes()?;
        let found = nodes.into_iter().find(|node| node["Description"]["Hostname"] == hostname);
        found.with_context(|| format!("no node is named {hostname}"))
    }

    /// Returns all tasks of a service, including its history.
    pub fn tasks(&self, service: &str) -> Result<Vec<Value>> {
        let filters = json!({"service": [service]}).to_string();
        list(self.query(&Request::get("/tasks").query("filters", &filters))?)
    }

    /// Returns the tasks of a service whose observed and desired states are running.
    pub fn running_tasks(&self, service: &str) -> Result<Vec<Value>> {
        let mut tasks = self.tasks(service)?;
        tasks.retain(|task| {
            task["DesiredState"] == "running" && task["Status"]["State"] == "running"
        });
        Ok(tasks)
    }

    /// Waits until a service has exactly `count` running tasks and `count` running containers, and
    /// returns the tasks.
    pub fn wait_running(
        &self,
        service: &str,
        count: usize,
        timeout: Duration,
    ) -> Result<Vec<Value>> {
        self.until(&format!("{count} tasks of {service}"), timeout, || {
            let tasks = self.running_tasks(service)?;
            if tasks.len() != count {
                let states: Vec<_> = self.tasks(service)?.iter().map(format_task).collect();
                bail!("{} run:\n{}", tasks.len(), states.join("\n"));
            }
            let containers = self.containers(service)?;
            ensure!(containers.len() == count, "containers: {containers:?}");
            Ok(tasks)
        })
    }

    /// Returns the host number and id of each running container of a service. Skips hosts whose
    /// dockerd is down.
    pub fn containers(&self, service: &str) -> Result<Vec<(u8, String)>> {
        let label = format!("com.docker.swarm.service.name={service}");
        let filters = json!({"label": [label]}).to_string();
        let mut found = Vec::new();
        for host in self.testbed.hosts().iter().filter(|host| host.dockerd().is_some()) {
            let request = Request::get("/containers/json").query("filters", &filters);
            for container in list(host.docker_api(&request)?.json()?)? {
                let id = container["Id"].as_str().context("a container without id")?;
                found.push((host.number(), id.to_owned()));
            }
        }
        Ok(found)
    }

    /// Like [`until`](crate::until), but the error includes the end of every daemon's log.
    pub fn until<T>(
        &self,
        what: &str,
        timeout: Duration,
        probe: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        // The reason comes before the logs, where it is easy to find.
        wait::until(what, timeout, probe).map_err(|error| anyhow!("{error:#}\n{}", self.logs()))
    }

    /// Returns the end of every daemon's log, for failure messages.
    #[must_use]
    pub fn logs(&self) -> String {
        let mut text = String::new();
        for log in self.log_files() {
            let name = log.strip_prefix(self.testbed.dir()).unwrap_or(&log);
            let tail = tail(&log, LOG_LINES);
            if !tail.is_empty() {
                text.push_str(&format!("---- {}\n{tail}\n", name.display()));
            }
        }
        text
    }

    /// Keeps the agents of a [persistent testbed](Testbed::up_persistent) running after this
    /// process exits.
    pub fn persist(mut self) {
        for agent in &mut self.agents {
            agent.persist();
        }
    }

    /// Lists the dockerd and agent logs in each host's directory, and the manager log in each state
    /// directory.
    fn log_files(&self) -> Vec<PathBuf> {
        let hosts = self.testbed.hosts().iter().map(|host| host.dir().to_owned());
        let states = self.agents.iter().map(AgentProcess::state_dir);
        let mut files: Vec<_> = hosts
            .chain(states)
            .filter_map(|directory| fs::read_dir(directory).ok())
            .flat_map(|entries| entries.flatten().map(|entry| entry.path()))
            .filter(|path| path.extension().is_some_and(|e| e == "log"))
            .collect();
        files.sort();
        files
    }

    fn copy_logs(&self, to: &Path) -> Result<()> {
        let test = std::thread::current();
        let test = test.name().unwrap_or("unnamed").replace("::", "-");
        for log in self.log_files() {
            let path = to.join(&test).join(log.strip_prefix(self.testbed.dir())?);
            fs::create_dir_all(path.parent().expect("a joined path has a parent"))?;
            fs::copy(&log, path)?;
        }
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
        if let Some(directory) = std::env::var_os(LOGS_VARIABLE)
            && let Err(error) = self.copy_logs(Path::new(&directory))
        {
            eprintln!("could not keep the logs: {error:#}");
        }
    }
}

fn list(value: Value) -> Result<Vec<Value>> {
    match value {
        Value::Array(items) => Ok(items),
        other => bail!("not a list: {other}"),
    }
}

/// Formats a task as one line.
fn format_task(task: &Value) -> String {
    let field = |value: &Value| value.as_str().unwrap_or("-").to_owned();
    format!(
        "{} slot {} on {}: {} (desired {}) {} {}",
        field(&task["ID"]),
        task["Slot"],
        field(&task["NodeID"]),
        field(&task["Status"]["State"]),
        field(&task["DesiredState"]),
        field(&task["Status"]["Message"]),
        field(&task["Status"]["Err"]),
    )
}
