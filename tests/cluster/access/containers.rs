//! Reaches the containers of tasks on the worker over the API port.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster};
use swarm_tests::{TIMEOUT, expect_stdout, text_at};

use super::shell::{User, admin};

pub(super) fn only_an_operator_enters_a_task(cluster: &Cluster) -> Result<()> {
    let flags = "--label com.docker.stack.namespace=kiosk --constraint node.role==worker --stop-grace-period 0s --env KEY=hidden";
    let command = "sh -c 'echo started; exec sleep infinity'";
    admin(
        cluster,
        &format!(
            "swarm service create --detach --no-resolve-image --name kiosk_app {flags} {BUSYBOX} {command}"
        ),
    )?;
    let operator = User::create(cluster, "kiosk-operator", "--role operator --stack kiosk")?;
    let viewer = User::create(cluster, "kiosk-viewer", "--role viewer --stack kiosk")?;
    let foreigner = User::create(cluster, "booth-operator", "--role operator --stack booth")?;
    let task = cluster.wait_running("kiosk_app", 1, TIMEOUT)?.pop().context("no task")?;
    let task_id = text_at(&task, "/ID").context("no id")?;
    let id = text_at(&task, "/Status/ContainerStatus/ContainerID").context("no container")?;

    streams_and_files_pass(&operator)?;
    operator.run("docker exec --privileged kiosk_app.1 true")?.fails_with("Privileged")?;
    operator.run("docker top kiosk_app.1 -o pid")?.fails_with("only these options")?;

    expect_stdout(
        viewer.run("docker ps --filter name=^kiosk_ --format '{{.Names}} {{.State}}'")?,
        &format!("kiosk_app.1.{task_id} running"),
    )?;
    expect_stdout(
        viewer.run("docker inspect --format '{{.Config.Env}}' kiosk_app.1")?,
        "[KEY=<redacted>]",
    )?;
    let inspection = viewer.run("docker inspect kiosk_app.1")?.ok()?;
    for field in [r#""Restarting": false"#, r#""RestartCount": 0"#] {
        ensure!(inspection.contains(field), "{inspection}");
    }
    ensure!(!viewer.run(&format!("docker inspect {task_id}"))?.ok()?.contains("hidden"));
    viewer.run("docker logs kiosk_app.1")?.fails_with("lacks the right 'logs'")?;
    viewer.run("docker exec kiosk_app.1 true")?.fails_with("lacks the right 'exec'")?;
    viewer.run("docker cp kiosk_app.1:/kiosk.txt -")?.fails_with("lacks the right 'exec'")?;

    expect_stdout(foreigner.run("docker ps --all --quiet")?, "")?;
    for name in ["kiosk_app.1", &task_id[..8], &id[..12]] {
        foreigner.run(&format!("docker exec {name} true"))?.fails_with("No such container")?;
        foreigner.run(&format!("docker top {name}"))?.fails_with("No such container")?;
    }

    admin(cluster, "swarm update --remote-access=off")?;
    let refused = operator.run("docker exec kiosk_app.1 true");
    admin(cluster, "swarm update --remote-access=on")?;
    refused?.fails_with("remote access is off")?;

    a_removal_ends_the_exec(cluster, &operator)?;
    cluster.until("the audit records", TIMEOUT, || {
        let log = admin(cluster, "swarm audit --stack kiosk --format json")?;
        for words in [
            ["kiosk-operator", "task.exec", "\"wc\""],
            ["kiosk-operator", "task.copy-to", "allowed"],
            ["kiosk-operator", "task.copy-from", "/kiosk.txt"],
            ["kiosk-viewer", "task.exec", "denied"],
        ] {
            ensure!(
                log.lines().any(|line| words.iter().all(|word| line.contains(word))),
                "no {words:?} in {log}"
            );
        }
        ensure!(!log.contains("hidden"), "{log}");
        Ok(())
    })?;
    admin(cluster, "swarm service rm -d kiosk_app").map(drop)
}

