//! Shared assertions and helpers of the cluster tests.
//!
//! For example, `tests/cluster/faults/failover/kills.rs` starts real managers, and repeatedly kills
//! the leader's processes while a client writes.
//!
//! The tests are [scenarios](scenario::Scenario) in `cluster/`, one file per topic. They are
//! black-box tests: they see only what a user, a Docker client, openssl or dockerd sees.

pub mod chaos;
pub mod disks;
pub mod networks;
pub mod postgres;
pub mod registry;
pub mod services;
pub mod shell;
pub mod walkthrough;
pub mod webhook;

pub use swarm_test_runner::scenario;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use swarm_testkit::{AgentProcess, Cluster, Host, Output, Request, Response, bin_dir};

/// The timeout for conditions that depend on no timer of the product. It is generous, because the
/// machine may be busy.
pub const TIMEOUT: Duration = Duration::from_secs(90);
/// The timeout for conditions that depend on heartbeat timeouts, elections or restart delays.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(240);

/// Docker's error messages.
pub mod text {
    /// Cluster calls outside a swarm.
    pub const NO_SWARM: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to \
         connect this node to swarm and try again.";
    /// Cluster calls on a worker.
    pub const NOT_A_MANAGER: &str = "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. \
         Please run this command on a manager node or promote the current node to a manager.";
    /// `init` and `join` of a member.
    pub const ALREADY_IN_SWARM: &str = "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and \
         join another one.";
    /// `leave` outside a swarm.
    pub const NOT_IN_SWARM: &str = "This node is not part of a swarm";
    /// `join` with a well-formed token that the cluster does not know.
    pub const INVALID_TOKEN: &str = "rpc error: code = InvalidArgument desc = A valid join token is necessary to join this cluster";
    /// `join` that no manager accepted within twenty seconds.
    pub const JOIN_TIMEOUT: &str = "Timeout was reached before node joined. The attempt to join the swarm will \
         continue in the background. Use the \"docker info\" command to see the current swarm status of your node.";
    /// Cluster calls without a quorum.
    pub const NO_LEADER: &str = "rpc error: code = Unknown desc = The swarm does not have a leader. It's possible that too \
         few managers are online. Make sure more than half of the managers are online.";
    /// An update with a stale version.
    pub const OUT_OF_SEQUENCE: &str = "rpc error: code = Unknown desc = update out of sequence";

    /// Returns a message of the API as `swarm` prints it.
    #[must_use]
    pub fn in_swarm_cli(message: &str) -> String {
        let message =
            message.replace("\"docker swarm ", "\"swarm ").replace("\"docker info", "\"swarm info");
        match (message.split_once("rpc error: "), message.split_once(" desc = ")) {
            (Some((before, _)), Some((_, after))) => format!("{before}{after}"),
            _ => message,
        }
    }
}

/// Checks the output of `swarm join`. Ignores findings about paths, because an overloaded peer may
/// reply too late.
pub fn expect_joined_as(mut output: Output, role: &str) -> Result<()> {
    output.stderr =
        output.stderr.split_inclusive('\n').filter(|line| !line.contains("-path: ")).collect();
    expect_stdout(output, &format!("This node joined a swarm as a {role}."))
}

/// Checks that a command succeeded with exactly this standard output, ignoring trailing white
/// space, and no standard error.
pub fn expect_stdout(output: Output, expected: &str) -> Result<()> {
    ensure!(output.stderr.is_empty(), "should be quiet on stderr: {output}");
    let shown = output.to_string();
    let stdout = output.ok()?;
    ensure!(stdout == expected.trim_end(), "should have printed:\n{expected}\nnot: {shown}");
    Ok(())
}

/// Checks that a command exited with this code, exactly this standard error and no standard output.
pub fn expect_stderr(output: &Output, code: i32, expected: &str) -> Result<()> {
    let matches = output.code() == Some(code)
        && output.stderr.trim_end() == expected
        && output.stdout.is_empty();
    ensure!(matches, "should have exited with {code} and printed:\n{expected}\nnot: {output}");
    Ok(())
}

/// Checks that a command failed with exactly this error from the daemon. `expected` is the API's
/// text, which `swarm` must reword.
pub fn expect_daemon_error(output: &Output, expected: &str) -> Result<()> {
    let is_swarm = output.command.starts_with(&format!("{} ", bin_dir()?.join("swarm").display()));
    let expected = if is_swarm { text::in_swarm_cli(expected) } else { expected.to_owned() };
    expect_stderr(output, 1, &format!("Error response from daemon: {expected}"))
}

/// Checks that a response has this status and exactly this error message.
pub fn expect_api_error(response: &Response, status: u16, message: &str) -> Result<()> {
    let found = error_message(response)?;
    ensure!(
        response.status == status && found == message,
        "should have responded {status} {message:?}, not {} {found:?}",
        response.status
    );
    Ok(())
}

/// Returns the message of an error response. The body must be JSON with only a `message` field, as
/// Docker's clients expect.
pub fn error_message(response: &Response) -> Result<String> {
    let body: BTreeMap<String, String> = serde_json::from_slice(&response.body)
        .with_context(|| format!("not an error body: {response}"))?;
    ensure!(
        response.header("content-type") == Some("application/json"),
        "content type of {response}"
    );
    match body.into_iter().collect::<Vec<_>>().as_slice() {
        [(name, message)] if name == "message" && !message.is_empty() => Ok(message.clone()),
        other => bail!("not an error body: {other:?}"),
    }
}

