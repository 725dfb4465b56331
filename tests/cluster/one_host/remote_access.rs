//! Tests the access to containers of other nodes, on two managers and a worker. Unless noted, the
//! client runs on the second manager and the container on the worker.

mod cluster_socket;
mod commands;
mod faults;

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use swarm_testkit::{
    AgentOptions, BUSYBOX, Cluster, DockerRelease, Host, Output, Testbed, bin_dir, run,
};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{create, wait_for_container};
use swarm_tests::{TIMEOUT, expect_stdout, text_at};

const CHECKS: &[Check<Cluster>] = &[
    ("names and ids", names_and_ids_reach_the_container),
    ("streams and files", streams_and_files_pass),
    ("terminals", terminals_work),
    ("life cycle and events", signals_reach_the_container_and_the_events),
    ("swarm service exec, top, stats and cp", commands::service_commands_reach_all_tasks),
    ("root follows no link of another user", commands::root_follows_no_link_of_another_user),
    ("the cluster socket", cluster_socket::responses_cover_all_nodes),
    ("the cluster or the node forbids it", faults::settings_forbid_the_access),
    ("a killed manager", faults::a_killed_manager_breaks_only_its_streams),
    ("a node that is cut off", faults::a_lost_node_ends_its_streams),
    ("a hung engine", faults::a_hung_engine_fails_its_requests),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("remote access", CheckOrder::Independent, set_up, CHECKS)]
}

/// `web.1` runs on the worker. The agent of the first manager forbids remote access to its own
/// containers.
fn set_up() -> Result<Cluster> {
    let options = |host: &Host| {
        let cluster_host =
            format!("--cluster-host=unix://{}", cluster_socket::socket(host).display());
        AgentOptions {
            extra_args: vec![cluster_host, format!("--remote-access={}", host.number() != 1)],
            ..AgentOptions::default()
        }
    };
    let cluster = Cluster::with_options(Testbed::up(3)?, options)?.form(2, 1)?;
    let script = "echo started; exec sleep infinity";
    create(
        &cluster,
        &format!(
            "--name web --constraint node.role==worker --stop-grace-period 0s {BUSYBOX} sh -c '{script}'"
        ),
    )?;
    wait_for_container(&cluster, "web")?;
    cluster.until("the task on the second manager", TIMEOUT, || {
        sh(&cluster, "$DOCKER top web.1")?.ok()
    })?;
    Ok(cluster)
}

/// Returns a shell on a host in which `$DOCKER` is the oldest client, `$NEW_DOCKER` the newest, and
/// `$SWARM` ours.
pub(crate) fn shell(cluster: &Cluster, number: u8, script: &str) -> Result<Command> {
    let mut command = cluster.host(number).command("sh");
    command
        .env("DOCKER", DockerRelease::Oldest.client()?)
        .env("NEW_DOCKER", DockerRelease::Newest.client()?)
        .env("SWARM", bin_dir()?.join("swarm"));
    command.env("DOCKER_HOST", cluster.agent(number).url()).env("DIR", cluster.host(number).dir());
    command.args(["-ec", &format!("cd $DIR; {script}")]);
    Ok(command)
}

fn sh(cluster: &Cluster, script: &str) -> Result<Output> {
    run(shell(cluster, 2, script)?)
}

/// Runs a container that is not a task, directly on the engine of a host.
fn run_standalone(
    cluster: &Cluster,
    number: u8,
    name: &str,
    flags: &[&str],
    script: &str,
) -> Result<String> {
    cluster
        .host(number)
        .docker(
            &[&["run", "--detach", "--name", name], flags, &[BUSYBOX, "sh", "-c", script]].concat(),
        )?
        .ok()
}

/// A script in the background. Its input stays open, and both outputs go to a file.
struct Client<'a> {
    cluster: &'a Cluster,
    child: Child,
    output: PathBuf,
}

impl<'a> Client<'a> {
    fn start(cluster: &'a Cluster, number: u8, script: &str) -> Result<Self> {
        let directory = cluster.host(number).dir();
        let output = directory.join(format!("client-{}.txt", fs::read_dir(directory)?.count()));
        let file = File::create(&output)?;
        let child = shell(cluster, number, script)?
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()?;
        Ok(Self { cluster, child, output })
    }

