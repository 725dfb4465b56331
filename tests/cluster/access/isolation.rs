//! Tests what the nodes enforce for the restricted stack `jail`. The unrestricted stack `jail_x` is
//! the control. An admin deploys both, so admission hides nothing.

use anyhow::{Result, ensure};
use swarm_testkit::{Cluster, DockerRelease, WEB_1, WEB_2};
use swarm_tests::registry::{self, Registry};
use swarm_tests::services::{
    TaskContainer, create, remove, swarm, swarm_stdout, wait_for_container,
};
use swarm_tests::{TIMEOUT, text_at};

use super::WORKER;
use crate::one_host::registry::with_login;

/// The first host and the worker serve this port themselves.
const HOST_PORT: u16 = 18_600;
const MESH_PORT: u16 = 18_601;
const HOST_MODE_PORT: u16 = 18_602;
/// The first host answers at these addresses too, but has only the last on an interface.
const LINK_LOCAL: &str = "169.254.169.7";
const INTERNET: &str = "203.0.113.1";
const SECOND_ADDRESS: &str = "203.0.113.2";
/// Only the first host has this tag.
const OWN_IMAGE: &str = "jail/web:1";
/// Gives the worker the newer engine with the containerd store. Set it only when this check runs
/// alone.
const NEWER_ENGINE_VARIABLE: &str = "SWARM_ISOLATION_ON_NEWER_ENGINE";

pub(super) fn nodes_isolate_a_stack(cluster: &Cluster) -> Result<()> {
    if std::env::var_os(NEWER_ENGINE_VARIABLE).is_some() {
        switch_to_newer_engine(cluster)?;
    }
    check_network(cluster)?;
    check_mounts(cluster)?;
    check_images(cluster)
}

fn switch_to_newer_engine(cluster: &Cluster) -> Result<()> {
    let binaries = DockerRelease::Newest.engine_dir()?;
    let host = cluster.host(WORKER);
    let archive = host.dir().join("images.tar").display().to_string();
    host.docker(&["save", "--output", &archive, WEB_1, WEB_2])?.ok()?;
    host.stop_dockerd()?;
    host.start_dockerd_from(
        Some(&binaries),
        &["--feature=containerd-snapshotter", "--storage-driver=overlayfs"],
    )?;
    host.docker(&["load", "--input", &archive])?.ok().map(drop)
}

/// Also restricts the stack.
fn check_network(cluster: &Cluster) -> Result<()> {
    set_up_hosts(cluster)?;
    let [manager, worker] = [1, WORKER].map(|number| cluster.host(number).ip().to_string());
    let closed =
        [&manager, &worker, LINK_LOCAL, SECOND_ADDRESS].map(|host| format!("{host}:{HOST_PORT}"));
    let open = [
        (INTERNET, HOST_PORT),
        (&manager, MESH_PORT),
        (&worker, MESH_PORT),
        (&worker, HOST_MODE_PORT),
        ("jail_x_web", 8080),
    ];
    let open = open.map(|(host, port)| format!("{host}:{port}"));
    let control = run(
        cluster,
        "jail_x_web",
        &format!("--network jail-edge -p mode=host,published={HOST_MODE_PORT},target=8080 {WEB_1}"),
    )?;
    let old = run(
        cluster,
        "jail_old",
        &format!("--network name=jail-edge,alias=old,alias=jail_alias {WEB_1}"),
    )?;
    let sidecar = run(cluster, "jail_side", &format!("--sidecar-of old --env PORT=8081 {WEB_1}"))?;
    wait_for_paths(cluster, &old, &closed, true)?;
    wait_for_paths(cluster, &control, &["old:8080"], true)?;
    swarm_stdout(cluster, "user create jailer --role deployer --stack jail --token")?;
    let public = run(
        cluster,
        "jail_public",
        &format!("--network jail-edge --hostname a.example -p {MESH_PORT}:8080 {OWN_IMAGE}"),
    )?;
    for task in [&old, &sidecar, &public] {
        wait_for_paths(cluster, task, &open, true)?;
        wait_for_paths(cluster, task, &closed, false)?;
    }
    wait_for_paths(cluster, &control, &closed, true)?;
    wait_for_paths(cluster, &control, &["jail_alias:8080", "jail_public:8080"], true)?;
    wait_for_paths(cluster, &control, &["old:8080", "a.example:8080"], false)?;
    ensure!(
        text_at(&public.container, "/HostConfig/CapDrop/0").as_deref() == Some("CAP_NET_RAW"),
        "{}",
        public.container["HostConfig"]
    );
    first_packets_are_filtered(cluster, &closed[1])?;

    for (command, is_open) in [("grant", true), ("revoke", false)] {
        swarm_stdout(cluster, &format!("stack {command} jail --host-access"))?;
        wait_for_paths(cluster, &old, &closed, is_open)?;
    }
    let restarted = cluster.host(WORKER).docker(&["restart", &public.id()?])?;
    ensure!(restarted.stderr.contains("only the swarm agent starts"), "{restarted}");
    // This is last, because the leader may declare the node down and end its tasks.
    cluster.agent(WORKER).kill()?;
    let without_agent = reached(cluster, &old, &closed);
    cluster.agent(WORKER).start_again()?;
    ensure!(without_agent?.is_empty(), "the rules ended with the agent");
    cluster.wait_ready(WORKER - 1, 1)?;
    remove(
        cluster,
        &["jail_x_web", "jail_old", "jail_side", "jail_public", "jail_first", "jail_bridge"],
    )?;
    [1, WORKER].iter().try_for_each(|number| {
        cluster.host(*number).docker(&["rm", "--force", "jail-host"])?.ok().map(drop)
    })
}

