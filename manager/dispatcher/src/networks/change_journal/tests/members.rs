//! Tests the rule for claims by the tables of a node. Member `n` runs on node `n`.

use super::*;
use swarm_planner::task_reports::record_statuses;
use swarm_protocol::{
    MemberStanding::{self, Outranked, Primary, Replica, Unavailable, Unconfirmed},
    proxy::Readiness,
};
use swarm_state::{Cluster, Node, Service, find_primary};
use swarm_types::{
    ClusterId, NodeState, ROUTE_LABEL, Timestamp,
    members::{MemberRole, PRIMARY_LABEL},
};

struct Members {
    world: World,
    agent: FakeAgent,
}

fn member(n: u8) -> TaskId {
    TaskId::from_random([2 + 2 * n; 16])
}

impl Members {
    /// The service gets its label while the tasks run. Member 0 then becomes the primary.
    fn new() -> Self {
        let at = Timestamp::default();
        let template = SpecId::from_random([1; 16]);
        let mut service =
            swarm_fixtures::service(ServiceId::from_random([1; 16]), "routed", template, at);
        let labels = &mut Arc::make_mut(&mut service.current.spec).labels;
        labels.insert(ROUTE_LABEL.into(), "shop.example.com".into());
        let mut swarm = swarm_fixtures::swarm(ClusterId::from_random([1; 16]), at);
        swarm.spec.proxy.get_or_insert_default().enabled = true;
        let cluster = Object::Cluster(Arc::new(Cluster::new(swarm, String::new())));

        let mut world = World::new();
        world.put(Actor::Operator, vec![Object::Service(Arc::new(service)), cluster]);
        (0..3).for_each(|n| world.task(2 + 2 * n, n, TaskState::Running));
        let mut agent = FakeAgent::default();
        agent.receive(&mut world, 2);

        let mut service = Service::clone(world.state.service_named("routed").expect("a service"));
        let labels = &mut Arc::make_mut(&mut service.current.spec).labels;
        labels.insert(PRIMARY_LABEL.into(), "http:80/".into());
        world.put(Actor::Operator, vec![Object::Service(Arc::new(service))]);

        let mut members = Self { world, agent };
        assert_eq!(members.standings(), [Replica; 3]);
        assert_eq!(members.respond(0, MemberRole::Primary), [Primary, Replica, Replica]);
        members
    }

    fn task(&self, n: u8) -> Task {
        Task::clone(self.world.state.task(member(n)).expect("a task"))
    }

    fn respond(&mut self, n: u8, role: MemberRole) -> [MemberStanding; 3] {
        self.report(n, |status| TaskStatus { claimed_role: Some(role), ..status })
    }

    fn report(&mut self, n: u8, edit: impl Fn(TaskStatus) -> TaskStatus) -> [MemberStanding; 3] {
        let reports = [(member(n), edit(self.task(n).status))];
        let recorded = record_statuses(&self.world.state, node(n), &reports, Timestamp::default());
        self.world.commit(Actor::Agent, recorded.changes);
        self.standings()
    }

    fn set_node(&mut self, n: u8, state: NodeState) -> [MemberStanding; 3] {
        let mut changed = Node::clone(self.world.state.node(node(n)).expect("a node"));
        changed.api.status.state = state;
        self.world.put(Actor::Operator, vec![Object::Node(Arc::new(changed))]);
        self.standings()
    }

    /// Also checks that exactly the primary is in service, now and during an outage.
    fn standings(&mut self) -> [MemberStanding; 3] {
        self.agent.receive(&mut self.world, 2);
        let view = &self.agent.view.networks;
        assert_eq!(*view, expected_view(&self.world, 2));

        let service = self.world.state.service_named("routed").expect("a service");
        let primary = find_primary(&self.world.state, service).map(|task| task.id);
        [0, 1, 2].map(member).map(|id| {
            let endpoint = &view.tables[&network(0)].endpoints[&id];
            let is_routed = view.proxy.tasks[&id].readiness == Readiness::InService;
            let has_name = primary == Some(id) || endpoint.lifecycle.member == Some(Unconfirmed);
            assert_eq!([endpoint.in_service, is_routed], [has_name; 2]);
            assert!(!endpoint.lifecycle.is_between_runs);
            endpoint.lifecycle.member.expect("a member")
        })
    }
}

#[test]
fn only_a_promotion_outranks_an_earlier_claim() {
    let mut db = Members::new();
    db.respond(1, MemberRole::Replica);

    assert_eq!(db.respond(2, MemberRole::Primary), [Primary, Replica, Outranked]);
    assert_eq!(db.respond(1, MemberRole::Primary), [Outranked, Primary, Outranked]);
    assert_eq!(db.respond(1, MemberRole::Replica), [Primary, Replica, Outranked]);
}

#[test]
fn a_primary_that_returns_from_a_partition_stays_outranked() {
    let mut db = Members::new();
    db.respond(1, MemberRole::Replica);

    assert_eq!(db.set_node(0, NodeState::Down), [Unconfirmed, Replica, Replica]);
    assert_eq!(db.respond(1, MemberRole::Primary), [Outranked, Primary, Replica]);
    assert_eq!(db.set_node(0, NodeState::Ready), [Outranked, Primary, Replica]);
}

#[test]
fn a_primary_that_restarts_loses_its_rank() {
    let mut db = Members::new();
    db.respond(1, MemberRole::Primary);

    assert_eq!(db.report(0, swarm_fixtures::crashed), [Unavailable, Primary, Replica]);
    assert_eq!(db.report(0, swarm_fixtures::healed), [Outranked, Primary, Replica]);
}

#[test]
fn a_stopping_primary_serves_until_it_has_handed_over() {
    let mut db = Members::new();

    let stopping = db.task(0).with(|task| task.desired_state = TaskState::Shutdown);
    db.world.put(Actor::Planner, vec![Object::Task(Arc::new(stopping))]);

    assert_eq!(db.standings(), [Primary, Replica, Replica]);
    assert_eq!(db.respond(0, MemberRole::Replica), [Unavailable, Replica, Replica]);
}
