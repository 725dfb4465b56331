//! Converts stored objects to their Engine API form, and relates sidecars to their primaries.

use crate::{Network, Service, State, Task};
use std::sync::Arc;
use swarm_types::{
    self as api, ServiceMode, ServiceSpec, SharedSpec,
    access::stack_of,
    sidecar::{is_sidecar, primary_name},
};

impl Service {
    #[must_use]
    pub fn to_api(&self) -> api::Service {
        // Docker shows an empty endpoint for a service without ports and networks.
        let is_bare = self.endpoint.ports.is_empty() && self.endpoint.virtual_ips.is_empty();
        let has_endpoint = !is_bare || !self.current.spec.task_template.networks.is_empty();

        api::Service {
            id: self.id,
            version: self.version,
            created_at: self.created_at,
            updated_at: self.updated_at,
            spec: (*self.current.spec).clone(),
            previous_spec: self.previous.as_ref().map(|p| (*p.spec).clone()),
            endpoint: if has_endpoint { self.endpoint.clone() } else { api::Endpoint::default() },
            update_status: self
                .update
                .clone()
                .map(|update| api::UpdateStatus { rollback_reason: String::new(), ..update }),
            service_status: None,
            job_status: self.job,
            updated_by: self.updated_by.clone(),
            homes: Default::default(),
        }
    }
}

impl Task {
    /// `spec` is the task's template. The result has no network attachments: see
    /// [`State::api_task`].
    #[must_use]
    pub fn to_api(&self, spec: &SharedSpec) -> api::Task {
        api::Task {
            id: self.id,
            version: self.version,
            created_at: self.created_at,
            updated_at: self.updated_at,
            name: String::new(),
            labels: api::Labels::new(),
            spec: spec.template.clone(),
            service_id: self.service_id,
            // Docker counts the slots of jobs from zero, and its client relies on that.
            slot: if self.job_iteration.is_some() {
                self.slot.saturating_sub(1)
            } else {
                self.slot
            },
            node_id: self.node_id,
            status: self.api_status(),
            desired_state: self.effective_desired_state(),
            networks_attachments: Vec::new(),
            generic_resources: self.generic_resources.to_vec(),
            job_iteration: self.job_iteration,
            explanation: String::new(),
            is_primary: false,
        }
    }

    /// Returns the name of the task and its container: `service.slot.id`, or `service.node.id` for
    /// a global service. An attachment has the name of its container.
    #[must_use]
    pub fn full_name(&self, spec: &SharedSpec) -> String {
        if spec.template.network_attachment_spec.is_some() {
            return spec.service_name.clone();
        }

        match (self.slot, self.node_id) {
            (0, Some(node)) => format!("{}.{node}.{}", spec.service_name, self.id),
            (slot, _) => format!("{}.{slot}.{}", spec.service_name, self.id),
        }
    }
}

impl Network {
    #[must_use]
    pub fn to_api(&self) -> api::Network {
        let spec = &self.spec;
        api::Network {
            name: spec.name.clone(),
            id: self.id.to_string(),
            created: self.created_at,
            scope: spec.scope.clone(),
            driver: spec.driver_configuration.name.clone(),
            enable_ipv4: true,
            enable_ipv6: spec.ipv6_enabled,
            ipam: api::Ipam {
                driver: spec.ipam_options.driver.name.clone(),
                options: Some(spec.ipam_options.driver.options.clone())
                    .filter(|options| !options.is_empty()),
                config: self.ipam_configs(),
            },
            internal: spec.internal,
            attachable: spec.attachable,
            ingress: spec.ingress,
            config_from: spec.config_from.clone(),
            options: self.driver_options(),
            labels: spec.labels.clone(),
            ..api::Network::default()
        }
    }

    /// Returns the form that a task's `NetworksAttachments` use.
    #[must_use]
    pub fn to_attached(&self) -> api::AttachedNetwork {
        let driver = &self.spec.driver_configuration;
        api::AttachedNetwork {
            id: self.id,
            version: self.version,
            created_at: self.created_at,
            updated_at: self.created_at,
            spec: self.spec.clone(),
            driver_state: api::NetworkDriver {
                name: driver.name.clone(),
                options: self.driver_options(),
            },
            ipam_options: api::IpamOptions {
                driver: self.spec.ipam_options.driver.clone(),
                configs: self.ipam_configs(),
            },
        }
    }

