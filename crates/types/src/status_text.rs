//! Interprets the errors and messages that our own programs have stored or sent as text. No other
//! file does.
//!
//! For example, a pending task has the error "no suitable node (disk full on 2 nodes)".
//! [`TaskError::of`] turns it into `NoNode(Filter::DiskFull)`, and the doctor advises on that.
//!
//! These texts are formats, and must not be reworded. Docker's API has no code for them, or 0.2.0
//! stores and sends nothing else. To add a fact that a program acts on, add no text here: add a
//! field, as in [`crate::TaskCause`], a variant of an error, or an error code of the protocol.

use crate::{
    Finding, Node, NodeState, TaskId, TaskState, TaskStatus, UpdateStatus,
    access::{Right, Rights},
};

// The status of a task.

/// Begins the error of a running task that could not reload its secrets and configs.
pub const RELOAD_FAILED: &str = "reload failed: ";
/// Begins the error of a rejected task whose image the swarm has only for another architecture.
pub const WRONG_ARCHITECTURE: &str = "wrong architecture: ";
/// Begins the error of every task that waits because of a volume.
const VOLUME_PREFIX: &str = "volume ";
/// The message of a task that the planner rejected because it no longer fits its node.
pub const ENFORCER_MESSAGE: &str = "task rejected by constraint enforcer";
/// The message of a task with a volume that has no record.
pub const SEARCHING: &str = "searching the nodes for the volumes of the task";
/// The message of a task whose agent waits for its sidecars to start or to stop.
pub const WAITING_FOR_SIDECARS: &str = "waiting for its sidecars";

impl TaskStatus {
    #[must_use]
    pub fn has_wrong_architecture(&self) -> bool {
        self.state == TaskState::Rejected && self.err.starts_with(WRONG_ARCHITECTURE)
    }

    #[must_use]
    pub fn has_failed_reload(&self) -> bool {
        self.state == TaskState::Running && self.err.starts_with(RELOAD_FAILED)
    }

    /// Whether the planner has rejected the task, and not its agent.
    #[must_use]
    pub fn is_rejected_by_enforcer(&self) -> bool {
        self.state == TaskState::Rejected && self.message == ENFORCER_MESSAGE
    }

    #[must_use]
    pub fn is_searching_volumes(&self) -> bool {
        self.message == SEARCHING
    }

    #[must_use]
    pub fn is_waiting_for_sidecars(&self) -> bool {
        self.message == WAITING_FOR_SIDECARS
    }

    /// Returns the error with "exit 3" in place of Docker's "task: non-zero exit (3)".
    #[must_use]
    pub fn short_error(&self) -> String {
        let code = self.container_status.as_ref().map_or(0, |container| container.exit_code);
        self.err.replacen(&format!("task: non-zero exit ({code})"), &format!("exit {code}"), 1)
    }
}

/// The scheduler's filters in the order of evaluation. A rejected node counts only for the first
/// filter that fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Filter {
    Ready,
    Resource,
    Plugin,
    Constraint,
    Platform,
    DiskFull,
    CdiEngine,
    MissingDevice,
    DeviceInUse,
    OutdatedAgent,
    HostAddress,
    HostPort,
    MaxReplicas,
    With,
    NeverWith,
}

pub const FILTERS: [Filter; 15] = [
    Filter::Ready,
    Filter::Resource,
    Filter::Plugin,
    Filter::Constraint,
    Filter::Platform,
    Filter::DiskFull,
    Filter::CdiEngine,
    Filter::MissingDevice,
    Filter::DeviceInUse,
    Filter::OutdatedAgent,
    Filter::HostAddress,
    Filter::HostPort,
    Filter::MaxReplicas,
    Filter::With,
    Filter::NeverWith,
];

pub const NO_NODE: &str = "no suitable node";

