//! Puts into plain words why a task waits or has ended.

use crate::{
    slots::{Phase, image_name},
    usage::limits,
};
use swarm_access::View;
use swarm_planner::{Filter, SLOW_START, TaskError, is_slow_start, waiting_reason};
use swarm_state::{State, Task};
use swarm_template::human;
use swarm_types::{TaskState, Timestamp};

const READ_LOG: &str = "Read the log of the task.";
const CHECK_HEALTH: &str = "Read the log of the task, and check the command of the health check.";
const CHECK_IMAGE: &str = "Check the name and the tag of the image, and the login to its registry.";
const RUN_IN_FOREGROUND: &str = "Run the program in the foreground, or make the service a job.";
const CHECK_COMMAND: &str = "Check the command and the image of the service.";

#[derive(Default)]
pub struct Reason {
    /// A clause that may quote private values. Empty if the task needs no explanation.
    pub text: String,
    pub advice: &'static str,
}

impl Reason {
    pub(crate) fn new(text: impl Into<String>, advice: &'static str) -> Self {
        Self { text: text.into(), advice }
    }

    #[must_use]
    pub fn of(state: &State, task: &Task, now: Timestamp) -> Self {
        let text = &task.status.err;
        let template = state.spec(task.spec).map(|spec| &spec.template);
        let Some(error) = TaskError::of(task) else { return explain_phase(state, task, now) };
        match error {
            _ if View::is_private_error(text) => Self::new(text, ""),
            TaskError::Unhealthy => Self::new("the container failed its health check", CHECK_HEALTH),
            TaskError::Exit { code, detail } => explain_exit(code, detail, template.map_or(0, |template| limits(template).memory_bytes)),
            TaskError::MissingImage { cause: "", detail } => Self::new(format!("the image is not available: {detail}"), CHECK_IMAGE),
            TaskError::MissingImage { cause, .. } => {
                Self::new(format!("the image {} is not available: {cause}", template.map_or("", image_name)), CHECK_IMAGE)
            }
            TaskError::NoNode(filter) => Self::new(format!("there is {text}"), placement_advice(filter)),
            TaskError::Command(cause) => Self::new(format!("the command could not start: {cause}"), CHECK_COMMAND),
            TaskError::Volume | TaskError::Network | TaskError::Unknown => Self::new(text, ""),
        }
    }

    /// Explains a task that should run and does not.
    #[must_use]
    pub fn of_fault(state: &State, task: &Task, now: Timestamp) -> Self {
        match task.status.state {
            TaskState::Complete => Self::new("the container exited with code 0, but a service must keep running", RUN_IN_FOREGROUND),
            TaskState::Shutdown if task.status.err.is_empty() => Self::new("the task was stopped", ""),
            _ => Self::of(state, task, now),
        }
    }

    #[must_use]
    pub fn to_sentence(&self, view: &View) -> String {
        to_redacted_sentence(view, &self.text)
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

fn placement_advice(filter: Filter) -> &'static str {
    match filter {
        Filter::Resource => "Lower the reservations of the service, or add a node.",
        Filter::Constraint => "Change the constraints of the service, or provide a node that satisfies them.",
        Filter::Platform => "Use an image for the platform of the nodes.",
        Filter::Plugin => "Install the plugin on a node.",
        Filter::CdiEngine | Filter::MissingDevice | Filter::DeviceInUse => "Free the device, or add a node that has it.",
        Filter::With | Filter::NeverWith => "Change the placement labels of the service, or make room on a node that satisfies them.",
        Filter::HostPort | Filter::MaxReplicas => "Run fewer replicas, or add a node.",
        Filter::Ready => "Start or activate a node.",
    }
}

fn explain_phase(state: &State, task: &Task, now: Timestamp) -> Reason {
    match Phase::of(task, state) {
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

pub(crate) fn to_redacted_sentence(view: &View, error: &str) -> String {
    let mut text = error.to_owned();
    view.redact_error(&mut text);
    to_sentence(&text)
}

/// A first word that may be a name or a path keeps its case.
pub(crate) fn to_sentence(text: &str) -> String {
    let mut sentence = text.trim_end_matches(['.', ' ', '\n']).to_owned();
    if sentence.split(' ').next().is_some_and(|word| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase())) {
        sentence[..1].make_ascii_uppercase();
    }
    if sentence.is_empty() { sentence } else { sentence + "." }
}
