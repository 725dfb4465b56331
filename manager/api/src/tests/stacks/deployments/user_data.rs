//! Tests that the leader and an admin use the data of a deployer only within the policy of its
//! stack.

use super::{
    super::{
        plans::{plan_of, request_of},
        versions::{set_data, with_key},
    },
    *,
};
use std::time::Duration;
use swarm_access::user_data::{USER_DATA_ADMISSION, check_stored_service};
use swarm_admission::payloads::updates::plan_admitted;
use swarm_planner::{Planner, canary::CanaryJudge};

const BIND: &str = "--bind /srv/shop";
const CONSTRAINTS: &str = "/TaskTemplate/Placement/Constraints";

async fn revoke(world: &World) -> String {
    set_policy(world, json!({"Revoke": grants(BIND)})).await.to_string()
}

fn bound(mut entry: Value) -> Value {
    entry["Spec"] = with_bind(entry["Spec"].take());
    entry
}

/// Lets the services follow their secrets, also those of a held version.
async fn follow(world: &World) {
    for batch in
        plan_admitted(&world.store.state(), crate::now().after(Duration::from_secs(7200))).batches
    {
        world.store.propose(batch).await.unwrap();
    }
}

async fn run_planner(world: &World, seconds_later: u64) {
    let state = world.store.state();
    let now = crate::now().after(Duration::from_secs(seconds_later));
    // The admission must survive a rebuild of the cache, which also follows a step back of the
    // clock.
    let mut planner = Planner::new(&State::default()).with_admission(USER_DATA_ADMISSION);
    let plan = planner.plan(&state, now, &mut rand::random::<[u8; 16]>);
    if let Some(batch) = plan.into_batch() {
        world.store.propose(batch).await.unwrap();
    }
}

/// Reports a state for each task that has not run yet.
async fn report(world: &World, observed: TaskState) {
    for task in world.store.state().tasks().filter(|task| task.status.state < TaskState::Running) {
        let mut task = Arc::clone(task);
        Arc::make_mut(&mut task).status.state = observed;
        let changes = vec![Change::update(Object::Task(task))];
        world.store.propose(Batch { by: Actor::Agent, guards: Vec::new(), changes }).await.unwrap();
    }
}

fn read_only(spec: Value) -> Value {
    with_container(
        spec,
        "Mounts",
        json!([{"Type": "bind", "Source": "/srv/shop", "Target": "/data", "ReadOnly": true}]),
    )
}

#[tokio::test]
async fn a_waiting_step_of_an_admin_gets_neither_updated_nor_recreated_data() {
    let (world, deployer) = shop().await;
    let web = with(
        bound(idle("shop_web", "web:1")),
        "/DependsOn",
        json!([{"Service": "shop_db", "Condition": "service_healthy"}]),
    );
    allowed(
        world
            .post(
                DEPLOY,
                &file(
                    "AAAA",
                    &[json!({"Spec": with(service("shop_db"), REPLICAS, json!(1))}), web],
                ),
            )
            .await,
    );
    denied(set_data(&deployer, "shop_key", "mine").await, BIND);
    allowed(deployer.send(Request::delete("/secrets/shop_key"), String::new()).await);
    allowed(deployer.post("/secrets/create", &named("shop_key")).await);
    world.task(1, stored(&world, "shop_db").id, 1, Some(2)).await;
    let deployment = settle(&world).await;
    assert!(
        deployment["Message"]
            .to_string()
            .contains("shop-deployer wrote version 1 of secret shop_key"),
        "{deployment}"
    );
    assert!(world.store.state().service_named("shop_web").is_none());
}

#[tokio::test]
async fn new_data_needs_every_grant_and_constraint_of_its_services() {
    let on_workers = || with(service("shop_x"), CONSTRAINTS, json!(["node.role == worker"]));
    for (spec, flags) in [
        (service("shop_x"), "--managers"),
        (with(on_workers(), "/Mode", json!({"Global": {}})), "--global"),
        (
            with(
                on_workers(),
                "/EndpointSpec/Ports",
                json!([{"TargetPort": 80, "PublishedPort": 80}]),
            ),
            "--port 80",
        ),
    ] {
        let (world, deployer) = shop().await;
        let id = &allowed(world.post("/secrets/create", &named("shop_key")).await)["ID"];
        allowed(world.post("/services/create", &with_key(spec, id)).await);
        denied(set_data(&deployer, "shop_key", "two").await, flags);
        denied(
            deployer.post(DEPLOY, &with(file("BBBB", &[]), "/Prune", json!(false))).await,
            flags,
        );
        grant(&world, flags).await;
        allowed(set_data(&deployer, "shop_key", "two").await);
        set_policy(&world, json!({"AddConstraints": ["node.hostname==w1"]})).await;
        denied(
            set_data(&deployer, "shop_key", "three").await,
            "lacks the constraint node.hostname==w1",
        );
    }
}

