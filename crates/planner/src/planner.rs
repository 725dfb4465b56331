//! Maintains the planner's indexes from state events, and runs the stages of a pass in order.

use crate::{
    Plan, addresses,
    doubtful::Doubts,
    draft::Pass,
    exchange::{exchanges, is_held_without_room},
    join_timeout::{is_unregistered, remove_overdue},
    leaving::is_drained,
    loose,
    lost::evictions,
    marks::Marks,
    networks,
    orchestrate::{Seen, orchestrate},
    plan::CHANGES_PER_PASS_MAX,
    scheduler::{loads::Loads, schedule},
    set_back::{LEAD_TOLERATED, noted_at, set_back, written_at},
    slots::{ServiceView, SlotKey},
    template::Templates,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use swarm_state::{Change, Event, Key, Node, Object, Service, State, Task};
use swarm_types::{IdSource, NodeId, ServiceId, SpecId, TaskId, Timestamp, Version};

/// Runs passes and caches what it derives from the state.
///
/// Invariant: the state suffices to rebuild the cache. A full pass of a new planner returns the same plan as an incremental pass.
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
    /// The unschedulable tasks that fit once all their predecessors stop together.
    exchanges: BTreeSet<TaskId>,
    /// The tasks without a service.
    loose: BTreeMap<TaskId, Arc<Task>>,
    marks: Marks,
    /// The nodes without a data path index.
    unnumbered: BTreeSet<NodeId>,
    /// The nodes whose agents have never registered.
    unregistered: BTreeSet<NodeId>,
    drained: BTreeSet<NodeId>,
    doubts: Doubts,
    /// The start of this leadership. Progress deadlines count from here at the earliest.
    led_since: Timestamp,
    /// The latest known clock reading: the time of a pass, or a time that a leader stored.
    latest: Timestamp,
    /// The time of the last pass.
    planned_at: Timestamp,
}

impl Planner {
    /// Builds the cache from a state. The first pass reconciles everything.
    #[must_use]
    pub fn new(state: &State) -> Self {
        let mut planner = Self {
            applied: state.applied(),
            templates: Templates::default(),
            views: BTreeMap::new(),
            loads: Loads::default(),
            globals: BTreeSet::new(),
            waiting: BTreeSet::new(),
            exchanges: BTreeSet::new(),
            loose: BTreeMap::new(),
            marks: Marks::default(),
            unnumbered: state.nodes().filter(|n| n.data_path_index == 0).map(|n| n.api.id).collect(),
            unregistered: state.nodes().filter(|n| is_unregistered(n)).map(|n| n.api.id).collect(),
            drained: state.nodes().filter(|n| is_drained(n)).map(|n| n.api.id).collect(),
            doubts: Doubts::default(),
            led_since: Timestamp::default(),
            latest: state.services().filter_map(|s| s.rollout.as_ref()).map(noted_at).max().unwrap_or_default(),
            planned_at: Timestamp::default(),
        };
        planner.marks.all = true;
        for spec in state.specs() {
            planner.templates.insert(spec);
        }
        for node in state.nodes() {
            planner.loads.set_node(node.api.id, Some(Arc::clone(node)));
        }
        for service in state.services().filter(|s| is_global(s)) {
            planner.globals.insert(service.id);
        }
        for task in state.tasks() {
            planner.doubts.note(task);
            planner.replace_task(None, Some(task));
        }
        planner
    }

    /// Sets the start of this leadership. Time without a leader does not count against a task, because its agent could not report.
    #[must_use]
    pub fn leading_since(self, at: Timestamp) -> Self {
        Self { led_since: at, ..self }
    }

