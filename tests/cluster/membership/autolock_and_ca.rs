//! Tests autolock, root rotation and `--force-new-cluster` while managers and agents are killed.

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::{collections::BTreeMap, fs};
use swarm_pki::RootCa;
use swarm_testkit::{Cluster, Output, Request, Role, SLEEP, run_with_input};
use swarm_tests::scenario::{CheckOrder, Fixture, Scenario};
use swarm_tests::{
    ContainerRun, LONG_TIMEOUT, TIMEOUT, create_service, expect_api_error, expect_daemon_error,
    expect_stderr, expect_stdout, node_id, service_spec, swarm_info, task_containers,
    task_containers_on, text,
};

const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm unlock\" to unlock it.";
const LEAVE_LOCKED: &str = "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.";

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new(
        "autolock and ca",
        CheckOrder::Sequence,
        Setup::up,
        &[
            ("nothing is locked without autolock", |setup| nothing_is_locked(&setup.cluster)),
            ("a manager that starts is locked", |setup| a_manager_is_locked(&setup.cluster)),
            ("the key is rotated", |setup| the_key_is_rotated(&setup.cluster)),
            ("autolock is turned off", |setup| autolock_is_turned_off(&setup.cluster)),
            ("the root is shown, and invalid rotations are rejected", |setup| {
                the_root_is_shown(&setup.cluster)
            }),
            ("the root is replaced", |setup| the_root_is_replaced(&setup.cluster)),
            ("rotation to a custom root survives failover", |setup| {
                rotation_to_a_custom_root_survives_failover(&setup.cluster)
            }),
            ("all agents start again", |setup| all_nodes_restart(&setup.cluster)),
            ("no container was restarted", |setup| setup.expect_no_restarts()),
            ("a host of a locked manager loses its power", |setup| {
                a_locked_host_boots(&setup.cluster)
            }),
            ("force-new-cluster from one manager", |setup| force_new_cluster(&setup.cluster)),
            ("force-new-cluster from a manager that is behind a worker", |setup| {
                force_new_cluster_from_a_stale_manager(&setup.cluster)
            }),
        ],
    )]
}

/// A cluster with tasks that must survive the checks.
struct Setup {
    cluster: Cluster,
    before: BTreeMap<String, ContainerRun>,
}

impl Fixture for Setup {
    fn logs(&self) -> String {
        self.cluster.logs()
    }

    fn testbed(&self) -> Option<&swarm_testkit::Testbed> {
        Some(self.cluster.testbed())
    }
}

impl Setup {
    fn up() -> Result<Self> {
        let cluster = Cluster::up(5)?;
        cluster.init(1)?;
        for number in 2..=3 {
            cluster.join(number, Role::Manager)?;
        }
        cluster.join(4, Role::Worker)?;
        cluster.wait_ready(3, 1)?;
        create_service(&cluster, 1, &service_spec("steady", SLEEP, 4))?;
        cluster.wait_running("steady", 4, TIMEOUT)?;
        let before = task_containers_on(&cluster, 1..=4)?;
        Ok(Self { cluster, before })
    }

    fn expect_no_restarts(&self) -> Result<()> {
        let after = task_containers_on(&self.cluster, 1..=4)?;
        ensure!(
            self.before == after,
            "containers were stopped or restarted: {:?} {after:?}",
            self.before
        );
        Ok(())
    }
}

/// Kills the agent and its manager.
fn kill_agent_and_manager(cluster: &Cluster, number: u8) -> Result<()> {
    let manager = cluster.agent(number).manager().context("no manager runs")?;
    cluster.agent(number).kill()?;
    manager.signal(Signal::SIGKILL)
}

/// Whether the node's key is unencrypted on disk. The host's tmpfs is not visible from outside.
pub(crate) fn is_node_key_plaintext(cluster: &Cluster, number: u8) -> Result<bool> {
    let key =
        fs::read_to_string(cluster.agent(number).state_dir().join("certificates/swarm-node.key"))?;
    ensure!(key.contains("PRIVATE KEY"), "no key of host {number}");
    Ok(key.contains("BEGIN PRIVATE KEY"))
}

