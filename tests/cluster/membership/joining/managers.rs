//! Tests that three managers act as one control plane. Hosts 1, 3 and 4 are managers, and host 2 is
//! a worker.

use std::collections::BTreeSet;
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};
use swarm_testkit::{Request, Role, SLEEP};
use swarm_tests::{
    LONG_TIMEOUT, TIMEOUT, create_service, expect_api_error, expect_daemon_error, expect_joined_as,
    expect_stdout, service_spec, swarm_info, task_containers, text, text_at, texts_at,
};

use super::Setup;

const MANAGERS: [u8; 3] = [1, 3, 4];

pub(crate) fn the_cluster_forms(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    cluster.init(1)?;
    cluster.join(2, Role::Worker)?;
    for number in [3, 4] {
        let (_, token) = cluster.join_token(Role::Manager)?;
        let output = cluster.swarm(number, &["join", "--token", &token, &setup.remote(1)])?;
        expect_joined_as(output, "manager")?;
    }
    cluster.wait_ready(3, 1)
}

pub(crate) fn managers_agree(setup: &Setup) -> Result<()> {
    let nodes = wait_for_agreement(setup, "/nodes")?;
    let nodes = nodes.as_array().context("not a list")?;
    let leaders = nodes.iter().filter(|node| node["ManagerStatus"]["Leader"] == true);
    ensure!(leaders.count() == 1, "not one leader: {nodes:?}");
    let addresses = texts_at(nodes, "/ManagerStatus/Addr");
    ensure!(addresses == manager_addresses(setup), "{addresses:?}");
    for path in ["/swarm", "/services", "/tasks"] {
        wait_for_agreement(setup, path)?;
    }
    Ok(())
}

pub(crate) fn every_manager_serves_every_request(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    let worker = text_at(&cluster.node(2)?, "/ID").context("no id")?;
    for (index, number) in MANAGERS.into_iter().enumerate() {
        let next = MANAGERS[(index + 1) % MANAGERS.len()];
        let name = format!("by{number}");
        let id = create_service(cluster, number, &service_spec(&name, SLEEP, 1))?;
        // dockerode repeats the body of a write in its query, which a follower must forward.
        let long = Request::new("POST", "/configs/none/update")
            .query("padding", &"x".repeat(100_000))
            .query("version", "1");
        expect_api_error(
            &cluster.api(number, &long.json(&serde_json::json!({})))?,
            404,
            "config none not found",
        )?;
        // Every manager returns the new service at once.
        for other in MANAGERS {
            let service = cluster.api(other, &Request::get(&format!("/services/{id}")))?.json()?;
            ensure!(service["Spec"]["Name"] == name, "{service}");
        }
        cluster.wait_running(&name, 1, TIMEOUT)?;
        let task = text_at(&cluster.tasks(&name)?[0], "/ID").context("no id")?;
        for path in [
            "/swarm".to_owned(),
            "/nodes".to_owned(),
            "/nodes/h2".to_owned(),
            "/services".to_owned(),
            format!("/services/{name}"),
            "/tasks".to_owned(),
            format!("/tasks/{task}"),
            "/info".to_owned(),
        ] {
            let response = cluster.api(number, &Request::get(&path))?;
            ensure!(response.status == 200, "{path} of h{number}: {response}");
        }

        let scaled = format!("{name} scaled to 2");
        let output =
            cluster.swarm(next, &["service", "scale", "--detach", &format!("{name}=2")])?;
        expect_stdout(output, &scaled)?;
        cluster.wait_running(&name, 2, TIMEOUT)?;

        let labelled = cluster
            .swarm(number, &["node", "update", "--label-add", &format!("by={number}"), "h2"])?;
        expect_stdout(labelled, "h2")?;
        let node = cluster.api(next, &Request::get(&format!("/nodes/{worker}")))?.json()?;
        ensure!(node["Spec"]["Labels"]["by"] == json!(number.to_string()), "{node}");

        let old = cluster.join_token(Role::Worker)?.1;
        let new = cluster.swarm(number, &["join-token", "--rotate", "-q", "worker"])?.ok()?;
        let observed = cluster.api(next, &Request::get("/swarm"))?.json()?;
        ensure!(old != new && observed["JoinTokens"]["Worker"] == new, "{old} {new} {observed}");

        swarm_tests::remove_service(cluster, next, &name)?;
        expect_api_error(
            &cluster.api(number, &Request::get(&format!("/services/{name}")))?,
            404,
            &format!("service {name} not found"),
        )?;
    }
    Ok(())
}

