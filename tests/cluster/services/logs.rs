//! Tests `service logs` on two managers and a worker, with both clients and with a slow reader.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use swarm_testkit::{BUSYBOX, Cluster, DockerRelease, Process};
use swarm_tests::scenario::{Check, CheckOrder, Scenario};
use swarm_tests::services::{create, remove, swarm, update, wait_for_container, words};
use swarm_tests::{TIMEOUT, expect_stderr, expect_stdout, node_id, text_at};

/// The size and number of the lines of the flooding service. Together they far exceed all buffers
/// on the path.
const LINE_BYTES: usize = 200;
const LINES: usize = 120_000;
/// The number of tasks that start on one node at once: several times the node's limit of concurrent
/// starts.
const CONCURRENT_TASKS: usize = 24;
/// How much a daemon may grow for a stalled reader, including its other work and allocator
/// overhead.
const GROWTH_KIB_MAX: u64 = 24 << 10;

/// Runs a command with our client on the first host and with docker on the second, whose node has
/// its session elsewhere.
fn run_both_clients(cluster: &Cluster, line: &str) -> Result<[swarm_testkit::Output; 2]> {
    let words = words(line);
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    Ok([cluster.swarm(1, &words)?, cluster.docker(2, &words)?])
}

/// Sorts the lines, because the order between tasks is undefined.
fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<_> = text.lines().collect();
    lines.sort_unstable();
    lines
}

fn lines_name_their_task_and_node(cluster: &Cluster) -> Result<()> {
    // Only three of ten slots can run, and short slot numbers are padded. The sleep orders stdout
    // and stderr, which the engine reads concurrently.
    let script =
        "for n in 1 2 3; do echo line $n; done; sleep 1; echo oops >&2; exec sleep infinity";
    create(
        cluster,
        &format!(
            "--name talk --replicas 10 --replicas-max-per-node 1 --stop-grace-period 0s --env COLOR=red --log-opt env=COLOR \
             {BUSYBOX} sh -c '{script}'"
        ),
    )?;
    let tasks = cluster.wait_running("talk", 3, TIMEOUT)?;
    let mut expected = Vec::new();
    for task in &tasks {
        let id = text_at(task, "/ID").context("a task without id")?;
        let nodes = cluster.nodes()?;
        let node = nodes
            .iter()
            .find(|node| node["ID"] == task["NodeID"])
            .context("a task without node")?;
        let host = text_at(node, "/Description/Hostname").context("a node without name")?;
        let slot = task["Slot"].to_string();
        let spaces = " ".repeat(6 - slot.len());
        expected
            .extend((1..=3).map(|n| format!("talk.{slot}.{}@{host}{spaces}| line {n}", &id[..12])));
    }
    expected.sort();
    // A container that has just started may not have written all its lines.
    cluster.until("all lines", TIMEOUT, || {
        for output in run_both_clients(cluster, "service logs talk")? {
            ensure!(
                output.status.success() && sorted(&output.stdout) == expected,
                "not {expected:?}: {output}"
            );
            ensure!(
                output.stderr.lines().count() == 3
                    && output.stderr.lines().all(|line| line.ends_with("    | oops")),
                "{output}"
            );
        }
        Ok(())
    })?;
    for flags in [
        "--raw",
        "--tail 1",
        "-n 0",
        "--no-trunc",
        "--no-task-ids",
        "--no-resolve",
        "--details",
        "-t",
        "--since 1h",
        "-t --raw",
    ] {
        let [ours, dockers] = run_both_clients(cluster, &format!("service logs {flags} talk"))?;
        let same = sorted(&ours.stdout) == sorted(&dockers.stdout)
            && sorted(&ours.stderr) == sorted(&dockers.stderr);
        ensure!(ours.status.success() && same, "{flags}: {ours}\n{dockers}");
    }
    let [details, _] = run_both_clients(cluster, "service logs --details --raw --tail 1 talk")?;
    ensure!(
        details.stdout.lines().all(|line| line.starts_with("COLOR=red,com.docker.swarm.node.id=")),
        "{details}"
    );
    Ok(())
}

