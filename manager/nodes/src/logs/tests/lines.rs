//! Tests the requests for JSON lines.

use super::*;
use crate::logs::selection::{NODES_MAX, TASKS_MAX};

/// Returns the next lines as `TASK: TEXT`.
async fn next_lines(response: &mut ReceiverStream<Bytes>) -> Vec<String> {
    let chunk = timeout(Duration::from_secs(60), response.next()).await.unwrap().unwrap();
    let lines = serde_json::Deserializer::from_slice(&chunk).into_iter::<HashMap<String, String>>();
    lines.map(Result::unwrap).map(|line| format!("{}: {}", line["Task"], line["Text"])).collect()
}

async fn connect_and_read(world: &World, node: u8, id: SubscriptionId) -> (Agent, Vec<TaskLog>) {
    let mut agent = world.connect(node, id).await;
    let logs = agent.next_read().await.unwrap();
    (agent, logs)
}

#[tokio::test(start_paused = true)]
async fn the_newest_lines_come_in_order_and_the_followed_lines_continue_them() {
    let mut world = World::new().await;
    world.put_task(1, 1).await;
    world.put_task(2, 2).await;
    let mut response = world.logs.read_lines(LogQuery { follow: true, ..query() });
    let (_, id) = world.first_notification().await;
    for n in [1, 2] {
        let (mut agent, _) = connect_and_read(&world, n, id).await;
        for second in [n, n + 2] {
            agent.line(n, second, &format!("{second}\n")).await;
        }
        agent.end(n, "").await;
    }
    assert_eq!(next_lines(&mut response).await, ["web.1: 2", "web.1: 3", "web.1: 4"]);
    let (_, id) = world.first_notification().await;
    let (mut first, logs) = connect_and_read(&world, 1, id).await;
    assert_eq!(
        (logs[0].options.follow, &*logs[0].options.since.to_string()),
        (true, "2026-01-01T00:00:03Z")
    );
    first.line(1, 3, "3").await;
    first.line(1, 5, "5").await;
    assert_eq!(next_lines(&mut response).await, ["web.1: 5"]);
    let (mut second, _) = connect_and_read(&world, 2, id).await;
    second.line(2, 9, "9").await;
    assert_eq!(
        next_lines(&mut response).await,
        [": Some lines of web.1 are left out, because it writes very fast.", "web.1: 9"]
    );
    drop(response);
    assert_eq!(first.next_read().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_does_not_hold_back_the_others() {
    let mut world = World::new().await;
    world.put_task(1, 1).await;
    world.put_task(2, 2).await;
    let mut response = world.logs.read_lines(LogQuery { follow: true, ..query() });
    let (_, id) = world.first_notification().await;
    let (mut agent, _) = connect_and_read(&world, 1, id).await;
    agent.line(1, 1, "a").await;
    assert_eq!(next_lines(&mut response).await, ["web.1: a"]);
    assert!(next_lines(&mut response).await[0].contains("does not respond"));
}

#[tokio::test(start_paused = true)]
async fn a_stack_includes_its_later_services_and_no_others() {
    let mut world = World::new().await;
    world.put_task(1, 1).await;
    let mut response = world
        .logs
        .read_lines(LogQuery { follow: true, ..LogQuery::new(LogSource::Stack("shop".into())) });
    assert!(
        timeout(Duration::from_secs(60), response.next()).await.is_err() && world.calls.is_empty()
    );
    let mut stored = (**world.store.state().service(service()).unwrap()).clone();
    Arc::make_mut(&mut stored.current.spec)
        .labels
        .insert(swarm_types::STACK_LABEL.into(), "shop".into());
    world.put(Object::Service(Arc::new(stored))).await;
    let (_, id) = world.first_notification().await;
    let (mut agent, _) = connect_and_read(&world, 1, id).await;
    world.put_task(2, 1).await;
    assert_eq!(agent.next_read().await.unwrap()[0].task, task(2));
}

#[tokio::test(start_paused = true)]
async fn a_large_service_is_read_in_part_with_a_notice() {
    let mut world = World::new().await;
    for n in 1..=250 {
        world.put_task(n, 1).await;
    }
    let mut response = world.logs.read_lines(LogQuery { tail: Some(20), ..query() });
    let (_, id) = world.first_notification().await;
    let (mut agent, logs) = connect_and_read(&world, 1, id).await;
    assert_eq!((logs.len(), logs[0].options.tail), (TASKS_MAX, Some(1)));
    agent.line((1..=250).find(|n| task(*n) == logs[0].task).unwrap(), 1, "a").await;
    let text = next_lines(&mut response).await.concat();
    assert!(
        ["web.1: a", "Some tasks are left out", "Older lines are left out", "in time"]
            .iter()
            .all(|part| text.contains(part)),
        "{text}"
    );
    assert_eq!(response.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_request_reaches_a_bounded_number_of_nodes() {
    let mut world = World::new().await;
    for n in 1..=60 {
        world.put_node(n, "ready").await;
        world.put_task(n, n).await;
    }
    let _response = world.logs.read_lines(query());
    assert_eq!(world.first_notification().await.0.len(), NODES_MAX);
}
