//! Runs a case on both sides and lists the differences.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::script::{Answer, Body, Case, Kept, run};
use super::side::Side;

/// Both sides do work after they respond; for example, Docker allocates a service's addresses later. Reads may differ for this long.
const SETTLES_WITHIN: Duration = Duration::from_secs(30);

pub(crate) fn case(case: &Case, docker: &Side, ours: &Side) -> Vec<String> {
    let mut found = Vec::new();
    let (mut docker_kept, mut our_kept) = (Kept::new(), Kept::new());
    for step in &case.steps {
        let deadline = Instant::now() + SETTLES_WITHIN;
        let differences = loop {
            let (theirs, own) = thread::scope(|scope| {
                let theirs = scope.spawn(|| run(step, docker, &mut docker_kept));
                let own = run(step, ours, &mut our_kept);
                (theirs.join().unwrap_or_else(|_| Answer::Failed("a panic".to_owned())), own)
            });
            let differences = answer(&theirs, &own);
            if matches!(theirs, Answer::Failed(_)) || matches!(own, Answer::Failed(_)) {
                found.push(format!("{}\n    {}", step.text, differences.join("\n    ")));
                return found;
            }
            let is_as_expected = step.is_otherwise() != differences.is_empty();
            if is_as_expected || !step.only_reads() || Instant::now() > deadline {
                break differences;
            }
            thread::sleep(Duration::from_millis(200));
        };
        if step.is_otherwise() == differences.is_empty() {
            let all = if differences.is_empty() { "should differ and does not".to_owned() } else { differences.join("\n    ") };
            found.push(format!("{}\n    {all}", step.text));
        }
    }
    found
}

fn answer(docker: &Answer, ours: &Answer) -> Vec<String> {
    let mut found = Vec::new();
    match (docker, ours) {
        // A step that fails on Docker is a bug in the case.
        (Answer::Failed(reason), _) => found.push(format!("docker: {reason}")),
        (_, Answer::Failed(reason)) => found.push(format!("ours: {reason}")),
        (Answer::Http(status, body), Answer::Http(own_status, own_body)) => {
            plain("status", status, own_status, &mut found);
            bodies(body, own_body, &mut found);
        }
        (Answer::Command(code, stdout, stderr), Answer::Command(own_code, own_stdout, own_stderr)) => {
            plain("exit code", code, own_code, &mut found);
            bodies(stdout, own_stdout, &mut found);
            plain("stderr", stderr, own_stderr, &mut found);
        }
        (docker, ours) => plain("answer", docker, ours, &mut found),
    }
    found
}

fn bodies(docker: &Body, ours: &Body, found: &mut Vec<String>) {
    match (docker, ours) {
        (Body::Json(docker), Body::Json(ours)) => json("", docker, ours, found),
        (docker, ours) => plain("text", docker, ours, found),
    }
}

fn plain<T: PartialEq + std::fmt::Debug>(what: &str, docker: &T, ours: &T, found: &mut Vec<String>) {
    if docker != ours {
        found.push(format!("{what}: docker {docker:?}\n    {what}: ours   {ours:?}"));
    }
}

fn json(pointer: &str, docker: &Value, ours: &Value, found: &mut Vec<String>) {
    match (docker, ours) {
        (Value::Object(docker), Value::Object(ours)) => {
            for (name, value) in docker {
                match ours.get(name) {
                    Some(own) => json(&format!("{pointer}/{name}"), value, own, found),
                    None => found.push(format!("{pointer}/{name}: only docker has it: {value}")),
                }
            }
            let more = ours.iter().filter(|(name, _)| !docker.contains_key(*name));
            found.extend(more.map(|(name, value)| format!("{pointer}/{name}: only ours has it: {value}")));
        }
        (Value::Array(docker), Value::Array(ours)) if docker.len() == ours.len() => {
            for (number, (value, own)) in docker.iter().zip(ours).enumerate() {
                json(&format!("{pointer}/{number}"), value, own, found);
            }
        }
        (docker, ours) if docker != ours => found.push(format!("{pointer}: docker {docker}, ours {ours}")),
        _ => {}
    }
}