/// The disk reveals neither the state nor the node's key. The node rejoins when its manager is
/// unlocked.
fn a_locked_host_boots(cluster: &Cluster) -> Result<()> {
    cluster.swarm(1, &["update", "--autolock"])?.ok()?;
    wait_for_data_keys_sealed(cluster, true)?;
    cluster.until("the keys of the managers' nodes sealed", TIMEOUT, || {
        ensure!(
            !is_node_key_plaintext(cluster, 1)?
                && !is_node_key_plaintext(cluster, 2)?
                && !is_node_key_plaintext(cluster, 3)?,
            "a key is in plaintext"
        );
        Ok(())
    })?;
    ensure!(
        is_node_key_plaintext(cluster, 4)?,
        "a worker's key is sealed, but a worker cannot be unlocked"
    );
    cluster.host(3).power_off()?;
    cluster.host(3).power_on()?;
    cluster.agent(3).start_again()?;
    wait_until_locked(cluster, 3)?;
    expect_daemon_error(&cluster.docker(3, &["node", "ls"])?, LOCKED)?;
    expect_daemon_error(&cluster.swarm(3, &["leave"])?, LEAVE_LOCKED)?;
    let response = unlock(cluster, 3, &unlock_key(cluster)?)?;
    ensure!(response.status == 200, "{response}");
    expect_serving(cluster, 3)?;
    cluster.wait_ready(3, 1)?;
    // Demotion removes the data key, so the node's key is stored in plaintext. Promotion encrypts
    // it with a new data key.
    for (role, managers, is_open) in [("demote", 2, true), ("promote", 3, false)] {
        cluster.swarm(1, &["node", role, "h3"])?.ok()?;
        cluster.until(&format!("the node's key after `node {role}`"), TIMEOUT, || {
            ensure!(
                is_node_key_plaintext(cluster, 3)? == is_open
                    && cluster.agent(3).manager().is_some() != is_open,
                "not yet"
            );
            Ok(())
        })?;
        cluster.wait_ready(managers, 4 - managers)?;
    }
    disable_autolock(cluster)?;
    cluster.until("the keys in plaintext again", TIMEOUT, || {
        ensure!(
            is_node_key_plaintext(cluster, 1)?
                && is_node_key_plaintext(cluster, 2)?
                && is_node_key_plaintext(cluster, 3)?,
            "one is sealed"
        );
        Ok(())
    })?;
    cluster.wait_running("steady", 4, LONG_TIMEOUT).map(drop)
}

fn force_new_cluster(cluster: &Cluster) -> Result<()> {
    let before = [task_containers(cluster.host(1))?, task_containers(cluster.host(4))?];
    expect_daemon_error(
        &cluster.docker(5, &["swarm", "init", "--force-new-cluster"])?,
        text::NOT_IN_SWARM,
    )?;
    let mut command = cluster.agent(2).swarm_command()?;
    command.args(["config", "create", "last", "-"]);
    run_with_input(command, b"written last")?.ok()?;
    kill_agent_and_manager(cluster, 2)?;
    kill_agent_and_manager(cluster, 3)?;
    expect_daemon_error(&cluster.docker(1, &["node", "ls"])?, text::NO_LEADER)?;
    let created = cluster.docker(1, &["swarm", "init", "--force-new-cluster"])?.ok()?;
    ensure!(created.contains("is now a manager"), "{created}");
    expect_stdout(cluster.swarm(1, &["config", "ls", "--format", "{{.Name}}"])?, "last")?;
    let nodes = cluster.nodes()?;
    let managers = nodes.iter().filter(|node| !node["ManagerStatus"].is_null()).count();
    ensure!(nodes.len() == 4 && managers == 1, "{nodes:?}");
    wait_for_tasks_on_survivors(cluster)?;
    for (before, number) in before.iter().zip([1, 4]) {
        let after = task_containers(cluster.host(number))?;
        ensure!(
            before.iter().all(|(id, run)| after.get(id) == Some(run)),
            "containers of host {number} were stopped or restarted"
        );
    }
    // The former managers come back as workers, and can become managers again.
    cluster.agent(2).start_again()?;
    cluster.agent(3).start_again()?;
    cluster.wait_ready(1, 3)?;
    cluster.until("the exit of the former managers", LONG_TIMEOUT, || {
        ensure!(
            cluster.agent(2).manager().is_none() && cluster.agent(3).manager().is_none(),
            "one runs"
        );
        Ok(())
    })?;
    cluster.swarm(1, &["node", "promote", "h2", "h3"])?.ok()?;
    cluster.wait_ready(3, 1)?;
    // The nodes are listed as managers while they catch up. They serve requests once they are
    // voters.
    cluster.until("the promoted managers to vote", LONG_TIMEOUT, || {
        for number in 2..=3 {
            ensure!(
                swarm_info(cluster.agent(number))?["ControlAvailable"] == true,
                "host {number} does not yet"
            );
        }
        Ok(())
    })?;
    kill_agent_and_manager(cluster, 1)?;
    cluster.until("a response from the others", LONG_TIMEOUT, || {
        expect_stdout(cluster.swarm(2, &["config", "ls", "--format", "{{.Name}}"])?, "last")
    })
}

