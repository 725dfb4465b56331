//! Tests deployments, rollbacks and removals. No planner runs, so a service is ready only without
//! replicas or with a task from the test.

mod bound_ports;
mod compose_flag;
mod first_reports;
mod renames;
mod user_data;

use super::*;
use swarm_admission::stacks::step::advance_stack;
use swarm_deploy::LeaderTime;

pub(super) const DEPLOY: &str = "/swarm/stacks/shop/deploy";
pub(super) const ROLLBACK: &str = "/swarm/stacks/shop/rollback";

/// Returns a service without replicas that uses the secret `shop_key`.
pub(super) fn idle(name: &str, image: &str) -> Value {
    let secrets = json!([{"SecretName": "shop_key", "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 292}}]);
    let container =
        json!({"Image": image, "Secrets": secrets, "Env": [format!("KEY=private-{image}")]});
    json!({"Spec": with(with(service(name), REPLICAS, json!(0)), CONTAINER, container)})
}

fn job(name: &str, image: &str) -> Value {
    with(
        idle(name, image),
        "/Spec/Mode",
        json!({"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 0}}),
    )
}

pub(super) fn file(secret: &str, services: &[Value]) -> Value {
    json!({"Stack": {"Services": services, "Secrets": [with(named("shop_key"), "/Data", json!(secret))]}, "Prune": true})
}

/// `shop_web` waits for a task of `shop_db`.
fn ordered_file(secret: &str) -> Value {
    let web = with(
        idle("shop_web", "web:2"),
        "/DependsOn",
        json!([{"Service": "shop_db", "Condition": "service_healthy"}]),
    );
    file(secret, &[with(idle("shop_db", "db:2"), "/Spec/Mode/Replicated/Replicas", json!(1)), web])
}

/// Takes all steps that are due, and returns the deployment.
async fn settle(world: &World) -> Value {
    let mut applied = 0;
    while std::mem::replace(&mut applied, world.store.state().applied()) != applied {
        advance_stack(
            &world.context.committer,
            "shop",
            LeaderTime { now: crate::now(), leader_since: crate::now() },
        )
        .await
        .unwrap();
    }
    world.get("/swarm/stacks/shop/deployment").await.1
}

pub(super) async fn succeed(world: &World, client: &Client, path: &str, body: &Value) {
    allowed(client.post(path, body).await);
    let deployment = settle(world).await;
    assert_eq!(deployment["Outcome"], "succeeded", "{deployment}");
}

/// Lists the image and the version of the secret for each service, and then the current version.
pub(super) fn live(world: &World) -> String {
    let state = world.store.state();
    let describe = |service: &Arc<Service>| {
        let image = &service.current.spec.task_template.container_spec.as_ref().unwrap().image;
        format!("{image}/{}", service.current.payload_versions.values().next().unwrap_or(&1))
    };
    let mut parts: Vec<_> = state.services().map(describe).collect();
    parts.sort();
    parts.extend(
        state
            .secrets()
            .map(|secret| format!("key/{}", state.current_payload_version(secret.id.into()))),
    );
    parts.join(" ")
}

#[tokio::test]
async fn a_rollback_restores_services_and_secrets_but_neither_counts_nor_jobs() {
    let (world, deployer) = shop().await;
    succeed(
        &world,
        &deployer,
        DEPLOY,
        &file(
            "AAAA",
            &[idle("shop_web", "web:1"), idle("shop_old", "old:1"), job("shop_job", "job:1")],
        ),
    )
    .await;
    for _ in 0..2 {
        succeed(
            &world,
            &deployer,
            DEPLOY,
            &file(
                "BBBB",
                &[idle("shop_web", "web:2"), idle("shop_new", "new:2"), job("shop_job", "job:2")],
            ),
        )
        .await;
    }
    allowed(deployer.scale("shop_web", 1).await);
    let plan = allowed(deployer.post(&format!("{ROLLBACK}?dry-run=1"), &Value::Null).await);
    assert_eq!(field(&plan["Changes"], "/Name"), ["shop_key", "shop_new", "shop_old", "shop_web"]);
    assert_eq!(
        deployer.post(&format!("{ROLLBACK}?base=stale"), &Value::Null).await.0,
        StatusCode::CONFLICT
    );
    assert_eq!(
        deployer.post(&format!("{ROLLBACK}?to=7"), &Value::Null).await.0,
        StatusCode::NOT_FOUND
    );
    assert_eq!(live(&world), "job:2/2 new:2/2 web:2/2 key/2");

    allowed(
        deployer
            .post(&format!("{ROLLBACK}?base={}", plan["Base"].as_str().unwrap()), &Value::Null)
            .await,
    );
    assert_eq!(settle(&world).await["Services"][1]["Desired"], 1);
    world.task(1, stored(&world, "shop_web").id, 1, Some(2)).await;
    assert_eq!(settle(&world).await["Outcome"], "succeeded");
    assert_eq!(live(&world), "job:2/2 old:1/1 web:1/1 key/1");
    assert_eq!(stored(&world, "shop_job").job.unwrap().job_iteration.index, 1);
    let history = allowed(deployer.get("/swarm/stacks/shop/history").await);
    assert_eq!(
        field(&history, "/Description"),
        ["rollback to 1", "changed job, new, web and 1 more", "created"]
    );
    assert_eq!(field(&history, "/CreatedBy"), ["shop-deployer"; 3]);
}

#[tokio::test]
async fn a_rollback_warns_of_its_routes_as_a_deployment_does() {
    let (world, deployer) = shop().await;
    let mut routed = idle("shop_web", "web:1");
    routed["Spec"]["Labels"]["swarm.route"] = json!("shop.example.com");
    let grant = json!({"Grant": [{"Kind": "host", "Value": "shop.example.com"}]});
    allowed(world.post("/swarm/stacks/shop/update", &grant).await);
    for service in [routed, idle("shop_web", "web:2")] {
        succeed(&world, &deployer, DEPLOY, &file("AAAA", &[service])).await;
    }

    let (_, started) = deployer.post(ROLLBACK, &Value::Null).await;

    assert!(started["Warnings"].to_string().contains("--proxy=on"), "{started}");
}

#[tokio::test]
async fn no_rollback_makes_members_of_the_replicas_on_one_copy() {
    use swarm_state::{Batch, Change, CopyState, Object, Volume, VolumeCopy};
    use swarm_types::{Actor, NodeId, members::QUORUM_LABEL, volumes};

    let (world, deployer) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let mounts = json!([{"Type": "volume", "Source": "shop_rows", "Target": "/rows"}]);
    for (name, value) in [(QUORUM_LABEL, "majority"), (volumes::WRITERS_LABEL, "many")] {
        let mut db = idle("shop_db", "db:1");
        db["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"] = mounts.clone();
        db["Spec"]["Labels"][volumes::STICKY_LABEL] = json!("true");
        db["Spec"]["Labels"][name] = json!(value);
        succeed(&world, &deployer, DEPLOY, &file("AAAA", &[db])).await;
    }
    allowed(deployer.scale("shop_db", 2).await);

    let node = swarm_fixtures::ready_node(NodeId::from_random([9; 16]), "n9", crate::now());
    let mut copy = VolumeCopy::new(&node, CopyState::InUse, crate::now());
    copy.slots.insert("shop_db".into(), [1, 2].into());
    let copies = [(node.id(), copy)].into_iter().collect();
    let record = Volume { stack: "shop".into(), copies, ..Volume::new("shop_rows") };
    let changes = vec![Change::create(Object::Volume(Arc::new(record)))];
    world.store.propose(Batch { by: Actor::Planner, guards: vec![], changes }).await.unwrap();

    for path in [ROLLBACK, "/swarm/services/shop_db/rollback?to=1"] {
        let (_, refusal) = deployer.post(path, &Value::Null).await;

        assert!(message(&refusal).contains("each member needs its own"), "{path}: {refusal}");
    }
}

#[tokio::test]
async fn a_rollback_passes_admission_and_a_diff_hides_what_the_viewer_may_not_read() {
    let (world, deployer) = shop().await;
    let privileged = json!({"Spec": with_bind(idle("shop_web", "web:1")["Spec"].take())});
    for service in [privileged, idle("shop_web", "web:2")] {
        succeed(&world, &Client::admin(&world), DEPLOY, &file("AAAA", &[service])).await;
    }
    denied(deployer.post(ROLLBACK, &Value::Null).await, "/srv/shop");
    let viewer = Client::user(&world, UserRole::Viewer, Some("shop")).await;
    let diff = allowed(viewer.get("/swarm/stacks/shop/diff").await).to_string();
    assert!(diff.contains("web:2") && !diff.contains("private"), "{diff}");
    assert_eq!(
        field(&allowed(viewer.get("/swarm/stacks/shop/history").await), "/CreatedBy"),
        ["a local process"; 2]
    );
}

#[tokio::test]
async fn each_step_runs_with_the_rights_of_the_author() {
    for (keeps_rights, outcome, expected) in
        [(true, "succeeded", "db:2/2 web:2/2 key/2"), (false, "failed", "db:2/2 web:1/1 key/1")]
    {
        let (world, deployer) = shop().await;
        succeed(&world, &deployer, DEPLOY, &file("AAAA", &[idle("shop_web", "web:1")])).await;
        allowed(deployer.post(DEPLOY, &ordered_file("BBBB")).await);
        assert_eq!(live(&world), "db:2/2 web:1/1 key/1");
        if !keeps_rights {
            allowed(world.delete("/swarm/users/shop-deployer").await);
        }
        world.task(1, stored(&world, "shop_db").id, 1, Some(2)).await;
        assert_eq!(settle(&world).await["Outcome"], outcome);
        assert_eq!(live(&world), expected);
        let state = world.store.state();
        let mut records = state
            .access()
            .audit_log()
            .after(0)
            .into_iter()
            .filter(|record| record.action == "service.update");
        assert_eq!(
            records.any(|record| record.user == "shop-deployer" && record.detail == "image web:2"),
            keeps_rights
        );
    }
}

#[tokio::test]
async fn the_expiry_of_the_author_fails_no_step() {
    let (world, deployer) = shop().await;
    allowed(deployer.post(DEPLOY, &ordered_file("AAAA")).await);

    let mut user = (**world.store.state().access().user_named("shop-deployer").unwrap()).clone();
    user.api.credentials[0].expires_at = crate::now();
    world.put(Object::User(Arc::new(user))).await;
    // This drops the expired credentials that no deployment needs.
    allowed(world.post("/swarm/users/shop-deployer/rotate", &json!({"Keep": true})).await);
    world.task(1, stored(&world, "shop_db").id, 1, Some(2)).await;

    assert_eq!(settle(&world).await["Outcome"], "succeeded");
    assert_eq!(deployer.get("/services").await.0, 401);
}

#[tokio::test]
async fn a_rollback_leaves_an_unchanged_service_of_an_admin_alone() {
    let (world, deployer) = shop().await;
    allowed(
        Client::admin(&world)
            .create(&with(with_bind(service("shop_backup")), REPLICAS, json!(0)))
            .await,
    );
    for image in ["web:1", "web:2"] {
        succeed(
            &world,
            &deployer,
            DEPLOY,
            &with(file("AAAA", &[idle("shop_web", image)]), "/Prune", json!(false)),
        )
        .await;
    }
    succeed(&world, &deployer, ROLLBACK, &Value::Null).await;
    assert_eq!(live(&world), "nginx:latest/1 web:1/1 key/1");
}

#[tokio::test]
async fn a_secret_that_another_client_updates_meanwhile_keeps_that_version() {
    let (world, deployer) = shop().await;
    allowed(deployer.post(DEPLOY, &ordered_file("AAAA")).await);
    let version = &allowed(world.get("/secrets/shop_key").await)["Version"]["Index"];
    allowed(
        world
            .post(&format!("/secrets/shop_key/update?version={version}"), &named("shop_key"))
            .await,
    );
    world.task(1, stored(&world, "shop_db").id, 1, Some(2)).await;
    assert_eq!(settle(&world).await["Outcome"], "succeeded");
    assert!(live(&world).ends_with("web:2/2 key/2"), "{}", live(&world));
}

#[tokio::test]
async fn a_rollback_takes_back_only_a_secret_that_no_service_has_followed_yet() {
    let (world, deployer) = shop().await;
    for image in ["web:1", "web:2"] {
        succeed(&world, &deployer, DEPLOY, &file("AAAA", &[idle("shop_web", image)])).await;
    }
    let version = &allowed(world.get("/secrets/shop_key").await)["Version"]["Index"];
    allowed(
        world
            .post(&format!("/secrets/shop_key/update?version={version}"), &named("shop_key"))
            .await,
    );
    succeed(&world, &deployer, ROLLBACK, &Value::Null).await;
    assert_eq!(live(&world), "web:2/1 key/1");
}

/// Does what `swarm secret update` does, and lets the services follow.
async fn rotate_key(world: &World) {
    let stored = allowed(world.get("/secrets/shop_key").await);
    let path =
        format!("/secrets/shop_key/update?follow=true&version={}", stored["Version"]["Index"]);
    allowed(world.post(&path, &with(stored["Spec"].clone(), "/Data", json!("Q0NDQw=="))).await);
    for batch in swarm_planner::payloads::plan_payloads(
        &world.store.state(),
        crate::now(),
        &mut rand::random::<[u8; 16]>,
    )
    .batches
    {
        world.store.propose(batch).await.unwrap();
    }
}

#[tokio::test]
async fn a_rollback_returns_to_the_previous_deployment_and_keeps_a_rotation() {
    for (is_external, rotates_first) in [(true, false), (true, true), (false, false), (false, true)]
    {
        let (world, _) = shop().await;
        let admin = Client::admin(&world);
        let labels = if is_external { json!({}) } else { json!({STACK_LABEL: "shop"}) };
        allowed(admin.post("/secrets/create", &with(named("shop_key"), "/Labels", labels)).await);
        let file = |image| json!({"Stack": {"Services": [idle("shop_web", image)]}});
        succeed(&world, &admin, DEPLOY, &file("web:1")).await;
        if rotates_first {
            rotate_key(&world).await;
        }
        succeed(&world, &admin, DEPLOY, &file("web:2")).await;
        rotate_key(&world).await;
        assert_eq!(live(&world), "web:2/2 key/2");
        succeed(&world, &admin, ROLLBACK, &Value::Null).await;
        assert_eq!(live(&world), "web:1/2 key/2");
        succeed(&world, &admin, DEPLOY, &file("web:3")).await;
        allowed(admin.post("/swarm/services/shop_web/rollback?to=1", &Value::Null).await);
        assert_eq!(live(&world), "web:1/2 key/2");
    }
}

#[tokio::test]
async fn the_rollback_of_a_service_keeps_the_rotation_that_its_update_took_along() {
    let (world, deployer) = shop().await;
    succeed(&world, &deployer, DEPLOY, &file("AAAA", &[idle("shop_web", "web:1")])).await;
    let version = &allowed(world.get("/secrets/shop_key").await)["Version"]["Index"];
    allowed(
        world
            .post(
                &format!("/secrets/shop_key/update?follow=true&version={version}"),
                &named("shop_key"),
            )
            .await,
    );
    allowed(
        deployer.update("shop_web", "", |spec| with_container(spec, "Image", json!("web:2"))).await,
    );
    allowed(deployer.update("shop_web", "rollback=previous", |spec| spec).await);
    assert_eq!(
        (&*live(&world), stored(&world, "shop_web").is_rolled_back()),
        ("web:1/2 key/2", true)
    );
}

#[tokio::test]
async fn only_a_rollback_that_names_its_revision_undoes_a_rotation() {
    let (world, deployer) = shop().await;
    succeed(
        &world,
        &deployer,
        DEPLOY,
        &file("AAAA", &[idle("shop_db", "db:1"), idle("shop_web", "web:1")]),
    )
    .await;
    allowed(
        deployer.update("shop_web", "", |spec| with_container(spec, "Image", json!("web:2"))).await,
    );
    rotate_key(&world).await;
    allowed(deployer.update("shop_web", "rollback=previous", |spec| spec).await);
    let (_, refusal) = deployer.update("shop_db", "rollback=previous", |spec| spec).await;
    assert!(refusal.to_string().contains("`swarm service rollback --to 1 shop_db`"), "{refusal}");
    assert_eq!(live(&world), "db:1/2 web:1/2 key/2");
    allowed(deployer.post("/swarm/services/shop_db/rollback?to=1", &Value::Null).await);
    assert_eq!(live(&world), "db:1/1 web:1/2 key/2");
}

#[tokio::test]
async fn the_rollback_of_a_stack_takes_along_a_rotation_that_its_deployment_has_delayed() {
    let (world, deployer) = shop().await;
    succeed(&world, &deployer, DEPLOY, &file("AAAA", &[idle("shop_db", "db:1")])).await;
    allowed(deployer.post(DEPLOY, &ordered_file("AAAA")).await);
    settle(&world).await;
    rotate_key(&world).await;
    assert_eq!(live(&world), "db:2/1 key/2");
    allowed(deployer.post(ROLLBACK, &Value::Null).await);
    settle(&world).await;
    assert_eq!(live(&world), "db:1/2 key/2");
}

#[tokio::test]
async fn a_waiting_canary_keeps_a_rotation_from_no_other_service() {
    let (world, deployer) = shop().await;
    let with_canary = |image| {
        let web = with(
            with(idle("shop_web", image), "/Spec/Labels/swarm.canary", json!("1")),
            "/Spec/Mode/Replicated/Replicas",
            json!(1),
        );
        let later = with(
            idle("shop_later", "later"),
            "/DependsOn",
            json!([{"Service": "shop_web", "Condition": "service_healthy"}]),
        );
        with(file("AAAA", &[web, later, idle("shop_other", "other")]), "/Rollback", json!("stack"))
    };
    allowed(deployer.post(DEPLOY, &with_canary("web:1")).await);
    world.task(1, stored(&world, "shop_web").id, 1, Some(2)).await;
    settle(&world).await;
    allowed(deployer.post(DEPLOY, &with_canary("web:2")).await);
    settle(&world).await;
    rotate_key(&world).await;
    assert_eq!(settle(&world).await["Outcome"], "deploying");
    assert_eq!(live(&world), "later:latest/2 other:latest/2 web:2/1 key/2");
    // The rejection takes the stack back.
    allowed(deployer.update("shop_web", "rollback=previous", |spec| spec).await);
    assert_eq!(settle(&world).await["Outcome"], "rolled back");
    assert_eq!(live(&world), "later:latest/2 other:latest/2 web:1/1 key/2");
    assert_eq!(stored(&world, "shop_web").previous, None);
}

#[tokio::test]
async fn a_canary_holds_the_deployment_and_a_rollback_starts_none() {
    let (world, deployer) = shop().await;
    let with_canary = |image| {
        let web = with(idle("shop_web", image), "/Spec/Labels/swarm.canary", json!("1"));
        file("AAAA", &[with(web, "/Spec/Mode/Replicated/Replicas", json!(1))])
    };
    allowed(deployer.post(DEPLOY, &with_canary("web:1")).await);
    world.task(1, stored(&world, "shop_web").id, 1, Some(2)).await;
    settle(&world).await;
    allowed(deployer.post(DEPLOY, &with_canary("web:2")).await);
    settle(&world).await;
    let later = LeaderTime {
        now: crate::now().after(std::time::Duration::from_secs(3600)),
        leader_since: crate::now(),
    };
    advance_stack(&world.context.committer, "shop", later).await.unwrap();
    assert_eq!(settle(&world).await["Services"][0]["Phase"], "canary");
    succeed(&world, &deployer, ROLLBACK, &Value::Null).await;
    assert_eq!(live(&world), "web:1/1 key/1");
}

#[tokio::test]
async fn a_removal_is_one_write_and_ends_the_deployment() {
    let (world, deployer) = shop().await;
    allowed(deployer.post(DEPLOY, &ordered_file("AAAA")).await);
    let applied = world.store.state().applied();
    let removed = allowed(deployer.post("/swarm/stacks/shop/remove", &Value::Null).await);
    assert_eq!(field(&removed, "/Name"), ["shop_db", "shop_key", "shop_net"]);
    assert_eq!(allowed(deployer.post("/swarm/stacks/shop/remove", &Value::Null).await), json!([]));
    assert_eq!(message(&settle(&world).await), "deployment of stack shop not found");
    let state = world.store.state();
    assert_eq!((state.applied(), state.stacks().revisions().count()), (applied + 1, 0));
    assert!(state.access().policy("shop").is_some());
}

/// Starts a deployment that cannot end, after which no service uses `shop_key` or `shop_net`.
async fn deploy_without_key_and_network(scope: &str) -> World {
    let (world, deployer) = shop().await;
    succeed(&world, &deployer, DEPLOY, &file("AAAA", &[idle("shop_web", "web:1")])).await;

    let web = with(service("shop_web"), "/TaskTemplate/Networks", json!([]));
    let request = json!({"Stack": {"Services": [{"Spec": web}]}, "Rollback": scope});
    allowed(world.post(DEPLOY, &request).await);
    assert_eq!(settle(&world).await["Outcome"], "deploying");

    world
}

#[tokio::test]
async fn a_deployment_keeps_what_the_rollback_of_its_stack_needs() {
    let paths = ["/secrets/shop_key", "/networks/shop_net"];

    let world = deploy_without_key_and_network("stack").await;
    for path in paths {
        let (status, body) = world.delete(path).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{path}");
        assert!(message(&body).ends_with("an update may still roll back to it"), "{body}");
    }

    // `docker stack rm` removes the services first.
    world.delete("/services/shop_web").await;
    for path in paths {
        assert_eq!(world.delete(path).await.0, StatusCode::NO_CONTENT, "{path}");
    }

    let world = deploy_without_key_and_network("service").await;
    for path in paths {
        assert_eq!(world.delete(path).await.0, StatusCode::NO_CONTENT, "{path}");
    }
}
