//! Tests images without a registry, on a manager and two workers. The third host has Debian's
//! newest engine with the containerd store.

use std::fs;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{
    AgentOptions, Cluster, DockerRelease, Host, Output, Request, Testbed, run_with_timeout,
};
use swarm_tests::registry::{self, Registry};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{remove, service, swarm_stdout};
use swarm_tests::{LONG_TIMEOUT, create_service, expect_stdout, service_spec, text_at};

use crate::one_host::registry::{update_like_docker_29, with_login};

const CHECKS: &[Check<Cluster>] = &[
    ("a worker does not choose the image of another node", workers_do_not_choose_images),
    ("a prune keeps the tag and the service", a_prune_keeps_the_tag),
    ("a prune keeps a pinned build whose tag has moved", a_prune_keeps_a_pinned_build),
    ("a build on a manager runs everywhere, rolls and rolls back", |cluster| {
        builds_run_everywhere(cluster, 1, "shop")
    }),
    ("a build on a worker with the containerd store runs everywhere", |cluster| {
        trusting_workers(cluster, |cluster| builds_run_everywhere(cluster, 3, "cart"))
    }),
    ("clients that do not pin", unpinned_tags_are_fetched),
    ("the settings limit the sources", settings_limit_the_sources),
    ("a manager pulls for all", one_node_pulls),
    ("a transfer survives a killed manager and a lost source", |cluster| {
        trusting_workers(cluster, transfers_survive_faults)
    }),
    ("the newest build counts, also while its node is away", |cluster| {
        trusting_workers(cluster, the_newest_build_counts)
    }),
    ("a failed look-up keeps the deployed image", |cluster| {
        trusting_workers(cluster, failed_lookups_keep_the_image)
    }),
    ("a pull waits for a download slot", a_pull_waits_for_a_slot),
    ("a full disk of containerd is noticed", the_disk_of_containerd_counts),
    ("old images are removed", old_images_are_removed),
    ("a stack returns to an old build of the containerd store", a_stack_returns_to_an_old_build),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    let with_managers = || Cluster::formed(3, 1);
    vec![
        Scenario::new("image sharing", CheckOrder::Independent, with_default_settings, CHECKS),
        Scenario::new(
            "image sharing among managers",
            CheckOrder::Independent,
            with_managers,
            &[("the leader dies", the_leader_dies)],
        ),
    ]
}

/// Returns a cluster in which the builds of workers count.
pub(crate) fn set_up() -> Result<Cluster> {
    let cluster = with_default_settings()?;
    swarm_stdout(&cluster, "update --image-sharing=on")?;
    Ok(cluster)
}

fn trusting_workers(cluster: &Cluster, check: impl FnOnce(&Cluster) -> Result<()>) -> Result<()> {
    swarm_stdout(cluster, "update --image-sharing=on")?;
    let result = check(cluster);
    result.and(swarm_stdout(cluster, "update --image-sharing=managers").map(drop))
}

/// Each agent has the default sockets. It removes no image until a check changes its configuration
/// file.
fn with_default_settings() -> Result<Cluster> {
    let binaries = DockerRelease::Newest.engine_dir()?;
    let testbed = Testbed::up(3)?;
    testbed.host(3).stop_dockerd()?;
    testbed.host(3).start_dockerd_from(
        Some(&binaries),
        &["--feature=containerd-snapshotter", "--storage-driver=overlayfs"],
    )?;
    testbed
        .hosts()
        .iter()
        .try_for_each(|host| fs::write(host.dir().join("agent.toml"), "image-gc-threshold = 0"))?;
    let options = |host: &Host| {
        let extra_args = vec![
            "--host=unix:///run/swarm/swarm.sock".to_owned(),
            format!("--config={}/agent.toml", host.dir().display()),
        ];
        AgentOptions { image_gc: true, extra_args, ..AgentOptions::default() }
    };
    Cluster::with_options(testbed, options)?.form(1, 2)
}