#[tokio::test]
async fn a_deployer_and_an_admin_take_turns_with_one_file() {
    let (world, deployer) = shop().await;
    let admin = Client::admin(&world);
    succeed(
        &world,
        &admin,
        DEPLOY,
        &file("AAAA", &[idle("shop_web", "web:1"), bound(idle("shop_old", "old:1"))]),
    )
    .await;
    succeed(&world, &deployer, DEPLOY, &file("BBBB", &[idle("shop_web", "web:2")])).await;
    // The editor sends no data, so the deployer's stays.
    succeed(&world, &admin, DEPLOY, &file("", &[idle("shop_web", "web:3")])).await;
    assert_eq!(
        json!(stored(&world, "shop_web").current.spec).pointer(CONSTRAINTS),
        Some(&json!(["node.role!=manager"]))
    );
    let privileged = [bound(idle("shop_web", "web:4"))];
    assert!(
        plan_of(&admin, &file("", &privileged)).await.errors[0]
            .contains("`swarm secret update shop_key FILE`")
    );
    succeed(&world, &admin, DEPLOY, &file("BBBB", &privileged)).await;
    assert_eq!(live(&world), "web:4/2 key/2");
}

#[tokio::test]
async fn a_service_follows_no_version_after_its_grant_was_revoked() {
    let (world, deployer) = shop().await;
    grant(&world, "--bind /srv/shop --managers").await;
    succeed(
        &world,
        &Client::admin(&world),
        DEPLOY,
        &file("AAAA", &[bound(idle("shop_web", "web:1"))]),
    )
    .await;
    allowed(set_data(&deployer, "shop_key", "two").await);
    revoke(&world).await;
    follow(&world).await;
    allowed(deployer.scale("shop_web", 1).await);
    assert_eq!(live(&world), "web:1/1 key/2");
    assert!(
        check_stored_service(&world.store.state(), &stored(&world, "shop_web"))
            .unwrap_err()
            .0
            .contains(BIND)
    );
    allowed(set_data(&Client::admin(&world), "shop_key", "two").await);
    follow(&world).await;
    assert_eq!(live(&world), "web:1/2 key/2");
}

#[tokio::test]
async fn the_canary_of_a_new_version_needs_room_in_the_quota() {
    let (world, deployer) = shop().await;
    set_policy(&world, json!({"Quota": {"replicas": 4}})).await;
    let id = &allowed(deployer.post("/secrets/create", &named("shop_key")).await)["ID"];
    allowed(
        deployer
            .create(&with(with_key(service("shop_web"), id), "/Labels/swarm.canary", json!("1")))
            .await,
    );
    allowed(set_data(&deployer, "shop_key", "two").await);
    allowed(deployer.create(&service("shop_other")).await);
    denied(set_data(&deployer, "shop_key", "three").await, "needs a canary of service shop_web");
    follow(&world).await;
    assert!(
        check_stored_service(&world.store.state(), &stored(&world, "shop_web"))
            .unwrap_err()
            .0
            .contains("--replicas 5")
    );
    allowed(deployer.scale("shop_other", 0).await);
    follow(&world).await;
    assert!(stored(&world, "shop_web").canary.is_some());
}

