//! Tests several agents that share one network namespace and one dockerd, with separate ports and
//! directories.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};
use swarm_testkit::{AgentOptions, AgentProcess, Host, Request, SLEEP, Testbed, WEB_1, until};
use swarm_tests::{
    LONG_TIMEOUT, TIMEOUT, expect_joined_as, expect_not_in_swarm, expect_stdout, node_id,
    state_files, text_at,
};

/// A port that all agents publish.
const PUBLISHED_PORT: u16 = 18_082;

pub(crate) fn three_agents_are_a_cluster() -> Result<()> {
    let testbed = Testbed::up(1)?;
    let host = testbed.host(1);
    let agents: Vec<AgentProcess> = ["one", "two", "three"]
        .into_iter()
        .map(|name| {
            let hostname = Some(format!("node-{name}"));
            AgentProcess::start(
                host,
                AgentOptions { name: name.to_owned(), hostname, ..AgentOptions::default() },
            )
        })
        .collect::<Result<_>>()?;
    let checked = three_agents(host, &agents);
    checked.map_err(|error| {
        let logs: String = agents.iter().map(|agent| format!("{}\n", agent.log_tail(30))).collect();
        anyhow!("{error:#}\n{logs}")
    })
}

fn three_agents(host: &Host, agents: &[AgentProcess]) -> Result<()> {
    let [one, two, three] = agents else { unreachable!("three agents were started") };
    let fresh = state_files(one)?;
    let address = |port: u16| format!("{}:{port}", host.ip());
    one.swarm(&["init", "--listen-addr", &address(2378), "--advertise-addr", &address(2378)])?
        .ok()?;
    let swarm = one.api(&Request::get("/swarm"))?.json()?;
    let token = |role: &str| text_at(&swarm, &format!("/JoinTokens/{role}")).context("no token");
    let join =
        ["join", "--listen-addr", &address(2379), "--advertise-addr", &address(2379), "--token"];
    let manager = two.swarm(&[&join[..], &[&token("Manager")?, &address(2378)]].concat())?;
    expect_joined_as(manager, "manager")?;
    // A worker does not listen, so it needs no port.
    let worker = three.swarm(&["join", "--token", &token("Worker")?, &address(2378)])?;
    expect_joined_as(worker, "worker")?;
    until("three nodes", LONG_TIMEOUT, || {
        let nodes = two.api(&Request::get("/nodes"))?.json()?;
        let nodes = nodes.as_array().context("not a list")?;
        let ready = nodes.iter().filter(|node| node["Status"]["State"] == "ready");
        ensure!(nodes.len() == 3 && ready.count() == 3, "{nodes:?}");
        Ok(())
    })?;

    // Each agent runs its own tasks and ignores those of the others.
    let spec = json!({
        "Name": "everywhere",
        "TaskTemplate": {"ContainerSpec": {"Image": SLEEP}},
        "Mode": {"Global": {}},
    });
    let created = two.api(&Request::post("/services/create", &spec))?;
    ensure!(created.status == 201, "{created}");
    let before = containers_by_node(host, 3)?;
    for agent in agents {
        ensure!(before.contains_key(&node_id(agent)?), "{before:?}");
        agent.kill()?;
        agent.start_again()?;
    }
    let observed = until("three tasks run", LONG_TIMEOUT, || {
        let tasks = one.api(&Request::get("/tasks"))?.json()?;
        let tasks = tasks.as_array().context("not a list")?.clone();
        ensure!(
            tasks.len() == 3 && tasks.iter().all(|task| task["Status"]["State"] == "running"),
            "{tasks:?}"
        );
        Ok(tasks)
    })?;
    ensure!(containers_by_node(host, 3)? == before, "containers changed");
    for task in &observed {
        let node = text_at(task, "/NodeID").unwrap_or_default();
        ensure!(task["Status"]["ContainerStatus"]["ContainerID"] == before[&node], "{task}");
    }

    let prefixes = networks_do_not_clash(host, agents)?;

    // An agent that leaves removes only its own containers and networks.
    let gone = node_id(three)?;
    expect_stdout(three.swarm(&["leave"])?, "Node left the swarm.")?;
    expect_not_in_swarm(three, &fresh)?;
    let left = prefixes_on(host)?;
    ensure!(
        left.len() == 2 && left.is_subset(&prefixes),
        "networks of {left:?} are left, of {prefixes:?}"
    );
    let mut expected = before;
    expected.remove(&gone);
    ensure!(containers_by_node(host, 2)? == expected, "containers of others changed");
    Ok(())
}