fn one_task_is_read_alone(cluster: &Cluster) -> Result<()> {
    let task = cluster.running_tasks("talk")?.into_iter().next_back().context("no task")?;
    let id = text_at(&task, "/ID").context("a task without id")?;
    for output in run_both_clients(cluster, &format!("service logs --raw --tail 2 {id}"))? {
        // `--tail` counts the lines of stdout and stderr together.
        ensure!(
            (output.stdout.as_str(), output.stderr.as_str()) == ("line 3\n", "oops\n"),
            "{output}"
        );
    }
    let since = text_at(&task, "/Status/Timestamp").context("a task without time")?;
    let later = format!("service logs --raw --since {}9-12-31 {id}", &since[..3]);
    expect_stdout(swarm(cluster, &later)?, "")?;
    for output in run_both_clients(cluster, "service logs nope")? {
        expect_stderr(&output, 1, "no such task or service: nope")?;
    }
    Ok(())
}

fn unreadable_logs_report_the_reason(cluster: &Cluster) -> Result<()> {
    let sleep = "exec sleep infinity";
    create(
        cluster,
        &format!("--name screen --tty --stop-grace-period 0s {BUSYBOX} sh -c 'echo seen; {sleep}'"),
    )?;
    create(
        cluster,
        &format!(
            "--name silent --log-driver none --stop-grace-period 0s {BUSYBOX} sh -c '{sleep}'"
        ),
    )?;
    cluster.wait_running("screen", 1, TIMEOUT)?;
    cluster.wait_running("silent", 1, TIMEOUT)?;
    for output in run_both_clients(cluster, "service logs screen")? {
        expect_stderr(&output, 1, "tty service logs only supported with --raw")?;
    }
    cluster.until("the terminal's line", TIMEOUT, || {
        run_both_clients(cluster, "service logs --raw screen")?
            .into_iter()
            .try_for_each(|output| expect_stdout(output, "seen"))
    })?;
    for output in run_both_clients(cluster, "service logs silent")? {
        ensure!(output.code() == Some(1), "{output}");
        output.fails_with("configured logging driver does not support reading")?;
    }
    remove(cluster, &["screen", "silent"])
}

fn a_damaged_line_hides_no_other_line(cluster: &Cluster) -> Result<()> {
    create(cluster, &format!("--name torn --stop-grace-period 0s {BUSYBOX} sleep infinity"))?;
    let task = wait_for_container(cluster, "torn")?;
    let host = cluster.host(task.host);
    let path = text_at(&task.container, "/LogPath").context("a container without a log")?;
    let print = |lines: &str| {
        host.docker(&["exec", &task.id()?, "sh", "-c", &format!("seq {lines} >/proc/1/fd/1")])?.ok()
    };
    let expect_lines = |flags: &str, lines: &str| {
        cluster.until("all lines", TIMEOUT, || {
            expect_stdout(swarm(cluster, &format!("service logs --raw {flags} torn"))?, lines)
        })
    };
    print("1 3")?;
    expect_lines("", "1\n2\n3")?;

    // The first line loses its end, so the second one follows a fragment.
    host.sh(&format!(
        "dd if=/dev/zero of={path} bs=1 count=9 conv=notrunc seek=$(($(head -n 1 {path} | wc -c) - 9))"
    ))?
    .ok()?;

    expect_lines("", "2\n3")?;
    expect_lines("--tail 2", "2\n3")?;
    let followers = LogFollower::both(cluster, "torn", &["--raw"])?;
    followers.iter().try_for_each(|follower| follower.wait_for_text(cluster, "2\n3\n"))?;
    print("4 4")?;
    followers.iter().try_for_each(|follower| follower.wait_for_text(cluster, "2\n3\n4\n"))?;
    remove(cluster, &["torn"])
}

