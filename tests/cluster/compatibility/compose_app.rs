//! Runs the application in `compose_app/` under real Compose and Traefik on one host, and as a
//! stack on three. The responses must be equal.
//!
//! `make test-long PART=compose` runs it. `SWARM_COMPOSE_TOOLS` names the folder with
//! `docker-compose` and `traefik`.

use super::compose_data;
use anyhow::{Context, Result, ensure};
use std::net::Ipv4Addr;
use swarm_testkit::{
    Cluster, DockerRelease, Output, Request, Testbed, bin_dir, repository_root, run_with_timeout,
};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{
    swarm_stdout, wait_for_container, wait_for_no_containers, wait_for_replacement,
};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT};

pub(super) const TOOLS_VARIABLE: &str = "SWARM_COMPOSE_TOOLS";
/// This host is not in the swarm.
const COMPOSE_HOST: u8 = 4;
/// The only node with `/srv/photos`.
const PHOTO_HOST: u8 = 3;

/// The first check proves that these are the responses under Compose.
const RESPONSES: &str = "SHOP_LITERAL=$PW
SHOP_PASSWORD=secret
SHOP_STAGE=override
SHOP_TITLE=Corner shop
SHOP_UNSET=<>
SHOP_URL=db://app:secret@database
VERSION=2
db.main:8080/records/migrate: migrated
database:8080/records/seed: seeded with 0 routes
shop-db:8080/records/greet: hello
media:8080/photos/beach: sand
media:8080/cgi-bin/env: SHOP_ALBUM=summer
/cache: tmpfs 750 1000 noexec=0
/scratch: tmpfs 1777 0 noexec=1
/dev/shm: tmpfs 1777 0 noexec=1
/cache 2048
/dev/shm 98304
NoNewPrivs: 1
receipt
route: Welcome
port 5432: 1 on loopback, 0 from outside
port 8081: 1 on loopback, 1 from outside
port 8082: 1 on loopback, 0 from outside
port 9100: 1 on loopback, 1 from outside";

const CHECKS: &[Check<Cluster>] = &[
    ("docker compose up gives the expected responses", compose_responds),
    ("a deployment from a node gives the same responses", stack_responds),
    (
        "a second deployment remembers the mode, and runs nothing again",
        redeployment_changes_nothing,
    ),
    ("an update by docker and a rollback keep the port on its address", port_stays_bound),
    ("a deployment from elsewhere gives the same responses", remote_stack_responds),
    (
        "a stack takes the databases that Compose has left on a node",
        compose_data::stack_takes_the_data_of_compose,
    ),
    ("the doctor reports a later writer of that data", compose_data::doctor_reports_a_later_writer),
    (
        "another folder, a rollback and a drain keep those databases",
        compose_data::later_commands_keep_the_data,
    ),
    (
        "the volume of a project with another name is found after its removal",
        compose_data::volume_of_a_removed_project_is_found,
    ),
    ("a running project keeps its data after a move", compose_data::moved_folder_keeps_its_writer),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    Vec::from_iter(
        std::env::var_os(TOOLS_VARIABLE)
            .map(|_| Scenario::new("compose application", CheckOrder::Sequence, set_up, CHECKS)),
    )
}

/// Each host gets its own `/srv`.
fn set_up() -> Result<Cluster> {
    let testbed = Testbed::up(COMPOSE_HOST)?;
    for host in testbed.hosts() {
        host.sh("mount -t tmpfs srv /srv && mount --make-shared /srv")?.ok()?;
    }
    for number in [PHOTO_HOST, COMPOSE_HOST] {
        testbed.host(number).sh("mkdir /srv/photos && echo sand >/srv/photos/beach")?.ok()?;
    }
    testbed.host(COMPOSE_HOST).stop_dockerd()?;
    testbed
        .host(COMPOSE_HOST)
        .start_dockerd_from(Some(&DockerRelease::Newest.engine_dir()?), &[])?;
    let cluster = Cluster::on(testbed)?.form(1, 2)?;
    swarm_stdout(&cluster, "update --proxy=on")?;
    Ok(cluster)
}

/// Runs a script with the tools and `swarm` in its path. `$PROJECT` is the folder of the
/// application.
pub(super) fn run_script(cluster: &Cluster, number: u8, script: &str) -> Result<Output> {
    let host = cluster.host(number);
    let url = if number == COMPOSE_HOST { host.docker_url() } else { cluster.agent(number).url() };
    let path = format!("{}:{}", bin_dir()?.display(), std::env::var(TOOLS_VARIABLE)?);
    let project = repository_root().join("tests/cluster/compatibility/compose_app");
    let mut command = host.command("sh");
    command.args(["-ec", &format!("PATH=\"{path}:$PATH\"; {script}")]).env("PROJECT", project);
    command.env("DOCKER_HOST", url);
    let output = run_with_timeout(command, LONG_TIMEOUT, None)?;
    println!("{output}");
    Ok(output)
}