    fn ipam_configs(&self) -> Vec<api::IpamConfig> {
        if self.spec.is_node_local() {
            self.spec.ipam_options.configs.clone()
        } else {
            self.subnets.iter().map(api::Subnet::to_api).collect()
        }
    }

    fn driver_options(&self) -> std::collections::BTreeMap<String, String> {
        let mut options = self.spec.driver_configuration.options.clone();
        if !self.spec.is_node_local() {
            options.insert(api::OPTION_VXLAN_IDS.to_owned(), self.vni.to_string());
        }
        options
    }
}

impl State {
    /// Returns the service that a sidecar runs beside.
    #[must_use]
    pub fn primary_of(&self, sidecar: &ServiceSpec) -> Option<&Arc<Service>> {
        let name = primary_name(&sidecar.labels)?;
        self.service_named(&name).filter(|primary| {
            primary.current.spec.name == name && can_pair(&primary.current.spec, sidecar)
        })
    }

    /// Returns the sidecars of a service with this spec, which need not be stored.
    pub fn sidecars_of(
        &self,
        primary: &ServiceSpec,
    ) -> impl Iterator<Item = &Arc<Service>> + use<'_> {
        Vec::from_iter(
            self.sidecars_naming(&primary.name)
                .filter(|sidecar| can_pair(primary, &sidecar.current.spec)),
        )
        .into_iter()
    }

    /// Returns the sidecars of any stack whose label names this service.
    pub fn sidecars_naming(&self, name: &str) -> impl Iterator<Item = &Arc<Service>> {
        let entries = if self.sidecars.is_empty() {
            None
        } else {
            Some(self.sidecars.range((name.to_owned(), None)..))
        };
        entries
            .into_iter()
            .flatten()
            .take_while(move |(primary, _)| primary == name)
            .filter_map(|(_, id)| self.service((*id)?))
    }

    /// Returns the mode that the API shows. A sidecar has the mode of its primary, and no replica
    /// without one.
    #[must_use]
    pub fn effective_mode(&self, service: &Service) -> ServiceMode {
        let spec = &service.current.spec;
        match self.primary_of(spec) {
            Some(primary) => primary.current.spec.mode.clone(),
            None if is_sidecar(&spec.labels) => ServiceMode {
                replicated: Some(api::ReplicatedService { replicas: Some(0) }),
                ..ServiceMode::default()
            },
            None => spec.mode.clone(),
        }
    }

    pub(crate) fn index_sidecar(&mut self, old: Option<&Service>, new: Option<&Service>) {
        let entry = |service: &Service| {
            Some((primary_name(&service.current.spec.labels)?, Some(service.id)))
        };
        if let Some(old) = old.and_then(entry) {
            self.sidecars.remove(&old);
        }
        self.sidecars.extend(new.and_then(entry));
    }

    /// Returns the API form of a task, including its network attachments.
    #[must_use]
    pub fn api_task(&self, task: &Task) -> Option<api::Task> {
        let mut api_task = task.to_api(self.spec(task.spec)?);
        let attached = task.attachments.iter().filter_map(|a| {
            let network = self.network(a.network)?.to_attached();
            Some(api::NetworkAttachment {
                network,
                addresses: a.addresses.iter().map(ToString::to_string).collect(),
            })
        });
        api_task.networks_attachments = attached.collect();
        api_task.is_primary = crate::primary::is_primary(self, task) && !task.is_unreported();
        Some(api_task)
    }
}

/// A sidecar joins only a service of its own stack, so both have the same owners, restrictions and
/// quota.
fn can_pair(primary: &ServiceSpec, sidecar: &ServiceSpec) -> bool {
    !primary.mode.is_job()
        && !is_sidecar(&primary.labels)
        && stack_of(&primary.labels) == stack_of(&sidecar.labels)
}
