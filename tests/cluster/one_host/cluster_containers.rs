//! Tests `docker run` and Compose on the cluster socket. The third host has the containerd store,
//! and none of the test images.

use std::fs;
use std::net::{TcpListener, UdpSocket};

use anyhow::{Result, ensure};
use serde_json::json;
use swarm_testkit::{BUSYBOX, Cluster, DockerRelease, Output, WEB_1};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::{LONG_TIMEOUT, TIMEOUT, expect_stdout};

use crate::one_host::image_sharing::{build, set_up};

const CHECKS: &[Check<Cluster>] = &[
    ("docker run spreads containers", containers_are_spread),
    ("ports, memory and constraints decide the node", filters_apply),
    ("a port of another program excludes its node", used_ports_are_avoided),
    ("volumes and binds stay on their node", data_decides_the_node),
    ("addresses and common paths tie a container to its host", hosts_do_not_change),
    ("lists and past events have the order of one host", lists_are_in_order),
    ("a file for one host stays on one host", compose_stays_together),
    ("a Compose project spans the nodes", compose_spans_the_nodes),
    ("names, filters and images mean the same on all nodes", objects_of_all_nodes_count),
    ("a silent node may have the volume", a_silent_node_blocks_only_its_data),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("containers on the cluster socket", CheckOrder::Independent, set_up, CHECKS)]
}

/// `docker` is the newest client, `node_of` prints the nodes of containers, and `on HOST` prints a
/// constraint.
fn sh(cluster: &Cluster, script: &str) -> Result<Output> {
    let functions = r#"export DOCKER_HOST=unix:///run/swarm/cluster.sock
        docker() { $NEW_DOCKER "$@"; }
        node_of() { docker inspect -f '{{.Node.Name}}' "$@"; }
        on() { echo --label=com.docker.swarm.constraints=node.hostname==$1; }"#;
    crate::one_host::image_sharing::sh(cluster, 1, &format!("{functions}\n{script}"))
}

fn remove_all(cluster: &Cluster) -> Result<()> {
    expect_stdout(
        sh(
            cluster,
            "docker rm -f $(docker ps -aq) >/dev/null; docker volume ls -q | xargs -r $NEW_DOCKER volume rm >/dev/null; docker ps -aq",
        )?,
        "",
    )
}

fn containers_are_spread(cluster: &Cluster) -> Result<()> {
    build(cluster, 2, "shop", 1)?;
    let script = "for name in a b c; do docker run -d --name app-$name shop >/dev/null & done; wait
        node_of app-a app-b app-c | sort; docker ps --format '{{.Image}}' | sort -u";
    expect_stdout(sh(cluster, script)?, "h1\nh2\nh3\nshop")?;
    for name in ["a", "b", "c"] {
        sh(cluster, &format!("docker create --name app-{name} shop"))?
            .fails_with("is already in use by container")?;
    }
    sh(cluster, "docker rename app-a app-b")?.fails_with("is already in use by container")?;
    // A worker does not decide what the image of a registry is.
    cluster.host(2).docker(&["tag", "shop", "localhost:1/shop"])?.ok()?;
    sh(cluster, "docker run --pull never localhost:1/shop")?.fails_with("No such image")?;
    // A new build replaces the copies of the other nodes.
    build(cluster, 2, "shop", 2)?;
    for client in ["$DOCKER", "docker"] {
        let output = sh(
            cluster,
            &format!("echo in | {client} run --rm -i $(on h3) shop sh -c 'cat /version -; exit 6'"),
        )?;
        ensure!(output.code() == Some(6) && output.stdout == "2\nin\n", "{output}");
    }
    let script = "docker network create blue >/dev/null; docker network inspect -f '{{.Driver}}' blue
        for name in app-a app-b app-c; do
            docker pause $name; docker unpause $name; docker stop $name; docker rename $name $name-2; docker network connect blue $name-2
            docker start $name-2
        done >/dev/null
        address=$(docker inspect -f '{{.NetworkSettings.Networks.blue.IPAddress}}' app-b-2)
        docker exec app-a-2 busybox ping -c 1 -w 60 $address >/dev/null";
    expect_stdout(sh(cluster, script)?, "overlay")?;
    sh(cluster, "docker run --pull never nowhere")?.fails_with("No such image: nowhere")?;
    sh(cluster, "docker network create -d macvlan red")?.fails_with("belongs to one node")?;
    remove_all(cluster)?;
    expect_stdout(
        sh(cluster, "docker network rm blue; docker rmi shop | head -n 1")?,
        "blue\nUntagged: shop:latest",
    )
}

