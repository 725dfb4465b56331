//! Reads the error and the message of a task.

use crate::Task;
use swarm_types::{CauseKind, TaskRestarts, TaskState, TaskStatus, causes::Filter};

const FILTER_PHRASES: [(&str, Filter); 14] = [
    ("not available for new tasks", Filter::Ready),
    ("insufficient resources", Filter::Resource),
    ("missing plugin", Filter::Plugin),
    ("scheduling constraints not satisfied", Filter::Constraint),
    ("unsupported platform", Filter::Platform),
    ("disk full", Filter::DiskFull),
    ("CDI devices need Docker Engine 28.2", Filter::CdiEngine),
    ("missing device", Filter::MissingDevice),
    ("device already in use", Filter::DeviceInUse),
    ("missing address of a port", Filter::HostAddress),
    ("host-mode port already in use", Filter::HostPort),
    ("max replicas per node limit exceed", Filter::MaxReplicas),
    ("must run with", Filter::With),
    ("must never run with", Filter::NeverWith),
];

pub(super) fn convert(task: &Task) -> Option<Task> {
    let status = &task.status;
    let is_complete = find_missing_kind(status).is_none()
        && status.restarts.as_deref().and_then(find_missing_crash_kind).is_none();
    if is_complete {
        return None;
    }

    let mut task = task.clone();
    derive_task_cause(&mut task.status);
    Some(task)
}

/// Gives the status and its last crash the kind that their texts imply, unless they have one.
pub fn derive_task_cause(status: &mut TaskStatus) {
    if let Some(kind) = find_missing_kind(status) {
        status.edit_cause(|cause| cause.kind = Some(kind));
    }

    if let Some(restarts) = &mut status.restarts
        && let Some(kind) = find_missing_crash_kind(restarts)
    {
        restarts.cause.kind = Some(kind);
    }
}

fn find_missing_kind(status: &TaskStatus) -> Option<CauseKind> {
    if status.cause_kind().is_some() {
        return None;
    }

    // A later error leaves the message as it is.
    let error = status.err.as_str();
    let has_no_own_error = error.is_empty() || error.starts_with("sidecar ");
    match status.message.as_str() {
        "task rejected by constraint enforcer" => Some(CauseKind::Unfit),
        "searching the nodes for the volumes of the task" => Some(CauseKind::SearchingVolumes),
        "waiting for its sidecars" if has_no_own_error => Some(CauseKind::AwaitsSidecars),
        _ if error.is_empty() => None,
        _ if status.state < TaskState::Assigned => Some(parse_pending(error)),
        _ => Some(parse_failure(error)),
    }
}

fn find_missing_crash_kind(restarts: &TaskRestarts) -> Option<CauseKind> {
    if restarts.cause.kind.is_some() || restarts.err.is_empty() {
        return None;
    }

    Some(parse_failure(&restarts.err))
}

/// Only the allocator and the scheduler keep a task pending.
fn parse_pending(error: &str) -> CauseKind {
    if error.starts_with("no suitable node") {
        CauseKind::NoNode { filters: find_filters(error) }
    } else if error.starts_with("volume ") {
        CauseKind::Volume { filter: find_filters(error).first().copied() }
    } else {
        CauseKind::Network
    }
}

/// Returns them in the order of the text.
fn find_filters(error: &str) -> Vec<Filter> {
    let mut positions = Vec::from_iter(
        FILTER_PHRASES
            .into_iter()
            .filter_map(|(phrase, filter)| Some((error.find(phrase)?, filter))),
    );
    positions.sort_unstable();
    positions.into_iter().map(|(_, filter)| filter).collect()
}

fn parse_failure(error: &str) -> CauseKind {
    if error.starts_with("reload failed: ") {
        CauseKind::ReloadFailed
    } else if error.contains("dockerexec: unhealthy container") {
        CauseKind::Unhealthy
    } else if let Some(exit) = parse_exit(error) {
        exit
    } else if let Some((pull_error, rest)) = error.split_once("No such image: ") {
        parse_missing_image(pull_error.trim_end_matches(": "), rest)
    } else if let Some((_, command)) = error.split_once("exec: \"") {
        CauseKind::Command { detail: format!("\"{}", command.trim_end_matches(": unknown")) }
    } else {
        CauseKind::Other
    }
}

fn parse_exit(error: &str) -> Option<CauseKind> {
    let (code, rest) = error.strip_prefix("task: non-zero exit (")?.split_once(')')?;
    let detail = rest.trim_start_matches(": ").to_owned();
    Some(CauseKind::Exit { code: code.parse().ok()?, detail })
}