/// Waits until all tasks run on hosts 1 and 4. The other hosts have no agent, so their containers
/// keep running unmanaged.
fn wait_for_tasks_on_survivors(cluster: &Cluster) -> Result<()> {
    cluster.until("the service on the hosts that are left", LONG_TIMEOUT, || {
        let running = cluster.running_tasks("steady")?;
        let left = [node_id(cluster.agent(1))?, node_id(cluster.agent(4))?];
        let here =
            running.iter().filter(|task| left.iter().any(|id| task["NodeID"] == **id)).count();
        ensure!(here == 4, "{here} of 4 tasks run there");
        Ok(())
    })
}

/// Host 1 has been down since the previous check. The other managers are lost, with every write
/// since then.
fn force_new_cluster_from_a_stale_manager(cluster: &Cluster) -> Result<()> {
    for n in 0..200 {
        let config = json!({"Name": format!("lost{n}"), "Data": "eA=="});
        let response = cluster.api(2, &Request::post("/configs/create", &config))?;
        ensure!(response.status == 201, "{response}");
    }
    create_service(cluster, 2, &service_spec("lost", SLEEP, 6))?;
    cluster.wait_running("lost", 6, LONG_TIMEOUT)?;
    let on_worker = || {
        Ok::<_, anyhow::Error>(
            cluster.containers("lost")?.iter().filter(|(number, _)| *number == 4).count(),
        )
    };
    ensure!(on_worker()? > 0, "the worker has none of the tasks");
    kill_agent_and_manager(cluster, 2)?;
    kill_agent_and_manager(cluster, 3)?;
    cluster.agent(1).start_again()?;
    cluster.until("a manager that finds no leader", LONG_TIMEOUT, || {
        expect_daemon_error(&cluster.docker(1, &["node", "ls"])?, text::NO_LEADER)
    })?;
    cluster.docker(1, &["swarm", "init", "--force-new-cluster"])?.ok()?;
    cluster.until("the worker to follow the cluster that is left", LONG_TIMEOUT, || {
        ensure!(on_worker()? == 0, "it still has tasks of a service that is lost");
        Ok(())
    })?;
    wait_for_tasks_on_survivors(cluster)
}

fn nothing_is_locked(cluster: &Cluster) -> Result<()> {
    let failed = |output: &Output, message: &str| {
        ensure!(output.code() == Some(1) && output.stderr.contains(message), "{output}");
        Ok(())
    };
    failed(&cluster.swarm(1, &["unlock-key"])?, "no unlock key is set")?;
    failed(
        &cluster.swarm(1, &["unlock-key", "--rotate"])?,
        "cannot rotate because autolock is not turned on",
    )?;
    failed(&cluster.swarm(1, &["unlock"])?, "swarm is not locked")?;
    failed(&cluster.swarm(5, &["unlock"])?, "this node is not part of a swarm")?;
    expect_api_error(&unlock(cluster, 1, "SWMKEY-1-x")?, 409, "swarm is not locked")
}