fn nodes_search_files_and_other_drivers(cluster: &Cluster) -> Result<()> {
    let flags = "--stop-grace-period 0s --constraint node.hostname==h3";
    let script = "seq 3000; exec sleep infinity";
    for (name, log) in [
        ("rotated", "--log-opt max-size=50k --log-opt max-file=9"),
        ("binary", "--log-driver local"),
    ] {
        create(cluster, &format!("--name {name} {flags} {log} {BUSYBOX} sh -c '{script}'"))?;
    }
    for name in ["rotated", "binary"] {
        let search = |flags: &str| swarm(cluster, &format!("service logs --raw {flags} {name}"));
        cluster.until("the first and the last line", TIMEOUT, || {
            expect_stdout(search("--grep '^(1|3000)$'")?, "1\n3000")
        })?;
        expect_stdout(search("--grep 999 --tail 2 --since 1h --until 0s")?, "1999\n2999")?;
        expect_stdout(search("--until 1h")?, "")?;
    }
    let [piped, found] = ["", "--grep 'line 2'"]
        .map(|grep| swarm(cluster, &format!("service logs -t --details {grep} talk"))?.ok());
    let expected =
        Vec::from_iter(piped?.lines().filter(|line| line.ends_with("line 2")).map(str::to_owned))
            .join("\n");
    let found = found?;
    ensure!(
        sorted(&found) == sorted(&expected) && found.lines().count() == 3,
        "{found}\nis not\n{expected}"
    );

    let mut command = cluster.agent(1).swarm_command()?;
    command
        .args(["service", "logs", "--follow", "--raw", "--tail", "1", "--grep", "999", "rotated"]);
    let follower = LogFollower::start(cluster, "searched", command)?;
    follower.wait_for_text(cluster, "2999\n")?;
    swarm(cluster, "service exec rotated sh -c 'seq 9998 9999 >/proc/1/fd/1'")?.ok()?;
    follower.wait_for_text(cluster, "9999\n")?;
    ensure!(follower.stdout()? == "2999\n9998\n9999\n", "{}", follower.stdout()?);

    remove(cluster, &["rotated", "binary"])?;
    ["rotated", "binary"].into_iter().try_for_each(|name| {
        cluster.until("the kept log", TIMEOUT, || {
            expect_stdout(
                swarm(cluster, &format!("service logs --all --raw --grep '^(1|3000)$' {name}"))?,
                "1\n3000",
            )
        })
    })
}

fn the_first_cause_of_a_crash_loop_outlives_its_stack(cluster: &Cluster) -> Result<()> {
    let flags = "--name shop_db --label com.docker.stack.namespace=shop --constraint node.hostname==h3 --restart-delay 1ms";
    let script =
        "[ -e /data/broken ] && echo repeated || echo first cause; touch /data/broken; exit 1";
    create(cluster, &format!("{flags} --mount src=crash,dst=/data {BUSYBOX} sh -c '{script}'"))?;
    cluster.until("a history without the first task", TIMEOUT, || {
        let all = swarm(cluster, "service logs --all --raw shop_db")?.ok()?;
        let of_history = swarm(cluster, "service logs --raw shop_db")?.ok()?;
        ensure!(
            all.matches("first cause").count() == 1
                && of_history.starts_with("repeated")
                && !of_history.contains("first"),
            "{all}"
        );
        Ok(())
    })?;
    swarm(cluster, "stack rm --detach shop")?.ok()?;
    ensure!(
        swarm(cluster, "stack logs shop")?.ok()?.contains("| repeated"),
        "the logs are missing while their containers are removed"
    );
    cluster.agent(3).restart()?;
    for command in ["service logs --all shop_db", "stack logs shop"] {
        cluster.until(command, TIMEOUT, || {
            expect_stdout(
                swarm(cluster, &format!("{command} --no-task-ids --grep cause"))?,
                "shop_db.1@h3    | first cause",
            )
        })?;
    }
    swarm(cluster, "stack logs forum")?.fails_with("nothing found in stack: forum")?;
    swarm(cluster, "service logs --all nope")?.fails_with("no node has kept a log: nope")
}

