//! Tests long-running commands: waiting for convergence, and `dial-stdio`.

use crate::support::cluster::id;
use crate::support::{Call, Daemon, Run};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// Returns a daemon whose service has one task. `state` maps the poll number to the task's state.
fn converging(state: impl Fn(u32) -> &'static str + Send + Sync + 'static) -> Daemon {
    let looks = AtomicU32::new(0);
    let head = |letter| {
        json!({"ID": id(letter), "Version": {"Index": 1}, "CreatedAt": "2024-01-01T00:00:00Z",
        "UpdatedAt": "2024-01-01T00:00:00Z", "Spec": {}})
    };
    let with = |mut object: Value, members: Value| {
        for (key, member) in members.as_object().expect("is an object") {
            object[key] = member.clone();
        }
        object
    };
    Daemon::new(move |call: &Call| {
        let answer = match call.route.as_str() {
            "POST /services/create" => json!({"ID": id('n')}),
            route if route.starts_with("POST /services/") => json!({"Warnings": null}),
            "GET /tasks" => json!([with(
                head('t'),
                json!({"ServiceID": id('n'), "Slot": 1, "NodeID": id('x'),
                "Status": {"Timestamp": "2024-01-01T00:00:00Z", "State": state(looks.load(Ordering::SeqCst))}, "DesiredState": "running"})
            )]),
            "GET /nodes" => json!([with(head('x'), json!({"Status": {"State": "ready"}}))]),
            route if route.starts_with("GET /services/") => {
                looks.fetch_add(1, Ordering::SeqCst);
                with(
                    head('n'),
                    json!({"Spec": {"Name": "s", "Mode": {"Replicated": {"Replicas": 1}},
                    "UpdateConfig": {"Parallelism": 1, "Monitor": 1}}}),
                )
            }
            _ => return None,
        };
        Some((200, answer.to_string()))
    })
}

#[test]
fn a_new_service_is_waited_for() {
    let daemon = converging(|look| if look == 1 { "preparing" } else { "running" });
    let service = id('n');
    assert_eq!(
        daemon.run("service create --no-resolve-image img").out,
        format!(
            "{service}\noverall progress: 0 out of 1 tasks\noverall progress: 1 out of 1 tasks\n\
             verify: Waiting 1 seconds to verify that tasks are stable...\nverify: Service {service} converged\n"
        )
    );
    assert_eq!(daemon.run("service create --no-resolve-image -q img"), Run::ok(&format!("{service}\n")));
}

/// Runs the CLI and sends SIGINT while it waits.
fn interrupted(daemon: &Daemon, line: &str) -> Run {
    let mut command = daemon.command(line);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("starts");
    let started = Instant::now();
    // By the second poll, the CLI has printed the result of the first.
    let looks = || daemon.calls().iter().filter(|call| call.route == "GET /tasks").count();
    while looks() < 2 {
        assert!(started.elapsed() < Duration::from_secs(120), "the program did not look twice");
        std::thread::sleep(Duration::from_millis(10));
    }
    let pid = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).expect("is there");
    Run::of(&child.wait_with_output().expect("ends"))
}

#[test]
fn an_interrupt_ends_the_waiting_but_not_the_change() {
    let daemon = converging(|_| "preparing");
    let run = interrupted(&daemon, "service create --no-resolve-image img");
    let service = id('n');
    assert_eq!(
        run.out,
        format!(
            "{service}\noverall progress: 0 out of 1 tasks\nOperation continuing in background.\n\
             Use `swarm service ps {service}` to check progress.\n"
        )
    );
    assert_eq!((run.err.as_str(), run.code), ("", 0));
}

#[test]
fn an_interrupt_ends_the_waiting_for_all_services() {
    // The tasks eventually run, so that the test does not hang if the CLI ignores the signal.
    let daemon = converging(|look| if look < 100 { "preparing" } else { "running" });
    assert_eq!(
        interrupted(&daemon, "service scale a=2 b=2"),
        Run::ok(
            "a scaled to 2\nb scaled to 2\noverall progress: 0 out of 1 tasks\nOperation continuing in background.\n\
             Use `swarm service ps a` to check progress.\n"
        )
    );
}

#[test]
fn dial_stdio_passes_bytes_on_in_both_directions() {
    let daemon = Daemon::new(|_| Some((200, "\"answer\"".to_owned())));
    let mut command = daemon.command("system dial-stdio");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("starts");
    let mut stdin = child.stdin.take().expect("is piped");
    stdin.write_all(b"GET /v1.50/info HTTP/1.1\r\nHost: x\r\n\r\n").expect("is read");
    // EOF reaches the daemon, which closes the connection after its response.
    drop(stdin);
    let mut answer = String::new();
    child.stdout.take().expect("is piped").read_to_string(&mut answer).expect("is text");
    assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("\r\n\r\n\"answer\""), "{answer}");
    assert!(child.wait().expect("ends").success());
    assert_eq!(daemon.calls()[0].route, "GET /info");
}

#[test]
fn a_registry_that_does_not_answer_is_not_waited_for_long() {
    let daemon = Daemon::new(|call| {
        if call.route.starts_with("GET /distribution/") {
            std::thread::park_timeout(Duration::from_secs(600));
        }
        Some((201, json!({"ID": id('n')}).to_string()))
    });
    let started = Instant::now();
    let mut command = daemon.command("service create -d img");
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("starts");
    let warned = Run::of(&child.wait_with_output().expect("ends"));
    assert!(warned.err.starts_with("image img:latest could not be accessed on a registry"), "{}", warned.err);
    assert!(started.elapsed() < Duration::from_secs(300), "it took {:?}", started.elapsed());
}