/// Whether the manager's data key on a host is sealed.
pub(crate) fn is_sealed(cluster: &Cluster, number: u8) -> Result<bool> {
    let path = cluster.agent(number).state_dir().join("manager/dek.json");
    let file: Value = serde_json::from_slice(
        &fs::read(&path).with_context(|| format!("could not read {}", path.display()))?,
    )?;
    file["sealed"].as_bool().context("no such field")
}

fn wait_for_data_keys_sealed(cluster: &Cluster, expected: bool) -> Result<()> {
    cluster.until("the expected sealing of the data keys", TIMEOUT, || {
        for number in 1..=3 {
            ensure!(is_sealed(cluster, number)? == expected, "the key of host {number} differs");
        }
        Ok(())
    })
}

fn unlock_key(cluster: &Cluster) -> Result<String> {
    Ok(cluster.docker(1, &["swarm", "unlock-key", "-q"])?.ok()?.trim().to_owned())
}

pub(crate) fn unlock(cluster: &Cluster, number: u8, key: &str) -> Result<swarm_testkit::Response> {
    cluster.agent(number).api(&Request::post("/swarm/unlock", &json!({ "UnlockKey": key })))
}

/// Restarts the agent, and its manager if it has one.
fn restart(cluster: &Cluster, number: u8) -> Result<()> {
    let agent = cluster.agent(number);
    agent.stop()?;
    agent.manager().map_or(Ok(()), |manager| manager.kill())?;
    agent.start_again()
}

/// Restarts the agent and its manager, and waits until the manager reports that it is locked.
pub(crate) fn restart_locked(cluster: &Cluster, number: u8) -> Result<()> {
    restart(cluster, number)?;
    wait_until_locked(cluster, number)
}

fn wait_until_locked(cluster: &Cluster, number: u8) -> Result<()> {
    cluster.until("a locked manager", TIMEOUT, || {
        let info = swarm_info(cluster.agent(number))?;
        ensure!(info["LocalNodeState"] == "locked" && info["ControlAvailable"] == false, "{info}");
        Ok(())
    })
}

fn expect_serving(cluster: &Cluster, number: u8) -> Result<()> {
    let shown = cluster.swarm(number, &["node", "ls", "--quiet"])?.lines()?;
    ensure!(shown.len() == 4, "{shown:?}");
    Ok(())
}

fn a_manager_is_locked(cluster: &Cluster) -> Result<()> {
    let updated = cluster.docker(1, &["swarm", "update", "--autolock=true"])?.ok()?;
    let key = unlock_key(cluster)?;
    ensure!(updated.contains("Swarm updated.") && updated.contains(&key), "{updated}");
    ensure!(
        cluster.swarm(2, &["unlock-key"])?.ok()?.contains(&format!("\n    {key}\n")),
        "no key was shown"
    );
    wait_for_data_keys_sealed(cluster, true)?;
    restart_locked(cluster, 2)?;
    expect_daemon_error(&cluster.docker(2, &["node", "ls"])?, LOCKED)?;
    expect_daemon_error(&cluster.swarm(2, &["service", "ls"])?, LOCKED)?;
    expect_daemon_error(&cluster.docker(2, &["swarm", "leave"])?, LEAVE_LOCKED)?;
    expect_daemon_error(&cluster.docker(2, &["swarm", "init", "--force-new-cluster"])?, LOCKED)?;
    expect_api_error(&unlock(cluster, 2, "nonsense")?, 400, "invalid key string")?;
    let wrong = format!("SWMKEY-1-{}", "A".repeat(43));
    expect_api_error(
        &unlock(cluster, 2, &wrong)?,
        401,
        "swarm could not be unlocked: invalid key provided",
    )?;
    // The cluster keeps working while this manager is locked.
    cluster.until(
        "the locked manager seen as unreachable, its node as ready",
        LONG_TIMEOUT,
        || {
            let node = cluster.node(2)?;
            ensure!(
                node["ManagerStatus"]["Reachability"] == "unreachable"
                    && node["Status"]["State"] == "ready",
                "{node}"
            );
            Ok(())
        },
    )?;
    let mut command = cluster.agent(2).swarm_command()?;
    command.arg("unlock");
    expect_stdout(run_with_input(command, format!("{key}\n").as_bytes())?, "")?;
    expect_serving(cluster, 2)
}