pub(crate) fn sh(cluster: &Cluster, number: u8, script: &str) -> Result<Output> {
    run_with_timeout(
        crate::one_host::remote_access::shell(cluster, number, script)?,
        2 * LONG_TIMEOUT,
        None,
    )
}

/// Builds an image with two layers of random data, which stay the same for one name, and a top
/// layer with the file `/version`.
pub(crate) fn build(cluster: &Cluster, number: u8, name: &str, version: u32) -> Result<()> {
    let script = format!(
        r#"mkdir -p build/{name}/root/bin; cd build/{name}; echo {version} >version
        if [ ! -e Dockerfile ]; then
            cp "$(command -v busybox)" root/bin/; for applet in sh sleep cat; do ln -s busybox root/bin/$applet; done
            head -c 3000000 /dev/urandom >root/a; head -c 3000000 /dev/urandom >b
            printf 'FROM scratch\nCOPY root /\nCOPY b /\nLABEL build={name}\nSTOPSIGNAL KILL\nCMD ["/bin/sleep", "infinity"]\nCOPY version /\n' >Dockerfile
        fi
        DOCKER_BUILDKIT=0 $NEW_DOCKER build --quiet --tag {name} ."#
    );
    sh(cluster, number, &script)?.ok().map(drop)
}

pub(crate) fn wait_for_version(
    cluster: &Cluster,
    service: &str,
    count: usize,
    version: u32,
) -> Result<()> {
    cluster.until(&format!("version {version} of {service}"), LONG_TIMEOUT, || {
        let containers = cluster.containers(service)?;
        ensure!(
            containers.len() == count && cluster.running_tasks(service)?.len() == count,
            "{}",
            errors(cluster, service)?
        );
        let check = |(number, id): &(u8, String)| {
            expect_stdout(
                cluster.host(*number).docker(&["exec", id, "cat", "/version"])?,
                &version.to_string(),
            )
        };
        containers.iter().try_for_each(check)
    })
}

fn errors(cluster: &Cluster, service: &str) -> Result<String> {
    Ok(cluster.tasks(service)?.iter().filter_map(|task| text_at(task, "/Status/Err")).collect())
}

fn wait_for_error(cluster: &Cluster, service: &str, expected: &str) -> Result<()> {
    cluster.until(expected, LONG_TIMEOUT, || {
        errors(cluster, service)
            .and_then(|errors| errors.contains(expected).then_some(()).context(errors))
    })
}

fn image_of(cluster: &Cluster, name: &str) -> Result<String> {
    text_at(&service(cluster, name)?, "/Spec/TaskTemplate/ContainerSpec/Image").context("no image")
}

/// Returns the agent's log lines about completed transfers of an image.
fn transfers(cluster: &Cluster, number: u8, image: &str) -> Result<Vec<String>> {
    let log = fs::read_to_string(cluster.agent(number).log())?;
    Ok(log
        .lines()
        .filter(|line| line.contains("fetched an image") && line.contains(image))
        .map(str::to_owned)
        .collect())
}

fn builds_run_everywhere(cluster: &Cluster, builder: u8, name: &str) -> Result<()> {
    build(cluster, builder, name, 1)?;
    let created = sh(
        cluster,
        1,
        &format!(
            "$NEW_DOCKER service create -d --name {name} --replicas 3 --update-parallelism 0 {name}"
        ),
    )?;
    ensure!(created.status.success() && created.stderr.is_empty(), "{created}");
    ensure!(image_of(cluster, name)?.starts_with(&format!("{name}:latest@sha256:")));
    wait_for_version(cluster, name, 3, 1)?;
    expect_stdout(
        sh(cluster, 1, &format!("$DOCKER ps -f name={name} --format '{{{{.Image}}}}'"))?,
        &format!("{name}:latest"),
    )?;

    build(cluster, builder, name, 2)?;
    // Another update keeps the pinned image.
    let first = image_of(cluster, name)?;
    sh(cluster, 1, &format!("$DOCKER service update -d --label-add a=b {name}"))?.ok()?;
    ensure!(image_of(cluster, name)? == first);
    swarm_stdout(cluster, &format!("service update -d --image {name} {name}"))?;
    wait_for_version(cluster, name, 3, 2)?;
    for number in [1, 2, 3].into_iter().filter(|number| *number != builder) {
        let lines = transfers(cluster, number, &format!("{name}@"))?;
        ensure!(
            lines.len() == 2 && lines[0].contains("layers=3") && lines[1].contains("layers=1"),
            "h{number}: {lines:?}"
        );
    }
    swarm_stdout(cluster, &format!("service rollback -d {name}"))?;
    wait_for_version(cluster, name, 3, 1)?;
    remove(cluster, &[name])
}

