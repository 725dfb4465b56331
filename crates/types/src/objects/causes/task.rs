//! The cause in the status of a task, and the questions that decisions ask of it.

use super::Filter;
use crate::{Resources, TaskState, TaskStatus, is_default};
use serde::{Deserialize, Serialize};

/// What the error or the message of a task means.
///
/// A `detail` is the part of the error that an explanation quotes. It is as private as the error,
/// and no decision reads it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Type", rename_all = "snake_case", rename_all_fields = "PascalCase")]
pub enum CauseKind {
    // The planner sets these.
    /// Has each filter that has rejected a node, the most frequent one first. It has none if the
    /// task waits for the return of a node.
    NoNode { filters: Vec<Filter> },
    /// Its data keeps the task from starting. Has the filter that rejects the node of the data.
    Volume { filter: Option<Filter> },
    /// The allocator lacks a network, an address or a port.
    Network,
    /// The leader asks the nodes for a volume that has no record. This is no error.
    SearchingVolumes,
    /// The task no longer fits its node.
    Unfit,

    // The agent sets these.
    /// The sidecars have yet to start or to stop. The error, if any, is that of a sidecar.
    AwaitsSidecars,
    /// The node lacks the image. Has its name.
    MissingImage { detail: String },
    /// The node lacks the image, and could not get it. Has the reason.
    PullFailed { detail: String },
    /// A rule keeps the image from the task. Has the reason, and what to change.
    ForbiddenImage { detail: String },
    /// The swarm has the image only for another architecture. Has that, and what to change.
    WrongArchitecture { detail: String },
    /// The command could not start. Has the command, and the reason.
    Command { detail: String },
    /// The program exited with another code than 0. Has the error of the container, if any.
    Exit { code: i64, detail: String },
    /// The agent stopped the container, because its health check failed.
    Unhealthy,
    /// The running task could not reload its secrets and configs.
    ReloadFailed,

    /// Any other error, or a kind that only a newer program knows.
    #[serde(other)]
    Other,
}

impl CauseKind {
    /// Whether the kind says why a task has no node.
    #[must_use]
    pub fn precedes_assignment(&self) -> bool {
        matches!(
            self,
            Self::NoNode { .. } | Self::Volume { .. } | Self::Network | Self::SearchingVolumes
        )
    }

    fn detail_mut(&mut self) -> Option<&mut String> {
        match self {
            Self::MissingImage { detail }
            | Self::PullFailed { detail }
            | Self::ForbiddenImage { detail }
            | Self::WrongArchitecture { detail }
            | Self::Command { detail }
            | Self::Exit { detail, .. } => Some(detail),
            Self::NoNode { .. }
            | Self::Volume { .. }
            | Self::Network
            | Self::SearchingVolumes
            | Self::Unfit
            | Self::AwaitsSidecars
            | Self::Unhealthy
            | Self::ReloadFailed
            | Self::Other => None,
        }
    }
}

/// Why a task waits or has ended: the kind of its error, and the facts that Docker's text omits.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskCause {
    /// Each status with an error has one. The API shows it only for a running task.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<CauseKind>,
    /// The container ended because its engine or its host stopped.
    #[serde(skip_serializing_if = "is_default")]
    pub engine_stopped: bool,
    /// The program exited with 0 after a client of the engine had sent it a signal, as
    /// `docker stop` does.
    #[serde(skip_serializing_if = "is_default")]
    pub client_stopped: bool,
    /// A client started the container after the end of its task, and the agent has stopped it.
    #[serde(skip_serializing_if = "is_default")]
    pub client_started: bool,
    /// The kernel killed a process of the container for lack of memory.
    #[serde(rename = "OOMKilled", skip_serializing_if = "is_default")]
    pub oom_killed: bool,
    /// What the last failed health check printed. It is as private as the log of the task.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub health_output: String,
    /// What a pending task and its sidecars lack on the suitable node that lacks least.
    #[serde(skip_serializing_if = "is_default")]
    pub shortage: Resources,
}

impl TaskCause {
    /// Returns `None` if no fact is set.
    #[must_use]
    pub fn into_field(self) -> Option<Box<Self>> {
        if is_default(&self) { None } else { Some(Box::new(self)) }
    }

    /// Whether the cause knows more than the text of the error.
    #[must_use]
    pub fn has_further_facts(&self) -> bool {
        !is_default(&Self { kind: None, ..self.clone() })
    }

    /// Returns the texts that come from a node.
    pub fn texts_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let detail = self.kind.as_mut().and_then(CauseKind::detail_mut);
        detail.into_iter().chain([&mut self.health_output])
    }
}

impl TaskStatus {
    /// Sets what the user reads together with what the programs act on.
    pub fn set_error(&mut self, kind: CauseKind, text: impl Into<String>) {
        self.err = text.into();
        self.edit_cause(|cause| cause.kind = Some(kind));
    }

    pub fn clear_error(&mut self) {
        self.err.clear();
        self.edit_cause(|cause| cause.kind = None);
    }

