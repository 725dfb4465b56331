//! Tests hijacked connections and streaming responses.

use std::fs;

use anyhow::{Result, ensure};
use swarm_testkit::{BUSYBOX, run_with_input};
use swarm_tests::{TIMEOUT, expect_stdout};

use super::Setup;

pub(crate) fn exec_and_attach_have_both_directions(setup: &Setup) -> Result<()> {
    // The input fills every buffer on the path. `cat` exits only if the agent forwards EOF.
    let input: Vec<u8> =
        (0..200_000_u32).flat_map(|line| format!("line {line}\n").into_bytes()).collect();
    let output =
        setup.docker_with_input(1, &["run", "--rm", "--interactive", BUSYBOX, "cat"], &input)?;
    ensure!(
        output.stdout.as_bytes() == input,
        "{} of {} bytes came back",
        output.stdout.len(),
        input.len()
    );
    output.ok()?;

    setup
        .docker(1, &["run", "--detach", "--interactive", "--name", "talk", BUSYBOX, "sh"])?
        .ok()?;
    let exec = ["exec", "--interactive", "talk", "sh", "-c", "wc -c; echo done >&2; exit 5"];
    let output = setup.docker_with_input(1, &exec, &input)?;
    ensure!(output.code() == Some(5) && output.stderr == "done\n", "{output}");
    ensure!(output.stdout.trim() == input.len().to_string(), "{output}");

    // With `--tty` the program sees a terminal.
    let shown =
        setup.terminal(1, "exec --interactive --tty talk sh -c 'tty; stty size; exit 4'")?;
    ensure!(shown.code() == Some(4) && shown.stdout.contains("/dev/pts/"), "{shown}");
    let mut command = setup.shell(1);
    command
        .args(["-c", "script --quiet --return --command \"$DOCKER exec -it talk sh\" /dev/null"]);
    let shown = run_with_input(command, b"echo $((40 + 2)) answers\nexit 6\n")?;
    ensure!(shown.code() == Some(6) && shown.stdout.contains("42 answers"), "{shown}");

    // Attaches to a running container. The FIFO keeps the input open, because the client exits at
    // once on EOF.
    let attach = "mkfifo /run/input; exec 3<>/run/input; echo 'echo attached; exit 3' >&3; $DOCKER attach talk </run/input";
    let output = setup.sh(1, attach)?;
    ensure!(output.code() == Some(3) && output.stdout == "attached\n", "{output}");
    expect_stdout(setup.docker(1, &["logs", "talk"])?, "attached")?;
    expect_stdout(setup.docker(1, &["rm", "talk"])?, "talk")
}

