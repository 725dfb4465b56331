//! Tests the plans of node 1, whose proxy leads to a task on node 2.

use super::*;
use crate::{avoidance::probe_targets, plan::tests::view};
use std::sync::Arc;
use swarm_dataplane::Reachability::{Reachable, Recovering, Unreachable};
use swarm_protocol::{
    DataPathNode,
    proxy::{Readiness, RoutedTask},
};
use swarm_types::{NetworkId, ServiceId};

struct Fixture {
    planner: ResetPlanner,
    now: Instant,
    /// The number of the task that has the address, and that of its node.
    holder: Option<(u8, u8)>,
    lifecycle: TaskLifecycle,
    is_down: bool,
    path: Reachability,
}

impl Fixture {
    fn new(fate: TaskFate, is_down: bool, path: Reachability) -> Self {
        Self {
            planner: ResetPlanner::default(),
            now: Instant::now(),
            holder: Some((1, 2)),
            lifecycle: TaskLifecycle { fate, ..TaskLifecycle::default() },
            is_down,
            path,
        }
    }

    fn plan_after(&mut self, seconds: u64) -> ResetPlan {
        let node = |number: u8| NodeId::from_random([number; 16]);
        let peer = DataPathNode {
            is_down: self.is_down,
            ..DataPathNode::new(node(2), 2, [192, 0, 2, 2].into())
        };
        let mut view = NetworkView::default();
        Arc::make_mut(&mut view.nodes).insert(peer.node, peer);
        if let Some((task, on)) = self.holder {
            let routed = RoutedTask {
                service: ServiceId::from_random([1; 16]),
                node: node(on),
                network: NetworkId::from_random([1; 16]),
                address: [10, 0, 1, 4].into(),
                is_encrypted: false,
                ports: [80].into(),
                readiness: Readiness::OutOfService,
                lifecycle: self.lifecycle,
            };
            view.proxy.tasks.insert(TaskId::from_random([task; 16]), Arc::new(routed));
        }

        self.now += Duration::from_secs(seconds);
        let avoided = AvoidedPaths::from([(DataPath { node: 2, is_encrypted: false }, self.path)]);
        self.planner.plan(node(1), &view, &probe_targets(&view), &avoided, self.now)
    }
}

fn the_task() -> ConnectionFilter {
    let mut ends = ConnectionFilter::default();
    ends.add_task(transit_id(false), [10, 0, 1, 4].into());
    ends
}

fn the_node() -> ConnectionFilter {
    ConnectionFilter { nodes: [2].into(), ..ConnectionFilter::default() }
}

#[test]
fn a_replaced_task_on_a_down_node_is_reset_once() {
    for (fate, path) in [(TaskFate::AwaitsSuccessor, Unreachable), (TaskFate::Stops, Reachable)] {
        let mut fixture = Fixture::new(fate, true, path);

        assert_eq!(fixture.plan_after(0).lost, the_task());
        assert!(fixture.plan_after(1).lost.is_empty());

        fixture.planner.record_failure();
        assert_eq!(fixture.plan_after(1).lost, the_task());
    }
}

#[test]
fn healthy_connections_stay() {
    for (situation, fate, is_down, path) in [
        ("a stopped agent", TaskFate::Stays, true, Reachable),
        ("a successor that does not run", TaskFate::AwaitsSuccessor, true, Reachable),
        ("a graceful stop", TaskFate::Stops, false, Reachable),
        ("a partition without a quorum", TaskFate::Stays, false, Unreachable),
    ] {
        let mut fixture = Fixture::new(fate, is_down, path);

        for plan in [fixture.plan_after(0), fixture.plan_after(3600)] {
            assert!(plan.lost.is_empty() && plan.departed.is_empty(), "{situation}");
        }
    }
}

#[test]
fn only_an_unbroken_silence_resets_a_task_that_stays() {
    let mut fixture = Fixture::new(TaskFate::Stays, true, Unreachable);
    let only_probes = ResetPlan { watched: [2].into(), ..ResetPlan::default() };

    for (path, seconds) in [(Unreachable, 0), (Recovering, 29), (Unreachable, 1), (Unreachable, 29)]
    {
        fixture.path = path;
        assert_eq!(fixture.plan_after(seconds), only_probes);
    }

    assert_eq!(fixture.planner.next_due(), Some(fixture.now + Duration::from_secs(1)));
    assert_eq!(fixture.plan_after(1), ResetPlan { lost: the_node(), ..ResetPlan::default() });
    assert_eq!(fixture.plan_after(60), ResetPlan::default());
    assert_eq!(fixture.planner.next_due(), None);
}

#[test]
fn an_address_is_reset_only_before_its_route_changes() {
    for holder in [None, Some((2, 3)), Some((2, 1))] {
        let mut fixture = Fixture::new(TaskFate::Stays, false, Reachable);
        fixture.plan_after(0);

        fixture.holder = holder;

        assert_eq!(fixture.plan_after(0).departed, the_task());
        assert_eq!(fixture.plan_after(60), ResetPlan::default());
    }
}