fn expect_responses(cluster: &Cluster, hosts: &[u8]) -> Result<()> {
    let testbed = cluster.testbed();
    let entry = cluster.host(*hosts.last().context("no host")?).ip();
    cluster.until("the expected responses", TIMEOUT, || {
        let mut lines =
            vec![testbed.http_get_from_outside((entry, 8080), "/cgi-bin/report")?.ok()?];
        let routed = Request::get("/site/index.html")
            .send(testbed.connect_from_outside((entry, 80))?, "shop.example.com")?;
        lines.push(format!("route: {}", routed.ok()?));
        for port in [5432, 8081, 8082, 9100] {
            let all = || hosts.iter().map(|number| cluster.host(*number));
            let local = all()
                .filter(|host| host.http_get((Ipv4Addr::LOCALHOST, port), "/").is_ok())
                .count();
            let remote = all()
                .filter(|host| testbed.connect_from_outside((host.ip(), port)).is_ok())
                .count();
            lines.push(format!("port {port}: {local} on loopback, {remote} from outside"));
        }
        ensure!(lines.join("\n") == RESPONSES, "got:\n{}", lines.join("\n"));
        Ok(())
    })
}

fn compose_responds(cluster: &Cluster) -> Result<()> {
    let script = r#"cp -r "$PROJECT" /srv/shop; cd /srv/shop; docker-compose up --detach
        setsid traefik --global.checknewversion=false --entrypoints.web.address=:80 --providers.docker.endpoint="$DOCKER_HOST" \
            --providers.docker.exposedbydefault=false >/srv/traefik.log 2>&1 &"#;
    run_script(cluster, COMPOSE_HOST, script)?.ok()?;
    expect_responses(cluster, &[COMPOSE_HOST])
}

fn stack_responds(cluster: &Cluster) -> Result<()> {
    let output = run_script(
        cluster,
        1,
        r#"cp -r "$PROJECT" /srv/shop; cd /srv/shop; swarm stack deploy --compose --resolve-image never shop"#,
    )?;
    ensure!(
        output.code() == Some(0)
            && output.stderr.contains("NEVER_SET")
            && !output.stderr.contains("Ignoring"),
        "{output}"
    );
    expect_responses(cluster, &[1, 2, 3])?;
    cluster.host(1).sh("test -e /srv/shop/uploads/receipt")?.ok()?;
    cluster.host(PHOTO_HOST).sh("test -d /srv/thumbnails")?.ok().map(drop)
}

fn redeployment_changes_nothing(cluster: &Cluster) -> Result<()> {
    let before = swarm_stdout(cluster, "stack ps --quiet shop")?;
    run_script(cluster, 1, "cd /srv/shop; swarm stack deploy --resolve-image never shop")?.ok()?;
    ensure!(
        swarm_stdout(cluster, "stack ps --quiet shop")? == before,
        "the deployment has started a task"
    );
    expect_responses(cluster, &[1, 2, 3])
}

fn port_stays_bound(cluster: &Cluster) -> Result<()> {
    const DB: &str = "shop_db-main";
    for flag in ["--env-add=A=b", "--rollback"] {
        let before = wait_for_container(cluster, DB)?;
        cluster.docker(1, &["service", "update", "--detach", flag, DB])?.ok()?;
        wait_for_replacement(cluster, DB, &before)?;
        expect_responses(cluster, &[1, 2, 3])?;
    }
    let tasks = swarm_stdout(cluster, &format!("service ps {DB}"))?;
    ensure!(!tasks.contains("*:5432"), "{tasks}");
    Ok(())
}

/// Only the client's own mount namespace has the project.
fn remote_stack_responds(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "stack rm shop")?;
    wait_for_no_containers(
        cluster,
        &["shop_web", "shop_db-main", "shop_media", "shop_monitor"],
        TIMEOUT,
    )?;
    let script = r#"unshare --mount sh -ec 'mount -t tmpfs laptop /srv; cp -r "$PROJECT" /srv/store; cd /srv/store
        swarm stack deploy --compose --resolve-image never store'"#;
    run_script(cluster, 1, script)?.ok()?;
    expect_responses(cluster, &[1, 2, 3])
}
