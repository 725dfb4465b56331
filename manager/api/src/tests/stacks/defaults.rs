//! Tests that the defaults of a restricted stack do not depend on the client.

use super::{
    deployments::{DEPLOY, ROLLBACK, file, idle, succeed},
    plans::plan_of,
    *,
};
use swarm_state::{CopyState, Volume, VolumeCopy};

fn database(image: &str) -> Value {
    file("AAAA", &[idle("shop_db", image)])
}

/// Returns the admin and the deployer of a stack whose `shop_db` is older than its restriction.
async fn with_older_database() -> (World, [Client; 2]) {
    let (world, deployer) = shop().await;
    let admin = Client::admin(&world);
    succeed(&world, &admin, DEPLOY, &database("db:1")).await;
    allowed(deployer.post("/configs/create", &named("shop_first")).await);
    (world, [admin, deployer])
}

/// Leaves out the ids, which differ between clusters.
fn settings(world: &World, name: &str) -> Value {
    let spec = json!(stored(world, name).current.spec);
    let template = &spec["TaskTemplate"];
    json!([
        template["Resources"]["Limits"],
        template["Placement"]["Constraints"],
        template["LogDriver"]["Options"]
    ])
}

#[tokio::test]
async fn a_new_service_gets_the_same_defaults_from_each_client() {
    let (world, [admin, deployer]) = with_older_database().await;

    allowed(admin.create(&service("shop_a")).await);
    allowed(deployer.create(&service("shop_b")).await);

    assert_eq!(settings(&world, "shop_a"), settings(&world, "shop_b"));
    assert_eq!(settings(&world, "shop_a")[0], json!({"MemoryBytes": 512 << 20, "Pids": 4096}));
}

#[tokio::test]
async fn turns_with_one_file_change_no_service() {
    let (world, clients) = with_older_database().await;
    let request = file("AAAA", &[idle("shop_db", "db:1"), idle("shop_web", "web:1")]);
    let older = stored(&world, "shop_db").spec_version;
    succeed(&world, &clients[1], DEPLOY, &request).await;
    let newer = stored(&world, "shop_web").spec_version;

    for client in clients.iter().chain(&clients) {
        assert_eq!(json!(plan_of(client, &request).await.changes), json!([]));
        succeed(&world, client, DEPLOY, &request).await;
    }

    assert_eq!(stored(&world, "shop_db").spec_version, older);
    assert_eq!(stored(&world, "shop_web").spec_version, newer);
}

#[tokio::test]
async fn a_deployer_who_sends_the_spec_of_an_admin_again_does_not_become_its_author() {
    let (world, deployer) = shop().await;
    allowed(world.post("/services/create", &service("shop_db")).await);
    let before = stored(&world, "shop_db").current;

    allowed(deployer.update("shop_db", "", |_| service("shop_db")).await);

    assert_eq!(stored(&world, "shop_db").current, before);
    allowed(deployer.scale("shop_db", 3).await);
}

#[tokio::test]
async fn a_plan_names_the_defaults_that_reach_a_running_service() {
    for sender in 0..2 {
        let (world, clients) = with_older_database().await;

        let plan = json!(plan_of(&clients[sender], &database("db:2")).await).to_string();
        succeed(&world, &clients[sender], DEPLOY, &database("db:2")).await;
        let next_plan = json!(plan_of(&clients[1 - sender], &database("db:3")).await).to_string();

        let announcement = "service shop_db: the defaults of stack shop add to this change: a \
            limit of 4096 processes, the log driver json-file with max-file=3 max-size=10m, the \
            constraint node.role!=manager";
        assert!(plan.contains(announcement), "{plan}");
        assert!(!next_plan.contains("the defaults of stack"), "{next_plan}");
        assert_eq!(
            settings(&world, "shop_db"),
            json!([{"Pids": 4096}, ["node.role!=manager"], {"max-file": "3", "max-size": "10m"}])
        );
    }
}

#[tokio::test]
async fn the_preview_of_an_update_names_the_memory_limit_that_a_quota_needs() {
    let (world, clients) = with_older_database().await;
    set_policy(&world, json!({"Quota": {"memory": 1 << 30}})).await;
    let mut shown = allowed(world.get("/services/shop_db").await);
    let path = format!("/swarm/services/shop_db/plan?version={}", shown["Version"]["Index"]);
    let spec = with_container(shown["Spec"].take(), "Env", json!(["A=1"]));

    for client in &clients {
        let preview = allowed(client.post(&path, &spec).await).to_string();

        assert!(preview.contains("a memory limit of 512 MiB"), "{preview}");
    }
}

#[tokio::test]
async fn a_rollback_restores_the_limits_of_its_revision() {
    for sender in 0..2 {
        let (world, clients) = with_older_database().await;
        succeed(&world, &clients[1], DEPLOY, &database("db:2")).await;

        allowed(clients[sender].update("shop_db", "rollback=previous", |spec| spec).await);

        assert_eq!(settings(&world, "shop_db"), json!([null, ["node.role!=manager"], null]));
    }
}

