//! Tests that a manager reports its wrong clock, and that the other managers keep working.

use super::world::{World, until};
use serde_json::{Value, json};
use swarm_protocol::{Call as _, calls};
use swarm_testkit::FaultInjector;

const HOUR: i64 = 3600;
const YEAR: i64 = 365 * 24 * HOUR;

/// Starts managers whose clocks can be set.
async fn world(count: usize) -> World {
    let mut world = World::start(count, &[]).await;
    for manager in &mut world.managers {
        manager.kill();
        manager.faults = Some(FaultInjector::new(&manager.dir).unwrap());
        manager.start();
        manager.ready();
    }
    world
}

#[tokio::test]
#[ignore = "needs an optimized build"]
async fn one_slow_clock_does_not_disturb_the_cluster() {
    let mut world = world(3).await;
    let leader = world.leader();
    let behind = (leader + 1) % 3;
    world.managers[behind].set_clock(-2 * HOUR);
    for n in 0..30 {
        world.managers[n % 3].write(&format!("running-{n}"), b"x");
    }
    // A restart also forces new TLS handshakes.
    world.managers[behind].kill();
    world.managers[behind].start();
    world.managers[behind].ready();
    for n in 0..30 {
        world.managers[n % 3].write(&format!("restarted-{n}"), b"x");
    }
    until("another manager leads", || (world.leader() != behind).then_some(()));
    let fault = until("it knows that its clock is wrong", || {
        world.managers[behind].status()?["clock_fault"].as_str().map(str::to_owned)
    });
    assert!(
        fault.starts_with("this host's clock says ") && fault.ends_with(": set the clock"),
        "{fault}"
    );
}

#[tokio::test]
#[ignore = "needs an optimized build"]
async fn a_leader_whose_clock_is_set_wrong_is_replaced() {
    let world = world(3).await;
    let former = world.leader();
    world.managers[former].set_clock(2 * HOUR);
    until("another manager leads", || {
        // Client requests must not prevent the leadership transfer.
        world.managers[former].try_request("GET", "/nodes", None);
        (0..3).find(|n| *n != former && world.managers[*n].is_leader())
    });
    for (n, manager) in world.managers.iter().enumerate() {
        manager.write(&format!("after-{n}"), b"x");
    }
    world.managers[former].set_clock(0);
    until("its clock is right again", || {
        world.managers[former].status()?["clock_fault"].is_null().then_some(())
    });
}

#[tokio::test]
#[ignore = "needs an optimized build"]
async fn a_manager_that_boots_a_year_ahead_reports_its_clock() {
    let mut world = world(3).await;
    world.managers[2].kill();
    world.managers[2].set_clock(YEAR);
    world.managers[2].start();
    for (n, manager) in world.managers[..2].iter().enumerate() {
        manager.write(&format!("without-{n}"), b"x");
    }
    // By this manager's clock all certificates have expired, so it reaches no peer.
    let refusal = until("it says why it does not respond", || {
        let (status, response) = world.managers[2].try_request("GET", "/nodes", None)?;
        response["message"]
            .as_str()
            .filter(|text| status >= 500 && text.contains("clock"))
            .map(str::to_owned)
    });
    assert!(
        refusal.contains(", the swarm's certificates ended ")
            && refusal.ends_with(": set the clock"),
        "{refusal}"
    );
    world.managers[2].set_clock(0);
    world.managers[2].ready();
    world.managers[2].write("with-it", b"x");
}

#[tokio::test]
#[ignore = "needs an optimized build"]
async fn a_manager_whose_clock_is_behind_signs_no_certificate() {
    let mut world = world(3).await;
    // With two running managers no quorum can decide which clock is wrong.
    world.managers[2].kill();
    world.managers[1].set_clock(-60 * 24 * HOUR);
    let request = json!({"csr": swarm_pki::NodeKey::generate().unwrap().csr_pem().unwrap()});
    let renew = |n: usize| {
        world.managers[n].try_request("POST", calls::RenewOwnCertificate::PATH, Some(&request))
    };
    until("the other manager signs", || renew(0).filter(|(status, _)| *status == 200));
    until("it names its clock", || {
        renew(1)?.1["message"].as_str()?.ends_with(": set the clock").then_some(())
    });
}

/// The planner's scenarios test that the timeouts then begin again.
#[tokio::test]
#[ignore = "needs an optimized build"]
async fn the_planner_notices_a_forward_step_of_the_clock() {
    let world = world(1).await;
    let manager = &world.managers[0];
    let create = |name: &str| {
        let spec = json!({"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": "image:1"}}});
        let (status, created) = manager.request("POST", "/services/create", Some(&spec));
        assert_eq!(status, 201, "{created}");
        let has_task = |tasks: Value| {
            tasks.as_array()?.iter().any(|task| task["ServiceID"] == created["ID"]).then_some(())
        };
        until("the planner creates the task", || {
            has_task(manager.request("GET", "/tasks", None).1)
        });
    };
    create("web");
    manager.set_clock(2 * HOUR);
    create("later");
    until("the planner logs the step", || {
        manager.printed().contains("the clock has stepped").then_some(())
    });
}
