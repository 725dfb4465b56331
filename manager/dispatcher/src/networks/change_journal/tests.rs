//! Tests that incremental network updates give a node the same view as a complete one.

use super::*;
use std::sync::Arc;
use swarm_protocol::{AgentView, Assignment, Generation, NetworkView, PayloadDelta};
use swarm_state::{Attachment, Batch, Change, Event, Network, Object};
use swarm_types::{Actor, ServiceId, SpecId, TaskId, TaskState, TaskStatus};

mod members;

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
        objects.extend((0..4).map(|n| {
            Object::Node(Arc::new(swarm_fixtures::manager(node(n), n.into(), "10.0.0.1:2377", at)))
        }));
        for n in 0..NETWORKS {
            let network = serde_json::json!({
                "id": network(n), "version": swarm_types::Version::default(), "created_at": swarm_types::Timestamp::default(),
                "spec": {"Name": format!("net-{n}")}, "vni": 4096 + u32::from(n),
                "subnets": [{"subnet": format!("10.0.{n}.0/24"), "gateway": format!("10.0.{n}.1")}],
            });
            objects.push(Object::Network(Arc::new(
                serde_json::from_value::<Network>(network).expect("a network"),
            )));
        }
        world.put(Actor::Operator, objects);
        world
    }

    fn put(&mut self, by: Actor, objects: Vec<Object>) {
        self.commit(by, objects.into_iter().map(Change::update).collect());
    }

    fn commit(&mut self, by: Actor, changes: Vec<Change>) {
        let index = self.state.applied() + 1;
        let applied = self.state.apply(index, vec![Batch { by, guards: vec![], changes }]);
        assert!(applied.results[0].is_ok(), "{:?}", applied.results);
        let events: Vec<Event> = applied.events;
        let committed =
            swarm_store::Committed { index, events, state: self.state.clone(), replaced: false };
        self.journal.push(&self.state, EntryEffect::of(&committed, &self.journal.tables));
    }

    /// Stores task `n` on node `on`, attached to one of the networks.
    fn task(&mut self, n: u8, on: u8, state: TaskState) {
        let attachment = Attachment {
            network: network(n % NETWORKS),
            addresses: vec![format!("10.0.{}.{n}/24", n % NETWORKS).parse().expect("one")],
        };
        let mut task = swarm_fixtures::task(
            TaskId::from_random([n; 16]),
            SpecId::from_random([1; 16]),
            swarm_types::Timestamp::default(),
        );
        (task.node_id, task.status.state, task.attachments) =
            (Some(node(on)), state, [attachment].into());
        task.service_id = self.state.service_named("routed").map(|service| service.id);
        let stored = self.state.task(task.id).map(|task| task.version);
        task.version = stored.unwrap_or_default();
        self.put(
            if stored.is_some() { Actor::Agent } else { Actor::Planner },
            vec![Object::Task(Arc::new(task))],
        );
    }
}

/// A node's end of a session.
#[derive(Default)]
struct FakeAgent {
    cursor: Option<NetworkCursor>,
    view: AgentView,
    endpoint_changes: usize,
}

impl FakeAgent {
    fn receive(&mut self, world: &mut World, n: u8) {
        let update = world.journal.network_update(&world.state, node(n), self.cursor.as_ref());
        self.endpoint_changes = update
            .delta
            .parts()
            .map(|part| part.endpoints.len() + part.endpoints_removed.len())
            .sum();
        // Shared updates are encoded in advance, so the test decodes them as an agent would.
        let written = rmp_serde::to_vec_named(&update.delta).expect("encodes");
        let assign = Assignment {
            from: (!update.complete).then_some(self.view.generation),
            generation: Generation::of(world.state.applied()),
            specs: vec![],
            tasks: vec![],
            removed: vec![],
            specs_removed: vec![],
            claims: None,
            networks: rmp_serde::from_slice(&written).expect("decodes"),
            payloads: PayloadDelta::default(),
        };
        self.view.apply(assign).expect("fits");
        self.cursor = Some(update.cursor);
    }
}

/// The view that a new session would receive.
fn expected_view(world: &World, n: u8) -> NetworkView {
    let mut fresh =
        World { state: world.state.clone(), journal: Journal::new(world.state.clone()) };
    let mut agent = FakeAgent::default();
    agent.receive(&mut fresh, n);
    agent.view.networks
}

