//! Tests the share of a canary, and the counts of its responses.

use crate::{peers::*, support::TestProxy};
use std::sync::Arc;
use swarm_protocol::proxy::{FromProxy, RoutedCanary, ToProxy};
use swarm_types::{ServiceId, Timestamp};

/// Makes task 3 the canary.
async fn set_canary(proxy: &mut TestProxy, started: i64, share_percent: u8) {
    let tasks = proxy
        .config
        .tasks
        .iter()
        .filter(|(_, task)| task.address.octets()[3] == 3)
        .map(|(id, _)| *id)
        .collect();
    let canary = RoutedCanary { started: Timestamp::from_nanos(started), share_percent, tasks };
    proxy.config.canaries.insert(ServiceId::from_random([0; 16]), Arc::new(canary));
    proxy.apply().await;
}

/// Returns the requests and the failures of the canary, and those of the stable tasks.
async fn read_counts(proxy: &mut TestProxy) -> [(u32, u32); 2] {
    proxy.send(ToProxy::CanaryCounts).await;
    let Some(FromProxy::CanaryCounts(counts)) = proxy.receive().await else {
        panic!("the proxy sent no counts")
    };
    [counts[0].1.canary, counts[0].1.stable].map(|group| (group.requests, group.failed))
}

#[tokio::test]
async fn a_canary_gets_its_share_of_new_clients_and_keeps_its_sessions() {
    let mut proxy = start_app(&[1, 2, 3]).await;
    for number in 1..=3 {
        serve_echo(&proxy, number).await;
    }
    set_canary(&mut proxy, 1, 10).await;
    let mut responses = Vec::new();
    for _ in 0..20 {
        responses.push(fetch(&proxy, POST).await);
    }
    assert_eq!(
        ["task: 1", "task: 2", "task: 3"]
            .map(|task| responses.iter().filter(|text| text.contains(task)).count()),
        [9, 9, 2]
    );
    let cookie = responses[0]
        .lines()
        .find_map(|line| line.strip_prefix("Set-Cookie: ")?.split(';').next())
        .unwrap();
    set_canary(&mut proxy, 1, 1).await;
    assert_has(&fetch(&proxy, &get_with(&format!("Cookie: {cookie}"))).await, &["task: 3"]);
    assert_eq!(read_counts(&mut proxy).await, [(3, 0), (18, 0)]);
    set_canary(&mut proxy, 2, 1).await;
    assert_eq!(read_counts(&mut proxy).await, [(0, 0); 2]);
}

#[tokio::test]
async fn a_request_that_a_stable_task_repeats_counts_against_the_canary() {
    let mut proxy = start_app(&[1, 3]).await;
    serve_echo(&proxy, 1).await;
    let listener = listen(&proxy, 3).await;
    set_canary(&mut proxy, 1, 99).await;
    let mut client = Peer::send(&proxy, GET).await;
    drop(Peer::accept(&listener).await);
    assert_has(&client.read_message().await, &["task: 1"]);
    assert_eq!(read_counts(&mut proxy).await, [(1, 1), (1, 0)]);
}