impl Filter {
    /// Names the filter in the metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Ready => "no_ready_node",
            Self::Resource => "resources",
            Self::Plugin => "plugin",
            Self::Constraint => "constraint",
            Self::Platform => "platform",
            Self::DiskFull => "disk_full",
            Self::CdiEngine | Self::MissingDevice | Self::DeviceInUse => "device",
            Self::OutdatedAgent | Self::HostAddress | Self::HostPort => "host_port",
            Self::MaxReplicas => "max_replicas",
            Self::With => "with",
            Self::NeverWith => "never_with",
        }
    }

    /// Says why one node is rejected.
    pub fn describe(self) -> &'static str {
        match self {
            Self::With => "must run with a service that is missing there",
            Self::NeverWith => "must never run with a service that is present there",
            _ => self.phrase(),
        }
    }

    /// Says why `count` nodes are rejected. The names are those of the services in the rules.
    pub fn explain(self, count: u32, partners: &str, rivals: &str) -> String {
        let phrase = self.phrase();
        let nodes = if count == 1 { "node" } else { "nodes" };
        match self {
            Self::Ready => format!("{count} {nodes} {phrase}"),
            Self::MaxReplicas => phrase.to_owned(),
            Self::With => format!("{phrase} {partners}, missing on {count} {nodes}"),
            Self::NeverWith => format!("{phrase} {rivals}, present on {count} {nodes}"),
            _ => format!("{phrase} on {count} {nodes}"),
        }
    }

    fn phrase(self) -> &'static str {
        match self {
            Self::Ready => "not available for new tasks",
            Self::Resource => "insufficient resources",
            Self::Plugin => "missing plugin",
            Self::Constraint => "scheduling constraints not satisfied",
            Self::Platform => "unsupported platform",
            Self::DiskFull => "disk full",
            Self::CdiEngine => "CDI devices need Docker Engine 28.2",
            Self::MissingDevice => "missing device",
            Self::DeviceInUse => "device already in use",
            Self::OutdatedAgent => "a port with an address needs release 0.2",
            Self::HostAddress => "missing address of a port",
            Self::HostPort => "host-mode port already in use",
            Self::MaxReplicas => "max replicas per node limit exceed",
            Self::With => "must run with",
            Self::NeverWith => "must never run with",
        }
    }
}

/// The meaning of a task's error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskError<'a> {
    /// Has the filter that has rejected the most nodes.
    NoNode(Filter),
    /// The node of a local volume cannot run the task.
    Volume,
    /// The allocator lacks a network, an address or a port.
    Network,
    Unhealthy,
    /// `detail` is empty or starts with a colon.
    Exit {
        code: &'a str,
        detail: &'a str,
    },
    /// `cause` is the response of the registry, if there was one.
    MissingImage {
        cause: &'a str,
        detail: &'a str,
    },
    /// A rule or the architecture keeps the image from the task. `remedy` says what to change.
    UnusableImage {
        cause: &'a str,
        remedy: &'a str,
    },
    /// Has the quoted command, and why it could not start.
    Command(&'a str),
    Unknown,
}

impl<'a> TaskError<'a> {
    /// Returns `None` for a task without an error.
    #[must_use]
    pub fn of(status: &'a TaskStatus) -> Option<Self> {
        let text = status.err.as_str();
        if text.is_empty() {
            None
        } else if status.state < TaskState::Assigned {
            Some(Self::parse_pending(text))
        } else {
            Some(Self::parse_failure(text))
        }
    }

    /// Only the allocator and the scheduler keep a task pending.
    pub fn parse_pending(text: &str) -> Self {
        let Some(reasons) = text.strip_prefix(NO_NODE) else {
            return if text.starts_with(VOLUME_PREFIX) { Self::Volume } else { Self::Network };
        };

        let found =
            FILTERS.into_iter().filter_map(|filter| Some((reasons.find(filter.phrase())?, filter)));
        Self::NoNode(found.min().map_or(Filter::Ready, |(_, filter)| filter))
    }

    fn parse_failure(text: &'a str) -> Self {
        if text.contains("dockerexec: unhealthy container") {
            Self::Unhealthy
        } else if let Some((code, detail)) =
            text.strip_prefix("task: non-zero exit (").and_then(|rest| rest.split_once(')'))
        {
            Self::Exit { code, detail }
        } else if let Some((cause, detail)) = text.split_once("No such image: ") {
            Self::parse_missing_image(cause.trim_end_matches(": "), detail)
        } else if let Some(at) = text.find("exec: \"") {
            Self::Command(text[at + "exec: ".len()..].trim_end_matches(": unknown"))
        } else {
            Self::Unknown
        }
    }