#[test]
fn the_view_does_not_depend_on_how_often_a_session_polls() {
    let mut world = World::new();
    let mut agents: Vec<FakeAgent> = (0..4).map(|_| FakeAgent::default()).collect();
    for step in 0_u8..=240 {
        // Each task is assigned, runs and completes. The nodes take turns.
        let states = [TaskState::Assigned, TaskState::Running, TaskState::Complete];
        world.task(1 + step / 3, step / 3 % 4, states[usize::from(step % 3)]);
        for (n, agent) in (0_u8..).zip(&mut agents) {
            if step % (3 * n + 1) == 0 {
                agent.receive(&mut world, n);
                assert_eq!(
                    agent.view.networks,
                    expected_view(&world, n),
                    "node {n} after step {step}"
                );
            }
        }
    }
}

#[test]
fn only_proxy_nodes_receive_the_routes_and_the_tasks_of_other_nodes() {
    let at = swarm_types::Timestamp::default();
    let mut world = World::new();
    let mut service = swarm_fixtures::service(
        ServiceId::from_random([1; 16]),
        "routed",
        SpecId::from_random([1; 16]),
        at,
    );
    Arc::make_mut(&mut service.current.spec)
        .labels
        .insert(swarm_types::ROUTE_LABEL.into(), "shop.example.com".into());
    let cluster = swarm_state::Cluster::new(
        swarm_fixtures::swarm(swarm_types::ClusterId::from_random([1; 16]), at),
        String::new(),
    );
    world.put(
        Actor::Operator,
        vec![Object::Service(Arc::new(service)), Object::Cluster(Arc::new(cluster))],
    );
    let mut agents: Vec<FakeAgent> = (0..4).map(|_| FakeAgent::default()).collect();
    for step in 0_u8..200 {
        // The proxy moves from node to node, and is off in every fifth period.
        let proxy_node = step / 20 % 5;
        if step % 20 == 0 {
            let mut cluster =
                swarm_state::Cluster::clone(world.state.cluster().expect("a cluster"));
            let constraints = vec![format!("node.id=={}", node(proxy_node))];
            cluster.api.spec.proxy = Some(Box::new(swarm_types::ProxySpec {
                enabled: proxy_node < 4,
                constraints,
                ..Default::default()
            }));
            world.put(Actor::Operator, vec![Object::Cluster(Arc::new(cluster))]);
        }
        world.task(1 + step, step % 4, TaskState::Running);
        if step % 2 == 1 {
            world.task(1 + step / 2, step / 2 % 4, TaskState::Failed);
        }
        for (n, agent) in (0_u8..).zip(&mut agents).filter(|(n, _)| step % (n + 3) == 0) {
            agent.receive(&mut world, n);
            let proxy = &agent.view.networks.proxy;
            let is_sent = |task: &&Arc<Task>| {
                proxy_node == n || proxy_node < 4 && task.node_id == Some(node(n))
            };
            let running =
                world.state.tasks().filter(|task| task.status.state == TaskState::Running);
            let expected: BTreeSet<_> = running.filter(is_sent).map(|task| task.id).collect();
            assert!(proxy.tasks.keys().eq(&expected), "node {n} after step {step}");
            assert_eq!(proxy.routes.is_empty(), proxy_node != n);
            assert_eq!(*proxy, expected_view(&world, n).proxy);
        }
    }
}

type StatusChange = fn(TaskStatus) -> TaskStatus;

