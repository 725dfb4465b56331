//! Resolves the `swarm.placement` labels into the rules of each service, including the rules that
//! other services impose on it.
//!
//! Invariant: a rule relates two services of one stack, or two without a stack. No label therefore
//! reveals or blocks another stack.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_data::volumes::records::VolumeRecords;
use swarm_specs::template::Template;
use swarm_state::{Service, State};
use swarm_types::{
    NodeId, RestartCondition, ServiceId, ServiceSpec, access::stack_of, claims::DataClaim,
    placement::Affinity,
};

/// Bounds the search through `with` labels, and the rules that a cycle implies. The services of a
/// longer cycle wait for each other.
const REACHED_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Affinities {
    rules: BTreeMap<ServiceId, AffinityRules>,
    /// The services with rules in each stack.
    stacks: BTreeMap<String, BTreeSet<ServiceId>>,
    /// The node that the rivals of a service vacate, because they hold all nodes on which it could
    /// run.
    pub(crate) claims: BTreeMap<ServiceId, NodeId>,
    /// The nodes that each replicated service with rivals awaits for its data.
    data_nodes: BTreeMap<ServiceId, BTreeSet<NodeId>>,
}

#[derive(Debug, Default)]
pub(crate) struct AffinityRules {
    pub(crate) with: BTreeMap<ServiceId, Partner>,
    /// The names in the `with` label that match no service.
    pub(crate) missing: Vec<String>,
    pub(crate) never_with: BTreeMap<ServiceId, Rival>,
    /// The services that have this one as a partner.
    pub(crate) followers: BTreeSet<ServiceId>,
    /// Exceeds the depth of each partner outside a cycle.
    pub(crate) depth: usize,
}

/// A service of which each node needs a task.
#[derive(Debug)]
pub(crate) struct Partner {
    pub(crate) template: Arc<Template>,
    pub(crate) is_global: bool,
    /// Whether both services are in a cycle of `with` labels. All services of a cycle are partners
    /// of each other.
    pub(crate) is_mutual: bool,
}

/// A service that must run on other nodes.
#[derive(Debug)]
pub(crate) struct Rival {
    pub(crate) template: Arc<Template>,
    pub(crate) is_global: bool,
    /// Whether the rival keeps a node that has both services. This holds for exactly one of the
    /// two.
    pub(crate) stays: bool,
    /// Whether the rival is a global service that gives up any node that the scheduler chooses. It
    /// would otherwise hold all nodes.
    pub(crate) is_displaced: bool,
    /// Whether its tasks can move without leaving data behind.
    pub(crate) is_stateless: bool,
}

/// Returns the names in the `swarm.placement` labels that match no service of the same stack.
#[must_use]
pub fn unresolved_affinities(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let Affinity { with, never_with } = Affinity::of(&spec.labels);
    with.into_iter().chain(never_with).filter(|name| resolve(state, spec, name).is_none()).collect()
}

/// Returns each name in the label `swarm.placement.with`, and its service if that exists.
#[must_use]
pub fn resolve_partners<'a>(
    state: &'a State,
    spec: &ServiceSpec,
) -> Vec<(String, Option<&'a Arc<Service>>)> {
    let names = Affinity::of(&spec.labels).with;
    names.iter().map(|name| (name.clone(), resolve(state, spec, name))).collect()
}

/// Returns the existing services in the label `swarm.placement.never-with`.
#[must_use]
pub fn resolve_rivals<'a>(state: &'a State, spec: &ServiceSpec) -> Vec<&'a Arc<Service>> {
    let names = Affinity::of(&spec.labels).never_with;
    names.iter().filter_map(|name| resolve(state, spec, name)).collect()
}

/// A sidecar stands for its primary, which decides the node.
fn resolve<'a>(state: &'a State, spec: &ServiceSpec, name: &str) -> Option<&'a Arc<Service>> {
    let stack = stack_of(&spec.labels);
    let find = |name: &str| {
        state.service_named(name).filter(|other| stack_of(&other.current.spec.labels) == stack)
    };

    let service =
        stack.and_then(|stack| find(&format!("{stack}_{name}"))).or_else(|| find(name))?;
    Some(state.primary_of(&service.current.spec).unwrap_or(service))
}

