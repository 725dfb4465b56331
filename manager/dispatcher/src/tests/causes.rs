//! The causes that the state gets from the reports of agents.

use super::*;
use swarm_types::{CauseKind, causes::NodeCauses};

#[tokio::test(start_paused = true)]
async fn a_task_keeps_its_reported_kind_and_gets_a_missing_one() {
    let id = TaskId::from_random([1; 16]);
    let exit = CauseKind::Exit { code: 3, detail: String::new() };

    for (reported, expected) in [
        (Some(CauseKind::Unhealthy), CauseKind::Unhealthy),
        (None, exit),
        // Only the planner may set this one.
        (Some(CauseKind::Unfit), CauseKind::Other),
    ] {
        let world = world().await;
        put(&world.store, Actor::Planner, vec![Object::Task(Arc::new(task(1, node(1))))]).await;
        let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
        agent.receive_assignment().await;
        let err = "task: non-zero exit (3)".to_owned();
        let mut status =
            TaskStatus { state: TaskState::Failed, timestamp: at(), err, ..TaskStatus::default() };
        status.edit_cause(|cause| cause.kind = reported);

        let reports = vec![StatusReport { task_id: id, status }];
        agent.send(FromAgent::Statuses { seq: 1, reports }).await;

        let stored = |state: &State| state.task(id).expect("the task").status.clone();
        until_state(&world.store, |state| stored(state).state == TaskState::Failed).await;
        assert_eq!(stored(&world.store.state()).cause_kind(), Some(&expected));
    }
}

#[tokio::test(start_paused = true)]
async fn the_causes_of_a_node_last_as_long_as_its_problems() {
    let world = world().await;
    let mut agent = Agent::connect(&world, node(1), node(1), 0).await;
    agent.receive_assignment().await;
    let old_text = "it is 1970: set the clock";

    for (announced, problem, expected) in [
        (Some("two hours late"), "any words", Some("two hours late")),
        (None, "port 80 is taken", None),
        (None, old_text, Some(old_text)),
    ] {
        if let Some(fault) = announced {
            let clock_fault = Some(fault.to_owned());
            let causes = NodeCauses { has_left: true, clock_fault, ..NodeCauses::default() };
            agent.send(FromAgent::ProblemCauses(causes)).await;
        }
        agent.send(FromAgent::Problems(vec![problem.to_owned()])).await;

        let stored = |state: &State| Arc::clone(state.node(node(1)).expect("the node"));
        until_state(&world.store, |state| stored(state).api.status.message == problem).await;
        let causes = stored(&world.store.state()).causes.clone();
        assert_eq!((causes.clock_fault.as_deref(), causes.has_left), (expected, false));
    }
}