fn set_up_hosts(cluster: &Cluster) -> Result<()> {
    for (command, address) in [
        ("route add local", LINK_LOCAL),
        ("route add local", INTERNET),
        ("addr add", SECOND_ADDRESS),
    ] {
        cluster.host(1).sh(&format!("ip {command} {address} dev lo"))?.ok()?;
        cluster.testbed().change_routes(
            cluster.host(WORKER),
            &format!("ip route add {address} via {}", cluster.host(1).ip()),
        )?;
    }
    for number in [1, WORKER] {
        cluster
            .host(number)
            .docker(&[
                "run",
                "-d",
                "--name=jail-host",
                "--network=host",
                &format!("--env=PORT={HOST_PORT}"),
                WEB_1,
            ])?
            .ok()?;
    }
    cluster.host(1).docker(&["tag", WEB_1, OWN_IMAGE])?.ok()?;
    swarm_stdout(cluster, "network create --driver overlay jail-edge").map(drop)
}

fn first_packets_are_filtered(cluster: &Cluster, closed: &str) -> Result<()> {
    let script =
        format!("timeout 2 wget -qO- {closed} && exit 1; wget -qO- {INTERNET}:{HOST_PORT}");
    let services = [("jail_first", "--network jail-edge"), ("jail_bridge", "")];
    for (name, network) in services {
        create(
            cluster,
            &flags(cluster, name, &format!("{network} --entrypoint sh {OWN_IMAGE} -c '{script}'")),
        )?;
    }
    services.iter().try_for_each(|(name, _)| wait_for_status(cluster, name, "complete", ""))
}

fn check_mounts(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(WORKER);
    let dir = host.dir().canonicalize()?.display().to_string();
    host.sh(&format!("mkdir {dir}/jail-real && ln -s jail-real {dir}/jail-link"))?.ok()?;
    host.docker(&["volume", "create", "jail_x_foreign"])?.ok()?;
    let link = format!("--mount type=bind,src={dir}/jail-link,dst=/a");
    let foreign = "--mount src=jail_x_foreign,dst=/b";
    expect_start(cluster, "jail_x_mounts", &format!("{link} {foreign} {WEB_1}"))?;
    expect_rejection(
        cluster,
        "jail_link",
        &format!("{link} {OWN_IMAGE}"),
        &format!("the real path is {dir}/jail-real"),
    )?;
    expect_rejection(
        cluster,
        "jail_foreign",
        &format!("{foreign} {OWN_IMAGE}"),
        "swarm stack grant jail --volume jail_x_foreign",
    )?;
    swarm_stdout(cluster, "stack grant jail --volume jail_x_foreign")?;
    let own = "--mount src=jail_x_{{.Task.Slot}},dst=/c";
    expect_start(
        cluster,
        "jail_mounts",
        &format!("--mount type=bind,src={dir}/jail-real,dst=/a {foreign} {own} {OWN_IMAGE}"),
    )?;
    expect_rejection(
        cluster,
        "jail_x_taken",
        &format!("{own} {WEB_1}"),
        "volume jail_x_1 belongs to the restricted stack jail",
    )
}

