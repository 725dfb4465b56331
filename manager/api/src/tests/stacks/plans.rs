//! Tests what a plan says, and what a manager reads when it converts a stack file.

use super::*;
use std::time::Duration;
use swarm_admission::stacks::step::advance_stack;
use swarm_deploy::LeaderTime;
use swarm_planner::Planner;
use swarm_types::deploy::{Outcome, StackPlan};

const CONVERT: &str = "/swarm/stacks/shop/convert";
const DEPLOY: &str = "/swarm/stacks/shop/deploy";

/// Returns the request that deploys the file with `--prune`.
pub(super) async fn request_of(client: &Client, text: &str) -> Value {
    let converted = allowed(client.post(CONVERT, &json!({"Text": text})).await);
    assert!(converted["Stack"].is_object(), "{text}\n{converted}");
    json!({"Stack": converted["Stack"], "Prune": true})
}

pub(super) async fn plan_of(client: &Client, request: &Value) -> StackPlan {
    serde_json::from_value(allowed(client.post("/swarm/stacks/shop/plan", request).await)).unwrap()
}

async fn plan(client: &Client, text: &str) -> StackPlan {
    plan_of(client, &request_of(client, text).await).await
}

/// Runs the planner, the deployer and nodes on which every task works, in steps of virtual time,
/// until the deployment has succeeded.
pub(super) async fn settle(world: &World) {
    let leader_since =
        world.store.state().tasks().map(|task| task.status.timestamp).fold(crate::now(), Ord::max);

    for round in 0..100 {
        let now = leader_since.after(Duration::from_secs(5 * round));
        let state = world.store.state();
        let batch =
            Planner::new(&state).plan(&state, now, &mut rand::random::<[u8; 16]>).into_batch();
        if let Some(batch) = batch {
            world.store.propose(batch).await.unwrap();
        }

        let state = world.store.state();
        let report = |task: &Arc<swarm_state::Task>| {
            let mut task = Arc::clone(task);
            let goal = task.desired_state.min(TaskState::Shutdown);
            (swarm_specs::predicates::is_on_node(&task) && task.status.state < goal).then(|| {
                let reported = Arc::make_mut(&mut task);
                reported.status.state = goal;
                reported.status.timestamp = now;
                // A service with `swarm.primary` is deployed only once it has one.
                let service = reported.service_id.and_then(|id| state.service(id));
                let probe = service.and_then(|service| service.primary_probe());
                if reported.slot == 1 {
                    reported.status.claimed_role = Some(swarm_types::members::MemberRole::Primary);
                    reported.status.passed_probe = probe.map(|probe| probe.checksum());
                }
                reported.running_since =
                    reported.running_since.or((goal == TaskState::Running).then_some(now));
                Change::update(Object::Task(task))
            })
        };

        let volumes = swarm_data::volumes::record_search(
            &state,
            &swarm_data::volumes::volumes_to_search(&state),
            &Default::default(),
        );
        let changes = state.tasks().filter_map(report).chain(volumes).collect();
        world.store.propose(Batch { by: Actor::Agent, guards: Vec::new(), changes }).await.unwrap();

        advance_stack(&world.context.committer, "shop", LeaderTime { now, leader_since })
            .await
            .unwrap();

        if world
            .store
            .state()
            .stacks()
            .named("shop")
            .is_none_or(|stack| stack.deployment.outcome == Outcome::Succeeded)
        {
            return;
        }
    }

    panic!(
        "the deployment has not succeeded: {}",
        world.get("/swarm/stacks/shop/deployment").await.1
    );
}

/// Runs the deployment to its end, and checks that nothing is left to do.
pub(super) async fn deploy_request(world: &World, client: &Client, request: &Value) -> Value {
    let started = allowed(client.post(DEPLOY, request).await);
    settle(world).await;
    let rest = plan_of(client, request).await;
    assert_eq!((describe(&rest), rest.errors), (Vec::new(), Vec::new()), "{request}");
    started
}

