//! Defines a stored service, with its specs and the progress of its update.

use super::task::Task;
use crate::collections::named_table::Named;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_types::{
    Endpoint, JobStatus, NetworkId, ServiceId, ServiceSpec, SpecId, TaskId, Timestamp, UpdateState,
    UpdateStatus, Version,
};

/// A service spec and the id of its task template.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredSpec {
    pub spec: Arc<ServiceSpec>,
    /// Changes only with the task template, the endpoint, the versions of secrets and configs, or
    /// the service's name or labels.
    pub template: SpecId,
    /// The credentials for the image pull. Nodes receive them with their tasks. The API never
    /// returns them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry_auth: Option<Arc<swarm_types::RegistryAuth>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub payload_versions: swarm_types::deploy::PayloadVersions,
    /// The client that wrote the spec, if it was no admin of the cluster. Each later use then
    /// passes admission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limited_author: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Service {
    pub id: ServiceId,
    pub version: Version,
    /// The log index of the last change of `current`. An operator's update is checked against it,
    /// so the updater's bookkeeping causes no conflict. A writer that changes `current` sets it to
    /// zero, and applying fills it in.
    #[serde(default)]
    pub spec_version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub current: StoredSpec,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<StoredSpec>,
    /// Ports and virtual IPs as allocated.
    #[serde(default)]
    pub endpoint: Endpoint,
    /// The status of the last update, as the API shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<UpdateStatus>,
    /// Present only while an update runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// Present only while an update waits for its promotion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary: Option<Canary>,
    /// The last decisions of the autoscaler, oldest first. They change the count in `current` and
    /// keep `spec_version`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scaling_decisions: Vec<swarm_types::autoscale::ScalingDecision>,
    /// Present only for jobs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobStatus>,
    /// An iteration of the job that starts no further container, because its deployment has failed
    /// or was rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled_iteration: Option<Version>,
    /// Present only for a job on a schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Arc<crate::ScheduleState>>,
    /// The client that last changed the spec. Empty if the audit log was off.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub updated_by: String,
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub revision: RevisionOrigin,
    /// The highest version of each secret and config that the service has had. It follows only a
    /// higher one, so a rollback lasts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub newest_payload_versions: swarm_types::deploy::PayloadVersions,
    /// The digests of the configs that a registry's digest stands for, as the leader has read them
    /// from its manifests. Covers the images of the current and the previous spec.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_configs: BTreeMap<String, BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub writer_origin: WriterOrigin,
}

impl Service {
    /// Returns the spec that the replicas keep during a canary.
    #[must_use]
    pub fn stable(&self) -> Option<&StoredSpec> {
        self.canary.and(self.previous.as_ref())
    }

    /// Whether the template is the current one, or was so during the running update. A new label
    /// makes a new template, and the update must still judge the tasks that it has started.
    #[must_use]
    pub fn is_target_template(&self, template: SpecId) -> bool {
        template == self.current.template
            || self.rollout.as_ref().is_some_and(|own| own.earlier_templates.contains(&template))
    }

    /// Includes a running rollback, and a canary that waits.
    #[must_use]
    pub fn is_updating(&self) -> bool {
        self.update.as_ref().is_some_and(|update| {
            matches!(update.state, UpdateState::Updating | UpdateState::RollbackStarted)
        })
    }

    /// Whether its update or its rollback is paused.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.update.as_ref().is_some_and(|update| {
            matches!(update.state, UpdateState::Paused | UpdateState::RollbackPaused)
        })
    }

    /// Whether an update would replace outdated tasks. It does not during a pause or a canary.
    #[must_use]
    pub fn is_rolling(&self) -> bool {
        !self.is_paused() && self.canary.is_none()
    }

    /// The rollback need not be complete.
    #[must_use]
    pub fn is_rolled_back(&self) -> bool {
        self.update.as_ref().is_some_and(|update| {
            matches!(
                update.state,
                UpdateState::RollbackStarted
                    | UpdateState::RollbackPaused
                    | UpdateState::RollbackCompleted
            )
        })
    }

    /// Whether the current iteration of the job is cancelled.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.job.is_some_and(|job| Some(job.job_iteration) == self.cancelled_iteration)
    }

    /// Returns the specs from which the planner creates tasks.
    pub fn active_specs(&self) -> impl Iterator<Item = &StoredSpec> {
        std::iter::once(&self.current).chain(self.stable())
    }

    /// Returns the spec that a successor of the task gets.
    #[must_use]
    pub fn spec_for(&self, task: &Task) -> &StoredSpec {
        match self.stable() {
            Some(stable) if !task.is_canary() => stable,
            _ => &self.current,
        }
    }

    /// Whether the current or the previous spec has the label with this value.
    #[must_use]
    pub fn has_stored_label(&self, name: &str, value: &str) -> bool {
        std::iter::once(&self.current)
            .chain(&self.previous)
            .any(|stored| stored.spec.labels.get(name).is_some_and(|own| own == value))
    }

    /// Returns the parsed VIPs.
    pub fn virtual_addresses(&self) -> impl Iterator<Item = (NetworkId, std::net::IpAddr)> {
        let read = |vip: &swarm_types::VirtualIp| {
            let network = NetworkId::parse(&vip.network_id).ok()?;
            vip.addr.parse::<IpNet>().ok().map(|net| (network, net.addr()))
        };
        self.endpoint.virtual_ips.iter().filter_map(read)
    }
}

impl Named for Service {
    type Id = ServiceId;

    fn id(&self) -> ServiceId {
        self.id
    }

    fn name(&self) -> Option<&str> {
        Some(&self.current.spec.name)
    }
}

/// An update whose spec runs only in extra tasks. The service's previous spec is the stable one,
/// with the current count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canary {
    /// Identifies the canary in the counts of the proxies. An update that replaces the extra tasks
    /// changes it.
    pub started: Timestamp,
}

/// The origin of a service's current spec.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RevisionOrigin {
    /// Counts from zero.
    pub index: u64,
    pub created_at: Timestamp,
    pub created_by: String,
    pub description: String,
    /// How the revision before this one ended.
    pub replaced_outcome: swarm_types::deploy::Outcome,
    /// The number of the revision to which a rollback has returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restores: Option<u64>,
}

/// The updater's record of a running update, which survives a leader change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Rollout {
    /// The update monitors only tasks created since this time.
    #[serde(default)]
    pub started: Timestamp,
    /// The number of outdated slots at the start. It is the denominator of the failure ratio.
    pub slots_total: u64,
    #[serde(default)]
    pub failed: Vec<TaskId>,
    /// The start of the final monitor period. Unset while slots remain.
    #[serde(default)]
    pub last_slot_done: Timestamp,
    /// The deployment of this update has reached its timeout, so no task gets more time to start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_timed_out: bool,
    /// The templates that this update had before an edit of the labels. Read them with
    /// [`Service::is_target_template`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_templates: Vec<SpecId>,
}

/// Tells whether one stack file lists two services that write the same data. `docker stack deploy`
/// never sends its file, but it writes all services of the file over one connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WriterOrigin {
    /// The connection over which a client last wrote the service. Zero if it is unknown.
    pub connection: u64,
    /// The services that wrote its sticky data before its creation, and that no file has listed
    /// beside it.
    pub unlisted_writers: BTreeSet<ServiceId>,
}