fn check_images(cluster: &Cluster) -> Result<()> {
    let registry = Registry::start(cluster)?;
    registry.push_images(cluster)?;
    let private = registry::image(cluster, "1");
    let host = cluster.host(WORKER);
    let id_of = |image: &str| host.docker(&["inspect", "--format={{.Id}}", image])?.ok();
    // The worker has another image under the registry's tag.
    host.docker(&["tag", WEB_2, &private])?.ok()?;
    let copy = id_of(&private)?;
    expect_start(cluster, "jail_x_copy", &private)?;
    expect_rejection(
        cluster,
        "jail_copy",
        &private,
        &format!("swarm stack grant jail --image {}", private.trim_end_matches(":1")),
    )?;
    expect_rejection(cluster, "jail_id", &copy, "needs a repository")?;

    let config = cluster.host(1).config_digest(WEB_2)?;
    let by_digest = format!("jail/web@{config}");
    expect_rejection(cluster, "jail_digest", &by_digest, "No such image")?;
    // Only the classic store finds an image of another repository by the digest of its config.
    if cluster.host(1).docker(&["inspect", &config])?.status.success() {
        expect_start(cluster, "jail_x_digest", &by_digest)?;
    }

    let line = format!(
        "service create --detach --no-resolve-image --with-registry-auth {}",
        flags(cluster, "jail_pull", &private)
    );
    with_login(cluster, &line)?.ok()?;
    ensure!(
        wait_for_container(cluster, "jail_pull")?.container["Image"] != copy,
        "the task runs the node's copy"
    );
    ensure!(id_of(&private)? == copy, "the pull has moved the tag");
    drop(registry);
    ensure!(
        run(cluster, "jail_outage", &private)?.container["Image"] != copy,
        "the task runs the node's copy"
    );
    swarm(cluster, &format!("stack grant jail --image {}", private.trim_end_matches(":1")))?
        .ok()?;
    ensure!(
        run(cluster, "jail_granted", &private)?.container["Image"] == copy,
        "the grant has no effect"
    );
    remove(cluster, &["jail_pull", "jail_outage", "jail_granted"])
}

/// The name of a service is its stack and one more word.
fn flags(cluster: &Cluster, name: &str, rest: &str) -> String {
    let (stack, _) = name.rsplit_once('_').unwrap_or_default();
    let worker = cluster.host(WORKER).hostname();
    format!(
        "--name {name} -l com.docker.stack.namespace={stack} --constraint node.hostname=={worker} --restart-condition none {rest}"
    )
}

fn run(cluster: &Cluster, name: &str, rest: &str) -> Result<TaskContainer> {
    create(cluster, &flags(cluster, name, rest))?;
    wait_for_container(cluster, name)
}

fn expect_start(cluster: &Cluster, name: &str, rest: &str) -> Result<()> {
    run(cluster, name, rest)?;
    remove(cluster, &[name])
}

fn expect_rejection(cluster: &Cluster, name: &str, rest: &str, error: &str) -> Result<()> {
    create(cluster, &flags(cluster, name, rest))?;
    wait_for_status(cluster, name, "rejected", error)?;
    remove(cluster, &[name])
}

fn wait_for_status(cluster: &Cluster, name: &str, state: &str, error: &str) -> Result<()> {
    cluster.until(&format!("a {state} task of {name}"), TIMEOUT, || {
        let status = cluster.tasks(name)?.pop().unwrap_or_default()["Status"].clone();
        ensure!(
            status["State"] == state
                && text_at(&status, "/Err").unwrap_or_default().contains(error),
            "{status}"
        );
        Ok(())
    })
}

fn wait_for_paths(
    cluster: &Cluster,
    task: &TaskContainer,
    targets: &[impl AsRef<str>],
    is_open: bool,
) -> Result<()> {
    cluster.until(if is_open { "open paths" } else { "closed paths" }, TIMEOUT, || {
        let reached = reached(cluster, task, targets)?;
        ensure!(
            reached.len() == if is_open { targets.len() } else { 0 },
            "{} reaches {reached:?}",
            task.container["Name"]
        );
        Ok(())
    })
}

/// Tries all targets at once.
fn reached(
    cluster: &Cluster,
    task: &TaskContainer,
    targets: &[impl AsRef<str>],
) -> Result<Vec<String>> {
    let targets = Vec::from_iter(targets.iter().map(AsRef::as_ref)).join(" ");
    let script = format!(
        "for to in {targets}; do timeout 2 wget -qO- $to >/dev/null 2>&1 && echo $to & done; wait"
    );
    Ok(cluster
        .host(WORKER)
        .docker(&["exec", &task.id()?, "sh", "-c", &script])?
        .ok()?
        .lines()
        .map(str::to_owned)
        .collect())
}