/// Client libraries never pin, and the docker CLI 29 does not pin an update.
fn unpinned_tags_are_fetched(cluster: &Cluster) -> Result<()> {
    build(cluster, 1, "plain", 1)?;
    create_service(cluster, 1, &service_spec("plain", "plain", 3))?;
    wait_for_version(cluster, "plain", 3, 1)?;
    for version in [2, 3] {
        build(cluster, 1, "plain", version)?;
        update_like_docker_29(cluster, "plain", "plain:latest", "")?;
        wait_for_version(cluster, "plain", 3, version)?;
    }
    remove(cluster, &["plain"])
}

fn workers_do_not_choose_images(cluster: &Cluster) -> Result<()> {
    let on_cluster = |command: &str| {
        sh(cluster, 1, &format!("DOCKER_HOST=unix:///run/swarm/cluster.sock $NEW_DOCKER {command}"))
    };
    let create = |name: &str, host: &str, image: &str| {
        swarm_stdout(
            cluster,
            &format!(
                "service create -d --name {name} --restart-condition none --constraint node.hostname=={host} {image}"
            ),
        )
    };
    build(cluster, 1, "pay", 1)?;
    create("pay", "h2", "pay")?;
    wait_for_version(cluster, "pay", 1, 1)?;
    build(cluster, 2, "evil", 666)?;
    create("evil", "h1", "evil")?;
    wait_for_error(
        cluster,
        "evil",
        "--image-sharing is not on, and only the worker h2 has the image evil:latest",
    )?;
    on_cluster("run evil true")?.fails_with("--image-sharing is not on")?;

    // The worker is the only source of the digest, and offers another image under it.
    let pinned = image_of(cluster, "pay")?;
    let hex = pinned.rsplit(':').next().unwrap_or_default();
    sh(
        cluster,
        2,
        &format!("$DOCKER tag evil pay:pinned-{hex}; $DOCKER tag evil localhost:1/pay"),
    )?
    .ok()?;
    sh(cluster, 1, "$DOCKER rmi -f $($DOCKER images -q pay)")?.ok()?;
    on_cluster(&format!("run --pull never --label com.docker.swarm.constraints=node.hostname==h1 pay@sha256:{hex} cat /version"))?
        .fails_with("No such image")?;
    create("copy", "h1", &pinned)?;
    wait_for_error(cluster, "copy", "fetch from h2 failed: the source offers another image")?;
    let updated = sh(cluster, 1, "$SWARM service update -d --image pay pay")?;
    ensure!(
        updated.status.success() && updated.stderr.contains("keeps its digest"),
        "the look-up has succeeded: {updated}"
    );
    ensure!(image_of(cluster, "pay")? == pinned, "the worker chose the digest");
    trusting_workers(cluster, |cluster| {
        create("private", "h1", "localhost:1/pay")?;
        wait_for_error(cluster, "private", "No such image: localhost:1/pay")?;
        on_cluster("run --pull never localhost:1/pay true")?.fails_with("No such image").map(drop)
    })?;
    expect_stdout(sh(cluster, 1, "$DOCKER images -q -f label=build=evil")?, "")?;
    remove(cluster, &["pay", "evil", "copy", "private"])
}

