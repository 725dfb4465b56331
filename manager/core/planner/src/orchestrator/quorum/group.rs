//! Finds the services that lose a member when a task stops.
//!
//! A sidecar stops with its task, and a task may be useless without its sidecar. So the stop of
//! either counts for both services.

use crate::slots::SlotKey;
use std::sync::Arc;
use swarm_specs::service_status::replicas;
use swarm_state::{Service, State, Task, find_primary};
use swarm_types::members::{MemberSettings, Quorum};

pub(crate) struct MemberGroup {
    /// The service that has the slots. It is no sidecar.
    pub(super) owner: Arc<Service>,
    /// Never empty.
    pub(super) services: Vec<MemberService>,
}

pub(super) struct MemberService {
    pub(super) service: Arc<Service>,
    pub(super) quorum: Option<Quorum>,
    /// True for at most one service of a group, because only one slot can be the last.
    pub(super) stops_primary_last: bool,
}

impl MemberGroup {
    /// Returns `None` if the stop of a task of `service` concerns no member.
    pub(crate) fn of(state: &State, service: &Arc<Service>) -> Option<Self> {
        let spec = &service.current.spec;
        let owner = state.primary_of(spec).unwrap_or(service);
        if owner.job.is_some() || replicas(owner) == 0 {
            return None;
        }

        let mut services = Vec::<MemberService>::new();
        let related = state.primary_of(spec).into_iter().chain([service]);
        for service in related.chain(state.sidecars_of(spec)) {
            let settings = MemberSettings::from_labels(&service.current.spec.labels);
            if !settings.has_members() {
                continue;
            }

            let has_order = services.iter().any(|earlier| earlier.stops_primary_last);
            services.push(MemberService {
                service: Arc::clone(service),
                stops_primary_last: settings.primary.is_some() && !has_order,
                quorum: settings.quorum,
            });
        }

        if services.is_empty() { None } else { Some(Self { owner: Arc::clone(owner), services }) }
    }

    /// Returns the slot that stops last.
    pub(super) fn primary_slot(&self, state: &State) -> Option<SlotKey> {
        let probed = self.services.iter().find(|member| member.stops_primary_last)?;
        find_primary(state, &probed.service).map(|task| owner_slot(task))
    }
}

/// Returns the slot of the group's owner, also for a sidecar.
pub(super) fn owner_slot(task: &Task) -> SlotKey {
    match (task.slot, task.node_id) {
        (0, Some(node)) => SlotKey::Node(node),
        (slot, _) => SlotKey::Number(slot),
    }
}