fn the_key_is_rotated(cluster: &Cluster) -> Result<()> {
    let old = unlock_key(cluster)?;
    restart_locked(cluster, 3)?;
    // A manager that missed the rotation unlocks with the previous key.
    let new = cluster.swarm(1, &["unlock-key", "--rotate", "--quiet"])?.ok()?.trim().to_owned();
    ensure!(new != old && new == unlock_key(cluster)?, "{old} {new}");
    expect_api_error(
        &unlock(cluster, 3, &new)?,
        401,
        "swarm could not be unlocked: invalid key provided",
    )?;
    ensure!(unlock(cluster, 3, &old)?.status == 200, "the previous key was rejected");
    expect_serving(cluster, 3)?;
    cluster.until("the new key to unlock the manager", TIMEOUT, || {
        restart_locked(cluster, 3)?;
        let response = unlock(cluster, 3, &new)?;
        if response.status != 200 {
            ensure!(unlock(cluster, 3, &old)?.status == 200, "neither key opens it");
        }
        ensure!(response.status == 200, "{response}");
        Ok(())
    })?;
    expect_serving(cluster, 3)
}

fn autolock_is_turned_off(cluster: &Cluster) -> Result<()> {
    disable_autolock(cluster)?;
    wait_for_data_keys_sealed(cluster, false)?;
    restart(cluster, 3)?;
    cluster.until("the manager to respond again", TIMEOUT, || expect_serving(cluster, 3))
}

fn disable_autolock(cluster: &Cluster) -> Result<()> {
    let output = cluster.swarm(1, &["update", "--autolock=false"])?;

    ensure!(output.stderr.contains("Keep the former unlock key"), "{output}");
    ensure!(output.ok()? == "Swarm updated.");
    Ok(())
}

fn root(cluster: &Cluster, number: u8) -> Result<String> {
    cluster.swarm(number, &["ca"])?.ok()
}

fn the_root_is_shown(cluster: &Cluster) -> Result<()> {
    expect_stdout(cluster.docker(1, &["swarm", "ca"])?, &root(cluster, 2)?)?;
    let message = "`--cert-expiry` flag requires the `--rotate` flag to update the CA";
    let output = cluster.swarm(1, &["ca", "--cert-expiry", "24h"])?;
    ensure!(output.code() == Some(1) && output.stderr.contains(message), "{output}");
    let path = cluster.host(1).run_dir().join("alone.pem");
    fs::write(&path, root(cluster, 1)?)?;
    let path = path.to_str().context("a path")?;
    let message = "the --ca-cert flag requires that a --ca-key flag and/or --external-ca flag be provided as well";
    expect_stderr(
        &cluster.docker(1, &["swarm", "ca", "--rotate", "--ca-cert", path])?,
        1,
        message,
    )?;
    expect_stderr(&cluster.swarm(1, &["ca", "--rotate", "--ca-cert", path])?, 1, message)?;
    let swarm = cluster.query(&Request::get("/swarm"))?;
    let mut spec = swarm["Spec"].clone();
    spec["CAConfig"]["SigningCACert"] = json!(root(cluster, 1)?);
    let version = swarm["Version"]["Index"].to_string();
    let response =
        cluster.agent(1).api(&Request::post("/swarm/update", &spec).query("version", &version))?;
    let message = "there must be at least one valid, reachable external CA corresponding to the desired CA certificate";
    expect_api_error(&response, 400, &format!("rpc error: code = InvalidArgument desc = {message}"))
}

/// Waits until every node is ready, trusts `root` and has a certificate from it.
fn wait_for_root(cluster: &Cluster, root: &str) -> Result<()> {
    cluster.until("the new root on every node", LONG_TIMEOUT, || {
        for node in cluster.nodes()? {
            let trusted = node["Description"]["TLSInfo"]["TrustRoot"].as_str().unwrap_or_default();
            ensure!(trusted.trim() == root.trim() && node["Status"]["State"] == "ready", "{node}");
        }
        Ok(())
    })?;
    let states = cluster.swarm(2, &["node", "ls", "--format", "{{.TLSStatus}}"])?.lines()?;
    ensure!(states.iter().all(|state| state == "Ready"), "{states:?}");
    cluster.wait_ready(3, 1)
}