    fn parse_missing_image(cause: &'a str, detail: &'a str) -> Self {
        let is_from_agent =
            cause.starts_with(WRONG_ARCHITECTURE) || cause.starts_with("--image-sharing");
        let before_pull = detail.split_once(" (pull failed: ").map_or(detail, |(before, _)| before);

        match (cause.split_once("; "), before_pull.split_once("; ")) {
            (Some((cause, remedy)), _) if is_from_agent => Self::UnusableImage { cause, remedy },
            (_, Some((_, remedy))) if !cause.is_empty() => Self::UnusableImage { cause, remedy },
            _ => Self::MissingImage { cause, detail },
        }
    }
}

/// Whether this filter has rejected any node.
pub fn is_rejected_by(status: &TaskStatus, filter: Filter) -> bool {
    status.err.contains(filter.phrase())
}

// The status of an update.

/// Begins the message of the automatic rollback of a canary.
pub const ROLLED_BACK: &str = "canary rolled back";

/// Whether this task has paused the update, or has started its rollback.
#[must_use]
pub fn has_failed_update(task: TaskId, update: &UpdateStatus) -> bool {
    update.message.contains(task.as_str())
}

pub fn is_canary_rollback(update: &UpdateStatus) -> bool {
    update.message.starts_with(ROLLED_BACK)
}

/// Returns the task that paused or rolled back an update. The API names it only in the message.
#[must_use]
pub fn task_in_update_message(message: &str) -> Option<TaskId> {
    let (_, rest) = message.split_once(" task ")?;
    TaskId::parse(rest.split([' ', ':', ';']).next()?).ok()
}

/// Removes the task id from the message of an update, if a reason follows it.
#[must_use]
pub fn reword_update_message(message: &str) -> String {
    match task_in_update_message(message).filter(|id| !message.ends_with(id.as_str())) {
        Some(id) => {
            let without_id = message.replacen(&format!("task {id}"), "a task", 1);
            without_id.replacen("task: task: ", "task: ", 1)
        }
        None => message.to_owned(),
    }
}

// The private values in the error of a task, an update or a backup.

/// Starts the error of a restore, also within that of a task. It may quote the target of the
/// backups.
pub const RESTORE_FAILURE: &str = "could not restore";
/// After these words, the error of a task or a backup quotes a value that needs the right.
/// They are those of the agent, the engine and the runtime.
const QUOTING_ERRORS: [(&str, Right); 8] = [
    ("environment variable", Right::Env),
    ("expanding env", Right::Env),
    ("expanding volume driver option", Right::Env),
    ("failed to mount local volume", Right::Env),
    ("failed to initialize logging driver", Right::Env),
    ("expanding config", Right::Configs),
    ("expanding secret", Right::Exec),
    ("the dump command exited with", Right::Logs),
];
/// The name after these words may be that of another stack's service.
const PORT_HOLDER: &str = "is already in use by service";

/// Returns the offset from which a client with these rights must not read the error.
#[must_use]
pub fn find_private_part(error: &str, rights: &Rights) -> Option<usize> {
    let quotes =
        QUOTING_ERRORS.iter().filter(|(_, right)| !rights.has(*right)).map(|(words, _)| *words);
    let holder = if rights.cluster { None } else { Some(PORT_HOLDER) };

    quotes.chain(holder).filter_map(|words| Some(error.find(words)? + words.len())).min()
}

/// Whether the error quotes a private value. It must then keep the words by which
/// [`find_private_part`] finds it.
#[must_use]
pub fn is_private_error(error: &str) -> bool {
    QUOTING_ERRORS.iter().any(|(words, _)| error.contains(words))
}

/// Returns the offset at which the error of a restore begins.
#[must_use]
pub fn find_restore_failure(error: &str) -> Option<usize> {
    error.find(RESTORE_FAILURE)
}

// The status message of a node, which lists the problems that its agent reports.

/// The message of a node that is down because of `swarm leave`.
pub const NODE_LEFT: &str = "node left the swarm";

#[must_use]
pub fn has_left_swarm(node: &Node) -> bool {
    node.status.state == NodeState::Down && node.status.message == NODE_LEFT
}

/// Begins a problem that the agent relays for its proxy.
pub const PROXY_PREFIX: &str = "proxy: ";
/// Ends every `ClockFault` of the crate `pki`.
const CLOCK_ADVICE: &str = ": set the clock";

/// Returns a problem in the words of the proxy, if the agent has only relayed it.
#[must_use]
pub fn without_proxy_prefix(problem: &str) -> &str {
    problem.trim_start_matches(PROXY_PREFIX)
}