#[tokio::test]
async fn only_the_service_of_an_admin_stays_on_a_manager() {
    let (world, [admin, deployer]) = with_older_database().await;
    world.task(1, stored(&world, "shop_db").id, 1, Some(1)).await;
    let on_managers = json!(["node.role==manager"]);
    let tool =
        with(service("shop_tool"), "/TaskTemplate/Placement/Constraints", on_managers.clone());
    let set_image = |image: &'static str| move |spec| with_container(spec, "Image", json!(image));

    allowed(admin.create(&tool).await);
    allowed(admin.update("shop_db", "", set_image("db:2")).await);
    let of_admin = settings(&world, "shop_db");
    allowed(deployer.update("shop_db", "", set_image("db:3")).await);

    assert_eq!(settings(&world, "shop_tool")[1], on_managers);
    assert_eq!(of_admin[1], Value::Null);
    assert_eq!(settings(&world, "shop_db")[1], json!(["node.role!=manager"]));
}

#[tokio::test]
async fn a_rollback_creates_a_pruned_service_with_the_limits_that_it_had() {
    let (world, [admin, _]) = with_older_database().await;
    succeed(&world, &admin, DEPLOY, &file("AAAA", &[idle("shop_web", "web:1")])).await;

    succeed(&world, &admin, ROLLBACK, &Value::Null).await;

    assert_eq!(settings(&world, "shop_db")[0], Value::Null);
}

#[tokio::test]
async fn an_admin_learns_the_defaults_of_a_new_service() {
    let (_world, [admin, _]) = with_older_database().await;

    let plan = json!(plan_of(&admin, &file("AAAA", &[idle("shop_web", "web:1")])).await);
    let created = allowed(admin.create(&service("shop_a")).await);

    for response in [plan, created] {
        assert!(response.to_string().contains("a memory limit of 512 MiB"), "{response}");
    }
}

#[tokio::test]
async fn a_new_secret_alone_brings_the_limits() {
    let (world, [_, deployer]) = with_older_database().await;
    set_policy(&world, json!({"Quota": {"memory": 1 << 30}})).await;

    succeed(&world, &deployer, DEPLOY, &file("BBBB", &[idle("shop_db", "db:1")])).await;

    assert_eq!(settings(&world, "shop_db")[0], json!({"MemoryBytes": 512 << 20, "Pids": 4096}));
}

#[tokio::test]
async fn a_drained_worker_holds_back_no_new_service_of_an_admin_and_changes_no_other() {
    let (world, [admin, _]) = with_older_database().await;
    let request = file("AAAA", &[idle("shop_db", "db:1"), idle("shop_web", "web:1")]);
    succeed(&world, &admin, DEPLOY, &request).await;
    let node = allowed(world.get("/nodes/w1").await);
    let path = format!("/nodes/w1/update?version={}", node["Version"]["Index"]);
    allowed(world.post(&path, &with(node["Spec"].clone(), "/Availability", json!("drain"))).await);

    let changes = plan_of(&admin, &request).await.changes;
    allowed(admin.create(&service("shop_a")).await);

    assert_eq!(json!(changes), json!([]));
    assert_eq!(settings(&world, "shop_a")[1], Value::Null);
}

#[tokio::test]
async fn a_deployer_is_refused_before_a_constraint_parts_a_task_from_its_data() {
    let (world, deployer) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let mounts = json!([{"Type": "volume", "Source": "shop_rows", "Target": "/rows"}]);
    let spec = with_container(with(service("shop_db"), REPLICAS, json!(1)), "Mounts", mounts);
    allowed(world.post("/services/create", &spec).await);
    world.task(1, stored(&world, "shop_db").id, 1, Some(1)).await;

    let state = world.store.state();
    let manager = state.node(crate::tests::node_id(1)).expect("the cluster has a manager");
    let mut copy = VolumeCopy::new(manager, CopyState::InUse, crate::now());
    copy.slots.insert("shop_db".into(), [1].into());
    let copies = [(manager.id(), copy)].into();
    let record = Volume { stack: "shop".into(), copies, ..Volume::new("shop_rows") };
    world.put(Object::Volume(Arc::new(record))).await;
    let before = stored(&world, "shop_db").current;
    let changed = with_container(spec, "Image", json!("db:2"));

    let of_update = deployer.update("shop_db", "", |_| changed.clone()).await;
    let (_, of_file) = deployer.post(DEPLOY, &file("AAAA", &[json!({"Spec": changed})])).await;

    denied(of_update, "`swarm volume move shop_rows NODE` or `swarm stack grant shop --managers`");
    assert!(message(&of_file).contains("would wait for shop_rows"), "{of_file}");
    assert_eq!(stored(&world, "shop_db").current, before);

    grant(&world, "--managers").await;
    allowed(deployer.update("shop_db", "", |_| changed.clone()).await);
}
