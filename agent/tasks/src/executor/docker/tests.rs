use super::{events::container_event, *};
use crate::executor::ContainerEventKind;
use crate::executor::throttle::SLOW_AFTER;
use serde_json::json;
use swarm_agent_peers::stub_dockerd;
use swarm_host::task_labels::{LABEL_STACK, stack_text};

#[test]
fn not_every_conflict_is_about_the_name_of_a_container() {
    let conflict = |message: &str| EngineError::Refused {
        status: http::StatusCode::CONFLICT,
        message: message.into(),
    };
    let taken = r#"Conflict. The container name "/web.1.x" is already in use by container "c0ffee". You have to remove (or rename) that container to be able to reuse that name."#;
    assert!(is_name_taken(&conflict(taken)));
    assert!(!is_name_taken(&conflict("create data: conflict: volume name must be unique")));
}

#[tokio::test]
async fn slow_stops_do_not_block_removals() {
    let (requests_tx, mut requests_rx) = watch::channel(0);
    let (dir, address) = stub_dockerd::engine(move |request| match request {
        text if text.contains("/containers/slow/stop") => {
            requests_tx.send_modify(|count| *count += 1);
            (stub_dockerd::SILENT, String::new())
        }
        text if text.contains("/containers/other/json") => (200, "{}".to_owned()),
        text if text.contains("/containers/") => (204, String::new()),
        _ => (200, r#"{"ApiVersion":"1.41"}"#.to_owned()),
    });
    let executor = DockerExecutor::connect(&address, "sw", dir.path()).expect("an address");
    let slow = ContainerId::new("slow");
    let other = ContainerId::new("other");
    let stops = (0..CONCURRENT_STOPS_MAX).map(|_| executor.stop(&slow, Duration::from_secs(600)));
    let others = async {
        requests_rx
            .wait_for(|count| *count == CONCURRENT_STOPS_MAX)
            .await
            .expect("the engine lives");
        tokio::time::pause();
        tokio::time::advance(SLOW_AFTER).await;
        tokio::time::resume();
        timeout(SLOW_AFTER, executor.remove(&other)).await
    };
    tokio::select! {
        _ = futures_util::future::join_all(stops) => unreachable!("they never end"),
        removed = others => removed.expect("does not wait for them").expect("is removed"),
    }
}

#[test]
fn engine_events_are_converted() {
    let task = TaskId::from_random([1; 16]);
    let read = |action: &str, exit_code: Option<&str>| {
        let mut attributes = json!({LABEL_TASK_ID: task});
        if let Some(code) = exit_code {
            attributes["exitCode"] = code.into();
        }
        let message = json!({"Type": "container", "Action": action, "Actor": {"ID": "c0ffee", "Attributes": attributes}});
        container_event(&serde_json::from_value(message).expect("as the engine writes it"))
            .map(|event| event.kind)
    };
    assert_eq!(read("start", None), Some(ContainerEventKind::Started));
    assert_eq!(read("die", Some("137")), Some(ContainerEventKind::Died { exit_code: 137 }));
    assert_eq!(read("health_status: unhealthy", None), Some(ContainerEventKind::Health));
    assert_eq!(read("destroy", None), Some(ContainerEventKind::Removed));
    assert_eq!(read("exec_start: true", None), None);
}

#[tokio::test]
async fn impatient_callers_share_one_request_for_the_version() {
    let (requests_tx, mut requests_rx) = watch::channel(0);
    let (dir, address) = stub_dockerd::engine(move |request| {
        requests_tx.send_modify(|count| *count += usize::from(request.contains("/version")));
        (if request.contains("/_ping") { 200 } else { stub_dockerd::SILENT }, String::new())
    });
    let executor = DockerExecutor::connect(&address, "sw", dir.path()).expect("an address");
    for _ in 0..10 {
        let round_trip = async {
            requests_rx.wait_for(|count| *count > 0).await.expect("the engine lives");
            executor.ping_engine(Duration::from_secs(60)).await
        };
        tokio::select! {
            biased;
            _ = executor.describe() => unreachable!("the engine is silent"),
            pinged = round_trip => pinged.expect("a ping needs no version"),
        }
    }
    assert_eq!(*requests_rx.borrow(), 1);
}

#[tokio::test]
async fn a_restored_socket_counts_for_the_stack_of_its_task() {
    let dir = tempfile::tempdir().unwrap();
    let sockets = Arc::new(TaskSockets::new(dir.path().join("s")));
    let mut executor = DockerExecutor::connect("unix:///nonexistent", "sw", dir.path()).unwrap();
    executor.task_sockets = Some(Arc::clone(&sockets));
    let task = TaskId::from_random([1; 16]);
    let labels = json!({LABEL_TASK_ID: task, LABEL_STACK: stack_text(task, "shop")});
    let inspected =
        json!({"Config": {"Labels": labels}, "Mounts": [{"Source": sockets.path(task)}]});
    let inspected = serde_json::from_value(inspected).unwrap();
    let mut container = Container {
        id: ContainerId::new("c0ffee"),
        phase: crate::executor::Phase::Created,
        slot_volume_targets: Vec::new(),
        has_image_volume: false,
    };

    mounts::service_account::restore_socket(&executor, &inspected, &mut container).await.unwrap();

    assert_eq!(sockets.stack_of(task).as_deref(), Some("shop"));
}
