//! Tests the cluster socket of the second manager. The first manager forbids remote access, so
//! every response lacks it.

use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster, Host, Output, Request};
use swarm_tests::expect_stdout;

use super::{Client, run_standalone, sh};

const NODE_LABEL: &str = "com.docker.swarm.node.name";

pub(super) fn socket(host: &Host) -> std::path::PathBuf {
    host.run_dir().join("cluster.sock")
}

/// Prefixes a script with the selection of the cluster socket.
pub(super) fn on_cluster(cluster: &Cluster, script: &str) -> String {
    format!("export DOCKER_HOST=unix://{}; {script}", socket(cluster.host(2)).display())
}

pub(super) fn responses_cover_all_nodes(cluster: &Cluster) -> Result<()> {
    let sh = |script: &str| -> Result<Output> { sh(cluster, &on_cluster(cluster, script)) };
    let [h1, h2, h3] = [1, 2, 3].map(|number| cluster.host(number).hostname());
    let format = "{{.Action}} {{index .Actor.Attributes \"node.name\"}}";
    let events = Client::start(
        cluster,
        2,
        &on_cluster(
            cluster,
            &format!("exec $DOCKER events --since 1m -f label=demo --format '{format}'"),
        ),
    )?;
    for number in [2, 3] {
        run_standalone(
            cluster,
            number,
            &format!("demo{number}"),
            &["--label=demo", "--volume=demo:/data"],
            "exec sleep infinity",
        )?;
    }
    events.wait_for(&format!("start {h2}"))?;
    events.wait_for(&format!("start {h3}"))?;

    let label = format!("{{{{.Label \"{NODE_LABEL}\"}}}}");
    for docker in ["$DOCKER", "$NEW_DOCKER"] {
        expect_stdout(
            sh(&format!("{docker} ps -f label=demo --format '{{{{.Names}}}} {label}' | sort"))?,
            &format!("demo2 {h2}\ndemo3 {h3}"),
        )?;
        // The client omits a container whose sample takes more than two seconds, so the test reads
        // the stream.
        let stats = Client::start(
            cluster,
            2,
            &on_cluster(cluster, &format!("exec {docker} stats --format '{{{{.Name}}}}'")),
        )?;
        ["demo2", "demo3"].into_iter().try_for_each(|name| stats.wait_for(name))?;
        expect_stdout(sh(&format!("{docker} images -q {BUSYBOX} | wc -l"))?, "1")?;
        expect_stdout(
            sh(&format!(
                "{docker} system df --format '{{{{.Type}}}} {{{{.TotalCount}}}}' | grep Volumes"
            ))?,
            "Local Volumes 2",
        )?;
    }
    expect_stdout(
        sh("$DOCKER inspect -f '{{.Node.Name}}' demo2 demo3; $DOCKER exec demo3 echo ok")?,
        &format!("{h2}\n{h3}\nok"),
    )?;
    let volumes = sh(&format!("$DOCKER volume ls --format '{{{{.Name}}}} {label}' | sort"))?;
    ensure!(volumes.stdout == format!("demo {h2}\ndemo {h3}\n"), "{volumes}");
    let listed =
        cluster.host(2).unix_request(&socket(cluster.host(2)), &Request::get("/volumes"))?;
    let warning = format!("{h1} is left out: node {h1} forbids remote access");
    ensure!(
        listed.header("warning").is_some_and(|text| text.contains(&warning))
            && listed.text().contains(&warning),
        "{listed:?}"
    );
    sh("$DOCKER ps -f nonsense=1")?.fails_with("nonsense")?;
    sh("$DOCKER plugin ls")?.fails_with("is not supported on the cluster socket")?;
    cluster
        .host(3)
        .unix_request(&socket(cluster.host(3)), &Request::get("/volumes"))?
        .expect_error(503, "not a swarm manager")?;

    let python = crate::compatibility::docker_py::find_python()?;
    let program = "import docker
for container in sorted(docker.from_env().containers.list(filters={'label': 'demo'}), key=lambda container: container.name):
    result = container.exec_run(['sh', '-c', 'echo -n out; exit 4'])
    print(container.attrs['Node']['Name'], container.image.tags[0], result.output.decode(), result.exit_code)";
    expect_stdout(
        sh(&format!("{} -c \"{program}\"", python.display()))?,
        &format!("{h2} {BUSYBOX} out 4\n{h3} {BUSYBOX} out 4"),
    )?;

    // The agent of the worker restarts, and the stream of events resumes where it stopped.
    cluster.agent(3).stop()?;
    cluster.host(3).docker(&["kill", "demo3"])?.ok()?;
    cluster.agent(3).start_again()?;
    events.wait_for(&format!("die {h3}"))?;
    let names = "$DOCKER ps -a -f label=demo --format '{{.Names}}'";
    sh("$DOCKER kill demo2; $DOCKER wait demo2")?.ok()?;
    expect_stdout(
        sh(&format!(
            "$DOCKER container prune -f --filter label={NODE_LABEL}={h2} --filter label=demo >/dev/null; {names}"
        ))?,
        "demo3",
    )?;
    expect_stdout(
        sh(&format!("$DOCKER system prune -f --filter label=demo >/dev/null; {names}"))?,
        "",
    )
}
