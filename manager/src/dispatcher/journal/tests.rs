use super::*;
use crate::ca::first_node;
use std::sync::Arc;
use swarm_protocol::{AgentView, Assignment, Generation, NetworkView, PayloadDelta};
use swarm_state::{Attachment, Batch, Change, Event, Network, Object};
use swarm_types::{Actor, Availability, SpecId, TaskId, TaskState};

const NETWORKS: u8 = 2;

fn node(n: u8) -> NodeId {
    NodeId::from_random([n; 16])
}

fn network(n: u8) -> NetworkId {
    NetworkId::from_random([n; 16])
}

/// The state with a journal of its changes.
struct World {
    state: State,
    journal: Journal,
}

impl World {
    fn new() -> Self {
        let mut world = Self { state: State::default(), journal: Journal::default() };
        let spec = swarm_fixtures::spec(SpecId::from_random([1; 16]));
        let mut objects = vec![Object::Spec(Arc::new(spec))];
        let at = swarm_types::Timestamp::default();
        objects.extend((0..4).map(|n| Object::Node(Arc::new(first_node(node(n), n.into(), "10.0.0.1:2377", Availability::Active, at)))));
        for n in 0..NETWORKS {
            let network = serde_json::json!({
                "id": network(n), "version": swarm_types::Version::default(), "created_at": swarm_types::Timestamp::default(),
                "spec": {"Name": format!("net-{n}")}, "vni": 4096 + u32::from(n),
                "subnets": [{"subnet": format!("10.0.{n}.0/24"), "gateway": format!("10.0.{n}.1")}],
            });
            objects.push(Object::Network(Arc::new(serde_json::from_value::<Network>(network).expect("a network"))));
        }
        world.put(Actor::Operator, objects);
        world
    }

    fn put(&mut self, by: Actor, objects: Vec<Object>) {
        let changes = objects.into_iter().map(Change::update).collect();
        let index = self.state.applied() + 1;
        let applied = self.state.apply(index, vec![Batch { by, guards: vec![], changes }]);
        assert!(applied.results[0].is_ok(), "{:?}", applied.results);
        let events: Vec<Event> = applied.events;
        let committed = crate::store::Committed { index, events, state: self.state.clone(), replaced: false };
        self.journal.push(&self.state, Effect::of(&committed));
    }

    /// A task on a node and a network, in a state.
    fn task(&mut self, n: u8, on: u8, state: TaskState) {
        let attachment =
            Attachment { network: network(n % NETWORKS), addresses: vec![format!("10.0.{}.{n}/24", n % NETWORKS).parse().expect("one")] };
        let mut task = swarm_fixtures::task(TaskId::from_random([n; 16]), SpecId::from_random([1; 16]), swarm_types::Timestamp::default());
        (task.node_id, task.status.state, task.attachments) = (Some(node(on)), state, vec![attachment]);
        let stored = self.state.task(task.id).map(|task| task.version);
        task.version = stored.unwrap_or_default();
        self.put(if stored.is_some() { Actor::Agent } else { Actor::Planner }, vec![Object::Task(Arc::new(task))]);
    }
}

/// A node's end of a session.
#[derive(Default)]
struct Listener {
    heard: Option<Heard>,
    view: AgentView,
    things: usize,
}

impl Listener {
    fn hear(&mut self, world: &mut World, n: u8) {
        let news = world.journal.news(&world.state, node(n), self.heard.as_ref());
        self.things = news.orders.parts().map(|part| part.endpoints.len() + part.endpoints_removed.len()).sum();
        // What many are told is the same bytes for all, so it has to survive being written.
        let written = rmp_serde::to_vec_named(&news.orders).expect("encodes");
        let assign = Assignment {
            from: (!news.complete).then_some(self.view.generation),
            generation: Generation::of(world.state.applied()),
            specs: vec![],
            tasks: vec![],
            removed: vec![],
            specs_removed: vec![],
            networks: rmp_serde::from_slice(&written).expect("decodes"),
            payloads: PayloadDelta::default(),
        };
        self.view.apply(assign).expect("fits");
        self.heard = Some(news.heard);
    }
}

