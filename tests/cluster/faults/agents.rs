//! Tests agents that stop, die and restart, and the agent's settings.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use swarm_testkit::{
    AgentOptions, AgentProcess, Cluster, Output, Request, Role, SLEEP, bin_dir, run,
};
use swarm_tests::scenario::{CheckOrder, Scenario};
use swarm_tests::{
    ContainerRun, TIMEOUT, create_service, node_id, service_spec, task_containers, text_at,
    texts_at,
};

/// The replicas of the service that must stay undisturbed.
const TASKS: usize = 4;
const STEADY: &str = "steady";

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "agent restarts",
            CheckOrder::Sequence,
            with_steady_tasks,
            &[
                ("SIGTERM and SIGINT", signals_stop_an_agent_gracefully),
                ("kill -9 of a worker's agent", a_killed_worker_agent_adopts_its_containers),
                ("kill -9 of a manager's agent", a_manager_outlives_its_agent),
                ("kill -9 of agent and manager", agent_and_manager_die_together),
                ("a graceful restart of a manager's agent", a_managers_agent_restarts_gracefully),
                ("a second agent on the same state", a_second_agent_is_refused),
            ],
        ),
        Scenario::new(
            "agent settings",
            CheckOrder::Sequence,
            || Cluster::formed(1, 1),
            &[
                ("the node's description", a_node_describes_its_host),
                ("wrong settings", wrong_settings_are_refused_by_name),
                ("settings from a file", settings_come_from_flags_and_file),
            ],
        ),
    ]
}

fn with_steady_tasks() -> Result<Cluster> {
    let cluster = Cluster::formed(1, 1)?;
    create_service(&cluster, 1, &service_spec(STEADY, SLEEP, TASKS as u64))?;
    cluster.wait_running(STEADY, TASKS, TIMEOUT)?;
    Ok(cluster)
}

/// The tasks and containers at one point in time.
#[derive(Debug, PartialEq)]
struct Snapshot {
    /// Container of each task.
    tasks: BTreeMap<String, Value>,
    /// Containers of all hosts.
    containers: BTreeMap<String, ContainerRun>,
}

fn take_snapshot(cluster: &Cluster) -> Result<Snapshot> {
    let running = cluster.wait_running(STEADY, TASKS, TIMEOUT)?;
    // No task was replaced, so the running tasks are the only ones.
    let all = cluster.tasks(STEADY)?;
    ensure!(all.len() == TASKS, "more tasks than expected: {all:?}");
    let container = |task: &Value| task["Status"]["ContainerStatus"]["ContainerID"].clone();
    let tasks = running
        .iter()
        .map(|task| (text_at(task, "/ID").unwrap_or_default(), container(task)))
        .collect();
    let mut containers = BTreeMap::new();
    for host in cluster.testbed().hosts() {
        containers.extend(task_containers(host)?);
    }
    ensure!(containers.len() == TASKS, "containers: {containers:?}");
    Ok(Snapshot { tasks, containers })
}

/// Checks that `disruption` has no effect on tasks and containers.
fn expect_tasks_undisturbed(
    cluster: &Cluster,
    disruption: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let before = take_snapshot(cluster)?;
    disruption()?;
    cluster.wait_ready(1, 1)?;
    let after = take_snapshot(cluster)?;
    ensure!(before == after, "before: {before:?}\nafter: {after:?}");
    // The agent has resumed its work: it applies later changes, and only those.
    cluster
        .swarm(1, &["service", "update", "--detach", "--label-add", "touched=1", STEADY])?
        .ok()?;
    cluster
        .swarm(1, &["service", "scale", "--detach", &format!("{STEADY}={}", TASKS + 2)])?
        .ok()?;
    cluster.wait_running(STEADY, TASKS + 2, TIMEOUT)?;
    cluster.swarm(1, &["service", "scale", "--detach", &format!("{STEADY}={TASKS}")])?.ok()?;
    cluster.wait_running(STEADY, TASKS, TIMEOUT)?;
    cluster.until("the removal of the two extra tasks", TIMEOUT, || {
        let tasks = cluster.tasks(STEADY)?;
        ensure!(tasks.len() == TASKS, "{tasks:?}");
        Ok(())
    })
}

fn signals_stop_an_agent_gracefully(cluster: &Cluster) -> Result<()> {
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        expect_tasks_undisturbed(cluster, || {
            let on_host = task_containers(cluster.host(2))?;
            ensure!(!on_host.is_empty(), "no task runs there");
            // This also checks the exit code.
            cluster.agent(2).stop_with(signal)?;
            ensure!(
                task_containers(cluster.host(2))? == on_host,
                "containers changed while the agent was down"
            );
            cluster.agent(2).start_again()
        })
        .context(signal)?;
    }
    Ok(())
}

