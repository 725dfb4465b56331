//! Tests searches, and the logs of removed tasks.

use super::*;
use swarm_protocol::logs::KeptLog;
use swarm_types::access::Rights;

fn with_kept(world: &World, source: LogSource, stack: Option<&str>) -> LogQuery {
    let rights = Rights {
        cluster: stack.is_none(),
        stacks: stack.map(str::to_owned).into_iter().collect(),
        ..Rights::default()
    };
    LogQuery { kept: KeptLogScope::new(&world.store.state(), &source, &rights), source, ..query() }
}

/// The log of a task of the removed service `old`.
fn kept(n: u8, stack: Option<&str>) -> KeptLog {
    KeptLog {
        task: task(n),
        service: ServiceId::from_random([8; 16]),
        service_name: "old".into(),
        slot: 2,
        stack: stack.map(str::to_owned),
    }
}

#[tokio::test]
async fn a_client_reads_the_kept_logs_of_its_own_stacks_only() {
    let of_service = || LogSource::RemovedService("old".into());
    for (source, stack, expected) in [
        (of_service(), None, &[1, 2, 3][..]),
        (of_service(), Some("shop"), &[1]),
        (LogSource::Stack("shop".into()), None, &[1]),
    ] {
        let mut world = World::new().await;
        world.put_task(4, 2).await;
        let response = world.logs.read(LogQuery {
            details: true,
            names_slots: true,
            ..with_kept(&world, source, stack)
        });
        let (nodes, id) = world.first_notification().await;
        assert_eq!(nodes, [node(1), node(2)]);
        let mut two = world.connect(2, id).await;
        two.send(&LogMessage::Kept(Vec::new())).await;
        let mut one = world.connect(1, id).await;
        // Task 4 runs on the other node.
        one.send(&LogMessage::Kept(vec![
            kept(1, Some("shop")),
            kept(2, Some("forum")),
            kept(3, None),
            kept(4, Some("shop")),
        ]))
        .await;
        let requested = one.next_read().await.unwrap();
        assert_eq!(
            Vec::from_iter(requested.iter().map(|log| log.task)),
            Vec::from_iter(expected.iter().map(|n| task(*n)))
        );
        one.line(1, 1, " cause\n").await;
        for n in expected {
            one.end(*n, "").await;
        }
        let texts = remainder(response).await;
        assert!(
            texts.len() == 1 && texts[0].ends_with(",com.docker.swarm.slot.name=old.2 cause\n"),
            "{texts:?}"
        );
    }
}

#[tokio::test]
async fn a_hidden_service_looks_like_an_unknown_one() {
    let mut world = World::new().await;
    let response =
        world.logs.read(with_kept(&world, LogSource::RemovedService("old".into()), Some("shop")));
    let (_, id) = world.first_notification().await;
    let mut agents = [world.connect(1, id).await, world.connect(2, id).await];
    for agent in &mut agents {
        agent.send(&LogMessage::Kept(vec![kept(1, Some("forum"))])).await;
    }
    let texts = remainder(response).await;
    assert!(
        texts.len() == 1
            && texts[0].ends_with("no such task or service, and no node has kept a log: old\n"),
        "{texts:?}"
    );
}

#[tokio::test]
async fn only_a_client_of_named_stacks_reads_a_removed_service_from_a_start() {
    let start = swarm_types::Timestamp::from_nanos(7);
    for (stack, expected) in [(Some("shop"), start), (None, swarm_types::Timestamp::default())] {
        let mut world = World::new().await;
        let mut query = with_kept(&world, LogSource::RemovedService("old".into()), stack);
        query.kept = query.kept.map(|scope| scope.starting_at(|_| start));

        let _response = world.logs.read(query);
        let (_, id) = world.first_notification().await;
        let mut two = world.connect(2, id).await;
        two.send(&LogMessage::Kept(Vec::new())).await;
        let mut one = world.connect(1, id).await;
        one.send(&LogMessage::Kept(vec![kept(1, Some("shop"))])).await;

        assert_eq!(one.next_read().await.unwrap()[0].options.since, expected);
    }
}
