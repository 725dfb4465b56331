//! Tests the task life cycle with real containers.

use super::fixture::{Fixture, desired, spec, spec_of, task, with_ports};
use std::time::{Duration, Instant};
use swarm_engine::Removal;
use swarm_types::{
    ContainerSpec, HealthConfig, Mount, MountType, PortConfig, PublishMode, TaskState,
};

const SLEEP: &str = "trap 'exit 0' TERM; while :; do sleep 0.1; done";

/// Starts one child after another that runs out of memory, and fails on `SIGUSR1`.
const HUNGRY_CHILDREN: &str = "trap 'exit 137' USR1; while :; do (text=x; while :; do text=$text$text; done); sleep 0.1; done";

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn a_task_runs_stops_and_is_forgotten() {
    let mut fixture = Fixture::new(101).await;
    let spec = spec(101, SLEEP);
    let one = task(&spec, 1);
    fixture.assign(vec![spec.clone()], vec![desired(TaskState::Ready, &one)]).await;
    let prepared = fixture.reaches(one.id, TaskState::Ready).await;
    assert_eq!((prepared.message.as_str(), prepared.container_status), ("prepared", None));
    fixture.assign(vec![spec.clone()], vec![one.clone()]).await;
    let running = fixture.reaches(one.id, TaskState::Running).await;
    let container = running.container_status.clone().expect("the status has a container");
    assert_eq!(container.container_id.len(), 64);
    let state = fixture.inspect(&running).await.state.expect("a state");
    assert_eq!((state.running, state.pid), (Some(true), Some(container.pid)));
    fixture.assign(vec![spec.clone()], vec![desired(TaskState::Shutdown, &one)]).await;
    let stopped = fixture.reaches(one.id, TaskState::Shutdown).await;
    assert_eq!((stopped.message.as_str(), stopped.err.as_str()), ("shutdown", ""));
    assert_eq!(fixture.containers().await, 1, "kept for its logs");
    fixture.assign(vec![], vec![]).await;
    while fixture.containers().await > 0 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    fixture.close().await;
}

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn exits_and_kills_have_dockers_texts() {
    let mut fixture = Fixture::new(102).await;
    let zero = spec(102, "exit 0");
    let three = spec(103, "exit 3");
    let long = spec(104, SLEEP);
    let tasks = [task(&zero, 1), task(&three, 2), task(&long, 3), task(&long, 4)];
    fixture.assign(vec![zero, three, long], tasks.to_vec()).await;

    assert_eq!(fixture.reaches(tasks[0].id, TaskState::Complete).await.message, "finished");
    let failed = fixture.reaches(tasks[1].id, TaskState::Failed).await;
    assert_eq!(
        (failed.message.as_str(), failed.err.as_str()),
        ("started", "task: non-zero exit (3)")
    );
    assert_eq!(failed.container_status.expect("the status has a container").exit_code, 3);

    for (n, remove) in [(2, false), (3, true)] {
        let running = fixture.reaches(tasks[n].id, TaskState::Running).await;
        let id = running.container_status.expect("the status has a container").container_id;
        if remove {
            let removal = Removal { force: true, ..Removal::default() };
            fixture.docker.remove_container(&id, removal).await.expect("removes");
        } else {
            fixture.docker.kill_container(&id, "KILL").await.expect("kills");
        }
        let failed = fixture.reaches(tasks[n].id, TaskState::Failed).await;
        assert_eq!(failed.err, "task: non-zero exit (137)");
    }

    fixture.close().await;
}

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn health_checks_hold_back_and_end_tasks() {
    let mut fixture = Fixture::new(105).await;
    let second = 1_000_000_000;
    let check = HealthConfig {
        test: ["CMD-SHELL", "test -e /ok || ! echo no file"].map(str::to_owned).into(),
        interval: second / 2,
        timeout: second * 5,
        retries: 2,
        start_period: second * 30,
        ..HealthConfig::default()
    };
    let container = |script: &str| ContainerSpec {
        args: super::fixture::shell(script),
        healthcheck: Some(check.clone()),
        stop_grace_period: Some(second),
        ..ContainerSpec::default()
    };

    // Passes once, then fails, and ignores the request to stop.
    let spec = spec_of(
        105,
        container(
            "trap '' TERM; sleep 2; touch /ok; sleep 3; rm /ok || /bin/busybox rm /ok; while :; do sleep 1; done",
        ),
    );

    let one = task(&spec, 1);
    fixture.assign(vec![spec], vec![one.clone()]).await;
    fixture.reaches(one.id, TaskState::Starting).await;
    let began = Instant::now();
    fixture.reaches(one.id, TaskState::Running).await;
    assert!(began.elapsed() > Duration::from_secs(1), "it ran before it was healthy");

    let failed = fixture.reaches(one.id, TaskState::Failed).await;
    assert_eq!(failed.err, "task: non-zero exit (137): dockerexec: unhealthy container");
    assert_eq!(failed.cause.expect("it has a cause").health_output, "no file");
    fixture.close().await;
}

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn a_paused_task_keeps_running_and_the_kernel_is_named_for_its_kill() {
    let mut fixture = Fixture::new(108).await;
    let test = ["CMD", "true"].map(str::to_owned).into();
    let check = HealthConfig { test, interval: 500_000_000, ..HealthConfig::default() };
    let checked = spec_of(
        108,
        ContainerSpec {
            args: super::fixture::shell(SLEEP),
            healthcheck: Some(check),
            ..ContainerSpec::default()
        },
    );
    let mut hungry = spec(109, HUNGRY_CHILDREN);
    hungry.template.resources =
        serde_json::from_str(r#"{"Limits": {"MemoryBytes": 16777216}}"#).expect("resources");
    let tasks = [task(&checked, 1), task(&hungry, 2)];
    fixture.assign(vec![checked.clone(), hungry.clone()], tasks[..1].to_vec()).await;
    let id = fixture
        .reaches(tasks[0].id, TaskState::Running)
        .await
        .container_status
        .expect("it has a container")
        .container_id;
    fixture.run_docker(&["pause", &id]).await;
    // A restarted worker inspects each container at once.
    fixture.restart().await;
    fixture.assign(vec![checked, hungry], tasks.to_vec()).await;

    // containerd 1.6 reports the kernel's kill and the exit separately. If the exit comes first,
    // Docker 20.10 never sets `OOMKilled`. So the task ends only after the engine knows of a kill.
    let running = fixture.reaches(tasks[1].id, TaskState::Running).await;
    let hungry_id = running.container_status.expect("it has a container").container_id;
    fixture.wait_for_event(&hungry_id, "oom").await;
    fixture.run_docker(&["kill", "--signal", "USR1", &hungry_id]).await;
    let killed = fixture.reaches(tasks[1].id, TaskState::Failed).await;
    assert_eq!(killed.err, "task: non-zero exit (137)");
    assert!(killed.cause.expect("it has a cause").oom_killed);

    // This fails unless the container is still paused.
    fixture.run_docker(&["unpause", &id]).await;
    fixture.reaches(tasks[0].id, TaskState::Running).await;
    fixture.close().await;
}

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn host_ports_are_reported_and_conflicts_fail_the_task() {
    let mut fixture = Fixture::new(106).await;
    let port = |target_port, published_port| PortConfig {
        target_port,
        published_port,
        publish_mode: PublishMode::Host,
        ..PortConfig::default()
    };

    let chosen = with_ports(spec(106, SLEEP), vec![port(80, 0)]);
    let one = task(&chosen, 1);
    fixture.assign(vec![chosen.clone()], vec![one.clone()]).await;
    let running = fixture.reaches(one.id, TaskState::Running).await;
    let reported = &running.port_status.ports;
    assert_eq!(
        (reported.len(), reported[0].target_port, reported[0].publish_mode),
        (1, 80, PublishMode::Host)
    );
    assert!(reported[0].published_port >= 1024, "{reported:?}");

    let taken = with_ports(spec(107, SLEEP), vec![port(80, reported[0].published_port)]);
    let two = task(&taken, 2);
    fixture.assign(vec![chosen.clone(), taken.clone()], vec![one.clone(), two.clone()]).await;
    let failed = fixture.reaches(two.id, TaskState::Failed).await;
    assert!(failed.err.starts_with("starting container failed: "), "{}", failed.err);
    assert!(failed.err.contains("port is already allocated"), "{}", failed.err);

    // A task that stops gives its port to the next one.
    let three = task(&taken, 3);
    let tasks =
        [desired(TaskState::Shutdown, &one), desired(TaskState::Shutdown, &two), three.clone()];
    fixture.assign(vec![chosen, taken], tasks.to_vec()).await;
    fixture.reaches(three.id, TaskState::Running).await;
    fixture.close().await;
}

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn invalid_containers_reject_or_fail_their_tasks() {
    let mut fixture = Fixture::new(108).await;
    let image = spec_of(
        108,
        ContainerSpec { image: "swarm-test-no-such-image".into(), ..ContainerSpec::default() },
    );
    let mount = Mount {
        kind: MountType::Bind,
        source: "/nonexistent/x".into(),
        target: "/x".into(),
        ..Mount::default()
    };
    let bind = spec_of(109, ContainerSpec { mounts: vec![mount], ..ContainerSpec::default() });
    let command = spec_of(
        110,
        ContainerSpec { command: vec!["/nonexistent".into()], ..ContainerSpec::default() },
    );

    let tasks = [task(&image, 1), task(&bind, 2), task(&command, 3)];
    fixture.assign(vec![image, bind, command], tasks.to_vec()).await;

    let status = fixture.reaches(tasks[0].id, TaskState::Rejected).await;
    assert!(
        status.err.contains(": No such image: swarm-test-no-such-image:latest (pull failed: "),
        "{}",
        status.err
    );
    assert_eq!(status.message, "preparing");

    let status = fixture.reaches(tasks[1].id, TaskState::Rejected).await;
    assert_eq!(status.err, "invalid bind mount source, source path not found: /nonexistent/x");

    let status = fixture.reaches(tasks[2].id, TaskState::Failed).await;
    assert!(status.err.starts_with("starting container failed: "), "{}", status.err);
    assert!(status.err.contains("no such file or directory"), "{}", status.err);
    fixture.close().await;
}

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn ten_tasks_run_soon() {
    let mut fixture = Fixture::new(111).await;
    // The containers must not compete with the engine for CPU.
    let spec = spec(111, "exec sleep 600");
    let tasks: Vec<_> = (1..=10).map(|n| task(&spec, n)).collect();
    let began = Instant::now();
    fixture.assign(vec![spec], tasks.clone()).await;
    for task in &tasks {
        fixture.reaches(task.id, TaskState::Running).await;
    }
    eprintln!("ten tasks run after {:?}", began.elapsed());
    fixture.close().await;
}

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn an_image_on_the_host_needs_no_registry() {
    let mut fixture = Fixture::new(112).await;
    fixture.restart_with(false).await;
    // A documentation address never responds. On some hosts the connection hangs.
    fixture.docker.tag_image(swarm_testkit::BUSYBOX, "192.0.2.1:5000/app:1").await.expect("tags");
    let container = ContainerSpec {
        image: "192.0.2.1:5000/app:1".into(),
        args: super::fixture::shell("exec sleep 600"),
        ..ContainerSpec::default()
    };
    let spec = spec_of(112, container);
    let tasks: Vec<_> = (1..=4).map(|n| task(&spec, n)).collect();
    let began = Instant::now();
    fixture.assign(vec![spec], tasks.clone()).await;
    for task in &tasks {
        fixture.reaches(task.id, TaskState::Running).await;
    }
    eprintln!("four tasks run without their registry after {:?}", began.elapsed());
    fixture.close().await;
}

#[tokio::test]
#[ignore = "needs an engine of its own"]
async fn a_refused_option_is_marked_however_the_engine_spells_it() {
    let mut fixture = Fixture::new(111).await;
    let mut refused = spec(111, SLEEP);
    let address = "unix:///No such image: %68unter2 failed to mount local volume";
    refused.template.log_driver = Some(swarm_types::Driver {
        name: "syslog".into(),
        options: [("syslog-address".to_owned(), address.to_owned())].into(),
    });
    let one = task(&refused, 1);

    fixture.assign(vec![refused], vec![one.clone()]).await;

    let error = fixture.reaches(one.id, TaskState::Rejected).await.err;
    assert!(error.starts_with(swarm_types::access::OPTION_QUOTE), "{error}");
    assert!(error.contains("hunter2"), "{error}");
    fixture.close().await;
}