/// Returns the `Swarm` section of `GET /info`.
pub fn swarm_info(agent: &AgentProcess) -> Result<Value> {
    Ok(agent.api(&Request::get("/info"))?.json()?["Swarm"].clone())
}

/// Returns the agent's node id. Fails outside a swarm.
pub fn node_id(agent: &AgentProcess) -> Result<String> {
    let info = swarm_info(agent)?;
    text_at(&info, "/NodeID")
        .filter(|id| !id.is_empty())
        .with_context(|| format!("not in a swarm: {info}"))
}

/// Returns the string at a JSON [pointer](Value::pointer).
#[must_use]
pub fn text_at(value: &Value, pointer: &str) -> Option<String> {
    value.pointer(pointer)?.as_str().map(str::to_owned)
}

/// Returns the string at `pointer` of each value.
#[must_use]
pub fn texts_at(values: &[Value], pointer: &str) -> BTreeSet<String> {
    values.iter().filter_map(|value| text_at(value, pointer)).collect()
}

/// Lists the regular files in an agent's state directory as relative paths, except logs.
pub fn state_files(agent: &AgentProcess) -> Result<BTreeSet<String>> {
    let base = agent.state_dir();
    let mut files = BTreeSet::new();
    collect_files(&base, &base, &mut files)?;
    Ok(files)
}

fn collect_files(base: &Path, directory: &Path, files: &mut BTreeSet<String>) -> Result<()> {
    for entry in fs::read_dir(directory)
        .with_context(|| format!("could not read {}", directory.display()))?
    {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            collect_files(base, &entry.path(), files)?;
        } else if kind.is_file() && entry.path().extension().is_none_or(|kind| kind != "log") {
            files.insert(entry.path().strip_prefix(base)?.display().to_string());
        }
    }
    Ok(())
}

/// Checks that an agent is in no swarm, has no manager process, and has only the `fresh` files.
///
/// The caller checks the containers, because other agents may run some on the same host.
pub fn expect_not_in_swarm(agent: &AgentProcess, fresh: &BTreeSet<String>) -> Result<()> {
    let info = swarm_info(agent)?;
    ensure!(
        info["LocalNodeState"] == "inactive"
            && info["NodeID"] == ""
            && info["ControlAvailable"] == false,
        "not outside a swarm: {info}"
    );
    ensure!(info["Error"] == "", "an error is left: {info}");
    ensure!(agent.manager().is_none(), "a manager is left: {:?}", agent.manager());
    let left: Vec<_> = state_files(agent)?.difference(fresh).cloned().collect();
    ensure!(left.is_empty(), "files are left: {left:?}");
    Ok(())
}

/// Returns the spec of a replicated service.
#[must_use]
pub fn service_spec(name: &str, image: &str, replicas: u64) -> Value {
    json!({
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": image}},
        "Mode": {"Replicated": {"Replicas": replicas}},
    })
}

/// Creates a service through the API of a host's agent and returns its id.
pub fn create_service(cluster: &Cluster, number: u8, spec: &Value) -> Result<String> {
    let response = cluster.api(number, &Request::post("/services/create", spec))?;
    ensure!(response.status == 201, "{response}");
    text_at(&response.json()?, "/ID").context("a response without an id")
}

/// Removes a service and waits until its containers are gone.
pub fn remove_service(cluster: &Cluster, number: u8, name: &str) -> Result<()> {
    expect_stdout(cluster.swarm(number, &["service", "rm", "--detach", name])?, name)?;
    cluster.until(&format!("no container of {name}"), TIMEOUT, || {
        let left = cluster.containers(name)?;
        ensure!(left.is_empty(), "{left:?}");
        Ok(())
    })
}

/// Identifies one run of a container. A restart changes both fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerRun {
    pub started_at: String,
    pub pid: i64,
}

/// Returns the running task containers of a host by id, as its dockerd reports them.
pub fn task_containers(host: &Host) -> Result<BTreeMap<String, ContainerRun>> {
    let filters = json!({"label": ["com.docker.swarm.task"]}).to_string();
    let list =
        host.docker_api(&Request::get("/containers/json").query("filters", &filters))?.json()?;
    let mut found = BTreeMap::new();
    for container in list.as_array().context("not a list of containers")? {
        let id = text_at(container, "/Id").context("a container without id")?;
        let state =
            host.docker_api(&Request::get(&format!("/containers/{id}/json")))?.json()?["State"]
                .clone();
        let started_at = text_at(&state, "/StartedAt").context("a container without start")?;
        found.insert(
            id,
            ContainerRun { started_at, pid: state["Pid"].as_i64().unwrap_or_default() },
        );
    }
    Ok(found)
}

/// Like [`task_containers`], for several hosts.
pub fn task_containers_on(
    cluster: &Cluster,
    hosts: impl IntoIterator<Item = u8>,
) -> Result<BTreeMap<String, ContainerRun>> {
    let mut containers = BTreeMap::new();
    for number in hosts {
        containers.extend(task_containers(cluster.host(number))?);
    }
    Ok(containers)
}

/// Returns the host number and the `docker inspect` result of a task's container.
pub fn inspect_container(cluster: &Cluster, task: &Value) -> Result<(u8, Value)> {
    let id = text_at(task, "/Status/ContainerStatus/ContainerID")
        .with_context(|| format!("no container: {task}"))?;
    for host in cluster.testbed().hosts().iter().filter(|host| host.is_on()) {
        let response = host.docker_api(&Request::get(&format!("/containers/{id}/json")))?;
        if response.status == 200 {
            return Ok((host.number(), response.json()?));
        }
    }
    bail!("no host has container {id}")
}