/// Starts two tasks of a service with a route. The result reports a change for one of them, and
/// returns which of them get connections.
fn start_routed_pair() -> impl FnMut(usize, StatusChange) -> [bool; 2] {
    use swarm_protocol::proxy::Readiness;

    let at = swarm_types::Timestamp::default();
    let mut world = World::new();
    let template = SpecId::from_random([1; 16]);
    let mut service =
        swarm_fixtures::service(ServiceId::from_random([1; 16]), "routed", template, at);
    let labels = &mut Arc::make_mut(&mut service.current.spec).labels;
    labels.insert(swarm_types::ROUTE_LABEL.into(), "shop.example.com".into());
    let mut swarm = swarm_fixtures::swarm(swarm_types::ClusterId::from_random([1; 16]), at);
    swarm.spec.proxy.get_or_insert_default().enabled = true;
    let cluster = swarm_state::Cluster::new(swarm, String::new());
    world.put(
        Actor::Operator,
        vec![Object::Service(Arc::new(service)), Object::Cluster(Arc::new(cluster))],
    );
    world.task(2, 0, TaskState::Starting);
    world.task(4, 0, TaskState::Starting);
    let ids = [2, 4].map(|number| TaskId::from_random([number; 16]));
    let mut agent = FakeAgent::default();
    agent.receive(&mut world, 0);

    move |index: usize, change: StatusChange| {
        let mut task = Task::clone(world.state.task(ids[index]).expect("a task"));
        task.status = change(task.status);
        world.put(Actor::Agent, vec![Object::Task(Arc::new(task))]);
        agent.receive(&mut world, 0);

        let view = &agent.view.networks;
        assert_eq!(*view, expected_view(&world, 0));
        let changed = &view.tables[&network(0)].endpoints[&ids[index]];
        let status = &world.state.task(ids[index]).expect("a task").status;
        assert_eq!(changed.lifecycle.awaits_port, status.awaits_port());

        let balanced = ids.map(|id| view.tables[&network(0)].endpoints[&id].in_service);
        assert_eq!(ids.map(|id| view.proxy.tasks[&id].readiness == Readiness::InService), balanced);
        balanced
    }
}

#[test]
fn a_task_that_does_not_listen_gets_connections_only_without_a_ready_sibling() {
    let miss_port: StatusChange = |status| swarm_fixtures::listening(81, 80, status);
    let open_port: StatusChange = |status| swarm_fixtures::listening(81, 81, status);
    let mut report = start_routed_pair();

    assert_eq!(report(0, miss_port), [true, false]);
    assert_eq!(report(1, miss_port), [true, true]);
    assert_eq!(report(1, open_port), [false, true]);
    assert_eq!(report(0, open_port), [true, true]);
}

#[test]
fn unhealthy_tasks_get_connections_only_while_no_sibling_is_healthy() {
    use swarm_fixtures::{check_failing, check_passing, check_pending, crashed};

    let mut report = start_routed_pair();

    assert_eq!(report(0, check_pending), [true, false]);
    assert_eq!(report(1, check_failing), [true, true]);
    assert_eq!(report(0, check_passing), [true, false]);
    assert_eq!(report(0, check_failing), [true, true]);
    assert_eq!(report(1, check_passing), [false, true]);
    assert_eq!(report(1, crashed), [true, false]);
}

#[test]
fn the_size_of_an_update_does_not_depend_on_the_network() {
    let mut world = World::new();
    (1..=100).for_each(|n| world.task(n, n % 2, TaskState::Running));
    let mut agent = FakeAgent::default();
    agent.receive(&mut world, 1);
    assert_eq!(agent.endpoint_changes, 50, "only its own network");
    world.task(101, 0, TaskState::Running);
    agent.receive(&mut world, 1);
    assert_eq!(agent.endpoint_changes, 1);
    agent.receive(&mut world, 1);
    assert_eq!(agent.endpoint_changes, 0);
}

#[test]
fn a_removed_service_changes_the_ingress_network_only_if_it_was_on_it() {
    for is_on_ingress in [false, true] {
        let mut world = World::new();
        let mut ingress = Network::clone(world.state.network(network(0)).expect("exists"));
        ingress.spec.ingress = true;
        let id = ServiceId::from_random([1; 16]);
        let spec = SpecId::from_random([1; 16]);
        let now = swarm_types::Timestamp::default();
        let service = swarm_fixtures::service(id, "web", spec, now);
        world.put(
            Actor::Operator,
            vec![Object::Network(Arc::new(ingress)), Object::Service(Arc::new(service))],
        );
        let mut task = swarm_fixtures::task(TaskId::from_random([1; 16]), spec, now);
        let attachment = Attachment {
            network: network(0),
            addresses: vec!["10.0.0.2/24".parse().expect("an address")],
        };
        (task.service_id, task.node_id, task.status.state) =
            (Some(id), Some(node(0)), TaskState::Assigned);
        task.attachments = is_on_ingress.then_some(attachment).into_iter().collect();
        world.put(Actor::Planner, vec![Object::Task(Arc::new(task))]);
        let mut agent = FakeAgent::default();
        agent.receive(&mut world, 1);
        let service = Object::Service(Arc::clone(world.state.service(id).expect("exists")));
        world.commit(Actor::Operator, vec![Change::delete(&service)]);
        let update = world.journal.network_update(&world.state, node(1), agent.cursor.as_ref());
        assert_eq!(update.delta.is_empty(), !is_on_ingress);
        agent.receive(&mut world, 1);
        assert_eq!(agent.view.networks, expected_view(&world, 1));
    }
}

