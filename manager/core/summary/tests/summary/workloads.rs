//! Schedules, sidecars and recorded volumes.

use crate::world::{World, columns, replicas};
use serde_json::{Value, json};
use swarm_summary::{ClusterVolumes, services};
use swarm_types::NodeState;

fn rows(world: &World) -> Vec<String> {
    columns(&world.get(services::list, ""), "Name Health Running Desired")
}

fn every_minute(mode: &str) -> Value {
    json!({"Mode": {mode: {}}, "Labels": {"swarm.schedule": "* * * * *"}, "TaskTemplate": {"RestartPolicy": {"Condition": "none"}}})
}

#[test]
fn a_scheduled_job_is_a_problem_only_from_a_failed_run_to_a_good_one() {
    for mode in ["ReplicatedJob", "GlobalJob"] {
        let mut world = World::with_nodes(2);
        world.deploy("shop_backup", "exit", every_minute(mode));
        assert_eq!(world.run(60), [""]);
        assert_eq!(rows(&world), ["shop_backup | scheduled | 0 | 0"]);

        world.deploy("shop_backup", "crash", every_minute(mode));
        world.run(60);
        assert_eq!(
            world.problem_text(""),
            "The last run of shop_backup failed | The container exited with code 3."
        );
        assert_eq!(world.find_problems()[0].check, "schedule");

        world.deploy("shop_backup", "exit", every_minute(mode));
        world.run(60);
        assert_eq!(world.problem_text(""), "");
    }
}

#[test]
fn a_sidecar_counts_the_tasks_of_its_primary() {
    let mut world = World::with_nodes(2);
    world.deploy("shop_logs", "web", json!({"Mode": {"Replicated": {"Replicas": 1}}, "Labels": {"swarm.sidecar-of": "shop_web"}}));
    let problem = "The sidecar shop_logs runs no task | Its stack has no service shop_web that can have a sidecar.";
    assert_eq!(world.run(40), ["", problem]);
    world.deploy("shop_web", "web", replicas(3));
    assert_eq!(world.run(5), [""]);
    assert_eq!(rows(&world), ["shop_logs | healthy | 3 | 3", "shop_web | healthy | 3 | 3"]);
}

#[test]
fn the_volume_of_a_node_that_is_down_stays_in_the_list() {
    let mut world = World::with_nodes(1);
    let mut spec = replicas(1);
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"] =
        json!([{"Type": "volume", "Source": "shop_data", "Target": "/data"}]);
    world.deploy("shop_db", "db", spec);
    world.run(3);
    world.edit_node("n1", |node| node.status.state = NodeState::Down);
    let page = world
        .get(|inputs, parameters| ClusterVolumes::default().summarize(inputs.view, parameters), "");
    assert_eq!(columns(&page, "Name Node/Name State"), ["shop_data | n1 | unreachable"]);
}