    /// Updates the cache with the events of a log entry. `state` is the state after that entry.
    pub fn observe(&mut self, events: &[Event], state: &State) {
        let mut specs_gone = Vec::new();
        for event in events {
            match (&event.key, &event.old, &event.new) {
                (Key::Task(_), old, new) => self.observe_task(as_task(old.as_ref()), as_task(new.as_ref())),
                (Key::Service(id), old, new) => self.observe_service(*id, as_service(old.as_ref()), as_service(new.as_ref())),
                (Key::Node(id), old, new) => self.observe_node(*id, as_node(old.as_ref()), as_node(new.as_ref()), state),
                (Key::Spec(_), _, Some(Object::Spec(spec))) => {
                    self.templates.insert(spec);
                    self.marks.specs.insert(spec.id);
                }
                (Key::Spec(id), ..) => specs_gone.push(*id),
                (Key::Cluster, Some(Object::Cluster(old)), Some(Object::Cluster(new))) => {
                    let (old, new) = (&old.api.spec, &new.api.spec);
                    self.marks.all |= old.orchestration != new.orchestration || old.task_defaults != new.task_defaults;
                }
                (Key::Cluster, ..) => self.marks.all = true,
                // Secrets and configs do not affect placement.
                (Key::Secret(_) | Key::Config(_), ..) => {}
                // A network change affects only tasks that wait for an address. The scheduler retries them when the loads change.
                (Key::Network(_), ..) => self.loads.set_changed(),
            }
        }
        // Templates go last, because the loads needed them to subtract the tasks that the same entry deleted.
        for id in specs_gone {
            if state.spec(id).is_none() {
                self.templates.remove(id);
            }
        }
        self.applied = state.applied();
    }

    /// Marks everything for the next pass. A failed batch does not need this: its slots stay dirty until a pass finds them reconciled.
    pub fn invalidate(&mut self) {
        self.marks.all = true;
    }

    /// Runs one pass over everything that changed or became due.
    ///
    /// Rebuilds the cache first if the planner missed events, or if the clock went back and invalidated the timers.
    pub fn plan(&mut self, state: &State, now: Timestamp, ids: &mut dyn IdSource) -> Plan {
        let led_since = self.led_since.min(now);
        if self.applied != state.applied() || self.latest.since(now) > LEAD_TOLERATED {
            *self = Self::new(state);
        }
        self.led_since = led_since;
        // After a rebuild, `latest` is the latest time in the state.
        let lead = self.latest.since(now);
        if lead > LEAD_TOLERATED {
            let changes = set_back(state, &self.views, now, lead);
            if !changes.is_empty() {
                return Plan { changes, next_pass_in: Some(Duration::ZERO), refusals: Vec::new() };
            }
        }
        self.latest = self.latest.max(now);
        // After a small step back of the clock, timers that have already fired must be set again.
        self.marks.all |= now < self.planned_at;
        self.planned_at = now;
        self.mark_all_if_asked(state);
        self.mark_held_without_room(state);
        self.marks.take_due(now);
        let evicted = self.find_evictions(state);
        let (loads, marks) = (&mut self.loads, &mut self.marks);
        let mut pass = Pass::new(state, now, &self.drained, &self.templates, &self.views, loads, marks, ids, evicted, &self.exchanges);
        pass.led_since = self.led_since;
        pass.given.doubtful = self.doubts.news(state, now);
        let mut seen = Seen::All;
        let mut reached = BTreeSet::new();
        while let Some((id, mark)) = pass.marks.take_service_after(reached.last().copied()) {
            seen = orchestrate(&mut pass, id, &mark);
            reached.insert(id);
            match seen {
                Seen::All => continue,
                Seen::Slots => pass.marks.service(id),
                Seen::Part => pass.marks.put_back(id, mark),
            }
            break;
        }
        let (refusals, placed) = schedule(&mut pass, &reached, &self.waiting);
        let room = CHANGES_PER_PASS_MAX.saturating_sub(pass.change_count());
        let mut changes = pass.finish();
        let is_bounded = seen != Seen::All || placed != Seen::All;
        if is_bounded {
            self.loads.set_changed();
        } else {
            self.loads.take_changed();
        }
        self.marks.loose_due = loose::tidy(state, &self.loose, now, &mut changes);
        self.marks.networks_due = networks::forget_removed(state, now, &mut changes);
        self.marks.join_timeout_due = remove_overdue(state, &self.unregistered, now, &mut changes);
        addresses::number_nodes(state, &self.unnumbered, &mut changes);
        self.forget_unused_specs(state, room.max(1), &mut changes);
        let next_pass_in = if is_bounded { Some(Duration::ZERO) } else { self.marks.next_due(now) };
        Plan { changes, next_pass_in, refusals }
    }