/// Returns the problem that says that the node's clock is wrong.
#[must_use]
pub fn find_clock_fault(node_message: &str) -> Option<&str> {
    node_message.split("; ").find(|problem| problem.ends_with(CLOCK_ADVICE))
}

/// A proxy's report that all tasks behind a route refuse its connections.
#[derive(Debug, Clone, Copy)]
pub struct PortRefusal<'a> {
    /// The service that defines the route.
    pub service: &'a str,
    pub port: u16,
    pub uses_tls: bool,
}

impl PortRefusal<'_> {
    #[must_use]
    pub fn describe(self) -> String {
        let Self { service, port, uses_tls } = self;
        let fault = if uses_tls {
            "accepts TLS with a trusted certificate (see proxy.log)"
        } else {
            "listens"
        };

        format!("a route of service {service} leads to port {port}, on which no task {fault}")
    }

    #[must_use]
    pub fn is_reported_in<'m>(self, mut node_messages: impl Iterator<Item = &'m str>) -> bool {
        let report = self.describe();
        node_messages.any(|message| message.contains(&report))
    }
}

// Other errors of a node.

/// Begins the temporary errors of the network driver. dockerd stores the text with a container that
/// failed to start, and the agent retries such a container.
pub const NETWORK_UNAVAILABLE: &str = "cluster network unavailable";
/// An agent also responds so to a request about volumes that it does not know.
pub const INVALID_MESSAGE: &str = "a node sent an invalid message";
/// The agents of all releases report a freeze that has reached its limit with these words.
pub const FREEZE_OVERRUN: &str = "the copy needs a pause of more than";
/// The agents of all releases report a lack of space with one of these.
const SPACE_ERRORS: [&str; 2] = ["the disk can spare", "the disk is nearly full"];

/// Whether a container could not start because the network driver was not ready.
#[must_use]
pub fn is_network_unavailable(container_error: &str) -> bool {
    container_error.contains(NETWORK_UNAVAILABLE)
}

/// Whether the node has refused a request about volumes because its agent is too old for it.
#[must_use]
pub fn is_unknown_request(refusal: &str, hostname: &str) -> bool {
    refusal == format!("node {hostname}: {INVALID_MESSAGE}")
}

/// Whether a backup has failed because the disk of its node lacked space.
#[must_use]
pub fn is_lack_of_space(backup_error: &str) -> bool {
    SPACE_ERRORS.iter().any(|words| backup_error.contains(words))
}

/// Whether a backup has failed because its freeze has reached the limit.
#[must_use]
pub fn is_freeze_overrun(backup_error: &str) -> bool {
    backup_error.contains(FREEZE_OVERRUN)
}

/// Whether the finding is a failed connection to the manager at `addr`.
#[must_use]
pub fn is_failed_path_to(finding: &Finding, addr: &str) -> bool {
    if finding.check != Finding::MANAGER_PATH {
        return false;
    }

    if finding.manager_addr.is_empty() {
        // An agent of 0.2.0 names the address only in the message.
        finding.message.contains(addr)
    } else {
        finding.manager_addr == addr
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_a_finding_goes_before_its_message() {
        let old = Finding::error(Finding::MANAGER_PATH, "an2:2377 did not respond in time", "");
        let new = Finding { manager_addr: "an2:2377".to_owned(), ..old.clone() };

        assert!(is_failed_path_to(&old, "an2:2377"));
        assert!(is_failed_path_to(&new, "an2:2377"));
        assert!(!is_failed_path_to(&new, "n2:2377"));
    }

    #[test]
    fn the_texts_of_the_last_release_are_recognized() {
        let node_message = "it is 1970: set the clock; proxy: a route of service web leads to \
                            port 81, on which no task listens";
        let is_refused = |port| {
            let refusal = PortRefusal { service: "web", port, uses_tls: false };
            refusal.is_reported_in([node_message].into_iter())
        };

        assert_eq!([81, 8].map(is_refused), [true, false]);
        assert_eq!(find_clock_fault(node_message), Some("it is 1970: set the clock"));
        assert!(is_unknown_request("node n1: a node sent an invalid message", "n1"));
        assert!(is_lack_of_space("node n1: the disk is nearly full"));
        assert!(is_network_unavailable("cluster network unavailable: the swarm agent is stopped"));
    }
}