fn streams_and_files_pass(operator: &User<'_>) -> Result<()> {
    for (script, expected) in [
        ("head -c 1000000 /dev/zero | docker exec -i kiosk_app.1 wc -c", "1000000"),
        (
            "docker exec --env A=hidden kiosk_app.1 sh -c 'test $A = hidden && exit 7' || echo $?",
            "7",
        ),
        ("docker exec -t kiosk_app.1 tty | cut -c-8", "/dev/pts"),
        ("docker exec --detach kiosk_app.1 true", ""),
        (
            "echo text >kiosk.txt; docker cp kiosk.txt kiosk_app.1:/; docker cp kiosk_app.1:/kiosk.txt - | tar -xO",
            "text",
        ),
        ("docker logs kiosk_app.1", "started"),
        (
            "swarm service cp kiosk.txt kiosk_app:/copy; echo input | swarm service exec -i kiosk_app cat /copy -",
            "text\ninput",
        ),
        ("swarm service top kiosk_app | grep -c infinity", "1"),
        ("swarm service stats --no-stream kiosk_app | grep -c 'kiosk_app.1.*%'", "1"),
    ] {
        expect_stdout(operator.run(script)?, expected)?;
    }
    Ok(())
}

fn a_removal_ends_the_exec(cluster: &Cluster, operator: &User<'_>) -> Result<()> {
    let mut command =
        operator.command("exec docker exec kiosk_app.1 sh -c 'echo inside; exec sleep infinity'");
    let mut client = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let mut lines = BufReader::new(client.stdout.take().context("no output")?).lines();
    ensure!(lines.next().context("the exec has ended")?? == "inside");
    admin(cluster, "swarm user rm kiosk-operator")?;
    let status = cluster
        .until("the end of the exec", TIMEOUT, || client.try_wait()?.context("it still runs"))?;
    ensure!(!status.success());
    Ok(())
}

pub(super) fn a_deployer_pins_only_its_own_images(cluster: &Cluster) -> Result<()> {
    let user = User::create(cluster, "atelier", "--role deployer --stack atelier")?;
    admin(
        cluster,
        &format!(
            "docker tag {BUSYBOX} atelier/app:1; docker tag {BUSYBOX} atelier/app:2; mkdir atelier; tar -xf atelier.tar -C atelier"
        ),
    )?;
    user.deploy("atelier", "services: {app: {image: 'atelier/app:1', deploy: {replicas: 0}}}")?
        .ok()?;
    let curl = |path: &str| {
        let tls = "--cacert atelier/tls/docker/ca.pem --cert atelier/tls/docker/cert.pem --key atelier/tls/docker/key.pem";
        format!(
            "curl --silent --show-error --noproxy '*' {tls} https://{}:{}{path}",
            cluster.host(1).ip(),
            super::shell::API_PORT
        )
    };
    for (image, expected) in [
        ("atelier/app:1", "Descriptor"),
        (BUSYBOX, "\"message\""),
        ("registry.invalid/app", "swarm stack grant atelier --registry registry.invalid"),
    ] {
        let response = user.run(&curl(&format!("/distribution/{image}/json")))?.ok()?;
        ensure!(response.contains(expected), "{image}: {response}");
    }
    admin(cluster, "swarm stack grant atelier --registry 127.0.0.1:1/team")?;
    for (registry, expected) in
        [("127.0.0.1:1", "connection refused"), ("127.0.0.1:2", "--registry 127.0.0.1:2")]
    {
        let output = user.run(&format!(
            "echo secret | docker login --username ann --password-stdin {registry}"
        ))?;
        ensure!(output.stderr.contains(expected), "{output}");
    }
    // This is the request of Docker 29, which does not ask for the digest.
    let inspect =
        |field: &str| format!("docker service inspect --format '{{{{json {field}}}}}' atelier_app");
    let update =
        curl(&format!("/services/atelier_app/update?version=$({})", inspect(".Version.Index")));
    let flags =
        "--user-agent Docker-Client/29.0.0 --header Content-Type:application/json --data @-";
    let image = inspect(".Spec.TaskTemplate.ContainerSpec.Image");
    cluster.until("the service's VIP, after which its version stays", TIMEOUT, || {
        user.run(&format!("{} | grep Addr", inspect(".Endpoint")))?.ok()
    })?;
    let output = user
        .run(&format!("{} | sed s/app:1/app:2/g | {update} {flags}; {image}", inspect(".Spec")))?
        .ok()?;
    ensure!(output.contains("atelier/app:2@sha256:"), "{output}");
    user.run("docker stack rm atelier")?.ok().map(drop)
}
