//! Puts into plain words why a task waits or has ended.

use crate::{
    clean_exit::CleanExit,
    slots::{Phase, image_name},
    usage::limits,
};
use swarm_access::{View, is_private_error};
use swarm_data::volumes::last_awaited_backup;
use swarm_planner::waiting::{SLOW_START, is_slow_start, waiting_reason};
use swarm_state::{State, Task};
use swarm_template::{ellipsis, human};
use swarm_types::{
    CauseKind, GenericResource, Resources, TaskSpec, TaskState, Timestamp, access::Right,
    causes::Filter, readiness::Listening,
};

const READ_LOG: &str = "Read the log of the task.";
const CHECK_HEALTH: &str = "Read the log of the task, and check the command of the health check.";
const CHECK_IMAGE: &str = "Check the name and the tag of the image, and the login to its registry.";
const RUN_IN_FOREGROUND: &str = "Run the program in the foreground, or make the service a job.";
const CHECK_COMMAND: &str = "Check the command and the image of the service.";
pub(crate) const CHANGE_CONSTRAINTS: &str = "Change the constraints of the service, or provide a \
    node that satisfies them. `swarm service update --constraint-rm` removes one.";
/// The output of a health check may be a whole page. `swarm inspect` of the task shows all of it.
const OUTPUT_WIDTH_MAX: usize = 300;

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
        if text.is_empty() {
            return explain_phase(state, task, now);
        }

        let kind = match task.status.cause_kind() {
            // A task that was shut down without a node keeps its error, but no longer waits.
            Some(kind) if kind.precedes_assignment() && task.status.state.is_terminal() => {
                &CauseKind::Other
            }
            Some(kind) => kind,
            None => &CauseKind::Other,
        };
        let image = template.map_or("", image_name);

        let cause = task.status.cause.as_deref();
        let oom_killed = cause.is_some_and(|cause| cause.oom_killed);
        let shortage = cause.map(|cause| describe_shortage(&cause.shortage)).unwrap_or_default();

        match kind {
            _ if is_private_error(text) => Self::new(text, ""),
            _ if cause.is_some_and(|cause| cause.engine_stopped) => {
                Self::new("the container ended because its engine or its host stopped", "")
            }
            CauseKind::Unhealthy if oom_killed => explain_oom_kill(
                "the container failed its health check",
                "one of its processes",
                template,
            ),
            CauseKind::Exit { code, .. } if oom_killed => {
                let victim = if *code == 137 { "it" } else { "one of its processes" };
                explain_oom_kill(
                    &format!("the container exited with code {code}"),
                    victim,
                    template,
                )
            }
            CauseKind::Unhealthy => {
                Self::new("the container failed its health check", CHECK_HEALTH)
            }
            CauseKind::Exit { code, detail } => explain_exit(*code, detail),
            CauseKind::MissingImage { detail } => {
                Self::new(format!("the image is not available: {detail}"), CHECK_IMAGE)
            }
            CauseKind::PullFailed { detail } => {
                Self::new(format!("the image {image} is not available: {detail}"), CHECK_IMAGE)
            }
            // The detail has the advice.
            CauseKind::ForbiddenImage { detail } | CauseKind::WrongArchitecture { detail } => {
                Self::new(format!("the image {image} is not available: {detail}"), "")
            }
            // The nodes that another filter has rejected may be more, but more resources would let
            // the task run.
            CauseKind::NoNode { .. } if !shortage.is_empty() => Self::new(
                format!("there is {text}: the best node lacks {shortage}"),
                placement_advice(Filter::Resource),
            ),
            CauseKind::Volume { .. } if !shortage.is_empty() => Self::new(
                format!("{text}: the node lacks {shortage}"),
                "Lower the reservations of the service, or of others on that node.",
            ),
            CauseKind::NoNode { filters } => {
                let filter = filters.first().copied().unwrap_or(Filter::Ready);
                Self::new(format!("there is {text}"), placement_advice(filter))
            }
            CauseKind::Command { detail } => {
                Self::new(format!("the command could not start: {detail}"), CHECK_COMMAND)
            }
            // The text has the advice.
            CauseKind::Volume { .. } => match last_awaited_backup(state, task) {
                Some(taken_at) => Self::new(
                    format!("{text}; the last backup is {} old", describe_age(taken_at, now)),
                    "",
                ),
                None => Self::new(text, ""),
            },
            CauseKind::Network => {
                Self::new(text, "Free an address or a port, or give the service another network.")
            }
            CauseKind::SearchingVolumes
            | CauseKind::Unfit
            | CauseKind::AwaitsSidecars
            | CauseKind::ReloadFailed
            | CauseKind::Other => {
                Self::new(text, "Remove this cause on the node, or correct the service.")
            }
        }
    }

    /// Explains a task that should run and does not.
    #[must_use]
    pub fn of_fault(state: &State, task: &Task, now: Timestamp) -> Self {
        match task.status.state {
            TaskState::Complete if crate::is_stopped_by_client(task) => {
                Self::new("a client of the engine stopped the container", "")
            }
            // The task may exit, so only an update has taken that for a fault.
            TaskState::Complete if !CleanExit::of_task(state, task).is_fault() => Self::new(
                "the container exited with code 0, which an update accepts only with the failure \
                 action continue",
                "",
            ),
            TaskState::Complete => Self::new(
                "the container exited with code 0, but a service must keep running",
                RUN_IN_FOREGROUND,
            ),
            TaskState::Shutdown if task.status.err.is_empty() => {
                Self::new("the task was stopped", "")
            }
            _ => Self::of(state, task, now),
        }
    }

    #[must_use]
    pub fn to_sentence(&self, view: &View) -> String {
        to_redacted_sentence(view, &self.text)
    }
}