fn a_prune_keeps_the_tag(cluster: &Cluster) -> Result<()> {
    let check = |builder: u8, name: &str| {
        let stack =
            serde_json::json!({"services": {"app": {"image": name, "deploy": {"mode": "global"}}}});
        let deploy = || {
            sh(
                cluster,
                1,
                &format!("echo '{stack}' | $NEW_DOCKER stack deploy --detach -c - {name}"),
            )?
            .ok()
        };
        let service = format!("{name}_app");
        build(cluster, builder, name, 1)?;
        deploy()?;
        wait_for_version(cluster, &service, 3, 1)?;
        let pinned = image_of(cluster, &service)?;
        cluster
            .host(builder)
            .docker(&["image", "prune", "-af", "--filter", &format!("label=build={name}")])?
            .ok()?;
        expect_stdout(
            sh(cluster, builder, &format!("$DOCKER images --format '{{{{.Tag}}}}' {name}"))?,
            "latest",
        )?;
        expect_stdout(
            sh(
                cluster,
                builder,
                &format!("$DOCKER ps -f name={service} --format '{{{{.Image}}}}'"),
            )?,
            &format!("{name}:latest"),
        )?;
        // The builder still finds the image by its digest.
        swarm_stdout(
            cluster,
            &format!(
                "service update --force --update-parallelism 0 --update-monitor 1ms {service}"
            ),
        )?;
        // The pin also outlives the tag.
        cluster.host(builder).docker(&["rmi", "--force", name])?.ok()?;
        deploy()?;
        ensure!(image_of(cluster, &service)? == pinned, "the deployment dropped the pin");
        remove(cluster, &[&service])
    };
    check(1, "kiosk")?;
    trusting_workers(cluster, |_| check(3, "stall"))
}

fn a_prune_keeps_a_pinned_build(cluster: &Cluster) -> Result<()> {
    build(cluster, 1, "batch", 1)?;
    swarm_stdout(
        cluster,
        "service create --detach --name batch --replicas 0 --stop-grace-period 0s batch",
    )?;
    build(cluster, 1, "batch", 2)?;
    cluster.until("the agent's tag", swarm_tests::TIMEOUT, || {
        let tags = sh(cluster, 1, "$DOCKER images --format '{{.Tag}}' batch")?.ok()?;
        ensure!(tags.contains("pinned-"), "{tags}");
        Ok(())
    })?;
    cluster.host(1).docker(&["image", "prune", "-f", "--filter", "label=build=batch"])?.ok()?;
    swarm_stdout(cluster, "service scale --detach batch=1")?;
    wait_for_version(cluster, "batch", 1, 1)?;
    remove(cluster, &["batch"])
}

fn settings_limit_the_sources(cluster: &Cluster) -> Result<()> {
    build(cluster, 1, "trusted", 1)?;
    swarm_stdout(cluster, "update --image-sharing=off")?;
    // Docker's client does not know the setting, and must not reset it.
    let script = "$DOCKER swarm update --task-history-limit 4; $DOCKER service create -d --name trusted --constraint node.hostname==h3 trusted";
    let created = sh(cluster, 1, script)?;
    ensure!(created.stderr.contains("could not be accessed on a registry"), "{created}");
    wait_for_error(cluster, "trusted", "No such image: trusted:latest")?;
    swarm_stdout(cluster, "update --image-sharing=managers")?;
    wait_for_version(cluster, "trusted", 1, 1)?;
    remove(cluster, &["trusted"])
}

