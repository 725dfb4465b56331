//! Finds the tasks of a planned stack that could never start as their valid spec says.
//!
//! For example, `cache` must run with `web`, and `web` depends on `cache`. The deployment creates
//! `web` when `cache` runs, and the scheduler places `cache` when `web` has a node.
//!
//! A node that is down, drained or busy refuses no deployment, because the deployment may be the
//! remedy. The plan only warns of it.

use crate::{
    deployment::gives_way,
    order::{DependencyGraph, sort_topologically},
    paused_globals::is_paused_on_purpose,
    volume_settings::find_unchangeable_volume,
};
use std::collections::{BTreeMap, BTreeSet};
use swarm_planner::{
    accounting::{resolve_partners, resolve_rivals},
    commands::remove_service,
    orchestrator::nodes_excluded_by_affinity,
    scheduler::{LastingObstacle, is_global_without_node, preview_placement},
};
use swarm_specs::SpecConstraints;
use swarm_state::{Service, State};
use swarm_types::{NodeId, ServiceId, deploy::Dependency, placement::WITH_LABEL};

/// Bounds the search through the partners of one service. Further ones count as compatible.
const TOGETHER_MAX: usize = 16;

/// Why a deployment is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Infeasibility {
    #[error("service {job}: the job could never run: {reason}")]
    JobWithoutNode { job: String, reason: String },
    #[error(
        "service {service}: no node satisfies the new placement, so it would run nowhere; correct \
         the constraints. Only if they are for a node that comes later, pause the service first, \
         which stops all its tasks: `swarm service update --detach --constraint-add node.id==none \
         {service}`"
    )]
    GlobalWithoutNode { service: String },
    #[error(
        "service {successor}: no node satisfies its placement, so it cannot replace {pruned}; \
         correct the constraints, or give that service up first with `swarm service rm {pruned}`"
    )]
    SuccessorWithoutNode { successor: String, pruned: String },
    #[error(
        "service {follower}: it must run with {partner} ({WITH_LABEL}), which the stack lacks or \
         scales to zero"
    )]
    MissingPartner { follower: String, partner: String },
    #[error(
        "service {follower}: it must run with {partner} ({WITH_LABEL}), which is deployed only \
         after {awaited}; remove the label, or change depends_on so that {partner} comes first"
    )]
    LatePartner { follower: String, partner: String, awaited: String },
    #[error(
        "service {follower}: it needs a node with both {one} and {other} ({WITH_LABEL}), which must \
         never run together; remove one of these labels"
    )]
    RivalPartners { follower: String, one: String, other: String },
    #[error(
        "service {service}: the existing volume {volume} cannot get another driver or other \
         options; give it another `name` in the file, or scale the service to 0 and remove the \
         volume on its nodes first"
    )]
    UnchangeableVolume { service: String, volume: String },
}

/// Refuses a write that takes the last node from a global service, unless it pauses the service on
/// purpose. All tasks would stop, and no new one could fail and start a rollback.
pub fn check_global_keeps_node(
    before: &State,
    after: &State,
    id: ServiceId,
) -> Result<(), Infeasibility> {
    let (Some(old), Some(new)) = (before.service(id), after.service(id)) else { return Ok(()) };

    // The tasks do not matter: those of a node that is down or drained would never return.
    let loses_last_node =
        is_global_without_node(after, new) && !is_global_without_node(before, old);
    if loses_last_node && !is_paused_on_purpose(&new.current.spec) {
        return Err(Infeasibility::GlobalWithoutNode { service: name_of(new) });
    }

    Ok(())
}

/// The result of a dry run.
pub struct PlannedStack<'a> {
    pub before: &'a State,
    /// Has the new spec of each service, and still has the pruned ones.
    pub after: &'a State,
    /// The services of the file as `after` has them, in the order of their deployment.
    pub services: Vec<(&'a Service, &'a [Dependency])>,
    pub pruned: &'a BTreeSet<ServiceId>,
}