/// The whole error is "PULL_ERROR: No such image: NAME; RULE (pull failed: …)". Only the name is
/// always there.
fn parse_missing_image(pull_error: &str, rest: &str) -> CauseKind {
    let name_and_rule = rest.split_once(" (pull failed: ").map_or(rest, |(before, _)| before);
    let detail = pull_error.to_owned();

    if pull_error.is_empty() {
        CauseKind::MissingImage { detail: rest.to_owned() }
    } else if pull_error.starts_with("wrong architecture: ") {
        CauseKind::WrongArchitecture { detail }
    } else if pull_error.starts_with("--image-sharing") {
        CauseKind::ForbiddenImage { detail }
    } else if let Some((_, rule)) = name_and_rule.split_once("; ") {
        CauseKind::ForbiddenImage { detail: format!("{pull_error}; {rule}") }
    } else {
        CauseKind::PullFailed { detail }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CauseKind::*;
    use TaskState::{Failed, Pending, Rejected, Running, Starting};
    use swarm_types::{causes::FILTERS, msgpack::MessagePack};

    fn derived(state: TaskState, message: &str, err: &str) -> TaskStatus {
        let mut status =
            TaskStatus { state, message: message.into(), err: err.into(), ..TaskStatus::default() };
        derive_task_cause(&mut status);
        status
    }

    #[test]
    fn each_kind_is_derived_from_its_text_and_survives_its_encoding() {
        let no_node = "no suitable node (disk full on 2 nodes; 1 node not available for new tasks)";
        let volume = "volume a is on node n1, which cannot run the task (insufficient resources)";
        let pending = [
            (no_node, NoNode { filters: vec![Filter::DiskFull, Filter::Ready] }),
            ("no suitable node", NoNode { filters: Vec::new() }),
            (volume, Volume { filter: Some(Filter::Resource) }),
            ("volume a is moving to node n2", Volume { filter: None }),
            ("network blue: 0 of 5 addresses free", Network),
        ];
        let ended = [
            ("task: non-zero exit (3)", Exit { code: 3, detail: String::new() }),
            ("task: non-zero exit (128): no space", Exit { code: 128, detail: "no space".into() }),
            ("task: non-zero exit (137): dockerexec: unhealthy container", Unhealthy),
            ("No such image: a", MissingImage { detail: "a".into() }),
            (
                "denied: No such image: a (pull failed: b; c)",
                PullFailed { detail: "denied".into() },
            ),
            (
                "denied: No such image: a; ask an admin (pull failed: denied)",
                ForbiddenImage { detail: "denied; ask an admin".into() },
            ),
            (
                "wrong architecture: arm64; constrain it: No such image: a (pull failed: denied)",
                WrongArchitecture { detail: "wrong architecture: arm64; constrain it".into() },
            ),
            (r#"runc: exec: "a": denied: unknown"#, Command { detail: r#""a": denied"#.into() }),
            ("No such container: web.1", Other),
        ];
        let sidecar_error = "sidecar log does not start: No such image: a";
        let mut cases = vec![
            (derived(Running, "started", "reload failed: no such secret"), ReloadFailed),
            (derived(Starting, "waiting for its sidecars", sidecar_error), AwaitsSidecars),
            (derived(Rejected, "task rejected by constraint enforcer", "no longer fits"), Unfit),
            (
                derived(Pending, "searching the nodes for the volumes of the task", ""),
                SearchingVolumes,
            ),
        ];
        cases.extend(pending.map(|(error, kind)| (derived(Pending, "", error), kind)));
        cases.extend(ended.map(|(error, kind)| (derived(Failed, "", error), kind)));

        for (status, kind) in cases {
            let decoded = TaskStatus::from_msgpack(&status.to_msgpack().unwrap()).unwrap();

            assert_eq!(decoded.cause_kind(), Some(&kind), "{}", status.err);
        }
    }

    #[test]
    fn each_filter_is_found_in_the_words_of_the_scheduler() {
        for filter in FILTERS {
            let error = format!("no suitable node ({})", filter.explain(2, "db", "web"));

            let status = derived(Pending, "", &error);

            assert_eq!(status.cause_kind(), Some(&NoNode { filters: vec![filter] }));
        }
    }

    #[test]
    fn a_crash_gets_its_kind_and_a_reported_kind_stays() {
        let mut status = TaskStatus { state: Running, ..TaskStatus::default() };
        status.set_error(Other, "reload failed: is only the name of a file");
        let restarts = status.restarts.get_or_insert_default();
        restarts.err = "dockerexec: unhealthy container".into();
        restarts.cause.oom_killed = true;

        derive_task_cause(&mut status);

        let crash = status.last_crash().unwrap();
        assert_eq!((status.cause_kind(), crash.cause_kind()), (Some(&Other), Some(&Unhealthy)));
        assert!(crash.cause.unwrap().oom_killed);
        assert_eq!(derived(Running, "started", "").cause, None);
    }
}
