//! Puts into plain words why a task waits or has ended.

use crate::{health::Phase, tally::limits, tasks::image_name};
use swarm_access::View;
use swarm_planner::{SLOW_START, is_slow_start, waiting_reason};
use swarm_state::Task;
use swarm_template::human;
use swarm_types::{TaskState, Timestamp};

const READ_LOG: &str = "Read the log of the task.";
const CHECK_COMMAND: &str = "Check the command and the image of the service.";

#[derive(Default)]
pub(crate) struct Reason {
    /// A sentence. Empty if the task needs no explanation.
    pub(crate) text: String,
    pub(crate) advice: &'static str,
}

impl Reason {
    fn new(text: impl AsRef<str>, advice: &'static str) -> Self {
        Self { text: to_sentence(text.as_ref()), advice }
    }

    pub(crate) fn of(view: &View, task: &Task, now: Timestamp) -> Self {
        let mut error = task.status.err.clone();
        view.redact_error(&mut error);
        let template = view.state.spec(task.spec).map(|spec| &spec.template);
        if error.contains("dockerexec: unhealthy container") {
            return Self::new(
                "the container failed its health check",
                "Read the log of the task, and check the command of the health check.",
            );
        }
        if let Some((code, detail)) = error.strip_prefix("task: non-zero exit (").and_then(|rest| rest.split_once(')')) {
            return explain_exit(code, detail, template.map_or(0, |template| limits(template).memory_bytes));
        }
        if let Some((cause, rest)) = error.split_once("No such image: ") {
            let image = template.map_or("", image_name);
            let text = match cause.trim_end_matches(": ") {
                "" => format!("the image is not available: {rest}"),
                cause => format!("the image {image} is not available: {cause}"),
            };
            return Self::new(text, "Check the name and the tag of the image, and the login to its registry.");
        }
        if let Some(filters) = error.strip_prefix("no suitable node") {
            return Self::new(format!("there is no suitable node{filters}"), placement_advice(task, now));
        }
        if let Some((_, cause)) = error.split_once("exec: \"") {
            return Self::new(format!("the command could not start: \"{}", cause.trim_end_matches(": unknown")), CHECK_COMMAND);
        }
        if error.is_empty() { explain_phase(view, task, now) } else { Self::new(error, "") }
    }
}

/// The agent reports Docker's texts, which do not tell whether the kernel killed a container for its memory.
fn explain_exit(code: &str, detail: &str, memory_limit: u64) -> Reason {
    let (meaning, advice) = match code {
        _ if !detail.is_empty() => (detail, READ_LOG),
        "126" => (": its command is not executable", CHECK_COMMAND),
        "127" => (": a command was not found", CHECK_COMMAND),
        "132" => (": it used an instruction that this processor lacks (SIGILL)", CHECK_COMMAND),
        "134" => (": the program aborted (SIGABRT)", READ_LOG),
        "137" if memory_limit > 0 => (
            &*format!(": it was killed, probably because it ran out of memory at its limit of {}", human::bytes(memory_limit as f64)),
            "Raise the memory limit, or make the program use less.",
        ),
        "137" => (": it was killed by an operator, or because its node ran out of memory", "Check the memory of the node."),
        "139" => (": the program crashed with a segmentation fault (SIGSEGV)", READ_LOG),
        "143" => (": another program stopped it (SIGTERM)", READ_LOG),
        _ => ("", READ_LOG),
    };
    Reason::new(format!("the container exited with code {code}{meaning}"), advice)
}

fn placement_advice(task: &Task, now: Timestamp) -> &'static str {
    match waiting_reason(task, now) {
        Some("resources") => "Lower the reservations of the service, or add a node.",
        Some("constraint") => "Change the constraints of the service, or provide a node that satisfies them.",
        Some("platform") => "Use an image for the platform of the nodes.",
        Some("plugin") => "Install the plugin on a node.",
        Some("device") => "Free the device, or add a node that has it.",
        Some("with" | "never_with") => "Change the placement labels of the service, or make room on a node that satisfies them.",
        Some("host_port" | "max_replicas") => "Run fewer replicas, or add a node.",
        _ => "Start or activate a node.",
    }
}

fn explain_phase(view: &View, task: &Task, now: Timestamp) -> Reason {
    match Phase::of(task, &view.state) {
        Phase::Failed => Reason::new(format!("the task ended in the state {} without an error", task.status.state), READ_LOG),
        Phase::Lost => Reason::new("the node of the task is down or was removed", ""),
        Phase::Starting | Phase::Waiting if is_slow_start(task, now) => {
            let (activity, advice) = match task.status.state {
                TaskState::Preparing => ("its image", "Check the path from the node to the registry, unless the image is large."),
                TaskState::Starting => ("its start or its first health check", READ_LOG),
                _ => ("its node", "Check the agent and the engine of the node."),
            };
            Reason::new(format!("the task has waited more than {} seconds for {activity}", SLOW_START.as_secs()), advice)
        }
        _ => match waiting_reason(task, now) {
            Some("restart_delay") => Reason::new("the task waits for its restart delay", ""),
            Some("predecessor") if task.predecessor.is_some() => Reason::new("the task waits until the previous one has stopped", ""),
            _ => Reason::default(),
        },
    }
}

/// A first word that may be a name or a path keeps its case.
pub(crate) fn to_sentence(text: &str) -> String {
    let mut sentence = text.trim_end_matches(['.', ' ', '\n']).to_owned();
    if sentence.split(' ').next().is_some_and(|word| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase())) {
        sentence[..1].make_ascii_uppercase();
    }
    if sentence.is_empty() { sentence } else { sentence + "." }
}