impl PlannedStack<'_> {
    /// Returns nothing if the deployment may start.
    #[must_use]
    pub fn find_infeasibilities(&self) -> Vec<Infeasibility> {
        let mut found = self.find_jobs_without_node();
        for (service, _) in &self.services {
            found.extend(check_global_keeps_node(self.before, self.after, service.id).err());
            found.extend(self.find_successor_without_node(service));
            found.extend(self.find_missing_partner(service));
            found.extend(self.find_rival_partners(service));
            if let Some(volume) = find_unchangeable_volume(self.before, service) {
                found.push(Infeasibility::UnchangeableVolume { service: name_of(service), volume });
            }
        }
        found.extend(self.find_late_partner());
        found
    }

    fn find_jobs_without_node(&self) -> Vec<Infeasibility> {
        if self.services.iter().all(|(service, _)| !service.current.spec.mode.is_job()) {
            return Vec::new();
        }

        let ids = Vec::from_iter(self.services.iter().map(|(service, _)| service.id));
        let forecast = preview_placement(&self.apply_prune(), &ids);

        let mut found = Vec::new();
        for (failure, obstacle) in forecast.lasting_failures() {
            let Some(job) = self.after.service(failure.service) else { continue };
            if self.should_refuse_job(job, obstacle) {
                let reason = failure.reason.clone();
                found.push(Infeasibility::JobWithoutNode { job: name_of(job), reason });
            }
        }
        found
    }

    /// A pruned service frees its nodes and its host ports for a job.
    fn apply_prune(&self) -> State {
        let pruned = self.pruned.iter().filter_map(|id| self.after.service(*id));
        let changes = Vec::from_iter(pruned.flat_map(|service| remove_service(service)));
        self.after.preview_changes(changes)
    }

    fn should_refuse_job(&self, service: &Service, obstacle: LastingObstacle) -> bool {
        // A deployment awaits no run of a schedule. An unchanged job counts too, because new
        // replicas may give its volume several copies.
        if service.schedule.is_some() {
            return true;
        }

        // A job that has completed runs again only after a change.
        let spec = &service.current.spec;
        let old = self.before.service(service.id);
        let is_changed = old.is_none_or(|old| old.current.spec.task_template != spec.task_template);

        match obstacle {
            LastingObstacle::DataOnSeveralNodes => spec.mode.is_job() && is_changed,
            // As with Docker, the node may join or get its label while the deployment waits.
            LastingObstacle::NoMatchingNode => false,
        }
    }

    /// For example, the file renames `proxy` to `edge`, and has a typing error in the constraint.
    fn find_successor_without_node(&self, successor: &Service) -> Option<Infeasibility> {
        let needs_no_task = successor.current.spec.mode.is_job() || is_scaled_to_zero(successor);
        if self.pruned.is_empty() || needs_no_task {
            return None;
        }

        // Affinity follows the present tasks, which tell nothing if the deployment moves them.
        let excluded = if self.moves_partner_or_rival(successor) {
            BTreeSet::new()
        } else {
            list_excluded_nodes(&self.apply_prune(), successor)
        };
        if !matches_no_node(self.after, successor, &excluded) {
            return None;
        }

        let is_new = self.before.service(successor.id).is_none();
        let replaced = self
            .pruned
            .iter()
            .filter_map(|id| self.before.service(*id))
            .filter(|old| !is_scaled_to_zero(old))
            .filter(|old| {
                !matches_no_node(self.before, old, &list_excluded_nodes(self.before, old))
            })
            .find(|old| {
                gives_way(self.before, &old.current.spec, &successor.current.spec, is_new)
            })?;

        Some(Infeasibility::SuccessorWithoutNode {
            successor: name_of(successor),
            pruned: name_of(replaced),
        })
    }

    /// Whether the deployment creates a partner of the service, or changes the mode or the
    /// placement of a partner or a rival.
    fn moves_partner_or_rival(&self, service: &Service) -> bool {
        let is_moved = |other: &Service| {
            self.before.service(other.id).is_some_and(|old| {
                let (old, new) = (&old.current.spec, &other.current.spec);
                old.mode != new.mode || old.task_template.placement != new.task_template.placement
            })
        };

        for (_, partner) in resolve_partners(self.after, &service.current.spec) {
            let Some(partner) = partner else { continue };
            let is_new = self.before.service(partner.id).is_none();
            if !is_scaled_to_zero(partner) && (is_new || is_moved(partner)) {
                return true;
            }
        }

        resolve_rivals(self.after, &service.current.spec).into_iter().any(|rival| is_moved(rival))
    }

    fn find_missing_partner(&self, follower: &Service) -> Option<Infeasibility> {
        if !needs_node(follower) {
            return None;
        }

        // Running tasks outlive their partner, so a file may stop a database for maintenance.
        let was_placed =
            self.before.tasks_of_service(follower.id).any(|task| task.node_id.is_some());
        for (name, partner) in resolve_partners(self.after, &follower.current.spec) {
            let is_missing = match partner {
                Some(partner) if !self.pruned.contains(&partner.id) => {
                    is_scaled_to_zero(partner) && !was_placed
                }
                // Each run of a schedule needs a node anew.
                _ => !was_placed || follower.schedule.is_some(),
            };
            if is_missing {
                let follower = name_of(follower);
                return Some(Infeasibility::MissingPartner { follower, partner: name });
            }
        }
        None
    }

    /// For example, `cache` must run with `web` and `db`, and `web` must never run with `db`.
    fn find_rival_partners(&self, follower: &Service) -> Option<Infeasibility> {
        if !needs_node(follower) {
            return None;
        }

        // The node of a task also has the partners of its partners.
        let mut together = BTreeMap::from([(follower.id, follower)]);
        let mut unvisited = vec![follower];
        while let Some(service) = unvisited.pop() {
            for (_, partner) in resolve_partners(self.after, &service.current.spec) {
                let Some(partner) = partner else { continue };
                let partner: &Service = partner;
                if together.len() < TOGETHER_MAX && together.insert(partner.id, partner).is_none() {
                    unvisited.push(partner);
                }
            }
        }

        for one in together.values() {
            let rivals = resolve_rivals(self.after, &one.current.spec);
            let is_needed = |id: ServiceId| id != one.id && together.contains_key(&id);
            if let Some(other) = rivals.into_iter().find(|other| is_needed(other.id)) {
                return Some(Infeasibility::RivalPartners {
                    follower: name_of(follower),
                    one: name_of(one),
                    other: name_of(other),
                });
            }
        }
        None
    }

    /// Looks for a cycle among two events of each service. Its *step* waits for the start of its
    /// prerequisites. Its *start* waits for its own step, and for the steps of its new partners.
    fn find_late_partner(&self) -> Option<Infeasibility> {
        let specs = self.services.iter().map(|(service, list)| (&*service.current.spec, *list));
        let graph = DependencyGraph::new(specs.clone());
        let steps: BTreeMap<&str, usize> =
            specs.enumerate().map(|(index, (spec, _))| (spec.name.as_str(), index)).collect();

        // The starts follow the steps.
        let count = self.services.len();
        let mut awaited_events = vec![BTreeSet::new(); 2 * count];
        for (step, (service, _)) in self.services.iter().enumerate() {
            let prerequisites = graph.prerequisites(&service.current.spec.name);
            awaited_events[step]
                .extend(prerequisites.filter_map(|(name, _)| Some(count + steps.get(name)?)));

            let partners = self.list_new_partners(service);
            let partner_steps = partners.iter().filter_map(|name| steps.get(name.as_str()));
            awaited_events[count + step].extend(partner_steps.copied().chain([step]));
        }

        // `deploy_order` has refused the cycles of `depends_on` alone, so this one has a partner.
        let mut cycle = sort_topologically(&awaited_events).err()?;
        cycle.push(cycle[1]);
        let events =
            cycle.windows(3).find(|events| events[0] >= count && events[0] - count != events[1])?;

        let [follower, partner, awaited] =
            [0, 1, 2].map(|position| name_of(self.services[events[position] % count].0));
        Some(Infeasibility::LatePartner { follower, partner, awaited })
    }

    /// Names the services that have no task before their step, and that the deployment needs to
    /// start this one. Includes the partners of those partners.
    fn list_new_partners(&self, service: &Service) -> BTreeSet<String> {
        let primary = self.after.primary_of(&service.current.spec);
        let placed = primary.map_or(service, |primary| primary);
        if !needs_node(placed) || placed.schedule.is_some() {
            return BTreeSet::new();
        }

        let mut names = BTreeSet::new();
        let mut unvisited = vec![placed];
        while let Some(follower) = unvisited.pop() {
            for (_, partner) in resolve_partners(self.after, &follower.current.spec) {
                let Some(partner) = partner else { continue };
                let is_new =
                    self.before.service(partner.id).is_none_or(|old| is_scaled_to_zero(old));
                if is_new && names.insert(name_of(partner)) {
                    unvisited.push(partner);
                }
            }
        }
        names
    }
}

