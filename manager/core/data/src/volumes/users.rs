//! Finds the services that claim a name.

use super::mounts::{owner_of, spec_claims};
use std::{cell::OnceCell, collections::BTreeMap};
use swarm_state::State;
use swarm_types::{
    ServiceSpec,
    access::stack_of,
    claims::{DataClaim, Storage, is_bind_path},
    deploy::ServicePhase,
};

/// A higher slot counts as a user of its own volume only once a record lists it.
const SLOTS_MAX: u64 = 64;

#[derive(Clone, Copy)]
pub(crate) struct DataUser<'a> {
    /// For the mount of a sidecar, this is the spec of its primary.
    pub(crate) spec: &'a ServiceSpec,
    /// The first slot that has the name.
    pub(crate) slot: u64,
    /// A job does not count as a writer.
    pub(crate) is_writer: bool,
    /// Whether the specs alone make its slot wait for the files.
    pub(crate) belongs_to_slot: bool,
    pub(crate) storage: Storage,
    /// False while a deployment has yet to write the spec.
    pub(crate) is_stored: bool,
}

/// Indexes all services at its first use.
pub(crate) struct UserIndex<'a> {
    state: &'a State,
    by_name: OnceCell<BTreeMap<String, Vec<DataUser<'a>>>>,
}

impl<'a> UserIndex<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self { state, by_name: OnceCell::new() }
    }

    pub(crate) fn of(&self, name: &str) -> &[DataUser<'a>] {
        self.by_name.get_or_init(|| self.build()).get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns the users other than `own`. A path such as `/var/log` relates no two stacks.
    pub(crate) fn beside(&self, name: &str, own: &ServiceSpec) -> Vec<DataUser<'a>> {
        let is_related = |other: &ServiceSpec| {
            !is_bind_path(name) || stack_of(&other.labels) == stack_of(&own.labels)
        };
        self.of(name)
            .iter()
            .copied()
            .filter(|user| user.spec.name != own.name && is_related(user.spec))
            .collect()
    }

    fn build(&self) -> BTreeMap<String, Vec<DataUser<'a>>> {
        let state = self.state;
        let mut by_name = BTreeMap::<_, Vec<_>>::new();

        let mut add = |mounting, id: Option<_>, spec: &'a ServiceSpec| {
            let count = match spec.mode.replicated.as_ref().and_then(|mode| mode.replicas) {
                Some(count) if DataClaim::of_spec(mounting).any(DataClaim::is_per_slot) => count,
                _ => 1,
            };

            for slot in 1..=count.clamp(1, SLOTS_MAX) {
                for (name, claim) in spec_claims(mounting, id, slot)
                    .filter(|(_, claim)| slot == 1 || claim.is_per_slot())
                {
                    let is_writer = claim.writes() && !spec.mode.is_job();
                    by_name.entry(name).or_default().push(DataUser {
                        spec,
                        slot,
                        is_writer,
                        storage: claim.storage,
                        belongs_to_slot: claim.belongs_to_slot(mounting, spec),
                        is_stored: id.is_some(),
                    });
                }
            }
        };

        for service in state.services() {
            let Some(owner) = owner_of(state, service.id) else { continue };
            add(&*service.current.spec, Some(service.id), &owner.current.spec);
        }

        for deployment in state.stacks().iter().map(|stack| &stack.deployment) {
            let steps = deployment.steps.iter().filter(|step| step.phase == ServicePhase::Waiting);
            let services = steps
                .filter_map(|step| state.stacks().revision(deployment.target)?.service(&step.name));
            for service in services.filter(|service| !service.spec.mode.is_global()) {
                add(&*service.spec, None, &service.spec);
            }
        }

        by_name
    }
}