/// Puts all agents on the same network and published port, and returns the prefixes of their
/// namespaces.
///
/// Only one agent can have the VXLAN port and the routing mesh. The others log that, and their
/// tasks still run.
fn networks_do_not_clash(host: &Host, agents: &[AgentProcess]) -> Result<BTreeSet<String>> {
    let one = &agents[0];
    one.api(&Request::post("/networks/create", &json!({"Name": "shared", "Driver": "overlay"})))?
        .ok()?;
    let spec = json!({
        "Name": "talks",
        "TaskTemplate": {"ContainerSpec": {"Image": WEB_1, "StopGracePeriod": 0}, "Networks": [{"Target": "shared"}]},
        "Mode": {"Global": {}},
        "EndpointSpec": {"Ports": [{"Protocol": "tcp", "TargetPort": 8080, "PublishedPort": PUBLISHED_PORT, "PublishMode": "ingress"}]},
    });
    one.api(&Request::post("/services/create", &spec))?.ok()?;
    let tasks = until("three tasks on one network", LONG_TIMEOUT, || {
        let filters = json!({"service": ["talks"], "desired-state": ["running"]}).to_string();
        let tasks = one.api(&Request::get("/tasks").query("filters", &filters))?.json()?;
        let mut tasks = tasks.as_array().context("not a list")?.clone();
        let states: Vec<_> = tasks.iter().map(|task| task["Status"].clone()).collect();
        tasks.retain(|task| task["Status"]["State"] == "running");
        ensure!(tasks.len() == 3, "{states:?}");
        Ok(tasks)
    })?;
    for task in &tasks {
        let container =
            text_at(task, "/Status/ContainerStatus/ContainerID").context("a container")?;
        until("names resolve", TIMEOUT, || {
            host.docker(&["exec", &container, "nslookup", "tasks.talks"])?.ok()
        })?;
    }
    until("the agent with the routing mesh opens the port", TIMEOUT, || {
        host.http_get((host.ip(), PUBLISHED_PORT), "/")?.ok()
    })?;
    let complaining = |what: &str| {
        agents
            .iter()
            .filter(|agent| fs::read_to_string(agent.log()).is_ok_and(|log| log.contains(what)))
            .count()
    };
    until("two agents log the conflicts", TIMEOUT, || {
        let device = complaining(" on port 4789: ");
        let mesh = complaining("another agent on this host runs the routing mesh");
        ensure!(device >= 2 && mesh == 2, "{device} name the VXLAN port, {mesh} the mesh");
        Ok(())
    })?;
    let prefixes = prefixes_on(host)?;
    ensure!(prefixes.len() == 3, "{prefixes:?}");
    one.swarm(&["service", "rm", "talks"])?.ok()?;
    containers_by_node(host, 3)?;
    Ok(prefixes)
}

/// Returns the prefixes of the agents' network namespaces.
fn prefixes_on(host: &Host) -> Result<BTreeSet<String>> {
    let names = host.sh("ls /run/netns")?.lines()?;
    Ok(names.iter().filter_map(|name| Some(name.split_once('-')?.0.to_owned())).collect())
}

/// Waits for `count` task containers and returns their ids by node.
fn containers_by_node(host: &Host, count: usize) -> Result<BTreeMap<String, Value>> {
    let filters = json!({"label": ["com.docker.swarm.node.id"]}).to_string();
    until("containers", TIMEOUT, || {
        let list = host
            .docker_api(&Request::get("/containers/json").query("filters", &filters))?
            .json()?;
        let list = list.as_array().context("not a list")?;
        let found: BTreeMap<_, _> = list
            .iter()
            .filter_map(|one| {
                Some((
                    one["Labels"]["com.docker.swarm.node.id"].as_str()?.to_owned(),
                    one["Id"].clone(),
                ))
            })
            .collect();
        ensure!(list.len() == count && found.len() == count, "{list:?}");
        Ok(found)
    })
}