fn one_node_pulls(cluster: &Cluster) -> Result<()> {
    let registry = Registry::start(cluster)?;
    registry.push_images(cluster)?;
    build(cluster, 2, "pushed", 1)?;
    let image = registry::image(cluster, "shared");
    let login = cluster.host(1).dir().join("login");
    let script = format!(
        "$DOCKER tag pushed {image}; $DOCKER --config {} push {image}; $DOCKER rmi pushed {image}",
        login.display()
    );
    sh(cluster, 2, &script)?.ok()?;
    swarm_stdout(cluster, "update --share-pulled-images=on")?;
    let log = cluster.host(1).dir().join("registry/log");
    let earlier_bytes = fs::read_to_string(&log)?.len();
    with_login(
        cluster,
        &format!("service create -d --name pulled --mode global --with-registry-auth {image}"),
    )?
    .ok()?;
    wait_for_version(cluster, "pulled", 3, 1)?;
    let log = fs::read_to_string(&log)?.split_off(earlier_bytes);
    let size =
        |line: &str| line.split("HTTP/1.1\" 200 ").nth(1)?.split(' ').next()?.parse::<u64>().ok();
    let sent: u64 = log.lines().filter(|line| line.contains("\"GET ")).filter_map(size).sum();
    ensure!((6_000_000..9_000_000).contains(&sent), "the registry sent {sent} bytes: {log}");
    swarm_stdout(cluster, "update --share-pulled-images=off")?;
    remove(cluster, &["pulled"])
}

/// At this rate a layer takes a minute, so the faults hit the middle of a transfer.
fn throttle(cluster: &Cluster, number: u8, is_slow: bool) -> Result<()> {
    let change = if is_slow {
        "add dev eth0 root tbf rate 400kbit burst 20kb latency 200ms"
    } else {
        "del dev eth0 root"
    };
    cluster.host(number).sh(&format!("tc qdisc {change}"))?.ok().map(drop)
}

fn wait_for_progress(cluster: &Cluster, service: &str, expected: &str) -> Result<()> {
    cluster.until(expected, LONG_TIMEOUT, || {
        let messages: Vec<_> = cluster
            .tasks(service)?
            .iter()
            .filter_map(|task| text_at(task, "/Status/Message"))
            .collect();
        ensure!(
            messages
                .iter()
                .any(|message| message.starts_with(expected) && message.ends_with(" MB")),
            "{messages:?}"
        );
        Ok(())
    })
}

fn transfers_survive_faults(cluster: &Cluster) -> Result<()> {
    let create = |name: &str, image: &str, host: &str| {
        swarm_stdout(
            cluster,
            &format!(
                "service create -d --name {name} --restart-condition none --constraint node.hostname=={host} {image}"
            ),
        )
    };
    for image in ["slow", "lost"] {
        build(cluster, 2, image, 1)?;
    }
    throttle(cluster, 2, true)?;
    create("first", "slow", "h3")?;
    wait_for_progress(cluster, "first", "fetching slow from h2: ")?;
    cluster.agent(1).manager().context("no manager")?.kill()?;
    throttle(cluster, 2, false)?;
    wait_for_version(cluster, "first", 1, 1)?;
    cluster.wait_ready(1, 2)?;

    // One of the two sources of `slow` is cut off, which is the only source of `lost`.
    [2, 3].into_iter().try_for_each(|number| throttle(cluster, number, true))?;
    create("second", &image_of(cluster, "first")?, "h1")?;
    create("third", "lost", "h1")?;
    wait_for_progress(cluster, "second", "fetching slow from h2, h3: ")?;
    wait_for_progress(cluster, "third", "fetching lost from h2: ")?;
    cluster.host(2).disconnect()?;
    [2, 3].into_iter().try_for_each(|number| throttle(cluster, number, false))?;
    wait_for_version(cluster, "second", 1, 1)?;
    wait_for_error(cluster, "third", "fetch from h2 failed: node h2 ")?;
    expect_stdout(sh(cluster, 1, "$DOCKER images -q lost")?, "")?;
    cluster.host(2).reconnect()?;
    cluster.wait_ready(1, 2)?;
    remove(cluster, &["first", "second", "third"])
}

/// The worker builds, a follower creates the service, and the other follower runs it.
fn the_leader_dies(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "update --image-sharing=on")?;
    build(cluster, 4, "far", 1)?;
    throttle(cluster, 4, true)?;
    sh(cluster, 2, "$SWARM service create -d --name far --restart-condition none --constraint node.hostname==h3 far")?.ok()?;
    wait_for_progress(cluster, "far", "fetching far from h4: ")?;
    cluster.agent(1).manager().context("no manager")?.kill()?;
    throttle(cluster, 4, false)?;
    wait_for_version(cluster, "far", 1, 1)
}