    /// Leaves no cause if no fact remains.
    pub fn edit_cause(&mut self, edit: impl FnOnce(&mut TaskCause)) {
        let mut cause = self.cause.take().map(|cause| *cause).unwrap_or_default();
        edit(&mut cause);
        self.cause = cause.into_field();
    }

    #[must_use]
    pub fn cause_kind(&self) -> Option<&CauseKind> {
        self.cause.as_ref()?.kind.as_ref()
    }

    /// Returns the error and all other texts that come from a node, apart from the container's.
    pub fn texts_mut(&mut self) -> Vec<&mut String> {
        let mut texts = vec![&mut self.message, &mut self.err];
        if let Some(cause) = &mut self.cause {
            texts.extend(cause.texts_mut());
        }
        if let Some(restarts) = self.restarts.as_deref_mut() {
            texts.push(&mut restarts.err);
            texts.extend(restarts.cause.texts_mut());
        }
        texts
    }

    /// Hides the kinds from a client, whose view of an error may be cut. The client learns only why
    /// a running task has an error, because the state does not tell whether that task works.
    pub(crate) fn hide_cause_kinds(&mut self) {
        let is_running = self.state == TaskState::Running;
        self.edit_cause(|cause| {
            cause.kind = match cause.kind.take() {
                Some(CauseKind::ReloadFailed) if is_running => Some(CauseKind::ReloadFailed),
                Some(_) if is_running => Some(CauseKind::Other),
                _ => None,
            };
        });

        if let Some(restarts) = &mut self.restarts {
            restarts.cause.kind = None;
        }
    }

    #[must_use]
    pub fn has_wrong_architecture(&self) -> bool {
        self.state == TaskState::Rejected
            && matches!(self.cause_kind(), Some(CauseKind::WrongArchitecture { .. }))
    }

    #[must_use]
    pub fn has_failed_reload(&self) -> bool {
        self.state == TaskState::Running && self.cause_kind() == Some(&CauseKind::ReloadFailed)
    }

    /// Whether the planner has rejected the task, and not its agent.
    #[must_use]
    pub fn is_rejected_by_enforcer(&self) -> bool {
        self.state == TaskState::Rejected && self.cause_kind() == Some(&CauseKind::Unfit)
    }

    #[must_use]
    pub fn is_searching_volumes(&self) -> bool {
        self.cause_kind() == Some(&CauseKind::SearchingVolumes)
    }

    #[must_use]
    pub fn is_waiting_for_sidecars(&self) -> bool {
        self.cause_kind() == Some(&CauseKind::AwaitsSidecars)
    }

    /// Whether this filter has rejected any node for the task.
    #[must_use]
    pub fn is_rejected_by(&self, filter: Filter) -> bool {
        match self.cause_kind() {
            Some(CauseKind::NoNode { filters }) => filters.contains(&filter),
            Some(CauseKind::Volume { filter: rejecting }) => *rejecting == Some(filter),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{limits::STATUS_TEXT_BYTES_MAX, msgpack::MessagePack};
    use serde_json::json;

    fn status_with(state: TaskState, kind: CauseKind) -> TaskStatus {
        let mut status = TaskStatus { state, ..TaskStatus::default() };
        status.restarts.get_or_insert_default().cause.kind = Some(kind.clone());
        status.set_error(kind, "an error");
        status
    }

    #[test]
    fn the_causes_of_a_newer_program_decode_as_unknown_ones() {
        let partly_known = CauseKind::NoNode { filters: vec![Filter::Unknown, Filter::DiskFull] };

        for (sent, expected) in [
            (json!({"Type": "not_listening", "Ports": [80]}), CauseKind::Other),
            (json!({"Type": "unhealthy", "Failures": 3}), CauseKind::Unhealthy),
            (json!({"Type": "no_node", "Filters": ["too_hot", "disk_full"]}), partly_known),
        ] {
            let bytes = crate::msgpack::to_vec(&json!({"Cause": {"Kind": sent}})).unwrap();

            let status = TaskStatus::from_msgpack(&bytes).unwrap();

            assert_eq!(status.cause_kind(), Some(&expected));
        }
    }

    #[test]
    fn the_api_shows_no_detail_and_only_the_kind_of_a_running_task() {
        let private = || CauseKind::Command { detail: "hunter2".to_owned() };

        for (state, kind, expected) in [
            (TaskState::Failed, private(), json!(null)),
            (TaskState::Running, private(), json!({"Kind": {"Type": "other"}})),
            (
                TaskState::Running,
                CauseKind::ReloadFailed,
                json!({"Kind": {"Type": "reload_failed"}}),
            ),
        ] {
            let shown = json!(status_with(state, kind).to_api());

            assert_eq!(shown["Cause"], expected);
            assert!(!shown.to_string().contains("hunter2"), "{shown}");
        }
    }

    #[test]
    fn a_detail_is_as_short_as_an_error() {
        let detail = "x".repeat(10 * STATUS_TEXT_BYTES_MAX);
        let mut status = status_with(TaskState::Failed, CauseKind::Exit { code: 1, detail });

        status.truncate_texts();

        assert!(status.to_msgpack().unwrap().len() < 3 * STATUS_TEXT_BYTES_MAX);
    }
}