#[tokio::test]
async fn no_rollback_of_an_admin_restores_a_revoked_grant() {
    let (world, deployer) = shop().await;
    let admin = Client::admin(&world);
    grant(&world, BIND).await;
    allowed(admin.post("/secrets/create", &named("shop_key")).await);
    for service in [bound(idle("shop_web", "web:1")), idle("shop_web", "web:2")] {
        succeed(&world, &deployer, DEPLOY, &file("", &[service])).await;
    }
    revoke(&world).await;
    allowed(world.delete("/swarm/users/shop-deployer").await);
    denied(admin.update("shop_web", "rollback=previous", |spec| spec).await, BIND);
    denied(admin.post("/swarm/services/shop_web/rollback?to=1", &Value::Null).await, BIND);
    denied(admin.post(ROLLBACK, &Value::Null).await, BIND);
    allowed(world.delete("/services/shop_web").await);
    denied(admin.post(&format!("{ROLLBACK}?to=1"), &Value::Null).await, BIND);
    grant(&world, BIND).await;
    succeed(&world, &admin, &format!("{ROLLBACK}?to=1"), &Value::Null).await;
}

#[tokio::test]
async fn a_service_beyond_the_grants_only_restarts_shrinks_and_rotates() {
    let (world, deployer) = shop().await;
    let admin = Client::admin(&world);
    grant(&world, BIND).await;
    let id = &allowed(deployer.post("/secrets/create", &named("shop_key")).await)["ID"];
    allowed(
        deployer
            .create(&with(with_key(read_only(service("shop_web")), id), REPLICAS, json!(2)))
            .await,
    );
    let job = with(read_only(service("shop_job")), "/Mode", json!({"ReplicatedJob": {}}));
    allowed(deployer.create(&with(job, "/Labels/swarm.schedule", json!("* * * * *"))).await);
    allowed(admin.update("shop_job", "", |spec| with_container(spec, "Env", json!(["A=1"]))).await);
    assert!(revoke(&world).await.contains("exceed the policy: shop_job, shop_web"));
    for (number, client) in [(1, &admin), (2, &deployer)] {
        denied(client.scale("shop_web", 3).await, BIND);
        denied(client.post("/swarm/services/shop_job/run", &Value::Null).await, BIND);
        allowed(client.scale("shop_web", 1).await);
        allowed(
            client
                .update("shop_web", "", |spec| {
                    with(spec, "/TaskTemplate/ForceUpdate", json!(number))
                })
                .await,
        );
    }
    allowed(set_data(&admin, "shop_key", "two").await);
    follow(&world).await;
    assert_eq!(live(&world), "nginx:latest/1 nginx:latest/2 key/2");
    run_planner(&world, 60).await;
    assert!(allowed(admin.get("/swarm/services/shop_job/runs").await).to_string().contains(BIND));
    assert_eq!(world.store.state().tasks().count(), 1);
}

#[tokio::test]
async fn a_failed_update_pauses_instead_of_restoring_a_revoked_grant() {
    let (world, deployer) = shop().await;
    grant(&world, BIND).await;
    allowed(deployer.create(&read_only(service("shop_web"))).await);
    world.task(1, stored(&world, "shop_web").id, 1, Some(2)).await;
    allowed(
        deployer
            .update("shop_web", "", |_| {
                with(service("shop_web"), "/UpdateConfig/FailureAction", json!("rollback"))
            })
            .await,
    );
    revoke(&world).await;
    run_planner(&world, 0).await;
    report(&world, TaskState::Failed).await;
    run_planner(&world, 0).await;
    let web = stored(&world, "shop_web");
    assert!(web.is_paused() && json!(web.update).to_string().contains(BIND), "{:?}", web.update);
}

#[tokio::test]
async fn the_default_rollback_gives_a_deployer_no_privileged_spec_of_an_admin() {
    for is_privileged in [false, true] {
        let (world, deployer) = shop().await;
        let web = if is_privileged { read_only(service("shop_web")) } else { service("shop_web") };
        allowed(world.post("/services/create", &web).await);
        world.task(1, stored(&world, "shop_web").id, 1, Some(2)).await;
        let broken = with_container(service("shop_web"), "Image", json!("broken:1"));
        allowed(deployer.update("shop_web", "", |_| broken).await);

        run_planner(&world, 0).await;
        report(&world, TaskState::Failed).await;
        run_planner(&world, 0).await;

        let web = stored(&world, "shop_web");
        let states = (web.is_paused(), web.is_rolled_back());
        assert_eq!(states, (is_privileged, !is_privileged), "{:?}", web.update);
    }
}