/// What a node is told that hears of everything now.
fn truth(world: &World, n: u8) -> NetworkView {
    let mut fresh = World { state: world.state.clone(), journal: Journal::new(world.state.clone()) };
    let mut listener = Listener::default();
    listener.hear(&mut fresh, n);
    listener.view.networks
}

#[test]
fn whoever_looks_however_often_knows_the_same() {
    let mut world = World::new();
    let mut listeners: Vec<Listener> = (0..4).map(|_| Listener::default()).collect();
    for step in 0_u8..=240 {
        // Each task comes, runs and ends, on one node after another.
        let states = [TaskState::Assigned, TaskState::Running, TaskState::Complete];
        world.task(1 + step / 3, step / 3 % 4, states[usize::from(step % 3)]);
        for (n, listener) in (0_u8..).zip(&mut listeners) {
            if step % (3 * n + 1) == 0 {
                listener.hear(&mut world, n);
                assert_eq!(listener.view.networks, truth(&world, n), "node {n} after step {step}");
            }
        }
    }
}

#[test]
fn a_change_is_one_thing_to_tell_however_much_is_on_the_network() {
    let mut world = World::new();
    (1..=100).for_each(|n| world.task(n, n % 2, TaskState::Running));
    let mut listener = Listener::default();
    listener.hear(&mut world, 1);
    assert_eq!(listener.things, 50, "only its own network");
    world.task(101, 0, TaskState::Running);
    listener.hear(&mut world, 1);
    assert_eq!(listener.things, 1);
    listener.hear(&mut world, 1);
    assert_eq!(listener.things, 0);
}

#[test]
fn a_node_is_looked_through_when_something_concerned_it_by_itself() {
    let mut world = World::new();
    (1..=4).for_each(|n| world.task(n, n % 2, TaskState::Running));
    let mut heard = world.journal.news(&world.state, node(1), None).heard;
    let mut only_networks = |world: &mut World| {
        let news = world.journal.news(&world.state, node(1), Some(&heard));
        heard = news.heard;
        news.only_networks
    };
    assert!(only_networks(&mut world), "nothing happened");
    world.task(5, 2, TaskState::Running);
    assert!(only_networks(&mut world), "it happened elsewhere");
    world.task(6, 1, TaskState::Assigned);
    assert!(!only_networks(&mut world), "it has a new task");
    world.task(6, 1, TaskState::Running);
    assert!(only_networks(&mut world), "it said so itself");
    world.task(6, 1, TaskState::Complete);
    assert!(!only_networks(&mut world), "what the task needed may go");
}

#[test]
fn what_is_told_with_an_index_is_all_up_to_it() {
    let mut world = World::new();
    let before = world.state.clone();
    let behind = Journal::new(before.clone());
    world.task(1, 1, TaskState::Running);
    assert_eq!(behind.state(world.state.clone()).applied(), before.applied(), "the last change is not in the journal");
    assert_eq!(world.journal.state(world.state.clone()).applied(), world.state.applied());
    world.state.skip(world.state.applied() + 1);
    assert_eq!(world.journal.state(world.state.clone()).applied(), world.state.applied(), "an entry without changes tells nothing");
}

#[test]
fn whoever_is_further_behind_than_the_journal_is_told_everything() {
    let mut world = World::new();
    world.task(1, 1, TaskState::Running);
    let mut listener = Listener::default();
    listener.hear(&mut world, 1);
    world.state.skip(world.state.applied() + 1);
    world.journal = Journal::new(world.state.clone());
    world.task(3, 2, TaskState::Running);
    listener.hear(&mut world, 1);
    assert_eq!(listener.things, 2);
    assert_eq!(listener.view.networks, truth(&world, 1));
}
