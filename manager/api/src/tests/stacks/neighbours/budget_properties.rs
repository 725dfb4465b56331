//! Fills a stack with generated services until admission refuses more, and measures what the
//! planner and the dispatcher make of them.

use super::*;
use proptest::{prelude::*, sample::select, strategy::ValueTree as _, test_runner::TestRunner};
use std::time::Duration;
use swarm_dispatcher::complete_assignment;
use swarm_planner::Planner;
use swarm_specs::predicates::is_on_node;

/// The budgets of `docs/reference/admission.md` for a stack without a quota.
const RECORD_BYTES_MAX: u64 = 64 << 20;
const FILE_BYTES_MAX: usize = 1 << 30;
const CONFIG_BYTES: usize = 50_000;
const NETWORKS: usize = 4;

/// Each shape has one large part.
fn any_service(name: &'static str, config_id: Value) -> impl Strategy<Value = Value> {
    let fields = select(&["aliases", "hostname", "ports", "env", "labels", "targets"][..]);
    (fields, 1..40_usize, 60_000..110_000_usize, 1..=NETWORKS, 1..3_u64, any::<bool>()).prop_map(
        move |(field, count, bytes, networks, attempts, is_job)| {
            let texts =
                || (0..count).map(|number| format!("a{number}{}", "x".repeat(bytes / count)));
            let mut attachments = Vec::from_iter(
                (0..networks).map(|number| json!({"Target": format!("shop_{number}")})),
            );
            attachments[0]["Aliases"] = texts().filter(|_| field == "aliases").collect();
            let spec = with(service(name), "/TaskTemplate/Networks", json!(attachments));
            let spec = with(
                spec,
                "/TaskTemplate/RestartPolicy",
                json!({"Condition": "on-failure", "MaxAttempts": attempts}),
            );
            let spec =
                if is_job { with(spec, "/Mode", json!({"ReplicatedJob": {}})) } else { spec };
            let port = |name| json!({"Name": name, "TargetPort": 80, "PublishMode": "host"});
            match field {
                "hostname" => with_container(spec, "Hostname", json!(texts().collect::<String>())),
                "ports" => with(
                    spec,
                    "/EndpointSpec/Ports",
                    texts().map(port).chain([json!({"TargetPort": 81})]).collect(),
                ),
                "env" => with_container(spec, "Env", texts().collect()),
                "labels" => with(spec, "/Labels/text", json!(texts().collect::<String>())),
                "targets" => with_targets(spec, &config_id, bytes / 500),
                _ => spec,
            }
        },
    )
}

async fn create_with_most_tasks(deployer: &Client, spec: &Value) {
    let pointer = if spec.pointer(REPLICAS).is_some() {
        REPLICAS
    } else {
        "/Mode/ReplicatedJob/MaxConcurrent"
    };
    for count in [500, 250, 125, 60, 20, 1] {
        match deployer.create(&with(spec.clone(), pointer, json!(count))).await {
            (StatusCode::CREATED, _) => return,
            refusal => drop(denied(refusal, "budget")),
        }
    }
}

/// Plans until nothing changes, and lets the only worker report `observed` for its tasks.
fn run_tasks(state: &mut State, now: Timestamp, observed: TaskState) {
    while let Some(batch) =
        Planner::new(state).plan(state, now, &mut rand::random::<[u8; 16]>).into_batch()
    {
        assert!(state.apply(state.applied() + 1, vec![batch]).results[0].is_ok());
    }
    let status = swarm_types::TaskStatus { state: observed, timestamp: now, ..Default::default() };
    let reports = Vec::from_iter(
        state.tasks().filter(|task| is_on_node(task)).map(|task| (task.id, status.clone())),
    );
    let changes =
        swarm_planner::task_reports::record_statuses(state, node_id(2), &reports, now).changes;
    assert!(
        state
            .apply(
                state.applied() + 1,
                vec![Batch { by: Actor::Agent, guards: Vec::new(), changes }]
            )
            .results[0]
            .is_ok()
    );
}

#[tokio::test]
async fn accepted_specs_stay_within_the_budgets() {
    let mut runner = TestRunner::deterministic();
    let mut largest = (0, 0);
    for case in 0..std::env::var("PROPTEST_CASES").map_or(6, |cases| cases.parse().unwrap()) {
        let (world, deployer) = shop().await;
        grant(&world, "--port 0 --host-port 0").await;
        for number in 0..NETWORKS {
            let subnets = json!([{"Subnet": format!("10.{}.0.0/16", 100 + number)}]);
            allowed(
                world
                    .post(
                        "/networks/create",
                        &with(named(&format!("shop_{number}")), "/IPAM/Config", subnets),
                    )
                    .await,
            );
        }
        let id = &allowed(
            deployer.post("/configs/create", &config("shop_conf", CONFIG_BYTES)).await,
        )["ID"];
        for name in ["shop_a", "shop_b"] {
            create_with_most_tasks(
                &deployer,
                &any_service(name, id.clone()).new_tree(&mut runner).unwrap().current(),
            )
            .await;
        }
        let mut state = world.store.state();
        run_tasks(&mut state, crate::now(), TaskState::Failed);
        run_tasks(&mut state, crate::now().after(Duration::from_secs(60)), TaskState::Running);

        let assignment = complete_assignment(&state, node_id(2)).unwrap();
        let sent_bytes = rmp_serde::to_vec_named(&assignment).unwrap().len() as u64;
        let stored_bytes = state.snapshot_bytes().unwrap();
        let running =
            assignment.tasks.iter().filter(|task| task.recorded_state == TaskState::Running);
        let templates =
            Vec::from_iter(running.map(|task| &state.spec(task.spec).unwrap().template));
        let file_bytes =
            templates.iter().flat_map(|template| template.payload_ids()).count() * CONFIG_BYTES;
        // The agent copies the template for each container.
        let container_bytes: u64 = templates
            .iter()
            .map(|it| rmp_serde::to_vec_named(&it.container_spec).unwrap().len() as u64)
            .sum();
        let figures = format!(
            "case {case}: {stored_bytes} stored, {sent_bytes} sent, {container_bytes} copied, {file_bytes} in files"
        );
        println!("{figures}");
        assert!(
            stored_bytes + sent_bytes + container_bytes <= RECORD_BYTES_MAX
                && file_bytes <= FILE_BYTES_MAX,
            "{figures}"
        );
        largest = (largest.0.max(sent_bytes), largest.1.max(file_bytes));
    }
    assert!(
        largest.0 > RECORD_BYTES_MAX / 8 && largest.1 > FILE_BYTES_MAX / 8,
        "the cases stay far below the budgets: {largest:?}"
    );
}