/// A running `service logs --follow` and the files that it writes to.
struct LogFollower {
    child: Child,
    out: PathBuf,
    errors: PathBuf,
}

impl LogFollower {
    /// Starts our client on the first host and docker on the second.
    fn both(cluster: &Cluster, service: &str, flags: &[&str]) -> Result<[Self; 2]> {
        let follow = [&["service", "logs", "--follow"], flags, &[service]].concat();
        let mut ours = cluster.agent(1).swarm_command()?;
        ours.args(&follow);
        let client = &DockerRelease::Oldest.client()?;
        let mut dockers = cluster.host(2).docker_command(client, &cluster.agent(2).url());
        dockers.args(&follow);
        Ok([
            Self::start(cluster, &format!("{service}-ours"), ours)?,
            Self::start(cluster, &format!("{service}-dockers"), dockers)?,
        ])
    }

    fn start(cluster: &Cluster, name: &str, mut command: Command) -> Result<Self> {
        let [out, errors] =
            ["out", "errors"].map(|kind| cluster.host(1).dir().join(format!("{name}.{kind}")));
        command.stdin(Stdio::null()).stdout(File::create(&out)?).stderr(File::create(&errors)?);
        Ok(Self { child: command.spawn()?, out, errors })
    }

    fn stdout(&self) -> Result<String> {
        Ok(fs::read_to_string(&self.out)?)
    }

    fn wait_for_text(&self, cluster: &Cluster, text: &str) -> Result<()> {
        cluster.until(&format!("{text:?} in {}", self.out.display()), TIMEOUT, || {
            let stdout = self.stdout()?;
            ensure!(stdout.contains(text), "{stdout:?}");
            Ok(())
        })
    }

    /// Waits until the client exits. Returns its exit code and standard error.
    fn wait_for_exit(&mut self, cluster: &Cluster) -> Result<(Option<i32>, String)> {
        let what = format!("the end of the client that writes to {}", self.out.display());
        let status =
            cluster.until(&what, TIMEOUT, || self.child.try_wait()?.context("it still follows"))?;
        Ok((status.code(), fs::read_to_string(&self.errors)?))
    }
}