pub(crate) fn a_worker_rejects_cluster_requests(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    for path in ["/swarm", "/nodes", "/nodes/h2", "/services", "/tasks"] {
        expect_api_error(&cluster.api(2, &Request::get(path))?, 503, text::NOT_A_MANAGER)?;
    }
    let spec = service_spec("of-a-worker", SLEEP, 1);
    expect_api_error(
        &cluster.api(2, &Request::post("/services/create", &spec))?,
        503,
        text::NOT_A_MANAGER,
    )
}

pub(crate) fn agents_learn_new_managers(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    for agent in cluster.agents() {
        cluster.until("three managers known", TIMEOUT, || {
            let info = swarm_info(agent)?;
            let known = texts_at(info["RemoteManagers"].as_array().context("none")?, "/Addr");
            ensure!(known == manager_addresses(setup), "{} knows {known:?}", agent.host().name());
            Ok(())
        })?;
    }
    Ok(())
}

/// Kills a follower first, then the leader.
pub(crate) fn a_killed_manager_is_back(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    for expected in [false, true] {
        let number = MANAGERS.into_iter().find(|number| {
            is_leader(setup, *number).is_ok_and(|leader_host| leader_host == expected)
        });
        let number = number.context("no such manager")?;
        let old = cluster.agent(number).manager().context("no manager process")?;
        old.kill()?;
        let new = cluster.until("another manager process", TIMEOUT, || {
            cluster.agent(number).manager().context("none yet")
        })?;
        ensure!(new.pid != old.pid, "it was not killed");
        // Only the manager was killed, not its agent.
        cluster.wait_ready(3, 1)?;
        let name = format!("after{number}");
        let id = cluster.until("a response from the manager", LONG_TIMEOUT, || {
            create_service(cluster, number, &service_spec(&name, SLEEP, 1))
        })?;
        cluster.wait_running(&name, 1, LONG_TIMEOUT)?;
        for other in MANAGERS {
            cluster.api(other, &Request::get(&format!("/services/{id}")))?.json()?;
        }
        swarm_tests::remove_service(cluster, number, &name)?;
    }
    managers_agree(setup)
}

/// All nodes joined through the first host's address, but they no longer depend on it.
pub(crate) fn workers_get_tasks_without_the_first_manager(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    create_service(cluster, 1, &worker_spec("before", 2))?;
    cluster.wait_running("before", 2, TIMEOUT)?;
    let before = task_containers(cluster.host(2))?;

    cluster.host(1).power_off()?;
    cluster.until("a leader that accepts a service", LONG_TIMEOUT, || {
        create_service(cluster, 3, &worker_spec("without", 2))
    })?;
    cluster.wait_running("without", 2, LONG_TIMEOUT)?;
    let now = task_containers(cluster.host(2))?;
    ensure!(
        before.iter().all(|(id, run)| now.get(id) == Some(run)),
        "containers changed: {before:?} {now:?}"
    );
    cluster.until("the dead manager reported as unreachable", LONG_TIMEOUT, || {
        let node = cluster.node(1)?;
        ensure!(
            node["Status"]["State"] == "down"
                && node["ManagerStatus"]["Reachability"] == "unreachable",
            "{node}"
        );
        Ok(())
    })
}

pub(crate) fn the_first_host_comes_back(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    cluster.host(1).power_on()?;
    cluster.agent(1).start_again()?;
    cluster.wait_ready(3, 1)?;
    managers_agree(setup)?;
    for name in ["before", "without"] {
        cluster.wait_running(name, 2, TIMEOUT)?;
        swarm_tests::remove_service(cluster, 1, name)?;
    }
    Ok(())
}