impl Affinities {
    pub(crate) fn of(state: &State) -> Self {
        let mut labels = ResolvedLabels::default();
        let mut affinities = Self::default();
        for service in state.services() {
            let missing = labels.add(state, service);
            if !missing.is_empty() {
                affinities.rules.entry(service.id).or_default().missing = missing;
            }
        }

        for (id, (service, _)) in &labels.services {
            let stack = stack_of(&service.current.spec.labels).unwrap_or_default();
            affinities.stacks.entry(stack.to_owned()).or_default().insert(*id);
        }

        affinities.add_partners(&labels);
        affinities.share_rivals_in_cycles(&mut labels.never_with);
        affinities.add_rivals(&labels);
        affinities.update_data_nodes(state);
        affinities
    }

    /// Derives the reserved nodes anew. Returns whether they have changed, because a waiting task
    /// may then fit.
    pub(crate) fn update_data_nodes(&mut self, state: &State) -> bool {
        let rivals = self.rules.values().flat_map(|rules| &rules.never_with);
        let with_data = BTreeMap::from_iter(
            rivals.filter(|(_, rival)| !rival.is_stateless && !rival.is_global),
        );

        let records = VolumeRecords::new(state);
        let mut data_nodes = BTreeMap::new();
        for (id, rival) in with_data {
            let Some(service) = state.service(*id).filter(|service| service.job.is_none()) else {
                continue;
            };

            // A node that the constraints exclude must stay open, or no rival could make room.
            let mut nodes = records.awaited_nodes(service);
            nodes.retain(|id| state.node(*id).is_some_and(|node| rival.template.fits(node)));
            data_nodes.insert(*id, nodes);
        }

        let former = std::mem::replace(&mut self.data_nodes, data_nodes);
        former != self.data_nodes
    }

    /// Whether the data of `rival` keeps new tasks of `service` from the node.
    ///
    /// For example, `db` and `web` fail in a power cut. `web` must not take the node of the volume
    /// before `db` is back, because it may be unable to leave.
    pub(crate) fn is_reserved(&self, node: NodeId, rival: ServiceId, service: ServiceId) -> bool {
        let has_data = |id| self.data_nodes.get(&id).is_some_and(|nodes| nodes.contains(&node));
        // The orchestrator chooses the nodes of a global service.
        let is_global = self
            .rules(rival)
            .and_then(|rules| rules.never_with.get(&service))
            .is_some_and(|own| own.is_global);

        // Two services that await one node would keep each other out.
        has_data(rival) && !has_data(service) && !is_global
    }

    pub(crate) fn rules(&self, service: ServiceId) -> Option<&AffinityRules> {
        self.rules.get(&service)
    }

    pub(crate) fn has_claimed(&self, service: ServiceId, node: NodeId) -> bool {
        self.claims.get(&service) == Some(&node)
    }

    /// Returns sets of services such that no rule leads from one set to another.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &BTreeSet<ServiceId>> {
        self.stacks.values()
    }

    /// Whether the creation, a new template or the removal of the service may change any rule.
    pub(crate) fn depends_on(&self, service: &Service) -> bool {
        let labels = &service.current.spec.labels;
        self.stacks.contains_key(stack_of(labels).unwrap_or_default())
            || !Affinity::of(labels).is_empty()
    }

    fn add_partners(&mut self, labels: &ResolvedLabels<'_>) {
        let reached: BTreeMap<_, _> =
            labels.with.keys().map(|id| (*id, labels.reached_from(*id))).collect();

        for (&id, others) in &reached {
            self.rules.entry(id).or_default().depth = others.len();
            for &other in others.iter().filter(|other| **other != id) {
                let is_mutual = reached.get(&other).is_some_and(|reached| reached.contains(&id));
                if is_mutual || labels.with[&id].contains(&other) {
                    let (service, template) = &labels.services[&other];
                    let partner = Partner {
                        template: Arc::clone(template),
                        is_global: is_global(service),
                        is_mutual,
                    };
                    self.rules.entry(id).or_default().with.insert(other, partner);
                    self.rules.entry(other).or_default().followers.insert(id);
                }
            }
        }
    }

    /// The first service of a cycle must not choose a node to which another one cannot follow.
    fn share_rivals_in_cycles(&self, never_with: &mut BTreeSet<(ServiceId, ServiceId)>) {
        let cycle = |id| {
            self.rules(id)
                .into_iter()
                .flat_map(|rules| &rules.with)
                .filter(|(_, partner)| partner.is_mutual)
                .map(|(id, _)| *id)
        };

        for (one, other) in never_with.clone() {
            let pairs = cycle(one)
                .map(|member| (member, other))
                .chain(cycle(other).map(|member| (one, member)));
            never_with.extend(pairs.filter(|(one, other)| one != other));
        }
    }

    fn add_rivals(&mut self, labels: &ResolvedLabels<'_>) {
        for (id, other) in
            labels.never_with.iter().flat_map(|&(one, other)| [(one, other), (other, one)])
        {
            let (service, template) = &labels.services[&other];
            let stays = labels.mobility(other, id) < labels.mobility(id, other);
            // The followers of a displaced service would move too, and could displace it again.
            let gives_way = labels.never_with.contains(&(other, id))
                && self.rules(other).is_none_or(|rules| rules.followers.is_empty());
            let is_displaced =
                gives_way && is_global(service) && !is_global(labels.services[&id].0);

            let rival = Rival {
                template: Arc::clone(template),
                is_global: is_global(service),
                stays,
                is_displaced,
                is_stateless: labels.stateless.contains(&other),
            };
            self.rules.entry(id).or_default().never_with.insert(other, rival);
        }
    }
}