#[tokio::test]
async fn a_canary_with_a_revoked_grant_is_not_promoted() {
    let (world, deployer) = shop().await;
    grant(&world, BIND).await;
    let web = with(
        with(service("shop_web"), "/Labels/swarm.canary", json!("1")),
        "/Labels/swarm.canary.auto",
        json!("5s"),
    );
    allowed(deployer.create(&web).await);
    allowed(deployer.update("shop_web", "", read_only).await);
    run_planner(&world, 0).await;
    report(&world, TaskState::Running).await;
    revoke(&world).await;
    denied(world.post("/swarm/services/shop_web/promote", &Value::Null).await, BIND);
    let mut judge = CanaryJudge::new(USER_DATA_ADMISSION);
    let [_, mut verdicts] = [0, 5].map(|seconds| {
        judge.plan(&world.store.state(), crate::now(), Duration::from_secs(seconds), |_| None)
    });
    world.store.propose(verdicts.remove(0)).await.unwrap();
    assert!(stored(&world, "shop_web").is_rolled_back());
}

#[tokio::test]
async fn a_task_leaves_a_paused_node_that_becomes_a_manager() {
    let (world, deployer) = shop().await;
    allowed(deployer.create(&service("shop_web")).await);
    let task = world.task(1, stored(&world, "shop_web").id, 1, Some(2)).await;
    let mut node = Arc::clone(world.store.state().node(node_id(2)).unwrap());
    Arc::make_mut(&mut node).role = swarm_types::Role::Manager;
    Arc::make_mut(&mut node).api.spec.availability = swarm_types::Availability::Pause;
    world.put(Object::Node(node)).await;
    run_planner(&world, 0).await;
    assert_eq!(world.store.state().task(task).unwrap().status.state, TaskState::Rejected);
}

#[tokio::test]
async fn an_admin_takes_over_no_image_unnoticed() {
    let (world, deployer) = shop().await;
    // With this label, `--resolve-image changed` and `build:` copy the stored image into the
    // admin's spec.
    let disguised =
        with(service("shop_web"), "/Labels/com.docker.stack.image", json!("postgres:17"));
    allowed(deployer.create(&disguised).await);
    denied(
        world.post(DEPLOY, &file("AAAA", &[json!({"Spec": with_bind(disguised)})])).await,
        "shop-deployer wrote its spec",
    );
    allowed(deployer.create(&service("shop_x")).await);
    let response = allowed(Client::admin(&world).update("shop_x", "", with_bind).await);
    assert!(
        response
            .to_string()
            .contains("the image that shop-deployer has deployed now runs beyond the grants"),
        "{response}"
    );
}

#[tokio::test]
async fn the_stored_text_names_its_author_and_a_plan_shows_what_a_new_service_reaches() {
    const TEXT: &str =
        "services: {x: {image: x, command: [run-me], volumes: ['/etc:/host'], cap_add: [SYS_ADMIN], environment: [KEY=private],
      deploy: {labels: [swarm.api=deployer], placement: {constraints: [node.role==manager]}}}}
networks: {default: {attachable: true}}";
    let (world, deployer) = shop().await;
    let admin = Client::admin(&world);
    let request = with(
        file("AAAA", &[idle("shop_web", "web:1")]),
        "/Source",
        json!({"Text": TEXT, "Author": "root", "IsTrusted": true}),
    );
    for (writer, author, is_trusted) in
        [(&deployer, "shop-deployer", false), (&admin, "(local)", true)]
    {
        succeed(&world, writer, DEPLOY, &request).await;
        assert_eq!(
            allowed(admin.get("/swarm/stacks/shop/source").await),
            json!({"Text": TEXT, "Author": author, "IsTrusted": is_trusted})
        );
        assert_eq!(allowed(deployer.get("/swarm/stacks/shop/source").await)["IsTrusted"], true);
    }
    let request = request_of(&admin, TEXT).await;
    let plan = json!(plan_of(&admin, &request).await.changes).to_string();
    assert!(plan.contains("Attachable") && !plan.contains("private"), "{plan}");
    let plan = allowed(admin.post("/swarm/stacks/shop/plan?show-values=true", &request).await);
    allowed(admin.post(DEPLOY, &request).await);
    let diff = allowed(admin.get("/swarm/stacks/shop/diff?show-values=true").await);
    for shown in [plan["Changes"].to_string(), diff.to_string()] {
        assert!(
            ["run-me", "/etc", "SYS_ADMIN", "KEY=", "swarm.api", "node.role==manager"]
                .iter()
                .all(|part| shown.contains(part)),
            "{shown}"
        );
    }
}

