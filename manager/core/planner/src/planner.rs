//! Maintains the planner's indexes from state events, and runs the stages of a pass in order.

use crate::{
    accounting::{
        affinities::Affinities,
        loads::Loads,
        quarantine::{AddressQuarantine, end_contests},
    },
    allocator::{addresses, awaited_ports::lacks_port, lost_holders::is_reclaimable, networks},
    attachments::reap_attachments,
    changed_routers::ChangedRouters,
    clock_skew::{correct_timestamps, rollout_written_at, task_written_at},
    dirty_set::DirtySet,
    join_timeout::remove_overdue,
    kept_tasks::reboot::RebootExemptions,
    orchestrator::{
        causes::volume_move::advance_moves,
        orphans::evictions,
        quorum::holds::record_holds,
        reconcile_service,
        replacement::{
            absence::{end_absences, stop_replaced_tasks},
            address_handover::hand_over_addresses,
            node_wait::{hold_for_reboots, hold_successors},
        },
    },
    plan::{CHANGES_PER_PASS_MAX, Plan, Progress},
    planning_pass::PlanningPass,
    scheduler::{
        claims::claim_nodes,
        schedule,
        swaps::{find_swaps, is_handover_blocked},
    },
    sidecars::{ServiceQueue, mark_groups, serving::mark_awaiting_primaries},
    slots::{ServiceView, SlotKey, set_membership},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_specs::{
    admission::SpecAdmission,
    defaults::SKEW_MAX,
    predicates::{is_drained, is_on_node, is_unregistered},
    template::Templates,
};
use swarm_state::{Change, Event, Key, Node, Object, Service, State, Task};
use swarm_types::{
    IdSource, NodeId, ServiceId, SpecId, TaskId, TaskState, Timestamp, Version, claims::DataClaim,
};

/// Runs passes and caches what it derives from the state.
///
/// Invariant: the state suffices to rebuild the cache. A full pass of a new planner returns the
/// same plan as an incremental pass.
#[derive(Debug)]
pub struct Planner {
    /// The log index of the state that the cache reflects.
    applied: u64,
    templates: Templates,
    views: BTreeMap<ServiceId, ServiceView>,
    loads: Loads,
    globals: BTreeSet<ServiceId>,
    /// The services with unplaced tasks.
    waiting: BTreeSet<ServiceId>,
    /// The services whose endpoint lacks an ingress port of their spec.
    lacking_ports: BTreeSet<ServiceId>,
    /// The services with a relocation that waits or runs.
    relocating: BTreeSet<ServiceId>,
    /// The services with absent tasks.
    absent: BTreeSet<ServiceId>,
    /// The services with a task whose stop is held, or ignores the quorum.
    with_quorum_marks: BTreeSet<ServiceId>,
    changed_routers: ChangedRouters,
    /// The unschedulable tasks that fit once all their predecessors stop together.
    swappable: BTreeSet<TaskId>,
    /// The tasks without a service.
    attachments: BTreeMap<TaskId, Arc<Task>>,
    dirty_set: DirtySet,
    without_data_path_index: BTreeSet<NodeId>,
    /// The nodes whose agents have never registered.
    unregistered: BTreeSet<NodeId>,
    drained: BTreeSet<NodeId>,
    /// The nodes that `swarm host reboot` has drained, also while they are down.
    rebooting: BTreeSet<NodeId>,
    quarantine: AddressQuarantine,
    /// The start of this leadership, or the last forward step of its clock. Timeouts for agents
    /// count from here at the earliest.
    leader_since: Timestamp,
    /// The latest known clock reading: the time of a pass, or a time that a leader stored.
    latest: Timestamp,
    /// The time of the last pass.
    planned_at: Timestamp,
    admission: SpecAdmission,
}

impl Planner {
    /// Builds the cache from a state. The first pass reconciles everything.
    #[must_use]
    pub fn new(state: &State) -> Self {
        let mut planner = Self {
            applied: state.applied(),
            templates: Templates::of(state),
            views: BTreeMap::new(),
            loads: Loads::default(),
            globals: BTreeSet::new(),
            waiting: BTreeSet::new(),
            lacking_ports: state.services().filter(|s| lacks_port(s)).map(|s| s.id).collect(),
            relocating: BTreeSet::new(),
            absent: BTreeSet::new(),
            with_quorum_marks: BTreeSet::new(),
            changed_routers: ChangedRouters::of(state),
            swappable: BTreeSet::new(),
            attachments: BTreeMap::new(),
            dirty_set: DirtySet::default(),
            without_data_path_index: state
                .nodes()
                .filter(|n| n.data_path_index == 0)
                .map(|n| n.api.id)
                .collect(),
            unregistered: state.nodes().filter(|n| is_unregistered(n)).map(|n| n.api.id).collect(),
            drained: state.nodes().filter(|n| is_drained(n)).map(|n| n.api.id).collect(),
            rebooting: state
                .nodes()
                .filter(|n| n.api.spec.is_rebooting())
                .map(|n| n.api.id)
                .collect(),
            quarantine: AddressQuarantine::default(),
            leader_since: Timestamp::default(),
            latest: state
                .services()
                .filter_map(|s| s.rollout.as_ref())
                .map(rollout_written_at)
                .max()
                .unwrap_or_default(),
            planned_at: Timestamp::default(),
            admission: SpecAdmission::default(),
        };
        planner.dirty_set.all = true;

        for node in state.nodes() {
            planner.loads.set_node(node.api.id, Some(Arc::clone(node)));
        }
        for service in state.services().filter(|s| s.current.spec.mode.is_global()) {
            planner.globals.insert(service.id);
        }
        for task in state.tasks() {
            planner.quarantine.observe_task(task);
            planner.replace_task(None, Some(task));
        }

        planner
    }

    /// Sets the start of this leadership. Time without a leader does not count against a task,
    /// because its agent could not report. The leader also calls this after a forward step of its
    /// clock.
    #[must_use]
    pub fn leading_since(self, at: Timestamp) -> Self {
        Self { leader_since: at, ..self }
    }

    #[must_use]
    pub fn with_admission(self, admission: SpecAdmission) -> Self {
        Self { admission, ..self }
    }

    /// Updates the cache with the events of a log entry. `state` is the state after that entry.
    pub fn observe(&mut self, events: &[Event], state: &State) {
        let mut specs_gone = Vec::new();
        for event in events {
            mark_groups(&mut self.dirty_set, state, event);
            self.mark_next_writers(event, state);
            self.mark_absences(event);
            self.mark_port_claimants(event);
            self.changed_routers.observe(event, state, &mut self.dirty_set);
            self.observe_homes(event, state);
            if let Some(Object::Task(task)) = &event.new
                && is_reclaimable(state, task)
            {
                // Another task may wait for the address.
                self.loads.set_changed();
            }

            match (&event.key, &event.old, &event.new) {
                (Key::Task(_), old, new) => self.observe_task(
                    old.as_ref().and_then(Object::as_task),
                    new.as_ref().and_then(Object::as_task),
                ),
                (Key::Service(id), old, new) => self.observe_service(
                    *id,
                    old.as_ref().and_then(Object::as_service),
                    new.as_ref().and_then(Object::as_service),
                ),
                (Key::Node(id), old, new) => self.observe_node(
                    *id,
                    old.as_ref().and_then(Object::as_node),
                    new.as_ref().and_then(Object::as_node),
                    state,
                ),
                (Key::Spec(_), _, Some(Object::Spec(spec))) => {
                    self.templates.insert(state, spec);
                    self.dirty_set.specs.insert(spec.id);
                }
                (Key::Spec(id), ..) => specs_gone.push(*id),
                (Key::Cluster, Some(Object::Cluster(old)), Some(Object::Cluster(new))) => {
                    let old = &old.api.spec;
                    let new = &new.api.spec;
                    self.dirty_set.all |= old.orchestration != new.orchestration
                        || old.task_defaults != new.task_defaults;
                    self.dirty_set.all |= old.sticky_volumes != new.sticky_volumes;
                }
                (Key::Cluster, ..) => self.dirty_set.all = true,
                (Key::VolumeMove(_), ..) => self.dirty_set.all = true,
                (Key::Volume(_), old, new) => {
                    self.observe_volume(old.as_ref(), new.as_ref(), state)
                }
                // Secrets and configs do not affect placement.
                (
                    Key::Secret(_)
                    | Key::Config(_)
                    | Key::PayloadVersion(_)
                    | Key::RegistryLogin(_)
                    | Key::Certificate(_)
                    | Key::AlertSettings
                    | Key::AlertLog
                    | Key::BackupSettings
                    | Key::BackupRun(_)
                    | Key::ServiceHistory(_)
                    | Key::User(_)
                    | Key::SsoProvider(_)
                    | Key::SpentToken(_)
                    | Key::BrowserSession(_)
                    | Key::StackRevision(_)
                    | Key::AuditRecord,
                    ..,
                ) => {}
                // A network change affects only tasks that wait for an address. The scheduler
                // retries them when the loads change.
                (Key::Network(_), ..) => self.loads.set_changed(),
                // A restricted stack may not choose an address on every network.
                (Key::StackPolicy(_), ..) => self.loads.set_changed(),
                // The error of a pending task names a backup.
                (Key::BackupSource(_), ..) => self.loads.set_changed(),
                // The later services of a deployment may share the data of a pending task.
                (Key::Stack(_), ..) => self.loads.set_changed(),
            }
        }

        // Templates go last, because the loads needed them to subtract the tasks that the same
        // entry deleted.
        for id in specs_gone {
            if state.spec(id).is_none() {
                self.templates.remove(id);
            }
        }

        self.applied = state.applied();
    }

    /// Marks everything for the next pass. A failed batch does not need this: its slots stay dirty
    /// until a pass finds them reconciled.
    pub fn invalidate(&mut self) {
        self.dirty_set.all = true;
    }

    /// Runs one pass over everything that changed or became due.
    ///
    /// Rebuilds the cache first if the planner missed events, or if the clock went back and
    /// invalidated the timers.
    pub fn plan(&mut self, state: &State, now: Timestamp, ids: &mut dyn IdSource) -> Plan {
        let leader_since = self.leader_since.min(now);
        if self.applied != state.applied() || self.latest.since(now) > SKEW_MAX {
            *self = Self::new(state).with_admission(self.admission);
        }
        self.leader_since = leader_since;

        // After a rebuild, `latest` is the latest time in the state.
        let skew = self.latest.since(now);
        if skew > SKEW_MAX {
            let changes = correct_timestamps(state, &self.views, now, skew);
            if !changes.is_empty() {
                return Plan {
                    changes,
                    next_pass_in: Some(Duration::ZERO),
                    placement_failures: Vec::new(),
                };
            }
        }

        self.latest = self.latest.max(now);
        // After a small step back of the clock, timers that have already fired must be set again.
        self.dirty_set.all |= now < self.planned_at;
        self.planned_at = now;

        self.mark_all_if_invalidated(state);
        self.resolve_affinities(state);
        let reboots = self.find_reboot_exemptions(state);
        self.mark_blocked_handovers(state);
        self.dirty_set.mark_due(now);
        let evicted = self.find_evictions(state);
        self.mark_held_slots();
        self.mark_related_services();
        self.changed_routers.forget_settled(state, now);

        let loads = &mut self.loads;
        let dirty_set = &mut self.dirty_set;
        let mut pass = PlanningPass::new(
            state,
            now,
            &self.drained,
            &self.templates,
            &self.views,
            loads,
            dirty_set,
            ids,
            evicted,
            &self.swappable,
        );
        pass.leader_since = self.leader_since;
        pass.admission = self.admission;
        pass.reboots = reboots;
        pass.allocations.quarantined = self.quarantine.unstored_lists(state, now);

        end_absences(&mut pass, &self.absent);
        advance_moves(&mut pass);
        let mut progress = Progress::Complete;
        let mut reconciled = BTreeSet::new();
        let mut services = ServiceQueue::default();
        while let Some((id, mut dirty)) = services.next(&mut pass) {
            progress = reconcile_service(&mut pass, id, &mut dirty);
            reconciled.insert(id);
            match progress {
                Progress::Complete => continue,
                Progress::SlotsOnly => pass.dirty_set.mark_service(id),
                Progress::Partial => pass.dirty_set.requeue_slots(id, dirty),
            }
            break;
        }
        mark_awaiting_primaries(&mut pass, &reconciled);
        record_holds(&mut pass, &self.with_quorum_marks, progress);

        hold_successors(&mut pass);
        hold_for_reboots(&mut pass);
        let (placement_failures, placed) = schedule(&mut pass, &reconciled, &self.waiting);
        stop_replaced_tasks(&mut pass);
        let reclaimed = hand_over_addresses(&mut pass, &self.waiting);

        let changes_left = CHANGES_PER_PASS_MAX.saturating_sub(pass.change_count());
        let mut changes = pass.finish();

        let is_full = progress != Progress::Complete || placed != Progress::Complete;
        if is_full {
            self.loads.set_changed();
        } else {
            self.loads.take_changed();
        }

        self.dirty_set.attachments_due = reap_attachments(
            state,
            &self.attachments,
            &reclaimed,
            self.leader_since,
            now,
            &mut changes,
        );
        let removal_due = networks::delete_removed(state, now, &mut changes);
        let contest_due = end_contests(state, now, &mut changes);
        self.dirty_set.networks_due = removal_due.into_iter().chain(contest_due).min();
        self.dirty_set.join_timeout_due =
            remove_overdue(state, &self.unregistered, now, &mut changes);
        addresses::allocate_data_path_indexes(state, &self.without_data_path_index, &mut changes);
        self.delete_unused_specs(state, changes_left.max(1), &mut changes);

        let next_pass_in =
            if is_full { Some(Duration::ZERO) } else { self.dirty_set.next_due(now) };
        Plan { changes, next_pass_in, placement_failures }
    }

    /// Runs a pass that only stops and deletes the tasks and templates of deleted services. The
    /// leader uses it when it is short of disk space. The next pass reconciles everything.
    pub fn plan_removals(&mut self, state: &State, now: Timestamp, ids: &mut dyn IdSource) -> Plan {
        let is_removed = |id: &ServiceId| state.service(*id).is_none();

        // Other services must not fill the pass.
        self.dirty_set = DirtySet::default();
        self.views
            .keys()
            .copied()
            .filter(is_removed)
            .for_each(|id| self.dirty_set.mark_all_slots(id));
        self.dirty_set.specs.extend(state.unused_specs());

        let mut changes = self.plan(state, now, ids).changes;
        changes.retain(|change| {
            let service = match change {
                Change::Put { object: Object::Task(task), .. } => task.service_id,
                Change::Delete { key: Key::Task(id), .. } => {
                    state.task(*id).and_then(|task| task.service_id)
                }
                Change::Delete { key: Key::Spec(id), .. } => {
                    state.spec(*id).and_then(|spec| spec.service_id)
                }
                Change::Put { .. } | Change::Delete { .. } => None,
            };
            service.as_ref().is_some_and(is_removed)
        });

        self.invalidate();
        Plan { changes, next_pass_in: Some(Duration::ZERO), placement_failures: Vec::new() }
    }

    /// Lets `ask` read the state as a pass does. It must make no decision, because the pass has
    /// neither a time nor ids.
    pub(crate) fn inspect(state: &State, ask: impl FnOnce(&mut PlanningPass<'_>)) {
        let mut planner = Self::new(state);
        planner.loads.affinities = Affinities::of(state);
        let reboots = planner.find_reboot_exemptions(state);

        let mut ids = || [0_u8; 16];
        let mut pass = PlanningPass::new(
            state,
            Timestamp::default(),
            &planner.drained,
            &planner.templates,
            &planner.views,
            &mut planner.loads,
            &mut planner.dirty_set,
            &mut ids,
            BTreeSet::new(),
            &planner.swappable,
        );
        pass.reboots = reboots;
        ask(&mut pass);
    }

    /// The templates hold resolved constraints. A policy decides whether a tie has its home.
    fn observe_homes(&mut self, event: &Event, state: &State) {
        let affects_ties = match (&event.key, &event.old, &event.new) {
            (_, Some(Object::Cluster(old)), Some(Object::Cluster(new))) => old.homes != new.homes,
            (Key::Cluster | Key::StackPolicy(_), ..) => {
                state.cluster().is_some_and(|cluster| !cluster.homes.is_empty())
            }
            _ => false,
        };

        if affects_ties {
            state.specs().for_each(|spec| self.templates.insert(state, spec));
            self.invalidate();
        }
    }

    /// An absence also ends with a change of a volume. The wait for a node may depend on another
    /// service, on its absent task, and on a restore.
    fn mark_absences(&mut self, event: &Event) {
        if self.absent.is_empty() {
            return;
        }

        match (&event.key, &event.old) {
            (Key::Volume(_), _) => {
                for id in &self.absent {
                    self.dirty_set.mark_service(*id);
                }
            }
            (Key::Service(_) | Key::Cluster, _) => self.loads.set_changed(),
            (_, Some(Object::Task(old))) if old.is_absent() => self.loads.set_changed(),
            _ => {}
        }
    }

    /// Another service may release a port, and a deployment may prune its holder. The claimant may
    /// have no unplaced task that would lead a pass to it.
    fn mark_port_claimants(&mut self, event: &Event) {
        if matches!(event.key, Key::Service(_) | Key::Stack(_)) {
            for id in &self.lacking_ports {
                self.dirty_set.mark_service(*id);
            }
        }
    }

    /// A task that is ready may wait for the task of another service that writes its data.
    fn mark_next_writers(&mut self, event: &Event, state: &State) {
        if state.volumes().iter().len() == 0 {
            return;
        }

        let has_data = |spec: SpecId| {
            self.templates.get(spec).is_some_and(|template| {
                let mut containers = template.spec.template.container_spec.iter();
                containers.any(|container| !container.mounts.is_empty())
            })
        };
        let nodes: BTreeSet<NodeId> = match (&event.old, &event.new) {
            (Some(Object::Task(old)), _) if is_on_node(old) && has_data(old.spec) => {
                old.node_id.into_iter().collect()
            }
            (Some(Object::Service(old)), Some(Object::Service(new)))
                if old.current != new.current =>
            {
                self.loads.of_service(new.id).map(|(node, _)| node).collect()
            }
            (Some(Object::Stack(old)), _) => {
                let services = old
                    .deployment
                    .steps
                    .iter()
                    .filter_map(|step| step.baseline)
                    .chain(old.deployment.prune.values().copied());
                services
                    .flat_map(|service| self.loads.of_service(service.id))
                    .map(|(node, _)| node)
                    .collect()
            }
            _ => return,
        };

        let tasks = nodes.into_iter().flat_map(|node| state.tasks_of_node(node));
        for task in tasks.filter(|task| task.desired_state == TaskState::Ready) {
            if let Some(service) = task.service_id {
                self.dirty_set.mark_slot(service, SlotKey::of(task));
            }
        }
    }

    fn observe_task(&mut self, old: Option<&Arc<Task>>, new: Option<&Arc<Task>>) {
        self.replace_task(old, new);
        if let Some(new) = new {
            self.quarantine.observe_task(new);
        }

        for task in old.into_iter().chain(new) {
            if let Some(service) = task.service_id {
                self.dirty_set.mark_slot(service, SlotKey::of(task));
            }
        }

        let holds = |task: Option<&Arc<Task>>| {
            task.is_some_and(|t| !t.attachments.is_empty() && !t.status.state.is_terminal())
        };
        let is_blocked = |task: Option<&Arc<Task>>| task.is_some_and(|t| is_handover_blocked(t));
        let keeps_addresses =
            holds(new) && old.map(|t| &t.attachments) == new.map(|t| &t.attachments);
        let releases_addresses = holds(old) && !keeps_addresses;
        if releases_addresses || is_blocked(old) != is_blocked(new) {
            // Another task may wait for the address or for a swap.
            self.loads.set_changed();
        }

        if let Some(node) = new.and_then(|t| t.node_id)
            && self.loads.node(node).is_some_and(|load| load.is_overcommitted())
        {
            self.dirty_set.nodes.insert(node);
        }

        // The task may have been the last user of its template.
        if let Some(old) = old
            && new.is_none_or(|new| new.spec != old.spec)
        {
            self.dirty_set.specs.insert(old.spec);
        }
    }

    fn replace_task(&mut self, old: Option<&Arc<Task>>, new: Option<&Arc<Task>>) {
        self.loads.replace(old.map(|t| &**t), new.map(|t| &**t), &self.templates);

        let Some(any) = new.or(old) else { return };
        let Some(service) = any.service_id else {
            match new {
                Some(task) => self.attachments.insert(task.id, Arc::clone(task)),
                None => self.attachments.remove(&any.id),
            };
            return;
        };

        if let Some(task) = new {
            self.latest = self.latest.max(task_written_at(task));
        }

        let view = self.views.entry(service).or_default();
        view.replace(old.map(|t| &**t), new);
        set_membership(&mut self.waiting, service, !view.unplaced().is_empty());
        set_membership(&mut self.relocating, service, !view.relocations().is_empty());
        set_membership(&mut self.absent, service, !view.absences().is_empty());
        set_membership(&mut self.with_quorum_marks, service, !view.quorum_marks().is_empty());
        if view.is_empty() {
            self.views.remove(&service);
        }
    }

    fn observe_service(
        &mut self,
        id: ServiceId,
        old: Option<&Arc<Service>>,
        new: Option<&Arc<Service>>,
    ) {
        set_membership(&mut self.globals, id, new.is_some_and(|s| s.current.spec.mode.is_global()));
        set_membership(&mut self.lacking_ports, id, new.is_some_and(|s| lacks_port(s)));

        let has_data_with_home = old
            .into_iter()
            .chain(new)
            .any(|service| DataClaim::of_spec(&service.current.spec).any(DataClaim::has_home));
        if has_data_with_home {
            // The service may bind another one that shares a volume.
            self.loads.set_changed();
        }

        let may_release = old.is_some_and(|old| {
            new.is_none_or(|new| old.endpoint != new.endpoint || old.current != new.current)
        });
        if may_release {
            // Another service may wait for a port or an address, also for a reserved one.
            self.loads.set_changed();
        }

        if old.map(|s| s.current.template) != new.map(|s| s.current.template) {
            self.dirty_set.affinities |=
                old.into_iter().chain(new).any(|service| self.loads.affinities.depends_on(service));
        }

        let has_timed_out = |service: &Service| {
            service.rollout.as_ref().is_some_and(|rollout| rollout.has_timed_out)
        };
        let only_bookkeeping = match (old, new) {
            (Some(old), Some(new)) => {
                old.current == new.current
                    && old.update == new.update
                    && old.job == new.job
                    && old.is_cancelled() == new.is_cancelled()
                    && old.stable() == new.stable()
                    && has_timed_out(old) == has_timed_out(new)
            }
            _ => false,
        };
        if only_bookkeeping {
            self.dirty_set.mark_service(id)
        } else {
            self.dirty_set.mark_all_slots(id)
        }

        self.dirty_set.specs.extend(old.into_iter().flat_map(|s| specs_of(s)));
    }

    fn observe_node(
        &mut self,
        id: NodeId,
        old: Option<&Arc<Node>>,
        new: Option<&Arc<Node>>,
        state: &State,
    ) {
        self.loads.set_node(id, new.cloned());
        set_membership(
            &mut self.without_data_path_index,
            id,
            new.is_some_and(|n| n.data_path_index == 0),
        );
        set_membership(&mut self.unregistered, id, new.is_some_and(|n| is_unregistered(n)));
        set_membership(&mut self.drained, id, new.is_some_and(|n| is_drained(n)));
        set_membership(&mut self.rebooting, id, new.is_some_and(|n| n.api.spec.is_rebooting()));

        if let (Some(old), Some(new)) = (old, new)
            && is_same_for_placement(old, new)
        {
            return;
        }

        self.dirty_set.nodes.insert(id);
        for task in state.tasks_of_node(id) {
            if let Some(service) = task.service_id {
                self.dirty_set.mark_slot(service, SlotKey::of(task));
            }
        }
        for service in &self.globals {
            self.dirty_set.mark_slot(*service, SlotKey::Node(id));
        }
    }

    /// A pending task may wait for the record. An assigned task must record a copy again that the
    /// operator has dropped. It may stop for a successor on another node once its copy is empty.
    fn observe_volume(&mut self, old: Option<&Object>, new: Option<&Object>, state: &State) {
        self.loads.set_changed();

        // Its first anonymous volume makes a service sticky, so its slots record their addresses.
        if let Some(Object::Volume(volume)) = new
            && let Some(anonymous) = &volume.anonymous
            && let Some(service) = state.service(anonymous.service_id)
        {
            let owner = state.primary_of(&service.current.spec).unwrap_or(service);
            self.dirty_set.mark_all_slots(owner.id);
        }

        let Some(Object::Volume(old)) = old else { return };
        let is_changed = |node: &&NodeId| match new {
            Some(Object::Volume(new)) => new
                .copies
                .get(node)
                .is_none_or(|copy| copy.has_no_files() != old.copies[node].has_no_files()),
            _ => true,
        };
        for task in old.copies.keys().filter(is_changed).flat_map(|node| state.tasks_of_node(*node))
        {
            if let Some(service) = task.service_id {
                self.dirty_set.mark_slot(service, SlotKey::of(task));
            }
        }
    }

    fn mark_all_if_invalidated(&mut self, state: &State) {
        if !std::mem::take(&mut self.dirty_set.all) {
            return;
        }

        self.dirty_set.affinities = true;
        for id in state.services().map(|s| s.id).chain(self.views.keys().copied()) {
            self.dirty_set.mark_all_slots(id);
        }
        self.dirty_set.nodes.extend(
            self.loads.nodes().filter(|(_, load)| load.is_overcommitted()).map(|(id, _)| id),
        );
        self.dirty_set.specs.extend(state.unused_specs());
        self.loads.set_changed();
    }

    /// The exemptions depend on other nodes and services. Few nodes reboot at a time, so each pass
    /// reconciles their slots and retries the pending tasks.
    fn find_reboot_exemptions(&mut self, state: &State) -> RebootExemptions {
        for node in &self.rebooting {
            self.loads.set_changed();
            for task in state.tasks_of_node(*node).filter(|task| is_on_node(task)) {
                if let Some(service) = task.service_id {
                    self.dirty_set.mark_slot(service, SlotKey::of(task));
                }
            }
        }

        RebootExemptions::of(state, &self.templates, &self.loads.affinities, &self.rebooting)
    }

    /// Marks the services whose handover or update waits for a node, because any change of the
    /// loads may unblock it.
    fn mark_blocked_handovers(&mut self, state: &State) {
        if !self.loads.is_changed() {
            return;
        }

        self.swappable =
            find_swaps(state, &self.views, &self.waiting, &self.templates, &self.loads);

        let has_unplaced_handover =
            |view: &ServiceView| !view.handovers().is_disjoint(view.unplaced());
        for id in &self.waiting {
            let is_updating = state.service(*id).is_some_and(|service| service.rollout.is_some());
            if is_updating || self.views.get(id).is_some_and(has_unplaced_handover) {
                self.dirty_set.mark_service(*id);
            }
        }
    }

    fn resolve_affinities(&mut self, state: &State) {
        let Self { loads, dirty_set, waiting, templates, .. } = self;
        if std::mem::take(&mut dirty_set.affinities) {
            let former = std::mem::replace(&mut loads.affinities, Affinities::of(state));
            former
                .groups()
                .chain(loads.affinities.groups())
                .flatten()
                .for_each(|id| dirty_set.mark_all_slots(*id));
            loads.set_changed();
        }

        if loads.affinities.update_data_nodes(state) {
            loads.set_changed();
        }

        if claim_nodes(state, waiting, templates, loads) {
            loads.affinities.groups().flatten().for_each(|id| dirty_set.mark_all_slots(*id));
            loads.set_changed();
        }
    }

    /// A hold depends on the other members, their sidecars and the room on all nodes. Few stops are
    /// held at a time, so each pass judges them again.
    fn mark_held_slots(&mut self) {
        for id in &self.with_quorum_marks {
            for key in self.views.get(id).into_iter().flat_map(ServiceView::quorum_marks) {
                self.dirty_set.mark_slot(*id, *key);
            }
        }
    }

    /// Marks the services whose decisions depend on the tasks of other services.
    fn mark_related_services(&mut self) {
        let Self { loads, dirty_set, relocating, .. } = self;
        relocating.iter().for_each(|id| dirty_set.mark_service(*id));
        loads.affinities.groups().for_each(|group| dirty_set.mark_together(group));
    }

    /// Returns the tasks to evict and marks their slots. A node stays dirty while it is
    /// overcommitted.
    fn find_evictions(&mut self, state: &State) -> BTreeSet<TaskId> {
        let loads = &self.loads;
        let dirty_set = &mut self.dirty_set;
        dirty_set.nodes.retain(|id| loads.node(*id).is_some_and(|load| load.is_overcommitted()));

        let evicted: BTreeSet<TaskId> =
            dirty_set.nodes.iter().flat_map(|id| evictions(state, *id, &self.templates)).collect();

        for task in evicted.iter().filter_map(|id| state.task(*id)) {
            if let Some(service) = task.service_id {
                self.dirty_set.mark_slot(service, SlotKey::of(task));
            }
        }

        evicted
    }

    /// Deletes unused templates. A template in use is marked again when a task or service releases
    /// it.
    fn delete_unused_specs(&mut self, state: &State, count_max: usize, changes: &mut Vec<Change>) {
        self.dirty_set.specs.retain(|id| state.spec(*id).is_some() && state.spec_uses(*id) == 0);

        let unused = self.dirty_set.specs.iter().take(count_max);
        changes.extend(
            unused.map(|id| Change::Delete { replaces: Version::default(), key: Key::Spec(*id) }),
        );
    }
}

fn specs_of(service: &Service) -> impl Iterator<Item = SpecId> {
    std::iter::once(&service.current).chain(&service.previous).map(|stored| stored.template)
}

/// Whether both versions of a node are equal in everything that affects placement.
fn is_same_for_placement(old: &Node, new: &Node) -> bool {
    let a = &old.api;
    let b = &new.api;
    let described = |n: &swarm_types::Node| {
        let d = &n.description;
        (d.hostname.clone(), d.platform.clone(), d.resources.clone(), d.engine.clone())
    };

    old.role == new.role
        && old.state_since == new.state_since
        && old.host_addresses == new.host_addresses
        && old.devices == new.devices
        && old.is_unresponsive() == new.is_unresponsive()
        && a.spec == b.spec
        && a.status.state == b.status.state
        && a.status.addr == b.status.addr
        && described(a) == described(b)
}