fn a_killed_worker_agent_adopts_its_containers(cluster: &Cluster) -> Result<()> {
    expect_tasks_undisturbed(cluster, || {
        cluster.agent(2).kill()?;
        cluster.agent(2).start_again()
    })
}

fn a_manager_outlives_its_agent(cluster: &Cluster) -> Result<()> {
    let agent = cluster.agent(1);
    let manager = agent.manager().context("no manager process")?;
    expect_tasks_undisturbed(cluster, || {
        agent.kill()?;
        ensure!(manager.alive(), "the manager died with its agent");
        agent.start_again()?;
        // The agent serves cluster requests again as soon as it has found the manager.
        cluster.until("the manager behind the agent", TIMEOUT, || {
            agent.api(&Request::get("/nodes"))?.json()
        })?;
        Ok(())
    })?;
    let found = agent.manager().context("no manager process")?;
    ensure!(found.pid == manager.pid, "another manager: {manager:?} {found:?}");
    let managers =
        agent.host().processes().into_iter().filter(|process| process.program() == "swarm-manager");
    ensure!(managers.count() == 1, "more than one manager");
    Ok(())
}

fn agent_and_manager_die_together(cluster: &Cluster) -> Result<()> {
    let agent = cluster.agent(1);
    let manager = agent.manager().context("no manager process")?;
    expect_tasks_undisturbed(cluster, || {
        agent.kill()?;
        manager.kill()?;
        agent.start_again()
    })?;
    let found = agent.manager().context("no manager process")?;
    ensure!(found.pid != manager.pid, "it was not killed");
    Ok(())
}

fn a_managers_agent_restarts_gracefully(cluster: &Cluster) -> Result<()> {
    expect_tasks_undisturbed(cluster, || cluster.agent(1).restart())
}

fn a_second_agent_is_refused(cluster: &Cluster) -> Result<()> {
    let first = cluster.agent(2);
    let socket = first.host().run_dir().join("second.sock");
    let second = |state_dir: &Path, socket: &Path| -> Result<Output> {
        let mut command = first.host().command(bin_dir()?.join("swarm-agent"));
        command.arg("--state-dir").arg(state_dir);
        command.arg("--host").arg(format!("unix://{}", socket.display()));
        command.args(["--docker-host", &first.host().docker_url()]);
        run(command)
    };
    let output = second(&first.state_dir(), &socket)?;
    output.fails_with(&first.state_dir().display().to_string())?;
    ensure!(output.code() == Some(1) && !socket.exists(), "{output}");
    // A second agent does not take over the socket of a running one either.
    let output = second(&first.host().dir().join("elsewhere"), &first.socket())?;
    output.fails_with(&first.socket().display().to_string())?;
    ensure!(output.code() == Some(1), "{output}");
    ensure!(first.api(&Request::get("/_ping"))?.header("swarm") == Some("active/worker"));
    take_snapshot(cluster).map(drop)
}

fn a_node_describes_its_host(cluster: &Cluster) -> Result<()> {
    for number in [1, 2] {
        let engine = cluster.host(number).docker_api(&Request::get("/info"))?.json()?;
        let node = cluster.node(number)?;
        let description = &node["Description"];
        let cpus = engine["NCPU"].as_u64().context("no NCPU")?;
        for (pointer, expected) in [
            ("/Hostname", json!(cluster.host(number).hostname())),
            ("/Platform/Architecture", engine["Architecture"].clone()),
            ("/Platform/OS", engine["OSType"].clone()),
            ("/Resources/NanoCPUs", json!(cpus * 1_000_000_000)),
            ("/Resources/MemoryBytes", engine["MemTotal"].clone()),
            ("/Engine/EngineVersion", engine["ServerVersion"].clone()),
        ] {
            ensure!(
                description.pointer(pointer) == Some(&expected),
                "{pointer} should be {expected}: {description}"
            );
        }
        let plugins = description["Engine"]["Plugins"].as_array().context("no plugins")?;
        let description: Vec<_> =
            plugins.iter().map(|plugin| (&plugin["Type"], &plugin["Name"])).collect();
        for (kind, names) in [("Volume", "Volume"), ("Network", "Network"), ("Log", "Log")] {
            for name in engine["Plugins"][names].as_array().context("no plugins of the engine")? {
                ensure!(
                    description.contains(&(&json!(kind), name)),
                    "{kind} {name} is missing: {description:?}"
                );
            }
        }
        let shown = cluster
            .swarm(1, &["node", "inspect", "--pretty", cluster.host(number).hostname()])?
            .ok()?;
        for line in [
            format!("Hostname:              \t{}", cluster.host(number).hostname()),
            " Operating System:\tlinux".to_owned(),
            format!(" CPUs:\t\t\t{cpus}"),
            format!("Engine Version:\t\t{}", engine["ServerVersion"].as_str().unwrap_or_default()),
        ] {
            let squeezed = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
            let found = shown.lines().any(|shown| squeezed(shown) == squeezed(&line));
            ensure!(found, "{line:?} is missing:\n{shown}");
        }
    }
    Ok(())
}

