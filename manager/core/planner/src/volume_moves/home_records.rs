//! Stores and deletes the homes of ties.
//!
//! Invariant: the change of a home is no update. It edits no spec, adds no revision and runs no
//! job, and no rollback undoes it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_specs::{Constraint, SpecConstraints};
use swarm_state::{Change, Cluster, Home, Object, Requirement, State};
use swarm_types::{ServiceSpec, access::stack_of, deploy::COMPOSE_LABEL, volumes::has_tied_label};

/// One tie of one service.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TieKey<'a> {
    stack: &'a str,
    service: &'a str,
    tie: &'a str,
}

impl<'a> TieKey<'a> {
    fn of(own: SpecConstraints<'a>, tie: &'a str) -> Self {
        Self { stack: own.stack(), service: own.service, tie }
    }
}

/// Collects the edits of one batch, because all homes are in one object.
pub(super) struct HomeRecords<'a> {
    state: &'a State,
    nodes: BTreeMap<TieKey<'a>, BTreeSet<String>>,
}

impl<'a> HomeRecords<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        let mut nodes = BTreeMap::new();
        for home in state.cluster().into_iter().flat_map(|cluster| &cluster.homes) {
            for service in &home.services {
                let key = TieKey { stack: &home.stack, service, tie: &home.tie };
                nodes.insert(key, home.nodes.clone());
            }
        }

        Self { state, nodes }
    }

    /// A tie that leads to the nodes that it names needs no record.
    pub(super) fn set(&mut self, own: SpecConstraints<'a>, tie: &'a str, nodes: BTreeSet<String>) {
        if nodes == list_named_nodes(tie) {
            self.nodes.remove(&TieKey::of(own, tie));
        } else {
            self.nodes.insert(TieKey::of(own, tie), nodes);
        }
    }

    /// Returns `None` if no home has changed.
    pub(super) fn change(self) -> Option<Change> {
        let mut groups = BTreeMap::<_, BTreeSet<String>>::new();
        for (TieKey { stack, service, tie }, nodes) in self.nodes {
            groups.entry((stack, tie, nodes)).or_default().insert(service.to_owned());
        }
        let homes = Vec::from_iter(groups.into_iter().map(|((stack, tie, nodes), services)| {
            Home { stack: stack.to_owned(), services, tie: tie.to_owned(), nodes }
        }));

        let old = self.state.cluster()?;
        if homes == old.homes {
            return None;
        }
        Some(Change::update(Object::Cluster(Arc::new(Cluster { homes, ..Cluster::clone(old) }))))
    }

    /// Stores the first homes of a cluster at the nodes that their ties name, which moves nothing.
    ///
    /// The version gate then refuses a restore at its start. At its end the tasks would be down.
    pub(super) fn change_for_gate(mut self) -> Option<Change> {
        let has_homes = self.state.cluster().is_some_and(|cluster| !cluster.homes.is_empty());
        if has_homes || Requirement::HOMES.is_met(self.state) {
            return None;
        }

        for (key, nodes) in &mut self.nodes {
            *nodes = list_named_nodes(key.tie);
        }
        self.change()
    }
}

/// Ends the home of each constraint that a client adds to a service, because the client means the
/// nodes that it names. `stored` is `None` for a new service. A rollback must not call this.
#[must_use]
pub fn end_renamed_homes(
    state: &State,
    stored: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Option<Change> {
    let own = SpecConstraints::of(spec);
    let continued = match stored {
        Some(stored) => SpecConstraints::of(stored).texts,
        // After `stack rm`, the same file must lead to the same data.
        None if has_tied_label(&spec.labels) => own.texts,
        None if spec.labels.contains_key(COMPOSE_LABEL) => own.texts,
        None => &[],
    };

    let is_renamed = |text: &&String| !continued.contains(text);
    let mut renamed = Vec::from_iter(own.texts.iter().filter(is_renamed));
    renamed.retain(|text| own.find_home(state, text).is_some());
    if renamed.is_empty() {
        return None;
    }

    let mut homes = HomeRecords::new(state);
    for text in renamed {
        homes.nodes.remove(&TieKey::of(own, text));
    }
    homes.change()
}

/// Deletes the homes that no revision refers to. That of a removed service stays as long as its
/// data, because a deployment may bring the service back.
#[must_use]
pub fn delete_unused_homes(state: &State) -> Option<Change> {
    let mut homes = HomeRecords::new(state);
    if homes.nodes.is_empty() {
        return None;
    }

    let mut used = BTreeSet::new();
    for own in list_revisions(state) {
        used.extend(own.texts.iter().map(|text| TieKey::of(own, text)));
    }

    let copies = state.volumes().iter().flat_map(|volume| volume.homes());
    let with_data = copies.flat_map(|(_, copy)| copy.slots.keys()).map(String::as_str);
    let with_data = BTreeSet::from_iter(with_data);

    homes.nodes.retain(|key, nodes| {
        let service = state.service_named(key.service).map(|service| &service.current.spec);
        let is_removed =
            service.is_none_or(|spec| stack_of(&spec.labels).unwrap_or_default() != key.stack);
        let is_needed = used.contains(key) || (is_removed && with_data.contains(key.service));
        is_needed && *nodes != list_named_nodes(key.tie)
    });
    homes.change()
}

/// Lists everything from which a task can get its constraints.
pub(super) fn list_revisions(state: &State) -> Vec<SpecConstraints<'_>> {
    let mut revisions = Vec::from_iter(state.specs().map(|own| SpecConstraints::of_template(own)));

    for service in state.services() {
        let former = state.former_revisions(service.id).iter().map(|revision| &revision.stored);
        let stored = former.chain(&service.previous).chain([&service.current]);
        revisions.extend(stored.map(|stored| SpecConstraints::of(&stored.spec)));
    }

    let of_stacks = state.stacks().revisions().flat_map(|revision| &revision.services);
    revisions.extend(of_stacks.map(|service| SpecConstraints::of(&service.spec)));
    revisions
}

/// Returns the ids or the host names in the text of a tie.
pub(super) fn list_named_nodes(tie: &str) -> BTreeSet<String> {
    let Ok(constraint) = Constraint::parse(tie) else { return BTreeSet::new() };
    let values = constraint.required_ids().or(constraint.required_hostnames());
    values.unwrap_or_default().iter().cloned().collect()
}
