//! Turns a current problem into what may become an alert: its texts, its owners, and the time for
//! which it is expected.

use super::{
    NodeChecks,
    level::{Level, LevelHistory},
    to_short_line,
};
use crate::{Kind, Problem, Reference};
use std::{collections::BTreeSet, time::Duration};
use swarm_state::{Node, State};
use swarm_types::{
    Availability, NodeId, NodeState, REBOOT_LABEL, Timestamp,
    access::stack_of,
    alerts::{Alert, AlertChannel},
};

/// A server with much memory needs several minutes for a reboot.
const MAINTENANCE_GRACE: Duration = Duration::from_secs(15 * 60);
/// A start without an error gets this many additional waits, because a large image or a long start
/// period is normal.
const SLOW_START_WAITS: u32 = 4;
const TEXT_BYTES_MAX: usize = 1000;

pub(super) struct Candidate {
    pub(super) alert: Alert,
    /// Set for a problem of the node itself.
    pub(super) node: Option<NodeId>,
    /// The monotonic time since which each survey has listed the problem.
    pub(super) listed_since: Duration,
    pub(super) level: Level,
    pub(super) levels: LevelHistory,
    pub(super) is_silenced: bool,
    pub(super) stack: Option<String>,
    /// A task waits for its data on a node that `swarm host reboot` has drained.
    pub(super) awaits_reboot: bool,
    /// The problem will not end by itself, so it needs no wait.
    is_urgent: bool,
    object: Option<Reference>,
    grace: Duration,
    is_slow_start: bool,
}

impl Candidate {
    /// The problem counts as new at the monotonic time `listed_at`. `dead_hosts` is the result of
    /// [`find_awaited_dead_hosts`].
    pub(super) fn new(
        state: &State,
        problem: Problem,
        dead_hosts: &BTreeSet<NodeId>,
        checks: NodeChecks,
        now: Timestamp,
        listed_at: Duration,
    ) -> Self {
        let name_of = |kind| {
            problem
                .object
                .as_ref()
                .filter(|object| object.kind == kind)
                .map(|object| object.name.as_str())
        };
        let spec =
            problem.service.and_then(|id| state.service(id)).map(|service| &service.current.spec);
        let stack = spec
            .and_then(|spec| stack_of(&spec.labels))
            .or(name_of(Kind::Stack))
            .map(str::to_owned);

        let hostname = problem.node.map(|id| state.hostname(id));
        let subjects = [
            Some(&problem.key),
            Some(&problem.check),
            stack.as_ref(),
            spec.map(|spec| &spec.name),
            hostname.as_ref(),
        ];
        let is_silenced = state.alerts().silences(now).any(|silence| {
            silence.subject.is_empty() || subjects.contains(&Some(&silence.subject))
        });

        let node = if name_of(Kind::Node).is_some() { problem.node } else { None };
        // One result of a ready node stays listed until its next check, so it must also outlast
        // that pause.
        let is_checked = node.and_then(|id| state.node(id)).is_some_and(|node| is_ready(node));
        let grace = match (is_maintenance(state, &problem), is_checked) {
            (true, _) => MAINTENANCE_GRACE,
            (false, true) => checks.pause,
            (false, false) => Duration::ZERO,
        };

        // The dead host shares the message of the task that waits for it.
        let is_urgent = problem.awaited_node.or(node).is_some_and(|id| dead_hosts.contains(&id));
        let awaits_reboot = awaits_reboot(state, &problem);

        let title = to_short_line(&problem.title, TEXT_BYTES_MAX);
        let cause = to_short_line(&problem.cause, TEXT_BYTES_MAX);
        let advice = to_short_line(&problem.advice, TEXT_BYTES_MAX);
        let path = page_of(problem.object.as_ref());

        let level = Level::of_problem(&problem);
        let Problem { key, check, severity, since, object, is_slow_start, .. } = problem;
        Self {
            alert: Alert {
                key,
                check,
                severity,
                since,
                ended_at: None,
                title,
                cause,
                advice,
                path,
            },
            node,
            listed_since: listed_at,
            level,
            levels: LevelHistory::default(),
            is_silenced,
            stack,
            awaits_reboot,
            is_urgent,
            object,
            grace,
            is_slow_start,
        }
    }

    /// Returns for how long the problem has been unexpected, if it was listed for `listed_for`.
    pub(super) fn unexpected_for(&self, listed_for: Duration, wait: Duration) -> Option<Duration> {
        // After two waits no younger change holds the message back.
        if self.is_urgent {
            return Some(listed_for + wait * 2);
        }

        let expected_for = if self.is_slow_start { wait * SLOW_START_WAITS } else { self.grace };
        listed_for.checked_sub(expected_for)
    }

    /// A channel of some stacks also gets its own failure. The attempts to deliver that notice the
    /// end of the failure.
    pub(super) fn is_for(&self, channel: &AlertChannel) -> bool {
        let is_of_its_stacks =
            self.stack.as_ref().is_some_and(|stack| channel.stacks.contains(stack));
        let is_its_own_failure = self
            .object
            .as_ref()
            .is_some_and(|object| object.kind == Kind::Alert && object.id == channel.name);

        channel.stacks.is_empty() || is_of_its_stacks || is_its_own_failure
    }
}

pub(super) fn is_ready(node: &Node) -> bool {
    node.api.status.state == NodeState::Ready
}

/// Returns the nodes that went down without a drain, and for whose data a task waits.
pub(super) fn find_awaited_dead_hosts(state: &State, problems: &[Problem]) -> BTreeSet<NodeId> {
    let awaited = problems.iter().filter_map(|problem| state.node(problem.awaited_node?));
    awaited
        .filter(|node| node.api.status.state == NodeState::Down && !is_drained(node))
        .map(|node| node.id())
        .collect()
}

/// Whether the operator has announced the problem, with `swarm host reboot` or with a drain before
/// a shutdown.
pub(super) fn is_maintenance(state: &State, problem: &Problem) -> bool {
    if awaits_reboot(state, problem) {
        return true;
    }

    match problem.node.and_then(|id| state.node(id)) {
        Some(node) if is_rebooting(node) => true,
        Some(node) => problem.service.is_none() && is_drained(node) && !is_ready(node),
        None => {
            problem.key == "quorum/cluster"
                && state.managers().any(|node| is_rebooting(node))
                && state.managers().all(|node| is_rebooting(node) || is_ready(node))
        }
    }
}

fn awaits_reboot(state: &State, problem: &Problem) -> bool {
    problem.awaited_node.and_then(|id| state.node(id)).is_some_and(|node| is_rebooting(node))
}

fn is_rebooting(node: &Node) -> bool {
    is_drained(node) && node.api.spec.labels.contains_key(REBOOT_LABEL)
}

fn is_drained(node: &Node) -> bool {
    node.api.spec.availability == Availability::Drain
}

/// Other kinds have no page of their own, so they lead to the list of problems.
fn page_of(object: Option<&Reference>) -> String {
    let is_plain = |name: &str| {
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };

    match object {
        Some(Reference { kind: Kind::Node, id, .. }) => format!("/ui/nodes/{id}"),
        Some(Reference { kind: Kind::Service, name, .. }) if is_plain(name) => {
            format!("/ui/services/{name}")
        }
        Some(Reference { kind: Kind::Stack, name, .. }) if is_plain(name) => {
            format!("/ui/stacks/{name}")
        }
        Some(Reference { kind: Kind::Backup, .. }) => "/ui/backups".to_owned(),
        _ => "/ui/".to_owned(),
    }
}