#[test]
fn tasks_are_scanned_only_after_an_entry_that_affects_the_node() {
    let mut world = World::new();
    (1..=4).for_each(|n| world.task(n, n % 2, TaskState::Running));
    let mut cursor = world.journal.network_update(&world.state, node(1), None).cursor;
    let mut only_networks = |world: &mut World| {
        let update = world.journal.network_update(&world.state, node(1), Some(&cursor));
        cursor = update.cursor;
        update.only_networks
    };
    assert!(only_networks(&mut world), "nothing happened");
    world.task(5, 2, TaskState::Running);
    assert!(only_networks(&mut world), "the task is on another node");
    world.task(6, 1, TaskState::Assigned);
    assert!(!only_networks(&mut world), "it has a new task");
    world.task(6, 1, TaskState::Running);
    assert!(only_networks(&mut world), "the node reported this status");
    world.task(6, 1, TaskState::Complete);
    assert!(!only_networks(&mut world), "the task's secrets may be withdrawn");
}

#[test]
fn sessions_use_a_state_whose_changes_are_all_in_the_journal() {
    let mut world = World::new();
    let before = world.state.clone();
    let behind = Journal::new(before.clone());
    world.task(1, 1, TaskState::Running);
    assert_eq!(
        behind.state(world.state.clone()).applied(),
        before.applied(),
        "the last change is not in the journal"
    );
    assert_eq!(world.journal.state(world.state.clone()).applied(), world.state.applied());
    world.state.skip(world.state.applied() + 1);
    assert_eq!(
        world.journal.state(world.state.clone()).applied(),
        world.state.applied(),
        "an entry without changes needs no journal entry"
    );
}

#[test]
fn a_cursor_older_than_the_journal_gets_a_complete_update() {
    let mut world = World::new();
    world.task(1, 1, TaskState::Running);
    let mut agent = FakeAgent::default();
    agent.receive(&mut world, 1);
    world.state.skip(world.state.applied() + 1);
    world.journal = Journal::new(world.state.clone());
    world.task(3, 2, TaskState::Running);
    agent.receive(&mut world, 1);
    assert_eq!(agent.endpoint_changes, 2);
    assert_eq!(agent.view.networks, expected_view(&world, 1));
}

#[test]
fn new_sessions_share_the_addresses_of_all_nodes_and_get_the_changes_since() {
    let mut world = World::new();
    let set_address = |world: &mut World, n: u8, host: u8| {
        let mut changed = swarm_fixtures::manager(
            node(n),
            n.into(),
            "10.0.0.1:2377",
            swarm_types::Timestamp::default(),
        );
        changed.api.version = world.state.version(Key::Node(node(n))).unwrap_or_default();
        (changed.data_path_index, changed.data_path_addr) =
            (u32::from(n) + 1, Some([192, 0, 2, host].into()));
        world.put(Actor::Operator, vec![Object::Node(Arc::new(changed))]);
    };
    (0..20).for_each(|n| set_address(&mut world, n, n));
    world.task(1, 1, TaskState::Running);
    let mut built_at = BTreeSet::new();
    for n in 0..6 {
        set_address(&mut world, n, 100 + n);
        let mut agent = FakeAgent::default();
        agent.receive(&mut world, 1);
        assert_eq!(agent.view.networks.nodes.len(), 20);
        assert_eq!(agent.view.networks, expected_view(&world, 1), "after the change of node {n}");
        built_at.extend(world.journal.data_paths.as_ref().map(|snapshot| snapshot.at));
    }
    assert_eq!(built_at.len(), 2, "a list of twenty serves until its third change");
}