fn filters_apply(cluster: &Cluster) -> Result<()> {
    let script = format!(
        "docker create $(on h1) {BUSYBOX} >/dev/null; docker create $(on h1) {BUSYBOX} >/dev/null
        node_of $(for _ in 1 2 3; do docker create -p 8081:80 {BUSYBOX}; done) | sort"
    );
    expect_stdout(sh(cluster, &script)?, "h1\nh2\nh3")?;
    for (flags, reason) in [
        ("-p 8081:80", "host-mode port already in use on 3 nodes"),
        ("--memory-reservation 9000g", "insufficient resources on 3 nodes"),
        ("$(on h9)", "scheduling constraints not satisfied on 3 nodes"),
        ("--label com.docker.swarm.constraints=nonsense", "constraint expected one operator"),
    ] {
        sh(cluster, &format!("docker create {flags} {BUSYBOX}"))?.fails_with(reason)?;
    }
    sh(cluster, "docker node update --availability pause h2")?.ok()?;
    sh(cluster, &format!("docker create $(on h2) {BUSYBOX}"))?
        .fails_with("1 node not available for new tasks")?;
    sh(cluster, "docker node update --availability active h2")?.ok()?;
    remove_all(cluster)
}

fn used_ports_are_avoided(cluster: &Cluster) -> Result<()> {
    let _tcp = cluster.host(2).run_in_netns(|| Ok(TcpListener::bind("0.0.0.0:8082")?))?;
    let _udp = cluster.host(3).run_in_netns(|| Ok(UdpSocket::bind("0.0.0.0:8082")?))?;
    // The load alone would choose one of those two hosts.
    sh(cluster, &format!("docker create $(on h1) {BUSYBOX}"))?.ok()?;

    let create = format!("docker create -p 8082:80 -p 8082:80/udp {BUSYBOX}");
    expect_stdout(sh(cluster, &format!("node_of $({create})"))?, "h1")?;

    sh(cluster, &create)?.fails_with("host-mode port already in use on 3 nodes")?;
    remove_all(cluster)
}

fn data_decides_the_node(cluster: &Cluster) -> Result<()> {
    // Only `/run` differs between the hosts.
    cluster.host(2).sh("mkdir /run/app; echo bound >/run/app/file")?.ok()?;
    let script = format!(
        "docker volume create --label a=b data; docker volume ls -q; docker volume inspect -f '{{{{.Labels.a}}}}' data
        docker run $(on h3) --name writer -v data:/data {BUSYBOX} sh -c 'echo kept >/data/file'
        docker volume ls -f label=a=b --format '{{{{.Name}}}} {{{{.Label \"com.docker.swarm.node.name\"}}}}'
        for _ in 1 2; do docker run -d $(on h2) {BUSYBOX} sleep infinity; docker run -d $(on h3) {BUSYBOX} sleep infinity; done >/dev/null
        docker run --rm -v data:/data {BUSYBOX} cat /data/file
        docker run --rm --volumes-from writer {BUSYBOX} cat /data/file
        docker run --rm -v /run/app:/app {BUSYBOX} cat /app/file"
    );
    expect_stdout(sh(cluster, &script)?, "data\ndata\nb\ndata h3\nkept\nkept\nbound")?;
    sh(cluster, &format!("docker run -v data:/data -v /run/app:/app {BUSYBOX}"))?
        .fails_with("volume data is on h3; path /run/app is on h2")?;
    sh(cluster, &format!("docker run -v data:/data $(on h1) {BUSYBOX}"))?
        .fails_with("volume data is on h3")?;
    cluster.host(2).docker(&["volume", "create", "data"])?.ok()?;
    sh(cluster, "docker volume rm data")?.fails_with("volume data is on the nodes h2, h3")?;
    sh(cluster, &format!("docker run -v data:/data {BUSYBOX}"))?
        .fails_with("choose one with a constraint")?;
    expect_stdout(
        sh(cluster, &format!("docker run $(on h3) -v data:/data {BUSYBOX} cat /data/file"))?,
        "kept",
    )?;
    cluster.host(2).docker(&["volume", "rm", "data"])?.ok()?;
    // Compose creates all containers before the start of the first one creates the directory.
    let create =
        |path: &str, flags: &str| format!("$(docker create {flags} -v /run/{path}:/new {BUSYBOX})");
    let script = format!(
        "node_of {} {} {} {}",
        create("a", ""),
        create("a", ""),
        create("b", "$(on h3)"),
        create("b", "")
    );
    expect_stdout(sh(cluster, &script)?, "h1\nh1\nh3\nh3")?;
    remove_all(cluster)
}

