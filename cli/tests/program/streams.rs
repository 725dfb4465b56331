//! Tests long-running commands: waiting for convergence, and `dial-stdio`.

use crate::support::cluster::id;
use crate::support::scripted::{success, verdict};
use crate::support::{CliOutput, FakeDaemon, Request};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// Returns a daemon whose service has one task. `state` maps the poll number to the task's state.
/// The service is done while the task runs.
fn converging(state: impl Fn(u32) -> &'static str + Send + Sync + 'static) -> FakeDaemon {
    let polls = AtomicU32::new(0);
    let head = |letter| {
        json!({"ID": id(letter), "Version": {"Index": 1}, "CreatedAt": "2024-01-01T00:00:00Z",
        "UpdatedAt": "2024-01-01T00:00:00Z", "Spec": {}})
    };
    let with = |mut object: Value, members: Value| {
        for (key, member) in members.as_object().expect("the fixture is an object") {
            object[key] = member.clone();
        }
        object
    };
    FakeDaemon::new(move |request: &Request| {
        let response = match request.route.as_str() {
            "POST /services/create" => json!({"ID": id('n')}),
            route if route.starts_with("POST /services/") => json!({"Warnings": null}),
            "GET /tasks" => json!([with(
                head('t'),
                json!({"ServiceID": id('n'), "Slot": 1, "NodeID": id('x'),
                "Status": {"Timestamp": "2024-01-01T00:00:00Z", "State": state(polls.load(Ordering::SeqCst))}, "DesiredState": "running"})
            )]),
            "GET /nodes" => json!([with(head('x'), json!({"Status": {"State": "ready"}}))]),
            route if route.ends_with("/progress") => match state(polls.load(Ordering::SeqCst)) {
                "running" => success("done"),
                _ => verdict("updating", "starting", "its tasks are not ready"),
            },
            route if route.starts_with("GET /services/") => {
                polls.fetch_add(1, Ordering::SeqCst);
                with(
                    head('n'),
                    json!({"Spec": {"Name": "s", "Mode": {"Replicated": {"Replicas": 1}},
                    "UpdateConfig": {"Parallelism": 1, "Monitor": 1}}}),
                )
            }
            _ => return None,
        };
        Some((200, response.to_string()))
    })
}

#[test]
fn create_waits_for_convergence() {
    let daemon = converging(|poll| if poll == 1 { "preparing" } else { "running" });
    let service = id('n');
    assert_eq!(
        daemon.run("service create --no-resolve-image img").out,
        format!(
            "{service}\noverall progress: 0 out of 1 tasks\noverall progress: 1 out of 1 tasks\n\
             verify: Service {service} converged\n"
        )
    );
    assert_eq!(
        daemon.run("service create --no-resolve-image -q img"),
        CliOutput::ok(&format!("{service}\n"))
    );
}

/// Runs the CLI and sends SIGINT while it waits.
fn interrupted(daemon: &FakeDaemon, line: &str) -> CliOutput {
    let mut command = daemon.command(line);
    let child =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the CLI starts");
    let started = Instant::now();
    // By the second poll, the CLI has printed the result of the first.
    let polls = || daemon.requests().iter().filter(|request| request.route == "GET /tasks").count();
    while polls() < 2 {
        assert!(started.elapsed() < Duration::from_secs(120), "the CLI did not poll twice");
        std::thread::sleep(Duration::from_millis(10));
    }
    let pid = nix::unistd::Pid::from_raw(child.id().cast_signed());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).expect("it exists");
    CliOutput::from_process(&child.wait_with_output().expect("the CLI exits"))
}

#[test]
fn sigint_stops_the_wait_but_not_the_update() {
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
    assert_eq!((run.err.as_str(), run.code), ("", 130));
}

#[test]
fn sigint_stops_the_wait_for_all_services() {
    // The tasks eventually run, so that the test does not hang if the CLI ignores the signal.
    let daemon = converging(|poll| if poll < 100 { "preparing" } else { "running" });

    let run = interrupted(&daemon, "service scale a=2 b=2");

    let out = "a scaled to 2\nb scaled to 2\noverall progress: 0 out of 1 tasks\n\
        Operation continuing in background.\nUse `swarm service ps a` to check progress.\n";
    assert_eq!(run, CliOutput { out: out.into(), err: String::new(), code: 130 });
}

#[test]
fn dial_stdio_forwards_both_directions() {
    let daemon = FakeDaemon::new(|_| Some((200, "\"answer\"".to_owned())));
    let mut command = daemon.command("system dial-stdio");
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the CLI starts");
    let mut stdin = child.stdin.take().expect("the stream is piped");
    stdin.write_all(b"GET /v1.50/info HTTP/1.1\r\nHost: x\r\n\r\n").expect("the pipe is open");
    // EOF reaches the daemon, which closes the connection after its response.
    drop(stdin);
    let mut response = String::new();
    child
        .stdout
        .take()
        .expect("the stream is piped")
        .read_to_string(&mut response)
        .expect("is text");
    assert!(
        response.starts_with("HTTP/1.1 200") && response.ends_with("\r\n\r\n\"answer\""),
        "{response}"
    );
    assert!(child.wait().expect("the CLI exits").success());
    assert_eq!(daemon.requests()[0].route, "GET /info");
}

#[test]
fn a_hanging_registry_times_out() {
    let daemon = FakeDaemon::new(|request| {
        if request.route.starts_with("GET /distribution/") {
            std::thread::park_timeout(Duration::from_secs(600));
        }
        Some((201, json!({"ID": id('n')}).to_string()))
    });
    let started = Instant::now();
    let mut command = daemon.command("service create -d registry.test/img");
    let child =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the CLI starts");
    let warned = CliOutput::from_process(&child.wait_with_output().expect("the CLI exits"));
    assert!(
        warned
            .err
            .starts_with("image registry.test/img:latest could not be accessed on a registry"),
        "{}",
        warned.err
    );
    assert!(started.elapsed() < Duration::from_secs(300), "it took {:?}", started.elapsed());
}