#[test]
fn a_graceful_stop_is_only_verified_after_its_last_response() {
    let mut fixture = Fixture::new(TaskFate::Stops, false, Reachable);
    fixture.plan_after(0);

    fixture.holder = None;

    assert_eq!(fixture.plan_after(0), ResetPlan::default());
    assert_eq!(fixture.plan_after(1), ResetPlan::default());
    assert_eq!(fixture.plan_after(3), ResetPlan { doubtful: the_task(), ..ResetPlan::default() });
    assert_eq!(fixture.planner.next_due(), None);
}

#[test]
fn a_replaced_task_that_serves_again_keeps_its_new_connections() {
    let mut fixture = Fixture::new(TaskFate::AwaitsSuccessor, true, Unreachable);
    fixture.plan_after(0);

    fixture.is_down = false;

    for fate in [TaskFate::AwaitsSuccessor, TaskFate::Stops] {
        fixture.lifecycle.fate = fate;
        assert!(fixture.plan_after(60).lost.is_empty());
    }
}

#[test]
fn the_clients_of_a_vip_leave_a_silent_task_only_for_another_one() {
    for has_other_task in [false, true] {
        let [own, lost] = [1, 2].map(|number| NodeId::from_random([number; 16]));
        let mut view = view(|table| {
            let other = table.endpoints.get_mut(&TaskId::from_random([1; 16])).expect("a task");
            Arc::make_mut(other).in_service = has_other_task;
        });
        Arc::make_mut(&mut view.nodes).get_mut(&lost).expect("a node").is_down = true;
        let avoided = [(DataPath { node: 2, is_encrypted: false }, Unreachable)].into();

        let targets = probe_targets(&view);
        let plan = ResetPlanner::default().plan(own, &view, &targets, &avoided, Instant::now());

        assert_eq!(plan.lost.backends.len(), usize::from(has_other_task));
        assert!(plan.lost.tasks.is_empty());
    }
}

#[test]
fn a_new_process_behind_the_same_route_is_only_verified() {
    for (task, restarts) in [(2, 0), (1, 1)] {
        let mut fixture = Fixture::new(TaskFate::Stays, false, Reachable);
        fixture.plan_after(0);

        fixture.holder = Some((task, 2));
        fixture.lifecycle.restarts = restarts;

        assert_eq!(fixture.plan_after(0), ResetPlan::default());
        assert_eq!(fixture.plan_after(1).doubtful, the_task());
    }
}

#[test]
fn both_sides_verify_after_a_return() {
    let mut stayed = Fixture::new(TaskFate::Stays, true, Unreachable);
    stayed.plan_after(0);
    stayed.is_down = false;
    let mut returned = Fixture::new(TaskFate::Stays, false, Reachable);
    returned.planner.record_session(returned.now);

    for mut fixture in [stayed, returned] {
        assert_eq!(fixture.plan_after(0), ResetPlan::default());
        for seconds in [1, 3, 12, 48] {
            assert_eq!(fixture.plan_after(seconds).doubtful, the_node());
        }
        assert_eq!(fixture.plan_after(3600), ResetPlan::default());
    }
}

#[test]
fn a_primary_loses_its_clients_once_and_not_for_the_loss_of_its_agent() {
    use swarm_protocol::MemberStanding::{Outranked, Primary, Replica, Unconfirmed};

    for node in [1, 2] {
        let mut fixture = Fixture::new(TaskFate::Stays, false, Reachable);
        fixture.holder = Some((1, node));

        for (standing, is_reset) in [
            (Some(Replica), false),
            (Some(Primary), false),
            (Some(Unconfirmed), false),
            (Some(Outranked), true),
            (Some(Replica), false),
            (Some(Primary), false),
            (Some(Replica), true),
            (Some(Primary), false),
            (None, false),
        ] {
            fixture.lifecycle.member = standing;
            assert_eq!(!fixture.plan_after(1).lost.is_empty(), is_reset, "{standing:?}");
        }
    }
}

#[test]
fn the_reset_of_a_former_primary_repeats_until_it_succeeds() {
    use swarm_protocol::MemberStanding::{Primary, Replica};

    let mut fixture = Fixture::new(TaskFate::Stays, false, Reachable);
    fixture.lifecycle.member = Some(Primary);
    fixture.plan_after(1);
    fixture.lifecycle.member = Some(Replica);
    fixture.plan_after(1);

    fixture.planner.record_failed_pass();
    assert!(!fixture.plan_after(1).lost.is_empty());
    fixture.planner.record_failure();
    assert!(!fixture.plan_after(1).lost.is_empty());

    assert!(fixture.plan_after(1).lost.is_empty());
}