/// Makes the host of the socket the last choice of the scheduler.
fn load_own_host(cluster: &Cluster) -> Result<()> {
    sh(cluster, &format!("docker create $(on h1) {BUSYBOX}"))?.ok().map(drop)
}

fn hosts_do_not_change(cluster: &Cluster) -> Result<()> {
    (1..=3).try_for_each(|number| cluster.host(number).sh("mkdir /run/common")?.ok().map(drop))?;
    sh(cluster, &format!("docker run --rm -v /run/common:/d {BUSYBOX} touch /d/file"))?.ok()?;
    load_own_host(cluster)?;
    let script = format!(
        "docker volume create -o type=none -o o=bind -o device=/run/common bound >/dev/null
        for source in /run/common bound; do docker run --rm -v $source:/d {BUSYBOX} ls /d; done
        for address in 127.0.0.1 127.0.0.2 {0} {1} {1}; do node_of $(docker create -p $address:8083:80 {BUSYBOX}); done",
        cluster.host(1).ip(),
        cluster.host(3).ip()
    );
    expect_stdout(sh(cluster, &script)?, "file\nfile\nh1\nh1\nh1\nh3\nh3")?;
    sh(cluster, &format!("docker create --label com.docker.swarm.constraints=node.role==worker -v /run/common:/d {BUSYBOX}"))?
        .fails_with("path /run/common is on the nodes h2, h3; choose one with a constraint")?;
    // The data of a drained host has not moved.
    sh(cluster, "docker node update --availability drain h1")?.ok()?;
    let drained = sh(cluster, &format!("docker create -v /run/common:/d {BUSYBOX}"))?;
    sh(cluster, "docker node update --availability active h1")?.ok()?;
    drained.fails_with("path /run/common means the host of this socket")?;
    remove_all(cluster)
}

fn lists_are_in_order(cluster: &Cluster) -> Result<()> {
    let script = format!(
        "start=$(date +%s.%N); number=0
        for node in h1 h2 h3 h1 h2 h3; do number=$((number + 1)); docker create --name n$number $(on $node) {BUSYBOX} >/dev/null; done
        docker ps -l --format '{{{{.Names}}}}'; docker ps -a --format '{{{{.Names}}}}' | xargs
        docker events --since $start --until $(date +%s.%N) -f type=container -f event=create --format '{{{{.Actor.Attributes.name}}}}' | xargs"
    );
    expect_stdout(sh(cluster, &script)?, "n6\nn6 n5 n4 n3 n2 n1\nn1 n2 n3 n4 n5 n6")?;
    remove_all(cluster)
}

fn compose(cluster: &Cluster, script: &str) -> Result<Output> {
    let binary = DockerRelease::Newest.client_dir()?.join("docker-compose");
    sh(cluster, &format!("compose() {{ {} --progress quiet \"$@\"; }}; {script}", binary.display()))
}

fn compose_stays_together(cluster: &Cluster) -> Result<()> {
    cluster.host(1).sh("mkdir /run/project")?.ok()?;
    load_own_host(cluster)?;
    let services = json!({
        "app": {"image": BUSYBOX, "volumes": ["site:/site"], "mem_limit": "9000g"},
        "db": {"image": BUSYBOX},
        "web": {"image": BUSYBOX, "volumes": ["site:/site", "/run/project:/conf"], "links": ["app", "db"]},
        "sidecar": {"image": BUSYBOX, "network_mode": "service:db", "volumes": ["/run/project:/conf"]},
        "proxy": {"image": BUSYBOX, "volumes": ["/run/docker.sock:/run/docker.sock"]},
    });
    fs::write(
        cluster.host(1).dir().join("compose.yml"),
        json!({"name": "cloud", "services": services, "volumes": {"site": {}}}).to_string(),
    )?;
    expect_stdout(
        compose(
            cluster,
            "compose create; node_of $(compose ps -aq) | xargs; compose down --volumes",
        )?,
        "h1 h1 h1 h1 h1",
    )?;
    remove_all(cluster)
}

