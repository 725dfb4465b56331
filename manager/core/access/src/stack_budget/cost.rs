//! Computes what one object expands to, without expanding it. Whatever is copied per task, target
//! or network needs a term here.

use super::footprint::footprint;
use crate::{grants::Field, quota::held_replicas};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_planner::{
    orchestrator::{UpdateSettings, tasks_per_slot},
    pending_rollbacks::pending_rollback,
};
use swarm_protocol::restriction::{EXPANDED_BYTES_MAX, is_node_grant};
use swarm_specs::{
    predicates::{is_on_node, needs_ingress},
    service_status::job_size,
};
use swarm_state::{Network, Object, Service, State, StoredSpec};
use swarm_types::{
    EndpointMode, NetworkId, PayloadVersionId, SharedSpec, TaskSpec,
    access::{GrantKind, StackPolicy, stack_of},
};

/// The managers keep the current spec of a service, its template, and ten former revisions.
const SPEC_COPIES: u64 = 12;
/// The fixed fields of a task, of an endpoint or of the record of a volume.
const ROW_BYTES: u64 = 1 << 10;
/// A file in a tmpfs takes whole pages.
const PAGE_BYTES: u64 = 4 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Measure {
    /// The bytes of specs, tasks and endpoints that a manager holds, or sends to one node.
    Records,
    /// The bytes of secrets, configs and expanded templates that the nodes hold outside the limits
    /// of the containers.
    Files,
    /// On a network that the stack does not own.
    Addresses(NetworkId),
    /// Includes those of removed networks.
    Subnets,
}

/// All sums and products saturate, because a client chooses the factors.
#[derive(Default)]
pub(super) struct Cost(pub(super) BTreeMap<Measure, u64>);

impl Cost {
    pub(super) fn get(&self, measure: Measure) -> u64 {
        self.0.get(&measure).copied().unwrap_or_default()
    }

    pub(super) fn add(&mut self, measure: Measure, amount: u64, copies: u64) {
        self.0.insert(measure, self.get(measure).saturating_add(amount.saturating_mul(copies)));
    }
}

#[derive(Clone, Copy)]
pub(super) struct CostModel<'a> {
    pub(super) state: &'a State,
    pub(super) policy: &'a StackPolicy,
}

/// The bytes of one task.
#[derive(Clone, Copy, Default)]
struct TaskCost {
    /// Until the task is deleted. Includes the template, because each task may have its own.
    record: u64,
    /// These two end with the task.
    endpoints: u64,
    files: u64,
}

impl<'a> CostModel<'a> {
    /// Returns the cost once all tasks run and all histories are full.
    pub(super) fn declared_cost(self, object: &Object) -> Cost {
        let mut cost = Cost::default();
        match object {
            Object::Service(service) => {
                let may_roll_back = pending_rollback(self.state, service).is_some();
                let fallback = if may_roll_back { service.previous.as_ref() } else { None };
                let specs = service.active_specs().chain(fallback);

                for (measure, amount) in specs.flat_map(|stored| self.spec_cost(service, stored).0)
                {
                    cost.0.insert(measure, amount.max(cost.get(measure)));
                }
            }
            Object::Network(network) => {
                // A node receives the options twice.
                cost.add(Measure::Records, ROW_BYTES + rounded(&network.spec), 2);
                cost.add(Measure::Subnets, 1, 1);
            }
            Object::Secret(secret) => cost.add(
                Measure::Records,
                rounded(&(&secret.spec.labels, &secret.spec.templating)),
                1,
            ),
            Object::Config(config) => cost.add(
                Measure::Records,
                rounded(&(&config.spec.labels, &config.spec.templating)),
                1,
            ),
            _ => {}
        }

        cost
    }

    /// Adds what the former revisions and the old tasks take beyond the current spec, because a
    /// deployer can keep both for ever.
    pub(super) fn add_remainders(self, service: &Service, cost: &mut Cost) {
        let spec_bytes = rounded(&service.current);
        for former in self.state.former_revisions(service.id) {
            cost.add(Measure::Records, rounded(&former.stored).saturating_sub(spec_bytes), 1);
        }

        let mut by_template = BTreeMap::new();
        let mut cost_of = |id| {
            *by_template.entry(id).or_insert_with(|| {
                self.state.spec(id).map(|template| self.task_cost(template)).unwrap_or_default()
            })
        };

        for task in self
            .state
            .tasks_of_service(service.id)
            .filter(|task| task.spec != service.current.template)
        {
            let old = cost_of(task.spec);
            let current = cost_of(service.current.template);
            cost.add(Measure::Records, old.record.saturating_sub(current.record), 1);
            if is_on_node(task) {
                cost.add(Measure::Records, old.endpoints.saturating_sub(current.endpoints), 1);
                cost.add(Measure::Files, old.files.saturating_sub(current.files), 1);
            }
        }
    }