fn wrong_settings_are_refused_by_name(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    let start = |args: &[&str]| -> Result<Output> {
        let mut command = host.command(bin_dir()?.join("swarm-agent"));
        command.args(args);
        run(command)
    };
    let state_dir = host.dir().join("wrong");
    let base = ["--state-dir", state_dir.to_str().context("a path that is not UTF-8")?];
    let socket = format!("unix://{}", host.run_dir().join("wrong.sock").display());
    for (args, named) in [
        (&["--frobnicate"][..], "--frobnicate"),
        (&["--host", "http://x"], "http://x"),
        (&["--host", &socket, "--host", &socket], &socket),
        (&["--label", "novalue"], "novalue"),
        (&["--hostname", ""], "hostname"),
        (&["--log-level", "loud"], "loud"),
        (&["--log-format", "xml"], "xml"),
        (&["--config", "/nowhere.toml"], "/nowhere.toml"),
    ] {
        let output = start(&[&base, args].concat())?;
        ensure!(
            !output.status.success() && output.stderr.contains(named),
            "{args:?} should be named: {output}"
        );
    }
    let file = host.dir().join("agent.toml");
    let path = file.to_str().context("a path that is not UTF-8")?;
    for (content, named) in [
        ("frobnicate = true\n", "frobnicate"),
        ("state_dir = \"/x\"\n", "state_dir"),
        ("hostname = 5\n", "hostname"),
        ("log-level = \"loud\"\n", "loud"),
        ("label = \"a=b\"\n", "label"),
        ("hostname = \n", path),
    ] {
        fs::write(&file, content)?;
        let output = start(&[&base[..], &["--config", path]].concat())?;
        let is_named = output.stderr.contains(named) && output.stderr.contains(path);
        ensure!(!output.status.success() && is_named, "{content:?} should be named: {output}");
    }
    ensure!(!state_dir.exists(), "an agent with invalid settings created its state directory");
    Ok(())
}

/// Starts another agent on the second host, with settings from flags and from a file.
fn settings_come_from_flags_and_file(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    let file = host.dir().join("third.toml");
    fs::write(
        &file,
        format!(
            "hostname = \"from-file\"\nlabel = [\"from=file\"]\nlog-format = \"json\"\nlog-level = \"debug\"\n\
             default-advertise-addr = \"{}\"\n",
            host.ip()
        ),
    )?;
    let agent = AgentProcess::start(
        host,
        AgentOptions {
            name: "third".to_owned(),
            labels: vec!["rack=7".to_owned(), "empty=".to_owned(), "eq=a=b".to_owned()],
            extra_args: vec!["--config".to_owned(), file.display().to_string()],
            ..AgentOptions::default()
        },
    )?;
    let (manager, token) = cluster.join_token(Role::Worker)?;
    let remote = format!("{}:2377", cluster.host(manager).ip());
    agent.swarm(&["join", "--token", &token, &remote])?.ok()?;
    cluster.wait_ready(1, 2)?;
    let id = node_id(&agent)?;
    let node = cluster.swarm(1, &["node", "inspect", &id])?.json()?[0].clone();
    ensure!(node["Description"]["Hostname"] == "from-file", "{node}");
    let labels = json!({"rack": "7", "empty": "", "eq": "a=b"});
    ensure!(node["Description"]["Engine"]["Labels"] == labels, "{node}");
    let hostnames = texts_at(&cluster.nodes()?, "/Description/Hostname");
    ensure!(hostnames.contains("from-file"), "{hostnames:?}");
    for filter in ["label=rack=7", "label=empty"] {
        let found = cluster.swarm(1, &["node", "ls", "-q", "--filter", filter])?.ok()?;
        ensure!(found == id, "{filter}: {found}");
    }
    let log = fs::read_to_string(agent.log())?;
    for line in log.lines() {
        ensure!(
            serde_json::from_str::<Value>(line).is_ok_and(|value| value.is_object()),
            "not JSON: {line}"
        );
    }
    ensure!(log.contains("\"DEBUG\""), "no line at the configured level:\n{log}");
    agent.swarm(&["leave"])?.ok()?;
    agent.stop()
}