/// A replica that its affinity keeps from each node is pending, and the deployment waits for it.
fn list_excluded_nodes(state: &State, service: &Service) -> BTreeSet<NodeId> {
    if service.current.spec.mode.global.is_some() {
        nodes_excluded_by_affinity(state, service)
    } else {
        BTreeSet::new()
    }
}

/// Counts the nodes that are down or drained too.
fn matches_no_node(state: &State, service: &Service, excluded: &BTreeSet<NodeId>) -> bool {
    // Admission reports a malformed constraint.
    let constraints = SpecConstraints::of(&service.current.spec).resolve(state).unwrap_or_default();
    let has_node = state
        .nodes()
        .filter(|node| !excluded.contains(&node.id()))
        .any(|node| constraints.iter().all(|constraint| constraint.matches(node)));

    let has_rules = !constraints.is_empty() || !excluded.is_empty();
    has_rules && !has_node
}

/// A global service that matches no node is ready with no task at all.
fn needs_node(service: &Service) -> bool {
    service.current.spec.mode.global.is_none() && !is_scaled_to_zero(service)
}

fn is_scaled_to_zero(service: &Service) -> bool {
    service.current.spec.mode.replicated.as_ref().is_some_and(|mode| mode.replicas == Some(0))
}

fn name_of(service: &Service) -> String {
    service.current.spec.name.clone()
}