pub(crate) fn describe_age(time: Timestamp, now: Timestamp) -> String {
    human::duration(now.as_nanos().saturating_sub(time.as_nanos()).max(0)).to_lowercase()
}

/// Returns the start of what the task's failed health check printed, as one line. Empty for a
/// principal that may not read logs.
///
/// A [`Reason`] never quotes it, because reasons are stored in deployments and leave the cluster in
/// alerts.
#[must_use]
pub fn health_output(view: &View, task: &Task) -> String {
    let cause =
        if view.principal.rights.has(Right::Logs) { task.status.cause.as_ref() } else { None };

    let words = cause.iter().flat_map(|cause| cause.health_output.split_whitespace());
    ellipsis(&Vec::from_iter(words).join(" "), OUTPUT_WIDTH_MAX)
}

/// Returns what a task's status knows beyond Docker's error, in sentences. Empty if that is
/// nothing.
#[must_use]
pub fn explain_cause(view: &View, task: &Task) -> String {
    if Phase::of(task, &view.state) == Phase::Unhealthy {
        return explain_error(view, task);
    }
    if task.status.err.is_empty() {
        return explain_last_crash(view, task);
    }

    let knows_more = task.status.cause.as_ref().is_some_and(|cause| cause.has_further_facts());
    if knows_more { explain_error(view, task) } else { String::new() }
}

/// Says in sentences why the node last restarted the task in place. Empty if it never has.
#[must_use]
pub fn explain_last_crash(view: &View, task: &Task) -> String {
    if task.status.restarts.is_none() {
        return String::new();
    }

    let cause = match task.last_crash() {
        None => "The sidecar followed its primary.".to_owned(),
        Some(crash) if crash.status.err.is_empty() => {
            "The container exited with code 0.".to_owned()
        }
        Some(crash) => explain_error(view, &crash),
    };
    format!("Last restart: {cause}")
}

fn explain_error(view: &View, task: &Task) -> String {
    let reason = Reason::of(&view.state, task, task.updated_at).to_sentence(view);
    match health_output(view, task) {
        output if output.is_empty() => reason,
        output => format!("{reason} The health check printed: {output}"),
    }
}

/// The kernel also kills a container below its limit if the whole node has no memory left.
fn explain_oom_kill(event: &str, victim: &str, template: Option<&TaskSpec>) -> Reason {
    let text = format!("{event}: the kernel killed {victim} for lack of memory");
    match template.map_or(0, |template| limits(template).memory_bytes) {
        0 => Reason::new(text, "Add memory to the node, or reserve memory for the services on it."),
        limit => Reason::new(
            format!("{text}, with a limit of {}", human::bytes(limit as f64)),
            "Raise the memory limit, or make the program use less.",
        ),
    }
}

/// Returns a list such as `0.5 CPUs and 1GiB of memory`.
fn describe_shortage(shortage: &Resources) -> String {
    let mut parts = Vec::new();
    if shortage.nano_cpus > 0 {
        let cpus = shortage.nano_cpus as f64 / 1e9;
        let noun = if shortage.nano_cpus == 1_000_000_000 { "CPU" } else { "CPUs" };
        parts.push(format!("{cpus} {noun}"));
    }
    if shortage.memory_bytes > 0 {
        parts.push(format!("{} of memory", human::bytes(shortage.memory_bytes as f64)));
    }

    let generic = shortage.generic_resources.iter().map(|resource| match resource {
        GenericResource::Discrete { kind, value } => format!("{value} of the resource {kind}"),
        GenericResource::Named { kind, value } => format!("the resource {kind}={value}"),
    });
    parts.extend(generic);

    parts.join(" and ")
}