/// Output arrives while the request is still open.
pub(crate) fn logs_and_events_flow(setup: &Setup) -> Result<()> {
    let dir = setup.cluster.host(1).dir();
    let logs = dir.join("followed.txt");
    let events = dir.join("events.txt");
    let listener = format!(
        "$DOCKER events --filter container=speaker --format '{{{{.Action}}}}' >{} 2>&1 & echo $!",
        events.display()
    );
    let listener = setup.sh(1, &listener)?.ok()?;
    // A listener receives no earlier events, so the first event proves that it is connected.
    setup.cluster.until("an event", TIMEOUT, || {
        setup.docker(1, &["run", "--rm", "--name", "speaker", BUSYBOX, "true"])?.ok()?;
        ensure!(fs::read_to_string(&events)?.contains("create"), "nothing yet");
        Ok(())
    })?;

    let script = "trap 'echo two; exit 1' USR1; echo one; sleep infinity & wait $!";
    setup
        .docker(1, &["run", "--detach", "--name", "speaker", BUSYBOX, "sh", "-c", script])?
        .ok()?;
    let follower = setup
        .sh(1, &format!("$DOCKER logs --follow speaker >{} 2>&1 & echo $!", logs.display()))?
        .ok()?;
    let file_contains = |expected: &'static str, file: &std::path::Path| {
        let file = file.to_owned();
        move || {
            let text = fs::read_to_string(&file)?;
            ensure!(text.contains(expected), "{text:?}");
            Ok(())
        }
    };
    setup.cluster.until("the first line", TIMEOUT, file_contains("one\n", &logs))?;
    ensure!(fs::read_to_string(&logs)? == "one\n");
    expect_stdout(setup.docker(1, &["kill", "--signal", "USR1", "speaker"])?, "speaker")?;
    setup.cluster.until("the second line", TIMEOUT, file_contains("one\ntwo\n", &logs))?;
    setup.cluster.until("the end of the logs", TIMEOUT, || {
        let left = setup.sh(1, &format!("kill -0 {follower} 2>&1"))?;
        ensure!(!left.status.success(), "the client still follows");
        Ok(())
    })?;
    setup.cluster.until("the event of the signal", TIMEOUT, file_contains("\nkill\n", &events))?;
    setup.cluster.until("the die event", TIMEOUT, file_contains("\ndie\n", &events))?;
    setup.sh(1, &format!("kill {listener}"))?.ok()?;

    let past = [
        "events",
        "--since",
        "10m",
        "--until",
        "0s",
        "--filter",
        "container=speaker",
        "--format",
        "{{.Action}}",
    ];
    // `--until 0s` excludes the events of the current second.
    setup.cluster.until("the event history", TIMEOUT, || {
        let past = setup.docker(1, &past)?.lines()?;
        ensure!(past.last().is_some_and(|last| last == "die"), "{past:?}");
        Ok(())
    })?;
    expect_stdout(setup.docker(1, &["rm", "speaker"])?, "speaker")
}

/// One stream carries container events and cluster events, both live and from the history.
pub(crate) fn cluster_events_are_streamed(setup: &Setup) -> Result<()> {
    let file = setup.cluster.host(1).dir().join("cluster-events.txt");
    let format = "{{.Scope}} {{.Type}} {{.Action}} {{index .Actor.Attributes \"name\"}}";
    let listener = setup
        .sh(1, &format!("$DOCKER events --format '{format}' >{} 2>&1 & echo $!", file.display()))?
        .ok()?;
    let has_event = |expected: &'static str| {
        let text = fs::read_to_string(&file)?;
        ensure!(text.lines().any(|line| line.starts_with(expected)), "{text:?}");
        Ok(())
    };
    setup.cluster.until("an event of the engine", TIMEOUT, || {
        setup.docker(1, &["run", "--rm", BUSYBOX, "true"])?.ok()?;
        has_event("local container create")
    })?;
    setup
        .docker(
            1,
            &["service", "create", "--detach", "--name", "told", "--replicas", "0", BUSYBOX],
        )?
        .ok()?;
    setup.docker(1, &["service", "update", "--detach", "--replicas", "1", "told"])?.ok()?;
    setup.cluster.until("the creation", TIMEOUT, || has_event("swarm service create told"))?;
    setup.cluster.until("the update", TIMEOUT, || has_event("swarm service update told"))?;
    setup.docker(1, &["service", "rm", "told"])?.ok()?;
    setup.cluster.until("the removal", TIMEOUT, || has_event("swarm service remove told"))?;
    setup.sh(1, &format!("kill {listener}"))?.ok()?;

    let past = [
        "events",
        "--since",
        "10m",
        "--until",
        "0s",
        "--filter",
        "scope=swarm",
        "--filter",
        "service=told",
        "--format",
        "{{.Action}}",
    ];
    // `--until 0s` excludes the events of the current second.
    setup.cluster.until("the event history", TIMEOUT, || {
        let past = setup.docker(1, &past)?.lines()?;
        ensure!(
            past.first().is_some_and(|first| first == "create")
                && past.last().is_some_and(|last| last == "remove"),
            "{past:?}"
        );
        Ok(())
    })
}