/// A global job does not count, because it holds its nodes only until it completes.
fn is_global(service: &Service) -> bool {
    service.current.spec.mode.global.is_some()
}

fn can_move(service: &Service) -> bool {
    let policy = service.current.spec.task_template.restart_policy.as_ref();
    service.job.is_none()
        && !is_global(service)
        && policy.is_none_or(|policy| policy.condition != RestartCondition::None)
}

#[derive(Default)]
struct ResolvedLabels<'a> {
    /// The services that have a label or that a label names.
    services: BTreeMap<ServiceId, (&'a Service, Arc<Template>)>,
    stateless: BTreeSet<ServiceId>,
    with: BTreeMap<ServiceId, BTreeSet<ServiceId>>,
    /// The service with the label, and the named one.
    never_with: BTreeSet<(ServiceId, ServiceId)>,
}

impl<'a> ResolvedLabels<'a> {
    /// Returns the names in the `with` label that match no service.
    fn add(&mut self, state: &'a State, service: &'a Service) -> Vec<String> {
        let spec = &service.current.spec;
        let affinity = Affinity::of(&spec.labels);
        if affinity.is_empty() {
            return Vec::new();
        }

        let others = |names: &[String]| -> Vec<&'a Service> {
            names
                .iter()
                .filter_map(|name| resolve(state, spec, name))
                .map(|other| &**other)
                .filter(|other| other.id != service.id)
                .collect()
        };
        let partners = others(&affinity.with);
        let rivals = others(&affinity.never_with);
        self.with.insert(service.id, partners.iter().map(|partner| partner.id).collect());
        self.never_with.extend(rivals.iter().map(|rival| (service.id, rival.id)));

        for related in partners.into_iter().chain(rivals).chain([service]) {
            let template = state
                .spec(related.current.template)
                .expect("the state holds the template of every service");
            let spec = &related.current.spec;
            let specs = state.sidecars_of(spec).map(|sidecar| &sidecar.current.spec).chain([spec]);
            if can_move(related)
                && !specs.flat_map(|spec| DataClaim::of_spec(spec)).any(DataClaim::has_home)
            {
                self.stateless.insert(related.id);
            }

            self.services
                .entry(related.id)
                .or_insert_with(|| (related, Arc::new(Template::new(state, Arc::clone(template)))));
        }

        affinity.with.into_iter().filter(|name| resolve(state, spec, name).is_none()).collect()
    }

    /// Returns the service and those to which its `with` label leads, directly or not.
    fn reached_from(&self, id: ServiceId) -> BTreeSet<ServiceId> {
        let mut reached = BTreeSet::from([id]);
        let mut unvisited = vec![id];
        while reached.len() < REACHED_MAX
            && let Some(next) = unvisited.pop()
        {
            unvisited.extend(
                self.with.get(&next).into_iter().flatten().filter(|other| reached.insert(**other)),
            );
        }

        reached
    }

    /// Of two rivals on one node, the one with the greater value leaves.
    fn mobility(&self, id: ServiceId, rival: ServiceId) -> impl Ord {
        let service = self.services[&id].0;
        let has_label = self.never_with.contains(&(id, rival));
        (
            has_label && is_global(service),
            can_move(service),
            service.job.is_some(),
            self.stateless.contains(&id),
            has_label,
            id,
        )
    }
}