    fn spec_cost(self, service: &Arc<Service>, stored: &StoredSpec) -> Cost {
        let state = self.state;
        let spec = &stored.spec;
        let tasks = held_replicas(state, service);
        let slots = spec.mode.replicated_job.as_ref().map_or(tasks, |job| job_size(job).1);
        let primary = state.primary_of(spec).map(|primary| &primary.current);
        // A sidecar also keeps one task beside each ended task of its primary.
        let histories = primary.into_iter().chain([stored]).map(|member| {
            tasks_per_slot(state, &member.spec.task_template, service.schedule.is_some())
        });
        let task = state
            .spec(stored.template)
            .map(|template| self.task_cost(template))
            .unwrap_or_default();

        let mut cost = Cost::default();
        cost.add(Measure::Records, rounded(stored), SPEC_COPIES);
        cost.add(
            Measure::Records,
            task.record,
            slots.saturating_mul(histories.fold(0, u64::saturating_add)),
        );
        // The service has a row beside those of its tasks.
        cost.add(Measure::Records, task.endpoints, tasks.saturating_add(1));
        cost.add(Measure::Files, task.files, tasks);
        // A sidecar may copy the mounts of its primary.
        if let Some(template) = primary.and_then(|primary| state.spec(primary.template)) {
            cost.add(Measure::Files, self.expanded_bytes(template), tasks);
        }

        let has_vip =
            spec.endpoint_spec.as_ref().and_then(|endpoint| endpoint.mode).unwrap_or_default()
                == EndpointMode::Vip;
        // A new task has its address while the old one runs. The rest of the network has space for
        // one per service.
        let overlap = tasks.min(UpdateSettings::of(service).parallelism as u64).saturating_sub(1);
        let addresses = tasks.saturating_add(overlap).saturating_add(u64::from(has_vip));

        let ingress = match state.ingress() {
            Some(network) if needs_ingress(spec) => Some(&**network),
            _ => None,
        };
        let networks = self.networks(&spec.task_template).chain(ingress);
        for network in networks.filter(|network| self.is_shared(network)) {
            cost.add(Measure::Addresses(network.id), 1, addresses);
        }

        cost
    }

    fn task_cost(self, shared: &SharedSpec) -> TaskCost {
        let template = &shared.template;
        let names_and_ports = footprint(&(&template.networks, &shared.endpoint));
        let node_grants = footprint(&Vec::from_iter(
            self.policy.grants.0.iter().filter(|grant| is_node_grant(grant)),
        ));
        let protected_binds: u64 = self.policy.protected_binds.iter().map(footprint).sum();
        let grants = node_grants + protected_binds;
        let node_local: u64 = self
            .networks(template)
            .filter(|network| network.spec.is_node_local())
            .map(|network| ROW_BYTES + footprint(&network.spec))
            .sum();

        let attempts = template
            .restart_policy
            .as_ref()
            .and_then(|policy| policy.max_attempts)
            .unwrap_or_default();
        let restart_times = attempts.saturating_mul(size_of::<swarm_types::Timestamp>() as u64);
        let mounts = template.container_spec.as_ref().map_or(0, |container| container.mounts.len());
        let networks = template.networks.len() as u64;

        let record = ROW_BYTES
            + rounded(shared)
            + names_and_ports
            + networks * ROW_BYTES / 8
            + grants
            + node_local;
        TaskCost {
            record: record.saturating_add(restart_times),
            // One more row is on the ingress network, or in the table of the proxies.
            endpoints: names_and_ports + (networks + 1 + mounts as u64) * ROW_BYTES,
            files: self.file_bytes(shared) + self.expanded_bytes(shared),
        }
    }

    /// Counts each target with its own version or the current one, whichever is larger, because the
    /// service may follow that one.
    fn file_bytes(self, shared: &SharedSpec) -> u64 {
        let mut targets = BTreeMap::<PayloadVersionId, u64>::new();
        for id in shared.template.payloads(&shared.payload_versions) {
            *targets.entry(id).or_default() += 1;
        }

        let mut bytes = 0;
        let mut has_template = false;
        for (id, count) in targets {
            let Some(current) = self.state.payload(id.payload) else { continue };
            let own =
                self.state.payload_data(id.payload, id.number).map_or(0, |data| data.bytes().len());
            bytes +=
                count * (own.max(current.data.bytes().len()) as u64).next_multiple_of(PAGE_BYTES);
            bytes += rounded(&(&current.labels, &current.templating));
            has_template |= current.templating.is_some();
        }

        bytes + u64::from(has_template) * EXPANDED_BYTES_MAX as u64
    }

    /// Without a grant, an action of a template inserts at most all labels and the names of the
    /// task.
    fn expanded_bytes(self, shared: &SharedSpec) -> u64 {
        let Some(container) = &shared.template.container_spec else { return 0 };
        let texts =
            serde_json::to_string(&(&container.env, &container.hostname, &container.mounts))
                .expect("a spec is plain JSON");

        match texts.matches("{{").count() as u64 {
            0 => 0,
            _ if self.policy.grants.has(GrantKind::Field, Field::TEMPLATES.name) => {
                EXPANDED_BYTES_MAX as u64
            }
            actions => (actions * (ROW_BYTES + rounded(&shared.service_labels)))
                .min(EXPANDED_BYTES_MAX as u64),
        }
    }

    fn networks(self, template: &TaskSpec) -> impl Iterator<Item = &'a Network> {
        let ids: BTreeSet<_> = template
            .networks
            .iter()
            .filter_map(|config| NetworkId::parse(&config.target).ok())
            .collect();
        ids.into_iter().filter_map(move |id| self.state.network(id)).map(|network| &**network)
    }

    fn is_shared(self, network: &Network) -> bool {
        !network.spec.is_node_local()
            && (network.spec.ingress
                || stack_of(&network.spec.labels).unwrap_or_default() != self.policy.name)
    }
}

/// Rounds up, so that a longer tag or number rarely counts as growth.
fn rounded(value: &impl serde::Serialize) -> u64 {
    footprint(value).next_multiple_of(ROW_BYTES)
}