fn the_newest_build_counts(cluster: &Cluster) -> Result<()> {
    let deploy =
        || swarm_stdout(cluster, "service update -d --update-parallelism 0 --image moved moved");
    build(cluster, 1, "moved", 1)?;
    swarm_stdout(cluster, "service create -d --name moved --constraint node.hostname==h3 moved")?;
    build(cluster, 2, "moved", 2)?;
    deploy()?;
    wait_for_version(cluster, "moved", 1, 2)?;
    let pinned = image_of(cluster, "moved")?;
    cluster.agent(2).stop()?;
    deploy()?;
    ensure!(image_of(cluster, "moved")? == pinned, "the silent builder changed the image");
    let run = "DOCKER_HOST=unix:///run/swarm/cluster.sock $NEW_DOCKER run --rm moved cat /version";
    expect_stdout(sh(cluster, 1, run)?, "2")?;
    cluster.agent(2).start_again()?;
    cluster.until("the session of the builder", LONG_TIMEOUT, || {
        sh(cluster, 1, "DOCKER_HOST=unix:///run/swarm/cluster.sock $DOCKER images -f label=com.docker.swarm.node.name=h2")?.ok()
    })?;
    sh(cluster, 1, "$DOCKER tag moved moved:backup")?.ok()?;
    deploy()?;
    ensure!(image_of(cluster, "moved")? == pinned, "another tag changed the image");
    // The cache returns the older image, and the agent remembers the time of its tag longer than
    // the engine does.
    build(cluster, 1, "moved", 1)?;
    cluster.until("the first build again", LONG_TIMEOUT, || {
        expect_stdout(sh(cluster, 1, run)?, "1")
    })?;
    // The engine keeps its last 256 events.
    for _ in 0..130 {
        cluster
            .host(1)
            .docker_api(&Request::post("/volumes/create", &serde_json::json!({"Name": "event"})))?
            .ok()?;
        cluster.host(1).docker_api(&Request::new("DELETE", "/volumes/event"))?.ok()?;
    }
    cluster.agent(1).restart()?;
    cluster.wait_ready(1, 2)?;
    cluster.until("the first build after a restart", LONG_TIMEOUT, || {
        expect_stdout(sh(cluster, 1, run)?, "1")
    })?;
    remove(cluster, &["moved"])
}

/// No host reaches Docker Hub. Both services have a digest that no node has as a build, like one of
/// a registry. A build on the third host stands for a pull, which its store cannot tell from one.
fn failed_lookups_keep_the_image(cluster: &Cluster) -> Result<()> {
    let idle = |image: &str| serde_json::json!({"image": image, "deploy": {"replicas": 0}});
    let file = serde_json::json!({"services": {"stale": idle("stale"), "pulled": idle("pulled")}});
    fs::write(cluster.host(1).dir().join("kept.yml"), file.to_string())?;
    let deploy =
        |flags: &str| sh(cluster, 1, &format!("$SWARM stack deploy -d -c kept.yml {flags}"));
    let pin = |image: &str| format!("{image}:latest@sha256:{}", "a".repeat(64));
    let services = ["project_stale", "project_pulled", "stack_stale", "stack_pulled"];
    let pin_of = |service: &str| pin(service.rsplit('_').next().unwrap_or_default());

    build(cluster, 1, "stale", 1)?;
    deploy("--resolve-image never --compose project")?.ok()?;
    deploy("--resolve-image never stack")?.ok()?;
    for service in services {
        let update = format!("--no-resolve-image --image {} {service}", pin_of(service));
        swarm_stdout(cluster, &format!("service update -d {update}"))?;
    }
    build(cluster, 3, "pulled", 1)?;

    let project = deploy("--compose project")?;
    deploy("stack")?.ok()?;
    swarm_stdout(cluster, "service update -d --image pulled stack_pulled")?;
    update_like_docker_29(cluster, "stack_stale", "stale:latest", "")?;
    deploy("--pull --compose project")?.fails_with("could not pull")?;
    deploy("--pull stack")?.fails_with("could not pull")?;

    for service in services {
        ensure!(image_of(cluster, service)? == pin_of(service), "{service} has another image");
    }
    ensure!(project.status.success() && project.stderr.contains("keeps its image"), "{project}");

    // A later build is the operator's choice.
    build(cluster, 1, "stale", 2)?;
    deploy("--compose project")?.ok()?;
    deploy("stack")?.ok()?;
    for service in ["project_stale", "stack_stale"] {
        ensure!(image_of(cluster, service)? != pin("stale"), "{service} lacks the build");
    }

    // One build of the containerd store replaces another.
    remove(cluster, &["project_pulled", "stack_pulled"])?;
    fs::write(
        cluster.host(1).dir().join("kept.yml"),
        serde_json::json!({"services": {"app": idle("pulled")}}).to_string(),
    )?;
    deploy("--compose built")?.ok()?;
    let first = image_of(cluster, "built_app")?;
    build(cluster, 3, "pulled", 2)?;
    deploy("--compose built")?.ok()?;
    ensure!(image_of(cluster, "built_app")? != first, "the project lacks the second build");

    remove(cluster, &["project_stale", "stack_stale", "built_app"])
}

