//! Tests the wording of errors, suggestions for typos, colors and the command reference.

use crate::support::cluster::daemon;
use crate::support::{CliOutput, FakeDaemon};
use serde_json::json;

#[test]
fn errors_name_our_commands_and_no_rpc_codes() {
    for (message, expected) in [
        (
            "Use \"docker swarm init\" or \"docker swarm join\".",
            "Use \"swarm init\" or \"swarm join\".",
        ),
        ("Use the \"docker info\" command.", "Use the \"swarm info\" command."),
        ("a: rpc error: code = Unknown desc = b: rpc error: code = NotFound desc = c", "a: b: c"),
        (
            "rpc error: code = Unavailable desc = connection error: desc = \"transport: Error while dialing dial tcp a: refused\"",
            "could not reach the manager: dial tcp a: refused",
        ),
    ] {
        let daemon = FakeDaemon::new(move |request| match request.route.as_str() {
            "GET /info" => Some((
                200,
                json!({"Swarm": {"LocalNodeState": "error", "Error": message}}).to_string(),
            )),
            _ => Some((503, json!({"message": message}).to_string())),
        });
        assert_eq!(
            daemon.run("node ls"),
            CliOutput::failed(1, &format!("Error response from daemon: {expected}"))
        );
        assert!(daemon.run("info").out.contains(&format!("  Error: {expected}\n")));
    }
}

#[test]
fn typos_get_a_suggestion() {
    let daemon = daemon();
    for (line, expected) in [
        ("servcie ls", "swarm service"),
        ("service craete x", "swarm service create"),
        ("service create --replica=2 x", "--replicas"),
        ("service ps wbe", "web"),
        ("service logs wbe", "web"),
        ("service inspect wbe", "web"),
        ("service scale agnet=2", "agent"),
        ("service update --force agnet", "agent"),
        ("inspect --type node hots-2", "host-2"),
        ("node inspect hots-2", "host-2"),
        ("node rm nost-2", "host-2"),
        ("node promote host1", "host-1"),
    ] {
        let run = daemon.run(line);
        assert!(
            run.code != 0 && run.err.contains(&format!("\nDid you mean '{expected}'?\n")),
            "{line}: {run:?}"
        );
    }
}

/// Runs the CLI on a pseudo-terminal, and returns both of its streams.
fn run_on_terminal(daemon: &FakeDaemon, variables: &str, line: &str) -> String {
    let cli =
        format!("'{}' -H 'unix://{}'", env!("CARGO_BIN_EXE_swarm"), daemon.socket().display());
    let mut script = std::process::Command::new("script");
    script
        .args([
            "-qc",
            &format!("env -i DOCKER_CONFIG=/nowhere TERM=xterm {variables} {cli} {line}"),
            "/dev/null",
        ])
        .env("SHELL", "/bin/sh");
    CliOutput::from_process(&script.output().expect("util-linux is installed")).out
}

#[test]
fn a_terminal_gets_colors_unless_they_are_disabled() {
    let daemon = daemon();
    for (line, expected) in [
        ("node ls", "host-1     \x1b[32mReady\x1b[0m     \x1b[32mActive\x1b[0m"),
        ("service ls", "\x1b[33m1/2\x1b[0m"),
        ("service ps web", "\x1b[32mRunning "),
        ("service create -d known:1", "\x1b[33mcareful\x1b[0m"),
        ("service ps nope", "\x1b[31mno such service: nope\x1b[0m"),
    ] {
        let shown = run_on_terminal(&daemon, "", line);
        assert!(shown.contains(expected), "{line}: {shown:?}");
        assert!(!run_on_terminal(&daemon, "NO_COLOR=1", line).contains('\x1b'), "{line}");
    }
    assert!(!run_on_terminal(&daemon, "", "node ls --format json").contains('\x1b'));
}

#[test]
fn the_command_reference_is_current() {
    let stored = std::fs::read_to_string(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/reference/commands.md"
    ))
    .expect("the file exists");
    assert!(stored.contains("\n### swarm service create\n") && stored.contains("--replicas uint"));
    assert!(
        daemon().run("reference") == CliOutput::ok(&stored),
        "docs/reference/commands.md is outdated: run `make reference`"
    );
}