/// Hosts 1 and 3 are managers, host 2 is a worker, and host 4 is outside the swarm. The quorum
/// needs both managers.
pub(crate) fn a_join_waits_for_a_leader(setup: &Setup) -> Result<()> {
    let cluster = &setup.cluster;
    create_service(cluster, 1, &worker_spec("steady", 2))?;
    cluster.wait_running("steady", 2, TIMEOUT)?;
    let containers = task_containers(cluster.host(2))?;
    let (_, token) = cluster.join_token(Role::Worker)?;
    let join = ["join", "--token", &token, &setup.remote(1)];

    cluster.host(3).power_off()?;
    thread::scope(|scope| {
        let joined = scope.spawn(|| cluster.swarm(4, &join));
        expect_api_error(&cluster.api(1, &Request::get("/nodes"))?, 500, text::NO_LEADER)?;
        let spec = service_spec("never", SLEEP, 1);
        expect_api_error(
            &cluster.api(1, &Request::post("/services/create", &spec))?,
            500,
            text::NO_LEADER,
        )?;
        let joined = joined.join().map_err(|_| anyhow!("the joining thread panicked"))??;
        expect_daemon_error(&joined, text::JOIN_TIMEOUT)
    })?;
    let info = swarm_info(cluster.agent(4))?;
    ensure!(info["LocalNodeState"] == "pending" && info["NodeID"] == "", "{info}");
    let info = swarm_info(cluster.agent(1))?;
    ensure!(info["Error"] == text::NO_LEADER, "{info}");
    expect_daemon_error(&cluster.swarm(4, &join)?, text::ALREADY_IN_SWARM)?;
    ensure!(task_containers(cluster.host(2))? == containers, "containers changed");

    cluster.host(3).power_on()?;
    cluster.agent(3).start_again()?;
    // The pending join completes by itself.
    cluster.wait_ready(2, 2)?;
    let info = swarm_info(cluster.agent(4))?;
    ensure!(info["LocalNodeState"] == "active", "{info}");
    ensure!(task_containers(cluster.host(2))? == containers, "containers changed");
    let services = cluster.swarm(3, &["service", "ls", "--format", "{{.Name}}"])?;
    expect_stdout(services, "steady")?;
    swarm_tests::remove_service(cluster, 3, "steady")?;
    expect_stdout(cluster.swarm(4, &["leave"])?, "Node left the swarm.")?;
    setup.expect_not_in_swarm(cluster.agent(4))?;
    cluster.until("a node that can be removed", LONG_TIMEOUT, || {
        cluster.swarm(1, &["node", "rm", "h4"])?.ok()
    })?;
    cluster.wait_ready(2, 1)
}

/// Waits until all managers return the same response for `path`, and returns it.
fn wait_for_agreement(setup: &Setup, path: &str) -> Result<Value> {
    setup.cluster.until(&format!("managers that agree on {path}"), TIMEOUT, || {
        let mut responses = Vec::new();
        for number in MANAGERS {
            responses.push(setup.cluster.api(number, &Request::get(path))?.json()?);
        }
        ensure!(responses.iter().all(|one| *one == responses[0]), "{}", json!(responses));
        Ok(responses.swap_remove(0))
    })
}

fn is_leader(setup: &Setup, number: u8) -> Result<bool> {
    Ok(setup.cluster.node(number)?["ManagerStatus"]["Leader"] == true)
}

fn manager_addresses(setup: &Setup) -> BTreeSet<String> {
    MANAGERS.into_iter().map(|number| setup.remote(number)).collect()
}

fn worker_spec(name: &str, replicas: u64) -> Value {
    let mut spec = service_spec(name, SLEEP, replicas);
    spec["TaskTemplate"]["Placement"] = json!({"Constraints": ["node.hostname == h2"]});
    spec
}