async fn deploy(world: &World, client: &Client, text: &str) {
    deploy_request(world, client, &request_of(client, text).await).await;
}

fn describe(plan: &StackPlan) -> Vec<String> {
    let mut lines = Vec::new();
    for change in &plan.changes {
        lines.push(format!("{} {} {}: {}", change.action, change.kind, change.name, change.effect));
        for field in &change.fields {
            let [old, new] = [&field.old, &field.new].map(|value| value.as_deref().unwrap_or("-"));
            lines.push(format!(
                "  {} {old} > {new}",
                field.path.trim_start_matches("TaskTemplate.ContainerSpec.")
            ));
        }
    }
    lines
}

#[tokio::test(start_paused = true)]
async fn a_plan_says_what_changes_and_what_happens_to_the_tasks() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let file = "services:
  canary: {image: 'web:N', deploy: {replicas: 2, labels: [swarm.canary=1]}}
  job: {image: job, environment: [A=N], deploy: {mode: replicated-job}}
  onlyN: {image: web}
  pinned: {image: web, secrets: [key], deploy: {labels: [swarm.pin=a]}}
  reloaded: {image: web, secrets: [key], deploy: {labels: [swarm.reload=HUP]}}
  scaled: {image: web, deploy: {replicas: N}}
  web: {image: 'web:N', secrets: [key], deploy: {replicas: 3}}
secrets: {key: {content: value N}}";
    deploy(&world, &admin, &file.replace('N', "1")).await;
    let before = world.store.state();
    let expected = [
        "update secret shop_key: ",
        "  Version 1 > 2",
        "update service shop_canary: runs a canary of 1 task and after its promotion replaces 2 tasks, because the image changes",
        "  Image web:1 > web:2",
        "update service shop_job: runs the job again, because the environment changes",
        "  Env A=<redacted> > -",
        "  Env - > A=<redacted>",
        "create service shop_only2: starts 1 task",
        "  Image - > web:latest",
        r#"  TaskTemplate.Networks - > {"Aliases":["only2"],"Target":"shop_default"}"#,
        "update service shop_reloaded: reloads the files of its tasks in place, because secret shop_key changes",
        "  SecretVersions.shop_key 1 > 2",
        "update service shop_scaled: adds 1 task and replaces no task",
        "  Mode.Replicated.Replicas 1 > 2",
        "update service shop_web: replaces 3 tasks, because secret shop_key and the image change",
        "  Image web:1 > web:2",
        "  SecretVersions.shop_key 1 > 2",
        "remove service shop_only1: stops 1 task",
    ];
    assert_eq!(describe(&plan(&admin, &file.replace('N', "2")).await), expected);
    assert!(world.store.state() == before);
}

#[tokio::test(start_paused = true)]
async fn a_plan_warns_of_tasks_without_a_node_and_of_changed_networks() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let file = "services: {web: {image: 'web:N', deploy: {replicas: N, placement: {max_replicas_per_node: 1}}}}";
    deploy(&world, &admin, &file.replace('N', "1")).await;
    assert_eq!(plan(&admin, &file.replace('N', "2")).await.warnings, [""; 0]);
    assert_eq!(
        plan(&admin, &(file.replace('N', "5") + "\nnetworks: {default: {attachable: true}}"))
            .await
            .warnings,
        [
            "Ignoring the changed settings of network shop_default: remove the stack to create it again",
            "service shop_web: 3 tasks would not fit: no suitable node (max replicas per node limit exceed)"
        ]
    );
    let large = "services: {big: {image: web, deploy: {mode: global, resources: {reservations: {memory: 1000g}}}}}";
    assert_eq!(
        plan(&admin, large).await.warnings,
        [
            "service shop_big: 2 tasks would not fit: no suitable node (insufficient resources on 2 nodes)"
        ]
    );
}