    /// Runs a pass that only stops and deletes the tasks and templates of deleted services. The leader uses it when it is short of disk
    /// space. The next pass reconciles everything.
    pub fn plan_removals(&mut self, state: &State, now: Timestamp, ids: &mut dyn IdSource) -> Plan {
        let is_removed = |id: &ServiceId| state.service(*id).is_none();
        // Other services must not fill the pass.
        self.marks = Marks::default();
        self.views.keys().copied().filter(is_removed).for_each(|id| self.marks.whole(id));
        self.marks.specs.extend(state.unused_specs());
        let mut changes = self.plan(state, now, ids).changes;
        changes.retain(|change| {
            let service = match change {
                Change::Put { object: Object::Task(task), .. } => task.service_id,
                Change::Delete { key: Key::Task(id), .. } => state.task(*id).and_then(|task| task.service_id),
                Change::Delete { key: Key::Spec(id), .. } => state.spec(*id).and_then(|spec| spec.service_id),
                Change::Put { .. } | Change::Delete { .. } => None,
            };
            service.as_ref().is_some_and(is_removed)
        });
        self.invalidate();
        Plan { changes, next_pass_in: Some(Duration::ZERO), refusals: Vec::new() }
    }

    fn observe_task(&mut self, old: Option<&Arc<Task>>, new: Option<&Arc<Task>>) {
        self.replace_task(old, new);
        if let Some(new) = new {
            self.doubts.note(new);
        }
        for task in old.into_iter().chain(new) {
            if let Some(service) = task.service_id {
                self.marks.slot(service, SlotKey::of(task));
            }
        }
        let holds = |task: Option<&Arc<Task>>| task.is_some_and(|t| !t.attachments.is_empty() && !t.status.state.is_terminal());
        let is_held = |task: Option<&Arc<Task>>| task.is_some_and(|t| is_held_without_room(t));
        if holds(old) && !holds(new) || is_held(old) != is_held(new) {
            // Another task may wait for the address or for a swap.
            self.loads.set_changed();
        }
        if let Some(node) = new.and_then(|t| t.node_id).filter(|id| self.loads.node(*id).is_some_and(|load| load.is_over())) {
            self.marks.nodes.insert(node);
        }
        self.marks.specs.extend(old.map(|t| t.spec).filter(|spec| new.is_none_or(|t| t.spec != *spec)));
    }

    fn replace_task(&mut self, old: Option<&Arc<Task>>, new: Option<&Arc<Task>>) {
        self.loads.replace(old.map(|t| &**t), new.map(|t| &**t), &self.templates);
        let Some(any) = new.or(old) else { return };
        let Some(service) = any.service_id else {
            match new {
                Some(task) => self.loose.insert(task.id, Arc::clone(task)),
                None => self.loose.remove(&any.id),
            };
            return;
        };
        self.latest = new.map_or(self.latest, |task| self.latest.max(written_at(task)));
        let view = self.views.entry(service).or_default();
        view.replace(old.map(|t| &**t), new);
        if view.unplaced().is_empty() {
            self.waiting.remove(&service);
        } else {
            self.waiting.insert(service);
        }
        if view.is_empty() {
            self.views.remove(&service);
        }
    }

    fn observe_service(&mut self, id: ServiceId, old: Option<&Arc<Service>>, new: Option<&Arc<Service>>) {
        if new.is_some_and(|s| is_global(s)) {
            self.globals.insert(id);
        } else {
            self.globals.remove(&id);
        }
        if old.is_some_and(|old| new.is_none_or(|new| old.endpoint != new.endpoint)) {
            // Another service may wait for a released port or address.
            self.loads.set_changed();
        }
        let only_notes =
            old.zip(new).is_some_and(|(old, new)| old.current == new.current && old.update == new.update && old.job == new.job);
        if only_notes {
            self.marks.service(id)
        } else {
            self.marks.whole(id)
        }
        self.marks.specs.extend(old.into_iter().flat_map(|s| specs_of(s)));
    }

