//! Tests a node with Debian's newest engine, whose API and network driver calls differ, next to a
//! node with the machine's engine.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Cluster, DockerRelease, Request, Role, Testbed, WEB_1};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::{
    LONG_TIMEOUT, TIMEOUT, create_service, remove_service,
    services::{TaskContainer, inspect},
    text_at,
};

use super::host_access;

/// Port of the web image, and the one that the mesh publishes for it.
const PORT: u16 = 8080;
const PUBLISHED_PORT: u16 = 18_082;

const CHECKS: &[Check<Cluster>] = &[
    (
        "tasks of both engines reach each other on two networks, by address and name",
        tasks_reach_each_other,
    ),
    (
        "the mesh reaches tasks of either engine, which see the client",
        the_mesh_reaches_both_engines,
    ),
    ("the agent shows the containers of either engine as tasks", containers_are_tasks),
    ("the manager reaches the containers of either engine", remote_access_reaches_both_engines),
    (
        "a container that connects later resolves names on either engine",
        later_connections_resolve_names,
    ),
    (
        "a starting task is checked quickly, and keeps its retries",
        a_starting_task_is_checked_quickly,
    ),
    (
        "the keys for privileges apply only once host access is on",
        host_access::keys_apply_once_access_is_on,
    ),
    ("the flags of docker run reach either engine", host_access::flags_reach_both_engines),
    ("a GPU is found, and has one task at a time", host_access::a_gpu_has_one_task),
    ("nothing is left on either engine", nothing_is_left),
    ("volumes, disk usage and pruning", |cluster| {
        crate::compatibility::swarm_cli::host_commands(cluster, 2)
    }),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("newer engine", CheckOrder::Sequence, set_up, CHECKS)]
}

/// Starts a manager on the machine's engine and a worker on the newer engine.
pub(crate) fn mixed_cluster() -> Result<Cluster> {
    let binaries = DockerRelease::Newest.engine_dir()?;
    let testbed = Testbed::up(2)?;
    testbed.host(2).stop_dockerd()?;
    testbed.host(2).start_dockerd_from(Some(&binaries), &[])?;
    let cluster = Cluster::on(testbed)?;
    cluster.init(1)?;
    cluster.join(2, Role::Worker)?;
    cluster.wait_ready(1, 1)?;
    let version = cluster.host(2).docker_api(&Request::get("/version"))?.json()?;
    let api = text_at(&version, "/ApiVersion").unwrap_or_default();
    println!("the newer engine is {} with API {api}", version["Version"]);
    let minor: u32 = api.split('.').nth(1).context("no API version")?.parse()?;
    ensure!(minor >= 44, "API {api} is older than 1.44");
    Ok(cluster)
}

fn later_connections_resolve_names(cluster: &Cluster) -> Result<()> {
    let docker =
        |host, line: &str| cluster.docker(host, &line.split(' ').collect::<Vec<_>>())?.ok();
    docker(1, "network create --driver overlay --attachable later")?;
    for host in [1, 2] {
        docker(host, &format!("run --detach --name late{host} --hostname name{host} {WEB_1}"))?;
        docker(host, &format!("network connect later late{host}"))?;
    }
    for (host, other) in [(1, 2), (2, 1)] {
        cluster.until("the other host name resolves", TIMEOUT, || {
            docker(host, &format!("exec late{host} nslookup name{other}"))
        })?;
    }
    [1, 2]
        .into_iter()
        .try_for_each(|host| docker(host, &format!("rm --force late{host}")).map(drop))?;
    docker(1, "network rm later").map(drop)
}

fn remote_access_reaches_both_engines(cluster: &Cluster) -> Result<()> {
    for task in cluster.running_tasks("web")? {
        let name = format!("web.{}", text_at(&task, "/NodeID").context("a task without node")?);
        let output = cluster.docker(1, &["exec", &name, "sh", "-c", "echo out; exit 4"])?;
        ensure!(output.code() == Some(4) && output.stdout == "out\n", "{output}");
    }
    Ok(())
}

fn set_up() -> Result<Cluster> {
    let cluster = mixed_cluster()?;
    host_access::write_cdi_spec(&cluster)?;
    for name in ["front", "back"] {
        cluster
            .api(
                1,
                &Request::post("/networks/create", &json!({"Name": name, "Driver": "overlay"})),
            )?
            .ok()?;
    }
    create_service(&cluster, 1, &spec())?;
    cluster.wait_running("web", 2, LONG_TIMEOUT)?;
    Ok(cluster)
}

/// One task on each host, on two networks and the mesh.
fn spec() -> Value {
    json!({
        "Name": "web",
        "TaskTemplate": {
            "ContainerSpec": {"Image": WEB_1, "StopGracePeriod": 1_000_000_000_u64},
            "Networks": [{"Target": "front"}, {"Target": "back"}],
        },
        "Mode": {"Global": {}},
        "EndpointSpec": {"Ports": [{"Protocol": "tcp", "TargetPort": PORT, "PublishedPort": PUBLISHED_PORT, "PublishMode": "ingress"}]},
    })
}