fn explain_exit(code: i64, detail: &str) -> Reason {
    if !detail.is_empty() {
        return Reason::new(format!("the container exited with code {code}: {detail}"), READ_LOG);
    }

    let (meaning, advice) = match code {
        126 => (": its command is not executable", CHECK_COMMAND),
        127 => (": a command was not found", CHECK_COMMAND),
        132 => (": it used an instruction that this processor lacks (SIGILL)", CHECK_COMMAND),
        134 => (": the program aborted (SIGABRT)", READ_LOG),
        137 => (": it was killed (SIGKILL)", READ_LOG),
        139 => (": the program crashed with a segmentation fault (SIGSEGV)", READ_LOG),
        143 => (": another program stopped it (SIGTERM)", READ_LOG),
        _ => ("", READ_LOG),
    };

    Reason::new(format!("the container exited with code {code}{meaning}"), advice)
}

fn placement_advice(filter: Filter) -> &'static str {
    match filter {
        Filter::Resource => "Lower the reservations of the service, or add a node.",
        Filter::Constraint => CHANGE_CONSTRAINTS,
        Filter::Platform => "Use an image for the platform of the nodes.",
        Filter::DiskFull => "Free some disk space on a node. `swarm doctor` names what takes it.",
        Filter::Plugin => "Install the plugin on a node.",
        Filter::CdiEngine | Filter::MissingDevice | Filter::DeviceInUse => {
            "Free the device, or add a node that has it."
        }
        Filter::With | Filter::NeverWith => {
            "Change the placement labels of the service, or make room on a node that \
             satisfies them."
        }
        Filter::HostAddress => {
            "Change the address of the port and run `swarm stack deploy`, or make room on the node \
             that has it."
        }
        Filter::HostPort | Filter::MaxReplicas => "Run fewer replicas, or add a node.",
        Filter::Ready => "Start or activate a node.",
        Filter::Unknown => "",
    }
}

fn explain_missing_port(listening: &Listening) -> Reason {
    let advice = if !listening.only_loopback.is_empty() {
        "Make the program listen on 0.0.0.0."
    } else if listening.missing.needs_any {
        "Read the log of the task. If it need not listen, add the label \
         swarm.ready.ignore-ports=all."
    } else {
        "Correct the port. Only if no client needs it, name it in the label \
         swarm.ready.ignore-ports."
    };

    Reason::new(format!("the task {listening}"), advice)
}

fn explain_phase(state: &State, task: &Task, now: Timestamp) -> Reason {
    match Phase::of(task, state) {
        Phase::Starting if let Some(listening) = task.status.awaited_ports() => {
            explain_missing_port(listening)
        }
        Phase::Failed => Reason::new(
            format!("the task ended in the state {} without an error", task.status.state),
            READ_LOG,
        ),
        Phase::Unhealthy => {
            Reason::new("the container runs, but fails its health check", CHECK_HEALTH)
        }
        Phase::Lost => Reason::new("the node of the task is down or was removed", ""),
        Phase::Waiting if task.is_unreported() => Reason::new(
            "the node has not reported the task since the restore of the swarm",
            "Start the node, or remove it if its host is gone.",
        ),
        Phase::Starting if task.status.is_restarting() => {
            Reason::new("the node starts the container again", READ_LOG)
        }
        Phase::Starting | Phase::Waiting if is_slow_start(task, now) => {
            let (activity, advice) = match task.status.current_state() {
                TaskState::Preparing => (
                    "its image",
                    "Check the path from the node to the registry, unless the image is large.",
                ),
                TaskState::Starting => ("its start or its first health check", READ_LOG),
                _ => ("its node", "Check the agent and the engine of the node."),
            };

            Reason::new(
                format!(
                    "the task has waited more than {} seconds for {activity}",
                    SLOW_START.as_secs()
                ),
                advice,
            )
        }
        _ => match waiting_reason(task, now) {
            Some("restart_delay") => Reason::new("the task waits for its restart delay", ""),
            Some("predecessor") if task.awaits_predecessor() => {
                Reason::new("the task waits until the previous one has stopped", "")
            }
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

    let first_word = sentence.split(' ').next().unwrap_or_default();
    let is_plain_word =
        !first_word.is_empty() && first_word.bytes().all(|byte| byte.is_ascii_lowercase());
    if is_plain_word {
        sentence[..1].make_ascii_uppercase();
    }

    if sentence.is_empty() { sentence } else { sentence + "." }
}
