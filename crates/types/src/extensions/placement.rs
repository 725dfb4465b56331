//! Defines the labels that place a service relative to others, and the API's description of a
//! rebalance.

use crate::{
    Labels, ServiceId, ServiceSpec, access::stack_of, text_enum::text_enum,
    validate::check_service_name,
};
use serde::{Deserialize, Serialize};

/// Names the services of which each node of this service needs a task.
pub const WITH_LABEL: &str = "swarm.placement.with";
/// Names the services that share no node with this one.
pub const NEVER_WITH_LABEL: &str = "swarm.placement.never-with";

pub(super) const EXPECTED_NAMES: &str = "up to 16 names of services, separated by commas";
/// The scheduler checks each name for each node.
const NAMES_MAX: usize = 16;

/// The names in [`WITH_LABEL`] and [`NEVER_WITH_LABEL`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Affinity {
    pub with: Vec<String>,
    pub never_with: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AffinityError {
    #[error("the label {WITH_LABEL} names the service itself")]
    WithItself,
    #[error(
        "the label {NEVER_WITH_LABEL} names the service itself; --replicas-max-per-node 1 keeps \
         its tasks apart"
    )]
    NeverWithItself,
    #[error("the labels {WITH_LABEL} and {NEVER_WITH_LABEL} both name the service {0}")]
    Contradiction(String),
}

impl Affinity {
    /// A malformed label names no service.
    #[must_use]
    pub fn of(labels: &Labels) -> Self {
        let names =
            |label| labels.get(label).and_then(|value| parse_names(value)).unwrap_or_default();
        Self { with: names(WITH_LABEL), never_with: names(NEVER_WITH_LABEL) }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.with.is_empty() && self.never_with.is_empty()
    }
}

/// Rejects the rules that no placement satisfies, whatever other services exist.
pub fn check_affinity(spec: &ServiceSpec) -> Result<(), AffinityError> {
    let Affinity { with, never_with } = Affinity::of(&spec.labels);
    let prefix = stack_of(&spec.labels).map(|stack| format!("{stack}_")).unwrap_or_default();
    let shorten = |name: &str| name.strip_prefix(&prefix).unwrap_or(name).to_ascii_lowercase();
    let contains =
        |names: &[String], name: &str| names.iter().any(|other| shorten(other) == shorten(name));

    if contains(&with, &spec.name) {
        return Err(AffinityError::WithItself);
    }
    if contains(&never_with, &spec.name) {
        return Err(AffinityError::NeverWithItself);
    }
    match with.into_iter().find(|name| contains(&never_with, name)) {
        Some(name) => Err(AffinityError::Contradiction(name)),
        None => Ok(()),
    }
}

pub(super) fn parse_names(value: &str) -> Option<Vec<String>> {
    let names: Vec<String> =
        value.split(',').take(NAMES_MAX + 1).map(|name| name.trim().to_owned()).collect();
    if names.len() > NAMES_MAX {
        return None;
    }

    let are_valid = names.iter().all(|name| !name.is_empty() && check_service_name(name).is_ok());
    are_valid.then_some(names)
}

/// The response of the endpoints under `/swarm/rebalance`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Rebalance {
    pub moves: Vec<TaskMove>,
    /// Only a plan lists them.
    pub skipped: Vec<SkippedService>,
    /// Whether the plan reached its limit, so that another rebalance may move more.
    pub truncated: bool,
}

impl Rebalance {
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.moves.iter().any(|entry| !entry.state.is_final())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TaskMove {
    #[serde(rename = "ServiceID")]
    pub service_id: ServiceId,
    pub service: String,
    pub slot: u64,
    /// A hostname, or the id of a removed node.
    pub from: String,
    pub to: String,
    pub state: TaskMoveState,
    /// Why the move failed or was cancelled.
    pub error: String,
}

#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "PascalCase")]
pub struct SkippedService {
    pub service: String,
    pub reason: String,
}

text_enum! {
    #[derive(Default)]
    TaskMoveState as "TaskMoveState" {
        #[default]
        Waiting = "waiting",
        Moving = "moving",
        Moved = "moved",
        Failed = "failed",
        Cancelled = "cancelled",
    }
}

impl TaskMoveState {
    #[must_use]
    pub fn is_final(self) -> bool {
        !matches!(self, Self::Waiting | Self::Moving)
    }
}