fn tasks(cluster: &Cluster) -> Result<Vec<TaskContainer>> {
    let tasks = cluster
        .running_tasks("web")?
        .iter()
        .map(|task| inspect(cluster, task))
        .collect::<Result<Vec<_>>>()?;
    ensure!(tasks.len() == 2, "{} tasks", tasks.len());
    Ok(tasks)
}

fn tasks_reach_each_other(cluster: &Cluster) -> Result<()> {
    let tasks = tasks(cluster)?;
    let addresses = |task: &TaskContainer| -> Vec<String> {
        let attached = task.task["NetworksAttachments"].as_array().cloned().unwrap_or_default();
        let overlays = attached.iter().filter(|a| a["Network"]["Spec"]["Name"] != "ingress");
        overlays
            .filter_map(|a| a["Addresses"][0].as_str()?.split('/').next().map(str::to_owned))
            .collect()
    };
    for (from, to) in [(&tasks[0], &tasks[1]), (&tasks[1], &tasks[0])] {
        let own = from.exec(cluster, &["ip", "-o", "address"])?;
        ensure!(
            addresses(from).iter().all(|address| own.contains(address.as_str())),
            "{:?} are not all in {own}",
            addresses(from)
        );
        for address in addresses(to) {
            let script = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 5 {address} {PORT}");
            let response = from.exec(cluster, &["sh", "-c", &script])?;
            ensure!(response.contains(" 200 "), "host {} got {response:?} of {address}", from.host);
        }
        let found = from.exec(cluster, &["nslookup", "tasks.web"])?;
        ensure!(addresses(to).iter().any(|address| found.contains(address.as_str())), "{found}");
    }
    Ok(())
}

fn the_mesh_reaches_both_engines(cluster: &Cluster) -> Result<()> {
    let outside = cluster.testbed().outside_address().to_string();
    for host in cluster.testbed().hosts() {
        for _ in 0..2 {
            let response = cluster
                .testbed()
                .http_get_from_outside((host.ip(), PUBLISHED_PORT), "/cgi-bin/client")?;
            let observed = String::from_utf8_lossy(&response.body).into_owned();
            ensure!(
                response.status == 200 && observed.contains(&outside),
                "by {} a task saw {observed}",
                host.name()
            );
        }
    }
    Ok(())
}

fn containers_are_tasks(cluster: &Cluster) -> Result<()> {
    for number in [1, 2] {
        let names = |filter| {
            cluster
                .docker(number, &["ps", "--all", "--filter", filter, "--format", "{{.Names}}"])?
                .ok()
        };
        let tasks = names("is-task=true")?;
        let others = names("is-task=false")?;
        ensure!(
            tasks.contains("web.") && !others.contains("web."),
            "tasks: {tasks}; others: {others}"
        );
        for path in ["/containers/json", "/system/df?verbose=1"] {
            let shown = cluster.api(number, &Request::get(path))?.ok()?;
            ensure!(
                shown.contains("com.docker.swarm.task")
                    && !shown.contains("com.docker.swarm.networks"),
                "{shown}"
            );
        }
    }
    Ok(())
}

fn nothing_is_left(cluster: &Cluster) -> Result<()> {
    remove_service(cluster, 1, "web")?;
    for host in cluster.testbed().hosts() {
        cluster.until(&format!("{} is clean", host.name()), TIMEOUT, || {
            let namespaces = host.sh("ls /run/netns")?.lines()?;
            ensure!(namespaces.len() == 1, "namespaces besides the mesh's: {namespaces:?}");
            let engine_networks = host
                .docker(&[
                    "network",
                    "ls",
                    "--quiet",
                    "--filter",
                    "label=com.docker.swarm.network",
                ])?
                .lines()?;
            ensure!(engine_networks.is_empty(), "the engine's networks: {engine_networks:?}");
            Ok(())
        })?;
    }
    Ok(())
}

/// The first check fails, and would use up the only retry outside a start period.
fn a_starting_task_is_checked_quickly(cluster: &Cluster) -> Result<()> {
    let check = json!({"Test": ["CMD-SHELL", "! mkdir /tmp/checked"], "Interval": 60_000_000_000_u64, "Retries": 1});
    let task = json!({"ContainerSpec": {"Image": WEB_1, "Healthcheck": check}, "Placement": {"Constraints": ["node.role==worker"]}});
    create_service(cluster, 1, &json!({"Name": "quick", "TaskTemplate": task}))?;
    cluster.wait_running("quick", 1, LONG_TIMEOUT)?;
    let tasks = cluster.tasks("quick")?;
    ensure!(
        tasks.len() == 1 && tasks[0]["Spec"]["ContainerSpec"]["Healthcheck"] == check,
        "{tasks:?}"
    );
    remove_service(cluster, 1, "quick")
}
