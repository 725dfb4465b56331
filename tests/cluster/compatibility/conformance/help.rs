//! Tests that our CLI has every command and flag in the help of the oldest and the newest docker
//! client.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use swarm_testkit::{DockerRelease, bin_dir, run};

const GROUPS: &[&str] = &["swarm", "node", "service", "stack", "secret", "config", "network"];
/// Docker removed this flag together with its Kubernetes support.
const REMOVED_FLAGS: &[&str] = &["--orchestrator"];

pub(crate) fn every_command_and_flag_of_docker_is_there() -> Result<()> {
    let ours = bin_dir()?.join("swarm");
    let mut missing = Vec::new();
    for release in [DockerRelease::Oldest, DockerRelease::Newest] {
        let client = release.client()?;
        for group in GROUPS {
            for command in commands(&help(&client, &[group])?) {
                let own = flags(&help(&ours, &[group, &command])?);
                for (flag, form) in flags(&help(&client, &[group, &command])?) {
                    // The syntax must match. Descriptions may differ, as they do between docker
                    // versions.
                    if own.get(&flag) != Some(&form) && !REMOVED_FLAGS.contains(&flag.as_str()) {
                        missing.push(format!(
                            "{group} {command}: {form:?} of {release:?}, ours is {:?}",
                            own.get(&flag)
                        ));
                    }
                }
            }
        }
    }
    ensure!(missing.is_empty(), "{}", missing.join("\n"));
    Ok(())
}

fn help(program: &Path, words: &[&str]) -> Result<String> {
    let mut command = Command::new(program);
    // With a reachable daemon the client would hide the flags that the daemon does not support.
    command.args(words).arg("--help").env_clear().env("DOCKER_HOST", "unix:///nowhere");
    run(command)?.ok()
}

fn commands(help: &str) -> Vec<String> {
    let listed = help
        .lines()
        .skip_while(|line| *line != "Commands:")
        .skip(1)
        .take_while(|line| !line.is_empty());
    listed.filter_map(|line| line.split_whitespace().next().map(str::to_owned)).collect()
}

/// Maps each long flag to its short form and whether it takes a value.
fn flags(help: &str) -> BTreeMap<String, (Option<String>, bool)> {
    let flag = |line: &str| {
        // The description follows after several spaces.
        let (typed, _) = line.trim_start().split_once("  ").unwrap_or((line.trim_start(), ""));
        let mut words: Vec<&str> = typed.split_whitespace().collect();
        let short = words.first()?.strip_suffix(',').map(str::to_owned);
        if short.is_some() {
            words.remove(0);
        }
        let name = words.first()?.strip_prefix("--").map(|name| format!("--{name}"))?;
        Some((name, (short, words.len() > 1)))
    };
    help.lines().filter(|line| line.starts_with(' ')).filter_map(flag).collect()
}