impl Drop for LogFollower {
    fn drop(&mut self) {
        // The process may have exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

fn followers_see_tasks_that_move(cluster: &Cluster) -> Result<()> {
    let script = "echo here; exec sleep infinity";
    let flags = "--name wander --constraint node.hostname==h2 --stop-grace-period 0s";
    create(cluster, &format!("{flags} {BUSYBOX} sh -c '{script}'"))?;
    cluster.wait_running("wander", 1, TIMEOUT)?;
    let mut followers = LogFollower::both(cluster, "wander", &["--tail", "0"])?;
    // `--tail 0` skips existing lines but shows all lines of new tasks.
    update(
        cluster,
        "wander",
        "--constraint-rm node.hostname==h2 --constraint-add node.hostname==h3",
    )?;
    for follower in &followers {
        follower.wait_for_text(cluster, "@h3    | here\n")?;
    }
    // A restart of the node's agent neither loses nor repeats a line.
    cluster.agent(3).restart()?;
    update(
        cluster,
        "wander",
        "--constraint-rm node.hostname==h3 --constraint-add node.hostname==h1",
    )?;
    for follower in &followers {
        follower.wait_for_text(cluster, "@h1    | here\n")?;
        let stdout = follower.stdout()?;
        ensure!(stdout.lines().count() == 2, "{stdout}");
    }
    // The stream ends when the service is removed.
    remove(cluster, &["wander"])?;
    for follower in &mut followers {
        let (code, errors) = follower.wait_for_exit(cluster)?;
        ensure!(code == Some(0), "{code:?}: {errors}");
    }
    Ok(())
}

/// A node limits concurrent starts, and the engine ends the log stream of a container that has not
/// started yet.
fn followers_see_tasks_that_start_together(cluster: &Cluster) -> Result<()> {
    let script = "echo here; exec sleep infinity";
    let flags = "--name crowd --replicas 0 --constraint node.hostname==h3 --stop-grace-period 0s";
    create(cluster, &format!("{flags} {BUSYBOX} sh -c '{script}'"))?;
    let followers = LogFollower::both(cluster, "crowd", &[])?;
    update(cluster, "crowd", &format!("--replicas {CONCURRENT_TASKS}"))?;
    for follower in &followers {
        cluster.until("a line of each task", TIMEOUT, || {
            let stdout = follower.stdout()?;
            ensure!(stdout.lines().count() == CONCURRENT_TASKS, "{stdout}");
            Ok(())
        })?;
    }
    remove(cluster, &["crowd"])
}

/// Counts the ticks that a follower printed, and checks that they are consecutive from 1.
fn ticks(follower: &LogFollower) -> Result<usize> {
    let stdout = follower.stdout()?;
    let whole = stdout.rsplit_once('\n').map_or("", |(lines, _)| lines);
    for (line, number) in whole.lines().zip(1..) {
        ensure!(line == format!("tick {number}"), "{line:?} at line {number}");
    }
    Ok(whole.lines().count())
}

/// A client of the killed manager gets an error and can retry. Other clients are unaffected,
/// whichever manager was the leader.
fn a_killed_manager_breaks_only_its_own_streams(cluster: &Cluster) -> Result<()> {
    let script = "n=0; while sleep 0.1; do n=$((n+1)); echo tick $n; done";
    create(
        cluster,
        &format!(
            "--name clock --constraint node.hostname==h3 --stop-grace-period 0s {BUSYBOX} sh -c '{script}'"
        ),
    )?;
    cluster.wait_running("clock", 1, TIMEOUT)?;
    let mut followers = LogFollower::both(cluster, "clock", &["--raw"])?;
    let wait_for_more = |follower: &LogFollower, from: usize| {
        cluster.until("more lines", TIMEOUT, || {
            let count = ticks(follower)?;
            ensure!(count > from + 10, "{count} after {from}");
            Ok(count)
        })
    };
    for follower in &followers {
        wait_for_more(follower, 0)?;
    }
    for (dies, number) in [1, 2].into_iter().enumerate() {
        cluster
            .agent(number)
            .manager()
            .with_context(|| format!("h{number} has no manager"))?
            .kill()?;
        let (code, errors) = followers[dies].wait_for_exit(cluster)?;
        ensure!(code == Some(1) && errors.trim_end() == "unexpected EOF", "{code:?}: {errors}");
        ticks(&followers[dies])?;
        if dies == 0 {
            wait_for_more(&followers[1], ticks(&followers[1])?)?;
        }
        cluster.until("a response from the manager that is back", TIMEOUT, || {
            let output = &run_both_clients(cluster, "service logs --raw --tail 2 clock")?[dies];
            ensure!(output.status.success() && output.stdout.lines().count() == 2, "{output}");
            Ok(())
        })?;
    }
    cluster.wait_ready(2, 1)?;
    remove(cluster, &["clock"])
}

fn resident_kib(process: &Process) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", process.pid))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    Ok(line.trim().trim_end_matches(" kB").parse()?)
}

fn a_slow_reader_blocks_no_other_and_gets_everything(cluster: &Cluster) -> Result<()> {
    let script =
        format!("yes $(printf %0{}d 7) | head -n {LINES}; exec sleep infinity", LINE_BYTES - 1);
    create(
        cluster,
        &format!(
            "--name flood --constraint node.hostname==h3 --stop-grace-period 0s {BUSYBOX} sh -c '{script}'"
        ),
    )?;
    cluster.wait_running("flood", 1, TIMEOUT)?;
    let daemons =
        [cluster.agent(1).process(), cluster.agent(1).manager(), cluster.agent(3).process()];
    let daemons: Vec<Process> = daemons.into_iter().flatten().collect();
    let resident = || daemons.iter().map(resident_kib).collect::<Result<Vec<_>>>();
    let fast = || -> Result<Duration> {
        let started_at = Instant::now();
        let text = swarm(cluster, "service logs --raw flood")?.ok()?;
        ensure!(text.len() + 1 == LINES * LINE_BYTES, "{} bytes", text.len());
        Ok(started_at.elapsed())
    };
    // The log is complete once the engine has stored all lines.
    cluster.until("all that was written", TIMEOUT, fast)?;
    let alone = fast()?;
    let before = resident()?;
    let mut slow = UnixStream::connect(cluster.agent(1).socket())?;
    slow.set_read_timeout(Some(TIMEOUT))?;
    slow.write_all(b"GET /v1.41/services/flood/logs?stdout=1 HTTP/1.0\r\nHost: x\r\n\r\n")?;
    let mut chunk = [0; 4096];
    let mut read = slow.read(&mut chunk)?;
    let head = String::from_utf8_lossy(&chunk[..read]);
    let body = head.find("\r\n\r\n").context("no head")? + 4;
    ensure!(head.contains(" 200 OK"), "{head}");
    let beside = fast()?;
    println!("{beside:?} with a stalled reader, {alone:?} alone");
    for (daemon, (before, now)) in daemons.iter().zip(before.iter().zip(resident()?)) {
        ensure!(
            now < before + GROWTH_KIB_MAX,
            "{} grew from {before} to {now} KiB",
            daemon.program()
        );
    }
    // Reads slowly at first, then to the end.
    while read < 1 << 20 {
        std::thread::yield_now();
        read += slow.read(&mut chunk[..512])?;
    }
    read += slow.read_to_end(&mut Vec::new())?;
    ensure!(read - body == LINES * (LINE_BYTES + 8), "{} bytes came", read - body);
    remove(cluster, &["flood"])
}

fn an_unavailable_node_is_reported(cluster: &Cluster) -> Result<()> {
    let node = node_id(cluster.agent(3))?;
    cluster.host(3).kill_all()?;
    for output in run_both_clients(cluster, "service logs --tail 3 talk")? {
        ensure!(output.code() == Some(1) && output.stdout.lines().count() >= 4, "{output}");
        ensure!(!output.stdout.contains("@h3"), "{output}");
        output.fails_with(&format!("some logs could not be retrieved for the following reasons: node {node} is not available"))?;
    }
    Ok(())
}

const CHECKS: &[Check<Cluster>] = &[
    ("lines name their task and node", lines_name_their_task_and_node),
    ("one task is read alone", one_task_is_read_alone),
    ("unreadable logs report the reason", unreadable_logs_report_the_reason),
    ("a damaged line hides no other line", a_damaged_line_hides_no_other_line),
    ("nodes search files and other drivers", nodes_search_files_and_other_drivers),
    (
        "the first cause of a crash loop outlives its stack",
        the_first_cause_of_a_crash_loop_outlives_its_stack,
    ),
    ("followers see tasks that move", followers_see_tasks_that_move),
    ("followers see tasks that start together", followers_see_tasks_that_start_together),
    ("a killed manager breaks only its own streams", a_killed_manager_breaks_only_its_own_streams),
    (
        "a slow reader blocks no other and gets everything",
        a_slow_reader_blocks_no_other_and_gets_everything,
    ),
    ("an unavailable node is reported", an_unavailable_node_is_reported),
];

pub(crate) fn scenarios() -> Vec<Scenario> {
    vec![Scenario::new("logs", CheckOrder::Sequence, || Cluster::formed(2, 1), CHECKS)]
}