    fn on_terminal(cluster: &'a Cluster, command: &str) -> Result<Self> {
        Self::start(
            cluster,
            2,
            &format!(
                "script --quiet --return --command 'tty >tty.txt; stty rows 40 cols 150; {command}' /dev/null"
            ),
        )
    }

    fn send(&mut self, keys: &str) -> Result<()> {
        Ok(self.child.stdin.as_mut().context("no input")?.write_all(keys.as_bytes())?)
    }

    fn wait_for(&self, expected: &str) -> Result<()> {
        self.cluster.until(&format!("the output {expected:?}"), TIMEOUT, || {
            let output = fs::read_to_string(&self.output)?;
            ensure!(output.contains(expected), "{output:?}");
            Ok(())
        })
    }

    fn expect_exit(mut self, code: i32, expected: &str) -> Result<()> {
        let status = self.cluster.until("the end of the client", TIMEOUT, || {
            self.child.try_wait()?.context("it still runs")
        })?;
        let output = fs::read_to_string(&self.output)?;
        ensure!(
            status.code() == Some(code) && output.contains(expected),
            "not {code} and {expected:?}: {status}, {output:?}"
        );
        Ok(())
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        // The script is a descendant of the child. A client that has already exited needs no
        // signal.
        if let Ok(None) = self.child.try_wait() {
            drop(
                Command::new("sh")
                    .args(["-c", &format!("kill -KILL -{}", self.child.id())])
                    .status(),
            );
            drop(self.child.wait());
        }
    }
}

fn names_and_ids_reach_the_container(cluster: &Cluster) -> Result<()> {
    let task = cluster.running_tasks("web")?.pop().context("no task")?;
    let task_id = text_at(&task, "/ID").context("no id")?;
    let id = text_at(&task, "/Status/ContainerStatus/ContainerID").context("no container")?;
    for name in
        ["web.1", &format!("web.1.{task_id}"), &task_id, &task_id[..8], &id, &id[..12], &id[..8]]
    {
        expect_stdout(sh(cluster, &format!("$DOCKER exec {name} hostname"))?, &id[..12])?;
    }
    // The id of a task still inspects the task.
    for client in ["$DOCKER", "$NEW_DOCKER", "$SWARM"] {
        let script = format!(
            "{client} inspect -f '{{{{.ID}}}} {{{{.Status.ContainerStatus.ContainerID}}}}' {task_id}"
        );
        expect_stdout(sh(cluster, &script)?, &format!("{task_id} {id}"))?;
    }
    expect_stdout(sh(cluster, &format!("$NEW_DOCKER logs {task_id}"))?, "started")?;
    expect_stdout(run(shell(cluster, 1, "$NEW_DOCKER inspect -f '{{.Id}}' web.1")?)?, &id)?;
    cluster.docker(3, &["exec", "web.1", "true"])?.fails_with("No such container")?;
    sh(cluster, "$DOCKER exec web.2 true")?.fails_with("No such container: web.2")?;

    let far = run_standalone(cluster, 3, "twin", &["--publish", "8099:80"], "exec sleep infinity")?;
    expect_stdout(
        sh(cluster, "$DOCKER exec twin hostname; $DOCKER port twin 80 | head -1")?,
        &format!("{far:.12}\n0.0.0.0:8099"),
    )?;
    sh(cluster, "$DOCKER container rm twin")?.fails_with("No such container")?;
    let near = run_standalone(cluster, 2, "twin", &[], "exec sleep infinity")?;
    expect_stdout(sh(cluster, "$DOCKER exec twin hostname")?, &near[..12])?;
    cluster.docker(1, &["kill", "twin"])?.fails_with("twin is ambiguous")?;
    [2, 3].into_iter().try_for_each(|number| {
        cluster.host(number).docker(&["rm", "--force", "twin"])?.ok().map(drop)
    })
}

