//! Defines services: their modes, update settings and endpoints.

use crate::{
    Labels, Nanos, ServiceId, TaskSpec, Timestamp, Version, is_default, text_enum::text_enum,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A service as the API shows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Service {
    #[serde(rename = "ID")]
    pub id: ServiceId,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub spec: ServiceSpec,
    /// The spec before the last update, which a rollback restores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_spec: Option<ServiceSpec>,
    #[serde(default)]
    pub endpoint: Endpoint,
    /// Absent if the service has had no update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update_status: Option<UpdateStatus>,
    /// Present only in lists that request it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_status: Option<ServiceStatus>,
    /// Only for jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job_status: Option<JobStatus>,
    /// The client that last changed the spec. Empty if the audit log was off.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub updated_by: String,
    /// The constraints that stand for other hosts since a restore, each with those hosts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub homes: BTreeMap<String, Vec<String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceSpec {
    /// Unique in the cluster, ignoring case.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub labels: Labels,
    pub task_template: TaskSpec,
    pub mode: ServiceMode,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_config: Option<UpdateConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_config: Option<UpdateConfig>,
    /// Deprecated in favour of `task_template.networks`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<crate::NetworkAttachmentConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_spec: Option<EndpointSpec>,
}

/// A valid spec sets at most one mode. No mode means one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceMode {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicated: Option<ReplicatedService>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub global: Option<GlobalService>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicated_job: Option<ReplicatedJob>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub global_job: Option<GlobalJob>,
}

impl ServiceMode {
    /// Includes a global job.
    #[must_use]
    pub fn is_global(&self) -> bool {
        self.global.is_some() || self.global_job.is_some()
    }

    #[must_use]
    pub fn is_job(&self) -> bool {
        self.replicated_job.is_some() || self.global_job.is_some()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicatedService {
    /// `None` is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GlobalService {}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReplicatedJob {
    /// `None` is 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_concurrent: Option<u64>,
    /// `None` is `max_concurrent`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_completions: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GlobalJob {}

text_enum! {
    /// The reaction of an update to too many failed tasks.
    #[derive(Default)]
    FailureAction as "unrecognized update failure action" {
        #[default] Pause = "pause",
        Continue = "continue",
        Rollback = "rollback",
    }
}

text_enum! {
    /// Whether an update stops the old task first or starts the new task first.
    #[derive(Default)]
    UpdateOrder as "unrecognized update order" {
        #[default] StopFirst = "stop-first",
        StartFirst = "start-first",
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpdateConfig {
    /// The number of slots to replace at a time. Zero means all.
    pub parallelism: u64,
    /// The pause between the replacements of two slots.
    #[serde(skip_serializing_if = "is_default")]
    pub delay: Nanos,
    /// With `None`, an update rolls back unless the service has data, and a rollback pauses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_action: Option<FailureAction>,
    /// The time for which each new task is monitored. `None` or zero is 5 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monitor: Option<Nanos>,
    /// The fraction of slots that may fail, from 0 to 1.
    #[serde(serialize_with = "ratio")]
    pub max_failure_ratio: f32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<UpdateOrder>,
}

/// Writes whole numbers without a fraction in JSON, as Go does.
fn ratio<S: serde::Serializer>(ratio: &f32, serializer: S) -> Result<S::Ok, S::Error> {
    #[expect(clippy::cast_possible_truncation, reason = "only small whole numbers get here")]
    match ratio {
        whole if serializer.is_human_readable() && whole.fract() == 0.0 && whole.abs() < 1e6 => {
            serializer.serialize_i32(*whole as i32)
        }
        other => serializer.serialize_f32(*other),
    }
}

text_enum! {
    #[derive(Default)]
    UpdateState as "UpdateState" {
        #[default] Updating = "updating",
        Paused = "paused",
        Completed = "completed",
        RollbackStarted = "rollback_started",
        RollbackPaused = "rollback_paused",
        RollbackCompleted = "rollback_completed",
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UpdateStatus {
    pub state: UpdateState,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The task that the message blames for a pause or a rollback. Docker does not have this field.
    #[serde(rename = "FailedTaskID", skip_serializing_if = "Option::is_none")]
    pub failed_task: Option<crate::TaskId>,
    /// The leader has rolled back a canary by itself. Docker does not have this field.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub is_canary_rollback: bool,
    /// Why an automatic rollback began, such as `because …`. Only the managers read it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rollback_reason: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceStatus {
    /// The tasks that are running and still desired.
    pub running_tasks: u64,
    pub desired_tasks: u64,
    /// Counts only the current iteration of a job.
    pub completed_tasks: u64,
    /// Those of the running tasks that do not listen yet. Docker does not have this field.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub unready_tasks: u64,
}

impl ServiceStatus {
    #[must_use]
    pub fn ready_tasks(&self) -> u64 {
        self.running_tasks.saturating_sub(self.unready_tasks)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobStatus {
    pub job_iteration: Version,
    /// The start of the current iteration.
    pub last_execution: Timestamp,
}

text_enum! {
    #[derive(Default)]
    EndpointMode as "resolution mode" {
        /// The service name resolves to one VIP.
        #[default] Vip = "vip",
        /// The service name resolves to the addresses of the tasks.
        Dnsrr = "dnsrr",
    }
}

text_enum! {
    #[derive(Default)]
    PortProtocol as "protocol" {
        #[default] Tcp = "tcp",
        Udp = "udp",
        Sctp = "sctp",
    }
}

text_enum! {
    #[derive(Default)]
    PublishMode as "PublishMode" {
        /// The port is open on every node, through the routing mesh.
        #[default] Ingress = "ingress",
        /// The port is open on the nodes that run a task.
        Host = "host",
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PortConfig {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    pub protocol: PortProtocol,
    /// Port of the container.
    #[serde(skip_serializing_if = "is_default")]
    pub target_port: u32,
    /// The port on the node. Zero requests a dynamic port.
    #[serde(skip_serializing_if = "is_default")]
    pub published_port: u32,
    pub publish_mode: PublishMode,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EndpointSpec {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<EndpointMode>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortConfig>,
}

/// Ports and virtual IPs as allocated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Endpoint {
    /// The spec for which the allocation was done.
    pub spec: EndpointSpec,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PortConfig>,
    #[serde(rename = "VirtualIPs", skip_serializing_if = "Vec::is_empty")]
    pub virtual_ips: Vec<VirtualIp>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VirtualIp {
    #[serde(rename = "NetworkID")]
    pub network_id: String,
    /// Address in CIDR form.
    #[serde(rename = "Addr", skip_serializing_if = "String::is_empty")]
    pub addr: String,
}

crate::schema::inline_schema!(ServiceSpec: {"type": "object", "description": "Docker's `ServiceSpec`."});