fn compose_spans_the_nodes(cluster: &Cluster) -> Result<()> {
    let write_file = |version: &str| {
        let constraint = json!({"com.docker.swarm.constraints": "node.hostname==h3"});
        let services = json!({
            "db": {"image": WEB_1, "volumes": ["data:/data"], "labels": constraint, "environment": {"VERSION": version}},
            "logger": {"image": WEB_1, "volumes": ["logs:/logs"], "labels": constraint},
            "backup": {"image": WEB_1, "volumes": ["data:/data", "logs:/logs"], "depends_on": ["logger"]},
            "web": {"image": WEB_1, "ports": ["8082:8080"], "depends_on": ["db"], "deploy": {"replicas": 3}, "environment": {"VERSION": version}},
        });
        fs::write(
            cluster.host(1).dir().join("compose.yml"),
            json!({"name": "shop", "services": services, "volumes": {"data": {}, "logs": {}}})
                .to_string(),
        )
    };
    let compose = |script: &str| compose(cluster, script);
    let expect_version = |version: &str| {
        let script = "for index in 1 2 3; do compose exec -T --index $index web wget -qO- db:8080 | grep -o '.$'; done";
        cluster.until("the name on all nodes", TIMEOUT, || {
            expect_stdout(compose(script)?, &[version; 3].join("\n"))
        })
    };
    write_file("1")?;
    expect_stdout(
        compose(
            "compose up -d; node_of $(compose ps -q web) | sort; compose exec -T db touch /data/kept",
        )?,
        "h1\nh2\nh3",
    )?;
    expect_version("1")?;
    let ids = compose("compose ps -q | sort")?.ok()?;
    expect_stdout(compose("compose up -d; compose ps -q | sort")?, &ids)?;
    // Each successor needs the port of the replica that it replaces.
    write_file("2")?;
    compose("compose up -d; compose logs")?.ok()?;
    expect_version("2")?;
    expect_stdout(compose("compose down; compose run --rm -T --entrypoint ls db /data")?, "kept")?;
    expect_stdout(
        compose(
            "compose down --volumes; docker ps -aq; docker volume ls -q; docker network ls -q -f name=shop",
        )?,
        "",
    )
}

fn objects_of_all_nodes_count(cluster: &Cluster) -> Result<()> {
    build(cluster, 2, "mail", 1)?;
    // The name of the second container is a prefix of the first one's id.
    let script = "docker network create green >/dev/null
        near=$(docker run -d --network green $(on h1) mail); name=$(echo $near | cut -c 1-3)
        docker run -d --network green --name $name $(on h3) mail >/dev/null
        node_of $name; docker ps -q -f ancestor=mail | wc -l; docker network inspect -f '{{len .Containers}}' green
        docker rm -f $name >/dev/null; node_of $near";
    expect_stdout(sh(cluster, script)?, "h3\n2\n2\nh1")?;
    sh(cluster, "docker ps -f since=any")?.fails_with("is not supported on the cluster socket")?;
    sh(cluster, "docker rmi mail")?.fails_with("(on node h1)")?;
    remove_all(cluster)?;
    let remove =
        "docker rmi mail >/dev/null; docker images --format '{{.Tag}}' mail | cut -c 1-6 | sort -u";
    expect_stdout(sh(cluster, &format!("docker network rm green; {remove}"))?, "green")?;
    build(cluster, 2, "mail", 2)?;
    sh(cluster, "docker run --rm $(on h1) mail cat /version")?.ok()?;
    let script = format!(
        "docker service create -d --name mail --replicas 0 mail >/dev/null; {remove}; docker service rm mail"
    );
    expect_stdout(sh(cluster, &script)?, "pinned\nmail")
}

fn a_silent_node_blocks_only_its_data(cluster: &Cluster) -> Result<()> {
    sh(cluster, &format!("docker run --rm $(on h2) -v far:/data {BUSYBOX} touch /data/file"))?
        .ok()?;
    cluster.host(2).disconnect()?;
    let run = format!("docker run --rm -v far:/data {BUSYBOX} ls /data");
    sh(cluster, &run)?.fails_with("node h2 does not respond, and may have volume far")?;
    expect_stdout(
        sh(
            cluster,
            &format!(
                "docker run --rm {BUSYBOX} echo a; docker run --rm $(on h1) -v near:/data {BUSYBOX} echo b"
            ),
        )?,
        "a\nb",
    )?;
    for removal in ["docker volume rm --force far", "docker rm --force anything"] {
        sh(cluster, removal)?.fails_with("node h2 ")?;
    }
    cluster.host(2).reconnect()?;
    cluster.until("the volume", LONG_TIMEOUT, || expect_stdout(sh(cluster, &run)?, "file"))
}