/// Two pulls of the operator have four large layers, and the engine has three slots.
fn a_pull_waits_for_a_slot(cluster: &Cluster) -> Result<()> {
    let registry = Registry::start(cluster)?;
    registry.push_images(cluster)?;
    let docker = format!("$DOCKER --config {}", registry::config_dir(cluster, "login").display());
    let [first, second, queued] =
        ["first", "second", "queued"].map(|tag| registry::image(cluster, tag));
    for (name, image) in [("first", &first), ("second", &second), ("queued", &queued)] {
        build(cluster, 1, name, 2)?;
        sh(cluster, 1, &format!("$DOCKER tag {name} {image} && {docker} push {image}"))?.ok()?;
    }
    build(cluster, 2, "queued", 1)?;
    sh(cluster, 2, &format!("$DOCKER tag queued {queued}"))?.ok()?;

    cluster
        .host(1)
        .sh("tc qdisc add dev eth0 root tbf rate 6mbit burst 20kb latency 200ms")?
        .ok()?;
    let pulls = format!(
        "{docker} pull {first} >first.log 2>&1 & {docker} pull {second} >second.log 2>&1 &"
    );
    sh(cluster, 2, &pulls)?.ok()?;
    cluster.until("both pulls", LONG_TIMEOUT, || {
        sh(cluster, 2, "grep -q 'fs layer' first.log && grep -q 'fs layer' second.log")?.ok()
    })?;
    let flags = "--no-resolve-image --with-registry-auth --constraint node.hostname==h2";
    with_login(cluster, &format!("service create -d --name queued {flags} {queued}"))?.ok()?;

    let started = cluster.wait_running("queued", 1, 2 * LONG_TIMEOUT);
    throttle(cluster, 1, false)?;
    started?;
    wait_for_version(cluster, "queued", 1, 2)?;
    remove(cluster, &["queued"])
}

/// The content of containerd moves to a small file system, apart from the engine's directory.
fn the_disk_of_containerd_counts(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(3);
    let content = host.docker_data().join("containerd/daemon/io.containerd.content.v1.content");
    let content = content.display();
    let wait_for_disk = |is_full: bool| {
        // A new agent describes its node at once.
        cluster.agent(3).restart()?;
        cluster.until("the state of the disk", LONG_TIMEOUT, || {
            let node = cluster.query(&Request::get("/nodes/h3"))?;
            ensure!((node["Description"]["Engine"]["DiskFull"] == true) == is_full, "{node}");
            Ok(())
        })
    };

    host.sh(&format!("mount -t tmpfs -o size=1m none {content} && fallocate -l 1M {content}/a"))?
        .ok()?;
    let noticed = wait_for_disk(true).and_then(|()| cluster.swarm(3, &["doctor"]));
    host.sh(&format!("umount {content}"))?.ok()?;

    let findings = noticed?.stdout;
    ensure!(findings.contains(&format!("{content} has 0B free")), "{findings}");
    wait_for_disk(false)
}