fn the_root_is_replaced(cluster: &Cluster) -> Result<()> {
    let old = root(cluster, 1)?;
    let (_, token) = cluster.join_token(Role::Worker)?;
    let new = cluster.swarm(2, &["ca", "--rotate", "--quiet"])?.ok()?;
    ensure!(new.starts_with("-----BEGIN CERTIFICATE-----") && new != old, "{new}");
    wait_for_root(cluster, &new)?;
    expect_stdout(cluster.docker(3, &["swarm", "ca"])?, &new)?;
    let remote = format!("{}:2377", cluster.host(1).ip());
    let refused = cluster.swarm(5, &["join", "--token", &token, &remote])?;
    ensure!(
        refused.code() == Some(1)
            && refused.stderr.contains("remote CA does not match fingerprint"),
        "{refused}"
    );
    cluster.join(5, Role::Worker)?;
    cluster.wait_ready(3, 2)?;
    expect_stdout(cluster.swarm(5, &["leave"])?, "Node left the swarm.")?;
    cluster.until("the node seen as down", LONG_TIMEOUT, || {
        ensure!(
            cluster.nodes()?.iter().any(|node| node["Status"]["State"] == "down"),
            "none is down"
        );
        Ok(())
    })?;
    let nodes = cluster.nodes()?;
    let gone = nodes.iter().find(|node| node["Status"]["State"] == "down").context("none")?;
    cluster.swarm(1, &["node", "rm", gone["ID"].as_str().context("an id")?])?.ok()?;
    cluster.wait_ready(3, 1)
}

fn rotation_to_a_custom_root_survives_failover(cluster: &Cluster) -> Result<()> {
    let own = RootCa::create(std::time::SystemTime::now())?;
    let directory = cluster.host(1).run_dir();
    let cert = directory.join("own.pem");
    let key = directory.join("own.key");
    fs::write(&cert, own.cert_pem())?;
    fs::write(&key, own.key_pem().as_bytes())?;
    let cert = cert.to_str().context("a path")?;
    let key = key.to_str().context("a path")?;
    // A node that is down blocks the rotation.
    cluster.agent(4).stop()?;
    cluster
        .docker(1, &["swarm", "ca", "--rotate", "--detach", "--ca-cert", cert, "--ca-key", key])?
        .ok()?;
    let shown = cluster.swarm(1, &["system", "info"])?.ok()?;
    ensure!(shown.contains("Root Rotation In Progress: true"), "{shown}");
    let nodes = cluster.nodes()?;
    let leader = nodes
        .iter()
        .find(|node| node["ManagerStatus"]["Leader"] == true)
        .context("there is no leader")?;
    let leader = leader["Description"]["Hostname"]
        .as_str()
        .and_then(|name| name.strip_prefix('h'))
        .context("a host's name")?
        .parse()?;
    let manager = cluster.agent(leader).manager().context("the leader has no manager")?;
    cluster.agent(leader).kill()?;
    manager.signal(Signal::SIGKILL)?;
    cluster.agent(leader).start_again()?;
    cluster.agent(4).start_again()?;
    wait_for_root(cluster, own.cert_pem())?;
    expect_stdout(cluster.docker(2, &["swarm", "ca"])?, own.cert_pem().trim())?;
    // The API never returns the root's key.
    let swarm = cluster.query(&Request::get("/swarm"))?;
    ensure!(!swarm.to_string().contains("PRIVATE KEY"), "the key is shown");
    ensure!(swarm["RootRotationInProgress"] == false, "{}", swarm["RootRotationInProgress"]);
    Ok(())
}

fn all_nodes_restart(cluster: &Cluster) -> Result<()> {
    for number in 1..=4 {
        restart(cluster, number)?;
    }
    cluster.wait_ready(3, 1)?;
    cluster.until("a response from a worker too", TIMEOUT, || {
        expect_daemon_error(&cluster.docker(4, &["node", "ls"])?, text::NOT_A_MANAGER)
    })
}