#[tokio::test]
async fn no_rollback_carries_the_rotation_of_a_deployer_into_the_spec_of_an_admin() {
    let (world, deployer) = shop().await;
    let admin = Client::admin(&world);
    grant(&world, "--managers").await;
    let web = with_key(
        service("shop_web"),
        &allowed(admin.post("/secrets/create", &named("shop_key")).await)["ID"],
    );
    allowed(admin.create(&read_only(web.clone())).await);
    world.task(1, stored(&world, "shop_web").id, 1, Some(2)).await;
    allowed(
        admin
            .update("shop_web", "", |_| with(web, "/UpdateConfig/FailureAction", json!("rollback")))
            .await,
    );
    let version = &allowed(world.get("/secrets/shop_key").await)["Version"]["Index"];
    let rotation = with(named("shop_key"), "/Data", json!("BBBB"));
    allowed(
        deployer
            .post(&format!("/secrets/shop_key/update?follow=true&version={version}"), &rotation)
            .await,
    );
    run_planner(&world, 0).await;
    report(&world, TaskState::Failed).await;
    run_planner(&world, 0).await;
    assert!(stored(&world, "shop_web").is_paused());
    denied(
        admin.update("shop_web", "rollback=previous", |spec| spec).await,
        "shop-deployer wrote version 2",
    );
}

#[tokio::test]
async fn the_ceilings_bind_an_admin_who_restores_the_spec_of_a_deployer() {
    let (world, deployer) = shop().await;
    grant(&world, "--field Addresses --field Expansion").await;
    allowed(deployer.create(&with(service("shop_a"), REPLICAS, json!(600))).await);
    allowed(
        deployer
            .update("shop_a", "", |_| with_container(service("shop_a"), "Image", json!("other")))
            .await,
    );
    allowed(deployer.create(&with(service("shop_b"), REPLICAS, json!(600))).await);
    denied(
        Client::admin(&world).update("shop_a", "rollback=previous", |spec| spec).await,
        "needs 1200",
    );
}

#[tokio::test]
async fn a_label_disguises_no_other_tag_and_a_plan_warns_of_a_takeover() {
    let (world, deployer) = shop().await;
    let labelled =
        |name, image: &str| with(service(name), "/Labels/com.docker.stack.image", json!(image));
    let bound_file = |spec| file("AAAA", &[json!({"Spec": with_bind(spec)})]);
    allowed(deployer.create(&labelled("shop_web", "nginx:1")).await);
    denied(
        world.post(DEPLOY, &bound_file(labelled("shop_web", "nginx:1"))).await,
        "shop-deployer wrote its spec",
    );
    let honest = with_container(labelled("shop_x", "web:1"), "Image", json!("web:1"));
    allowed(deployer.create(&honest).await);
    let plan = json!(plan_of(&Client::admin(&world), &bound_file(honest)).await).to_string();
    assert!(plan.contains("service shop_x: the image that shop-deployer has deployed"), "{plan}");
}

#[tokio::test]
async fn an_unrelated_edit_of_an_admin_cancels_no_revocation() {
    let (world, deployer) = shop().await;
    grant(&world, BIND).await;
    allowed(deployer.create(&read_only(service("shop_web"))).await);
    revoke(&world).await;
    denied(
        Client::admin(&world)
            .update("shop_web", "", |spec| with(spec, "/Labels/note", json!("1")))
            .await,
        BIND,
    );
    denied(deployer.scale("shop_web", 3).await, BIND);
}

#[tokio::test]
async fn the_sidecar_of_a_service_on_managers_needs_that_grant() {
    let (world, deployer) = shop().await;
    allowed(
        world
            .post(
                "/services/create",
                &with(service("shop_web"), CONSTRAINTS, json!(["node.role==manager"])),
            )
            .await,
    );
    let sidecar = with(service("shop_side"), "/TaskTemplate/Networks", json!([]));
    denied(
        deployer.create(&with(sidecar, "/Labels/swarm.sidecar-of", json!("shop_web"))).await,
        "--managers",
    );
}