/// An empty `refusal` means that the plan has no error.
async fn expect_refusal(client: &Client, file: &str, refusal: &str) {
    let errors = plan(client, file).await.errors.join("\n");
    assert!(
        errors.contains(refusal) && errors.is_empty() == refusal.is_empty(),
        "{file}\n{errors}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_protection_that_an_existing_object_cannot_get_is_refused() {
    const FILE: &str = "services: {web: {image: web, secrets: [key], volumes: ['data:/data']}}
networks: {default: {attachable: true}}
secrets: {key: {content: text}}
volumes: {data: {}}";
    const IN_MEMORY: &str = "data: {driver_opts: {type: tmpfs, device: tmpfs}}";
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    deploy(&world, &admin, FILE).await;

    for (old, new, refusal) in [
        ("attachable: true", "attachable: true, internal: true", "cannot get `internal: true`"),
        ("attachable: true", "attachable: true, driver_opts: {encrypted: ''}", "`encrypted`"),
        ("attachable: true", "attachable: false", "cannot get `attachable: false`"),
        ("attachable: true", "attachable: true, driver: macvlan", "cannot get another driver"),
        ("content: text", "content: text, template_driver: golang", "use a new name"),
        ("content: text", "driver: vault", "--driver"),
        ("data: {}", IN_MEMORY, "the existing volume shop_data cannot get"),
    ] {
        let request = request_of(&admin, &FILE.replace(old, new)).await;

        let (status, body) = admin.post(DEPLOY, &request).await;

        assert!(!status.is_success() && message(&body).contains(refusal), "{new}: {body}");
    }

    // The remedies of the errors work.
    let renamed = FILE.replace("attachable: true", "name: shop_inner, internal: true");
    expect_refusal(&admin, &renamed, "").await;
    deploy(&world, &admin, &FILE.replace("image: web", "image: web, scale: 0")).await;
    expect_refusal(&admin, &FILE.replace("data: {}", IN_MEMORY), "").await;
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_job_that_could_never_run_is_refused() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let file = |replicas: u8, job: &str| {
        "volumes: {data: {}}
services:
  backup: {image: job, volumes: ['data:/data'], deploy: {labels: {swarm.schedule: '@daily'}, JOB}}
  db: {image: db, volumes: ['data:/data'], deploy: {replicas: COUNT, labels: {swarm.volume.sticky: 'true'}}}"
            .replace("COUNT", &replicas.to_string())
            .replace("JOB", job)
    };

    for (replicas, job, refusal) in [
        (1, "mode: replicated-job", ""),
        (2, "mode: replicated-job", "could never run: volume shop_data is on 2 nodes"),
        (2, "mode: replicated-job, placement: {constraints: [node.role==manager]}", ""),
        (2, "mode: global-job", ""),
        (1, "mode: global-job, placement: {constraints: [node.labels.a==b]}", "constraints"),
        (1, "mode: replicated-job, placement: {constraints: [node.labels.a==b]}", "constraints"),
        (1, "mode: replicated-job, resources: {reservations: {memory: 1000g}}", "resources"),
        // The tasks of this run take turns.
        (1, "mode: replicated-job, replicas: 3, placement: {max_replicas_per_node: 1}", ""),
    ] {
        expect_refusal(&admin, &file(replicas, job), refusal).await;
    }
}

#[tokio::test(start_paused = true)]
async fn new_replicas_warn_of_the_scheduled_job_that_they_block() {
    let (world, _) = shop().await;
    let mounts = json!([{"Type": "volume", "Source": "data", "Target": "/data"}]);
    let job = with_container(spec("backup"), "Mounts", mounts.clone());
    let job = with(job, "/Mode", json!({"ReplicatedJob": {}}));
    let job = with(job, "/Labels/swarm.schedule", json!("@daily"));
    allowed(world.post("/services/create", &job).await);

    let db = with_container(spec("db"), "Mounts", mounts);
    let db = with(db, "/Labels/swarm.volume.sticky", json!("true"));
    let created = allowed(world.post("/services/create", &db).await);

    let warnings = created["Warnings"].to_string();
    assert!(warnings.contains("the scheduled job backup could never run"), "{created}");
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_job_is_not_created_for_the_volume_of_several_replicas() {
    let (world, _) = shop().await;
    let file = "volumes: {data: {}}
services:
  db: {image: db, volumes: ['data:/data'], deploy: {replicas: 2, labels: {swarm.volume.sticky: 'true'}}}";
    let admin = Client::admin(&world);
    allowed(admin.post(DEPLOY, &request_of(&admin, file).await).await);
    settle(&world).await;

    let mounts = json!([{"Type": "volume", "Source": "shop_data", "Target": "/data"}]);
    let job = with_container(spec("backup"), "Mounts", mounts);
    let job = with(job, "/Mode", json!({"ReplicatedJob": {}}));
    let job = with(job, "/Labels/swarm.schedule", json!("@daily"));
    let (status, body) = world.post("/services/create", &job).await;

    assert_eq!(status, StatusCode::BAD_REQUEST, "{body}");
    assert!(body.to_string().contains("could never run: volume shop_data is on 2"), "{body}");
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_job_is_refused_if_a_global_service_holds_its_port_on_each_node() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let file = "services:
  report: {image: job, ports: [{target: 80, published: 8099, mode: host}], deploy: {mode: replicated-job, labels: {swarm.schedule: '@daily'}}}
  other: {image: x, ports: [{target: 80, published: 8099, mode: host}], deploy: {OTHER}}";

    for (other, refusal) in [
        ("mode: global", "could never run"),
        ("mode: global, placement: {constraints: [node.role==manager]}", ""),
    ] {
        expect_refusal(&admin, &file.replace("OTHER", other), refusal).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_job_is_refused_if_another_service_excludes_it_for_good() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let file = "services:
  report: {image: job, deploy: {mode: replicated-job, labels: {swarm.schedule: '@daily', swarm.placement.RULE: other}, placement: {constraints: [node.role==manager]}}}
  other: {image: x, deploy: {OTHER}}";

    for (rule, other, refusal) in [
        ("with", "placement: {constraints: [node.role==worker]}", "could never run"),
        ("with", "placement: {constraints: [node.role==manager]}", ""),
        ("never-with", "mode: global", "could never run"),
        // These replicas vacate a node.
        ("never-with", "replicas: 2", ""),
    ] {
        expect_refusal(&admin, &file.replace("RULE", rule).replace("OTHER", other), refusal).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_without_a_schedule_is_refused_if_no_further_node_would_help() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let file = "volumes: {data: {}}
services:
  seed: {image: job, depends_on: [db], volumes: ['data:/data'], deploy: {mode: replicated-job, placement: {constraints: [RULE]}}}
  db: {image: db, volumes: ['data:/data'], deploy: {replicas: 2, labels: {swarm.volume.sticky: 'true'}}}";

    for (constraint, refusal) in [
        ("", "could never run: volume shop_data is on 2 nodes"),
        ("node.role==manager", ""),
        ("node.labels.a==b", ""),
    ] {
        expect_refusal(&admin, &file.replace("RULE", constraint), refusal).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_placement_that_stops_all_tasks_of_a_global_service_is_refused() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let file = "services:
  proxy: {image: x, deploy: {mode: global, placement: {constraints: [RUNNING]}}}
  gpu: {image: x, deploy: {mode: global, placement: {constraints: [IDLE]}}}";
    let first = file.replace("RUNNING", "").replace("IDLE", "node.id==none");
    allowed(admin.post(DEPLOY, &request_of(&admin, &first).await).await);
    settle(&world).await;

    for (running, refusal) in [
        ("node.labels.typo==yes", "shop_proxy: no node satisfies the new placement"),
        ("node.role==manager", ""),
    ] {
        let changed = file.replace("RUNNING", running).replace("IDLE", "node.labels.gpu==b");
        expect_refusal(&admin, &changed, refusal).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_global_service_without_a_task_must_not_lose_its_last_node_either() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let file =
        "services: {proxy: {image: x, deploy: {mode: global, placement: {constraints: [RULE]}}}}";
    // No planner runs, so the service has no task, as when its only node is down.
    let first = file.replace("RULE", "node.role==manager");
    allowed(admin.post(DEPLOY, &request_of(&admin, &first).await).await);

    let typo = file.replace("RULE", "node.labels.typo==yes");

    expect_refusal(&admin, &typo, "shop_proxy: no node satisfies the new placement").await;
}

#[tokio::test(start_paused = true)]
async fn a_service_whose_partner_comes_later_or_never_is_refused() {
    const LATE: &str = "shop_a: it must run with shop_b (swarm.placement.with), which is deployed";
    let (world, deployer) = shop().await;
    let file = |mode: &str, others: &str| {
        "services: {a: {image: x, deploy: {mode: MODE, labels: {swarm.placement.with: b}}}, OTHERS}"
            .replace("MODE", mode)
            .replace("OTHERS", others)
    };
    let dependent = "b: {image: x, depends_on: [a]}";
    let rivals = "b: {image: x, deploy: {labels: {swarm.placement.with: c}}}, c: {image: x, deploy: {labels: {swarm.placement.never-with: a}}}";
    let migrated = "b: {image: x}, c: {image: x, depends_on: {a: {condition: service_completed_successfully}}}";

    for (mode, others, refusal) in [
        ("replicated", dependent, LATE),
        ("replicated", "b: {image: x, depends_on: [c]}, c: {image: x, depends_on: [a]}", LATE),
        ("replicated-job", migrated, LATE),
        ("replicated", "c: {image: x}", "which the stack lacks"),
        ("replicated", "b: {image: x, deploy: {replicas: 0}}", "scales to zero"),
        ("replicated", "b: {image: x, deploy: {labels: {swarm.placement.with: a}}}", ""),
        ("replicated", rivals, "both shop_c and shop_a"),
        ("global", dependent, ""),
    ] {
        expect_refusal(&Client::admin(&world), &file(mode, others), refusal).await;
    }

    // A partner that already runs makes the order possible.
    deploy(&world, &deployer, "services: {b: {image: x}}").await;
    deploy(&world, &deployer, &file("replicated", dependent)).await;
}

#[tokio::test(start_paused = true)]
async fn a_saved_plan_expires_only_with_a_change_of_its_own_stack() {
    let (world, deployer) = shop().await;
    deploy(&world, &deployer, "services: {web: {image: web}, db: {image: db}}").await;
    let mut request = request_of(&deployer, "services: {web: {image: 'web:2'}}").await;
    request["Base"] = plan_of(&deployer, &request).await.base.into();
    allowed(deployer.scale("shop_web", 2).await);
    assert_eq!(deployer.post(DEPLOY, &request).await.0, StatusCode::CONFLICT);
    request["Base"] = plan(&deployer, "{}").await.base.into();
    allowed(world.delete("/services/shop_db").await);
    assert_eq!(deployer.post(DEPLOY, &request).await.0, StatusCode::CONFLICT);
    request["Base"] = plan(&deployer, "{}").await.base.into();
    allowed(world.post("/services/create", &service("bank_web")).await);
    settle(&world).await;
    allowed(deployer.post(DEPLOY, &request).await);
}

#[tokio::test(start_paused = true)]
async fn a_refused_stack_gets_all_its_errors_and_stores_nothing() {
    let (world, deployer) = shop().await;
    let admin = Client::admin(&world);
    world.service("shop_taken").await;
    allowed(world.post("/secrets/create", &named("bank_key")).await);
    let external = "services: {a: {image: a, networks: [n]}, b: {image: b, secrets: [s]}, taken: {image: c}, valid: {image: d}}
networks: {n: {external: true}}\nsecrets: {s: {external: true}}";
    let foreign = "services: {a: {image: a}}\nnetworks: {default: {name: bank_net}}\nsecrets: {key: {name: bank_key, content: data}}";
    let privileged =
        "services: {a: {image: a, volumes: ['/srv/a:/a']}, b: {image: b, ports: ['81:80']}}";
    for (client, text, parts) in [
        (
            &admin,
            external,
            &[
                "network \"n\" is declared as external",
                "shop_b: secret not found: s",
                "shop_taken: it already exists",
            ][..],
        ),
        (
            &admin,
            foreign,
            &["network bank_net: it already exists", "secret bank_key: it already exists"],
        ),
        (
            &deployer,
            foreign,
            &["network bank_net\n    Name: the name must start with shop_", "secret bank_key\n"],
        ),
        (&deployer, privileged, &["swarm stack grant shop", "--bind /srv/a", "--port 81"]),
    ] {
        let request = request_of(client, text).await;
        let errors = plan_of(client, &request).await.errors.join("\n");
        assert!(parts.iter().all(|part| errors.contains(part)), "{errors}");
        assert_eq!(
            message(&client.post(DEPLOY, &request).await.1),
            format!("{errors}\n\nNothing was deployed.")
        );
    }
    let mislabelled = json!({"Stack": {"Services": [{"Spec": service("bank_web")}]}});
    assert_eq!(
        plan_of(&admin, &mislabelled).await.errors,
        [format!("service bank_web: the label {STACK_LABEL} must be shop")]
    );
    assert_eq!(world.store.state().stack_objects("shop").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_quota_counts_the_whole_stack() {
    let (world, deployer) = shop().await;
    set_policy(&world, json!({"Quota": {"replicas": 4, "secret-bytes": 4}})).await;
    let file = |a: u8, b: u8, data: &str| {
        let [a, b] =
            [a, b].map(|replicas| json!({"image": "web", "deploy": {"replicas": replicas}}));
        json!({"services": {"a": a, "b": b}, "secrets": {"key": {"content": data}}}).to_string()
    };
    denied(
        deployer.post(DEPLOY, &request_of(&deployer, &file(3, 3, "a")).await).await,
        "--replicas 6`",
    );
    deploy(&world, &deployer, &file(1, 3, "a")).await;
    deploy(&world, &deployer, &file(3, 1, "four")).await;
    assert!(plan(&deployer, &file(3, 1, "longer")).await.errors[0].ends_with("--secret-bytes 6`"));
    assert!(
        plan(&deployer, "services: {c: {image: web}}").await.errors[0]
            .ends_with("(what this deployment frees counts until its end)")
    );
}

#[tokio::test(start_paused = true)]
async fn ports_and_routes_move_between_the_services_of_a_stack() {
    for claim in ["ports: ['8080:80']", "deploy: {labels: ['swarm.route=shop.test:80']}"] {
        let (world, _) = routes::shop_with_proxy().await;
        let admin = Client::admin(&world);
        let file = |services: &str| {
            format!(
                "services: {{{}}}",
                services.replace('{', "{image: web, ").replace("CLAIM", claim)
            )
        };
        for services in [
            "a: {}, b: {CLAIM}",
            "a: {CLAIM}, b: {}",
            "a: {depends_on: [b]}, b: {CLAIM}",
            "a: {CLAIM}, b: {depends_on: [a]}",
            "c: {CLAIM}",
        ] {
            deploy(&world, &admin, &file(services)).await;
        }
        assert_eq!(plan(&admin, &file("a: {CLAIM}, c: {CLAIM}")).await.errors.len(), 1, "{claim}");
        let unpruned = with(request_of(&admin, &file("a: {CLAIM}")).await, "/Prune", json!(false));
        assert_eq!(plan_of(&admin, &unpruned).await.errors.len(), 1, "{claim}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_secret_without_its_file_keeps_its_data() {
    let (world, deployer) = shop().await;
    deploy(&world, &deployer, "secrets: {key: {content: value}}").await;
    deploy(&world, &deployer, "secrets: {key: {file: key.txt, labels: [team=a]}}").await;
    let secret = world.store.state().secret_named("shop_key").unwrap().spec.clone();
    assert_eq!((secret.data.bytes(), secret.labels["team"].as_str()), (&b"value"[..], "a"));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_spec_has_the_line_of_its_service() {
    let (_world, deployer) = shop().await;
    let text = "services:\n  a: {image: a}\n  b:\n    image: b\n    hostname: '{{.Nope}}'\n  c: {image: c, deploy: {labels: [swarm.api=x]}}";
    let converted = allowed(deployer.post(CONVERT, &json!({"Text": text})).await);
    let diagnostics = &converted["Diagnostics"];
    assert_eq!(
        json!([converted["Stack"], diagnostics[0]["Line"], diagnostics[1]["Line"]]),
        json!([null, 3, 6]),
        "{converted}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_stack_file_reaches_no_file_and_no_variable_of_the_manager() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let convert =
        async |text: String| allowed(admin.post(CONVERT, &json!({"Text": text})).await).to_string();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(".env");
    let absolute = file.to_str().unwrap();
    let upwards = format!("{}{absolute}", [".."; 20].join("/"));
    for text in [
        "include: [FILE]",
        "services: {a: {extends: {file: FILE, service: a}}}",
        "services: {a: {image: a, env_file: FILE}}",
        "services: {a: {image: a, env_file: [{path: FILE, required: false}]}}",
        "services: {a: {image: a, label_file: FILE}}",
        "services: {a: {image: a, security_opt: [seccomp=FILE]}}",
        "secrets: {a: {file: FILE}}",
        "configs: {a: {file: FILE}}",
    ] {
        for path in [absolute, &upwards, &format!("~/{upwards}")] {
            let without_file = convert(text.replace("FILE", path)).await;
            std::fs::write(&file, "services: {a: {image: a}}").unwrap();
            assert_eq!(convert(text.replace("FILE", path)).await, without_file);
            std::fs::remove_file(&file).unwrap();
        }
    }
    assert!(std::env::var_os("PATH").is_some());
    for (text, expected) in [
        ("configs: {a: {file: Cargo.toml}}", "was not sent"),
        ("services: {a: {image: a, env_file: .env}}", "was not sent"),
        ("services: {a: {image: a, environment: [PATH, A=$PATH$HOME]}}", r#""Env":["A=","PATH"]"#),
        ("secrets: {a: {environment: PATH}}", "is not set"),
        ("services: {a: {image: a, volumes: ['~/a:/a']}}", "must be an absolute path"),
        ("services: {a: {image: a, volumes: ['.:/a']}}", "must be an absolute path"),
    ] {
        let response = convert(text.to_owned()).await;
        assert!(response.contains(expected), "{text}: {response}");
    }
}

#[tokio::test]
async fn the_editor_keeps_a_deployed_build_and_no_text_with_a_secret() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let convert = async |text: &str| allowed(admin.post(CONVERT, &json!({"Text": text})).await);
    let text = "services: {app: {build: .}}";
    assert!(convert(text).await["Diagnostics"].to_string().contains("--build"));
    let image = json!(format!("shop_app:latest@sha256:{}", "1".repeat(64)));
    let labels =
        json!({STACK_LABEL: "shop", "com.docker.stack.image": "shop_app", "swarm.built": "true"});
    allowed(
        admin
            .create(&with(
                with_container(service("shop_app"), "Image", image.clone()),
                "/Labels",
                labels,
            ))
            .await,
    );
    let converted = convert(text).await;
    assert_eq!(
        converted["Stack"]["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"], image,
        "{converted}"
    );
    assert_eq!(converted["Source"]["Text"], text);
    let converted = convert(&format!("{text}\nsecrets: {{new: {{content: value}}}}")).await;
    assert!(converted["Stack"].is_object() && converted["Source"].is_null(), "{converted}");
}