    fn observe_node(&mut self, id: NodeId, old: Option<&Arc<Node>>, new: Option<&Arc<Node>>, state: &State) {
        let same = old.zip(new).is_some_and(|(old, new)| is_same_to_tasks(old, new));
        self.loads.set_node(id, new.cloned());
        if new.is_some_and(|n| n.data_path_index == 0) {
            self.unnumbered.insert(id);
        } else {
            self.unnumbered.remove(&id);
        }
        if new.is_some_and(|n| is_unregistered(n)) {
            self.unregistered.insert(id);
        } else {
            self.unregistered.remove(&id);
        }
        if new.is_some_and(|n| is_drained(n)) {
            self.drained.insert(id);
        } else {
            self.drained.remove(&id);
        }
        if same {
            return;
        }
        self.marks.nodes.insert(id);
        for task in state.tasks_of_node(id) {
            if let Some(service) = task.service_id {
                self.marks.slot(service, SlotKey::of(task));
            }
        }
        for service in &self.globals {
            self.marks.slot(*service, SlotKey::Node(id));
        }
    }

    fn mark_all_if_asked(&mut self, state: &State) {
        if !std::mem::take(&mut self.marks.all) {
            return;
        }
        for id in state.services().map(|s| s.id).chain(self.views.keys().copied()) {
            self.marks.whole(id);
        }
        self.marks.nodes.extend(self.loads.nodes().filter(|(_, load)| load.is_over()).map(|(id, _)| id));
        self.marks.specs.extend(state.unused_specs());
        self.loads.set_changed();
    }

    /// Marks the services with a blocked handover, because any change of the loads may unblock it.
    fn mark_held_without_room(&mut self, state: &State) {
        if !self.loads.is_changed() {
            return;
        }
        self.exchanges = exchanges(state, &self.views, &self.waiting, &self.templates);
        for id in &self.waiting {
            if self.views.get(id).is_some_and(|view| !view.held().is_disjoint(view.unplaced())) {
                self.marks.service(*id);
            }
        }
    }

    /// Returns the tasks to evict and marks their slots. A node stays dirty while it is overcommitted.
    fn find_evictions(&mut self, state: &State) -> BTreeSet<TaskId> {
        let (loads, marks) = (&self.loads, &mut self.marks);
        marks.nodes.retain(|id| loads.node(*id).is_some_and(|load| load.is_over()));
        let evicted: BTreeSet<TaskId> = marks.nodes.iter().flat_map(|id| evictions(state, *id, &self.templates)).collect();
        for task in evicted.iter().filter_map(|id| state.task(*id)) {
            if let Some(service) = task.service_id {
                self.marks.slot(service, SlotKey::of(task));
            }
        }
        evicted
    }

    /// Deletes unused templates. A template in use is marked again when a task or service releases it.
    fn forget_unused_specs(&mut self, state: &State, count_max: usize, changes: &mut Vec<Change>) {
        self.marks.specs.retain(|id| state.spec(*id).is_some() && state.spec_uses(*id) == 0);
        let unused = self.marks.specs.iter().take(count_max);
        changes.extend(unused.map(|id| Change::Delete { replaces: Version::default(), key: Key::Spec(*id) }));
    }
}

fn is_global(service: &Service) -> bool {
    let mode = &service.current.spec.mode;
    mode.global.is_some() || mode.global_job.is_some()
}

fn specs_of(service: &Service) -> impl Iterator<Item = SpecId> {
    std::iter::once(&service.current).chain(&service.previous).map(|stored| stored.template)
}

/// Whether both versions of a node are equal in everything that affects placement.
fn is_same_to_tasks(old: &Node, new: &Node) -> bool {
    let (a, b) = (&old.api, &new.api);
    let described = |n: &swarm_types::Node| {
        let d = &n.description;
        (d.hostname.clone(), d.platform.clone(), d.resources.clone(), d.engine.clone())
    };
    old.role == new.role
        && old.state_since == new.state_since
        && a.spec == b.spec
        && a.status.state == b.status.state
        && a.status.addr == b.status.addr
        && described(a) == described(b)
}

fn as_task(object: Option<&Object>) -> Option<&Arc<Task>> {
    match object? {
        Object::Task(task) => Some(task),
        _ => None,
    }
}

fn as_service(object: Option<&Object>) -> Option<&Arc<Service>> {
    match object? {
        Object::Service(service) => Some(service),
        _ => None,
    }
}

fn as_node(object: Option<&Object>) -> Option<&Arc<Node>> {
    match object? {
        Object::Node(node) => Some(node),
        _ => None,
    }
}