fn streams_and_files_pass(cluster: &Cluster) -> Result<()> {
    // The data fills every buffer on the path. `cat` exits only after a half-close.
    let script = "seq 600000 >data; for docker in $DOCKER $NEW_DOCKER; do
            $docker exec -i web.1 cat <data | cmp - data
            $docker cp data web.1:/copy; rm -f back; $docker cp web.1:/copy back; cmp data back
        done
        $DOCKER exec -i web.1 head -n 1 <data
        $DOCKER top web.1 | grep -c 'sleep infinity'";
    expect_stdout(sh(cluster, script)?, "1\n1")?;
    // The client prints dashes if the engine needs more than two seconds for a sample.
    cluster.until("a sample", TIMEOUT, || {
        expect_stdout(sh(cluster, "$DOCKER stats --no-stream --format '{{.PIDs}}' web.1")?, "1")
    })?;
    let output = sh(cluster, "$NEW_DOCKER exec web.1 sh -c 'echo out; echo err >&2; exit 5'")?;
    ensure!(
        output.code() == Some(5) && output.stdout == "out\n" && output.stderr == "err\n",
        "{output}"
    );
    sh(cluster, "$DOCKER cp web.1:/absent .")?.fails_with("/absent")
}

fn terminals_work(cluster: &Cluster) -> Result<()> {
    for command in ["$DOCKER exec -it web.1", "$SWARM service exec -it web"] {
        let script = "trap \"exit 9\" INT; while sleep 0.1; do stty size; done";
        fs::write(cluster.host(2).dir().join("sizes.sh"), script)?;
        let mut client =
            Client::on_terminal(cluster, &format!("{command} sh -c \"$(cat sizes.sh)\""))?;
        client.wait_for("40 150")?;
        sh(cluster, "stty -F $(cat tty.txt) rows 31 cols 99")?.ok()?;
        client.wait_for("31 99")?;
        client.send("\x03")?;
        client.expect_exit(9, "")?;
    }
    run_standalone(cluster, 3, "talk", &["--interactive", "--tty"], "exec sh")?;
    let mut client = Client::on_terminal(cluster, "$NEW_DOCKER attach --detach-keys ctrl-x talk")?;
    client.send("echo $((40 + 2))\n")?;
    client.wait_for("42")?;
    client.send("\x18")?;
    client.expect_exit(1, "read escape sequence")?;
    let mut client = Client::on_terminal(cluster, "$DOCKER attach talk")?;
    client.send("echo $((40 + 3))\n")?;
    client.wait_for("43")?;
    client.send("exit 3\n")?;
    client.expect_exit(3, "")
}

fn signals_reach_the_container_and_the_events(cluster: &Cluster) -> Result<()> {
    let script = "trap 'echo signal' USR1; trap 'exit 7' TERM; echo ready; while :; do sleep 1000 & wait $!; done";
    run_standalone(cluster, 3, "job", &[], script)?;
    let follower = Client::start(cluster, 2, "$DOCKER logs --follow job")?;
    let waiter = Client::start(cluster, 2, "$DOCKER wait job")?;
    follower.wait_for("ready")?;
    expect_stdout(
        sh(cluster, "$DOCKER exec job echo a b; $DOCKER kill --signal USR1 job")?,
        "a b\njob",
    )?;
    follower.wait_for("signal")?;
    expect_stdout(sh(cluster, "$DOCKER stop --time 100 job")?, "job")?;
    follower.expect_exit(0, "ready\nsignal\n")?;
    waiter.expect_exit(0, "7")?;
    expect_stdout(
        sh(cluster, "$DOCKER restart job; $DOCKER inspect -f '{{.State.Running}}' job")?,
        "job\ntrue",
    )?;

    let format = "{{with .Actor.Attributes}}{{.client}} {{.manager}} {{.node}} {{.operation}} {{or .command .signal \"-\"}}{{end}}";
    let events = [
        "events",
        "--since",
        "1h",
        "--until",
        "0s",
        "-f",
        "event=remote_access",
        "-f",
        "container=job",
        "--format",
        format,
    ];
    let hosts = format!("uid 0 {} {}", cluster.host(2).hostname(), cluster.host(3).hostname());
    let expected = ["exec echo", "kill USR1", "logs -", "restart -", "stop -"]
        .map(|operation| format!("{hosts} {operation}"));
    cluster.until("the events on the other manager", TIMEOUT, || {
        let mut lines = cluster.docker(1, &events)?.lines()?;
        lines.sort();
        ensure!(lines == expected, "{lines:?}");
        Ok(())
    })
}