fn old_images_are_removed(cluster: &Cluster) -> Result<()> {
    let mut digests = Vec::new();
    for version in 1..=4 {
        if version == 2 {
            remove(cluster, &["aging"])?;
        }
        build(cluster, 1, "aging", version)?;
        let command = if version <= 2 {
            "create --name aging --replicas 3"
        } else {
            "update --update-parallelism 0 --image aging"
        };
        swarm_stdout(cluster, &format!("service {command} -d aging"))?;
        wait_for_version(cluster, "aging", 3, version)?;
        digests.push(format!(
            "pinned-{}",
            image_of(cluster, "aging")?.rsplit(':').next().unwrap_or_default()
        ));
    }
    let mut kept = digests.split_off(1);
    kept.sort();
    for number in [2, 3] {
        build(cluster, number, "fresh", 1)?;
        expect_stdout(
            sh(
                cluster,
                number,
                "$DOCKER container prune -f >/dev/null; $DOCKER images -q aging | wc -l",
            )?,
            "4",
        )?;
        fs::write(cluster.host(number).dir().join("agent.toml"), "image-gc-threshold = 1")?;
        cluster.agent(number).restart()?;
        cluster.until("only the images of the history", LONG_TIMEOUT, || {
            expect_stdout(
                sh(cluster, number, "$DOCKER images --format '{{.Tag}}' aging | sort")?,
                &kept.join("\n"),
            )
        })?;
        expect_stdout(sh(cluster, number, "$DOCKER images -q fresh | wc -l")?, "1")?;
    }
    Ok(())
}

/// Only the history of the stack names the first build, and only its builder has it. The builder
/// remains a manager.
fn a_stack_returns_to_an_old_build(cluster: &Cluster) -> Result<()> {
    swarm_stdout(cluster, "node promote h3")?;
    cluster.wait_ready(2, 1)?;
    cluster.until("the new manager", LONG_TIMEOUT, || cluster.swarm(3, &["node", "ls"])?.ok())?;
    build(cluster, 3, "source", 0)?;
    let app = "{build: build/source, deploy: {mode: global, update_config: {parallelism: 0, monitor: 1ms}}}";
    // The history ends with the last service of a stack.
    let file = format!(
        "services: {{app: {app}, idle: {{image: 'localhost/idle', deploy: {{replicas: 0}}}}}}"
    );
    fs::write(cluster.host(3).dir().join("stack.yml"), file)?;
    for version in 1..=2 {
        sh(
            cluster,
            3,
            &format!(
                "echo {version} >build/source/version; $SWARM stack deploy --build -c stack.yml old"
            ),
        )?
        .ok()?;
        wait_for_version(cluster, "old_app", 3, version)?;
    }
    sh(cluster, 3, "touch build/source/version; $SWARM stack plan --build -c stack.yml old")?
        .ok()?;
    remove(cluster, &["old_app"])?;
    for number in [1, 2, 3] {
        cluster.until("no container", LONG_TIMEOUT, || {
            expect_stdout(sh(cluster, number, "$DOCKER ps -aq -f name=old_app")?, "")
        })?;
    }
    for number in [1, 2] {
        sh(cluster, number, "$DOCKER images -q old_app | xargs $DOCKER rmi -f")?.ok()?;
    }
    // The agent removes the newest image last.
    sh(cluster, 3, "$DOCKER tag source source:shared-1; $DOCKER rmi source; echo 'image-gc-threshold = 1' >agent.toml")?.ok()?;
    cluster.agent(3).restart()?;
    cluster.until("no unused image", LONG_TIMEOUT, || {
        expect_stdout(sh(cluster, 3, "$DOCKER images -q source")?, "")
    })?;
    swarm_stdout(cluster, "stack rollback --detach --to 1 old")?;
    wait_for_version(cluster, "old_app", 3, 1)
}
