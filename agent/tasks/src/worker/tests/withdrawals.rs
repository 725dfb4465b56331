//! Tests what the managers learn while the agent stops a container by itself.

use super::*;
use crate::worker::request_drain::wait_for_withdrawal;
use futures_util::FutureExt as _;
use swarm_protocol::{AgentView, NetworkTable};
use swarm_types::NetworkId;
use tokio::time::Instant;

async fn is_reported_as_exited(fixture: &Fixture) -> bool {
    fixture.reaches(task(1).id, TaskState::Running).await.has_exited()
}

#[tokio::test(start_paused = true)]
async fn a_hung_task_is_out_of_service_during_its_grace_period() {
    for health in
        [Health::Unhealthy, Health::StaleSocket { fails_check: false }, Health::MissingFiles]
    {
        let mut fixture = Fixture::new().await;
        fixture.assign(&[task(1)]).await;
        assert!(!is_reported_as_exited(&fixture).await);
        fixture.engine.state().stop_hangs = true;

        fixture.engine.set_health(task(1).id, health);
        fixture.settle().await;
        assert!(is_reported_as_exited(&fixture).await, "{health:?}");

        // The first report of the next agent must not put the task back into service.
        fixture.restart(true).await;
        assert!(is_reported_as_exited(&fixture).await, "{health:?}");

        fixture.engine.state().stop_hangs = false;
        fixture.reaches(task(1).id, TaskState::Failed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leave_takes_the_tasks_out_of_service_unless_it_fails() {
    let mut fixture = Fixture::new().await;
    fixture.worker.set_session_open(true).await;
    fixture.assign(&[task(1)]).await;
    assert!(!is_reported_as_exited(&fixture).await);
    fixture.worker.acknowledge(&fixture.worker.unreported().await).await;

    fixture.worker.withdraw_tasks().await;
    assert!(is_reported_as_exited(&fixture).await);

    fixture.engine.set_down(true);
    fixture.worker.clear().await.unwrap_err();
    assert!(!is_reported_as_exited(&fixture).await);
}

#[tokio::test(start_paused = true)]
async fn the_stop_signal_waits_until_the_task_has_left_the_tables() {
    let network_config_tx = watch::Sender::new(config_with_endpoint(true));
    let network_config_rx = network_config_tx.subscribe();
    let wait = || wait_for_withdrawal(&network_config_rx, task(1).id, Instant::now());

    let mut withdrawal = Box::pin(wait());
    assert!((&mut withdrawal).now_or_never().is_none());
    network_config_tx.send_replace(config_with_endpoint(false));
    assert!(withdrawal.now_or_never().is_some());

    // Without a manager the tables never change.
    network_config_tx.send_replace(config_with_endpoint(true));
    tokio::time::timeout(SETTLED, wait()).await.unwrap();
}

fn config_with_endpoint(in_service: bool) -> NetworkConfig {
    let node = NodeId::from_random([7; 16]);
    let network = NetworkId::from_random([1; 16]);
    let endpoint = serde_json::json!({
        "network": network, "task": task(1).id, "addresses": [], "node": node, "name": "web.1",
        "in_service": in_service,
    });
    let overlay = serde_json::json!({"id": network, "name": "blue", "subnets": [], "vni": 1});

    let mut table = NetworkTable::new(serde_json::from_value(overlay).unwrap());
    table.endpoints.insert(task(1).id, Arc::new(serde_json::from_value(endpoint).unwrap()));
    let mut view = AgentView::default();
    view.networks.tables.insert(network, Arc::new(table));
    NetworkConfig::Member(MemberConfig::from_view(node, &view))
}
