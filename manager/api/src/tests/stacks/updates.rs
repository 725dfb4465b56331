//! Tests completion, scaling, rollbacks, and the access to tasks.

use super::*;
use swarm_access::{Principal, View, check_task_access};
use swarm_types::RegistryAuth;

#[tokio::test]
async fn completion_restricts_the_stack_and_is_stable() {
    let (world, deployer) = shop().await;
    allowed(world.post("/services/create", &service("shop_old")).await);
    set_policy(&world, json!({"AddConstraints": ["node.hostname==w1"]})).await;
    assert!(
        allowed(deployer.create(&service("shop_x")).await)["Warnings"]
            .to_string()
            .contains("now restricted")
    );
    let template = &world.get("/services/shop_x").await.1["Spec"]["TaskTemplate"];
    assert_eq!(template["Resources"]["Limits"], json!({"MemoryBytes": 512 << 20, "Pids": 4096}));
    assert_eq!(
        template["Placement"]["Constraints"],
        json!(["node.hostname==w1", "node.role!=manager"])
    );
    assert_eq!(template["LogDriver"]["Options"]["max-size"], "10m");
    let first = stored(&world, "shop_x").current;
    assert_eq!(
        allowed(deployer.update("shop_x", "", |_| service("shop_x")).await)["Warnings"],
        Value::Null
    );
    assert_eq!(stored(&world, "shop_x").current, first);
    allowed(
        deployer.update("shop_x", "", |_| with(json!(first.spec), "/Labels/a", json!("b"))).await,
    );
    assert_eq!(stored(&world, "shop_x").current.spec.task_template, first.spec.task_template);
}

#[tokio::test]
async fn an_operator_only_scales_and_restarts() {
    let (world, _) = shop().await;
    let mut operator = Client::user(&world, UserRole::Operator, Some("shop")).await;
    let spec = with_container(with_bind(service("shop_x")), "Env", json!(["KEY=value"]));
    allowed(
        world
            .post(
                "/services/create",
                &with(spec, "/TaskTemplate/Networks", json!([{"Target": "bank_net"}])),
            )
            .await,
    );
    let before = json!(stored(&world, "shop_x").current.spec);
    let restart = |spec| with(spec, "/TaskTemplate/ForceUpdate", json!(1));
    allowed(operator.scale("shop_x", 5).await);
    allowed(operator.update("shop_x", "", restart).await);
    assert_eq!(
        json!(stored(&world, "shop_x").current.spec),
        restart(with(before, REPLICAS, json!(5)))
    );
    assert_eq!(world.get("/swarm/stacks/shop").await.1["Policy"], Value::Null);
    // A correct guess of a hidden value fails like any other change.
    for (field, value) in
        [("Image", json!("other")), ("Env", json!(["KEY=value"])), ("Mounts", json!([]))]
    {
        denied(
            operator.update("shop_x", "", |spec| with_container(spec, field, value)).await,
            "'deploy'",
        );
    }
    for query in ["rollback=previous", "registryAuthFrom=previous-spec"] {
        denied(operator.update("shop_x", query, |spec| spec).await, "'deploy'");
    }
    operator.registry_auth = RegistryAuth::of_json(&json!({"username": "a"})).header().to_owned();
    denied(operator.scale("shop_x", 1).await, "'deploy'");
}

#[tokio::test]
async fn no_rollback_restores_a_privileged_spec() {
    let (world, deployer) = shop().await;
    for (name, action) in [("shop_manual", "pause"), ("shop_automatic", "rollback")] {
        allowed(world.post("/services/create", &with_bind(service(name))).await);
        denied(
            deployer.update(name, "", |spec| with_container(spec, "Args", json!(["a"]))).await,
            "--bind",
        );
        allowed(
            deployer
                .update(name, "", |_| {
                    with(service(name), "/UpdateConfig/FailureAction", json!(action))
                })
                .await,
        );
    }
    assert_eq!(stored(&world, "shop_automatic").previous, None);
    denied(deployer.update("shop_manual", "rollback=previous", |spec| spec).await, "--bind");
    grant(&world, "--bind /srv/shop").await;
    allowed(deployer.update("shop_manual", "rollback=previous", |spec| spec).await);
    let restored = json!(stored(&world, "shop_manual").current.spec).to_string();
    assert!(
        restored.contains("/srv/shop") && restored.contains("node.role!=manager"),
        "{restored}"
    );
}

#[tokio::test]
async fn only_a_rollback_leaves_two_replicas_on_a_copy_with_one_writer() {
    let (world, _) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let admin = Client::admin(&world);
    let writers = |spec, value| with(spec, "/Labels/swarm.volume.writers", json!(value));
    let mounts = json!([{"Type": "volume", "Source": "data", "Target": "/data"}]);
    let spec = with_container(spec("db"), "Mounts", mounts);
    let spec = with(spec, "/Mode", json!({"Replicated": {"Replicas": 2}}));
    let spec = with(spec, "/Labels", json!({"swarm.volume.sticky": "true"}));
    allowed(world.post("/services/create", &writers(spec, "one")).await);
    allowed(admin.update("db", "", |spec| writers(spec, "many")).await);
    for _ in 0..5 {
        plans::settle(&world).await;
    }

    let (_, refusal) = admin.update("db", "", |spec| writers(spec, "one")).await;
    let rollback = admin.update("db", "rollback=previous", |spec| spec).await;

    assert!(refusal.to_string().contains("`swarm service scale db=1`"), "{refusal}");
    allowed(rollback);
}

#[tokio::test]
async fn stored_credentials_stay_with_their_repository() {
    let (world, deployer) = shop().await;
    grant(&world, "--registry r.test").await;
    let registry_auth = RegistryAuth::of_json(&json!({"username": "a"})).header().to_owned();
    allowed(Client { registry_auth, ..Client::admin(&world) }.create(&service("shop_x")).await);
    for (image, query, has_auth) in [
        ("nginx:2", "", true),
        ("other", "", false),
        ("other", "rollback=previous", true),
        ("r.test/library/nginx", "", false),
        ("r.test/library/nginx", "registryAuthFrom=previous-spec", false),
    ] {
        allowed(
            deployer
                .update("shop_x", query, |spec| with_container(spec, "Image", json!(image)))
                .await,
        );
        assert_eq!(
            stored(&world, "shop_x").current.registry_auth.is_some(),
            has_auth,
            "{image} {query}"
        );
    }
}

#[tokio::test]
async fn the_own_template_of_a_task_decides_the_access_to_it() {
    let (world, _) = shop().await;
    let operator = Client::user(&world, UserRole::Operator, Some("shop")).await;
    let refusal = |task| {
        let state = world.store.state();
        let view = View {
            principal: Principal::of(&state, operator.subject, crate::now()).unwrap(),
            state,
        };
        check_task_access(&view, view.state.task(task).unwrap())
            .err()
            .map(|denial| denial.0)
            .unwrap_or_default()
    };
    let cases = [
        (with_bind(service("shop_a")), "--bind /srv/shop"),
        (
            with_container(
                with(service("shop_b"), "/Labels/swarm.api", json!("operator")),
                "Image",
                json!("r.test/a"),
            ),
            "",
        ),
        (
            with(service("shop_c"), "/Labels/swarm.api", json!("viewer:cluster")),
            "--role operator --cluster",
        ),
        (
            with(service("shop_d"), "/TaskTemplate/Networks", json!([{"Target": "bank_net"}])),
            "--network bank_net",
        ),
    ];
    for (number, (spec, expected)) in (1..).zip(cases) {
        let name = spec["Name"].as_str().unwrap();
        allowed(world.post("/services/create", &spec).await);
        let task = world.task(number, stored(&world, name).id, 1, Some(2)).await;
        allowed(Client::admin(&world).update(name, "", |_| service(name)).await);
        let text = refusal(task);
        assert!(
            text.contains(expected) && text.is_empty() == expected.is_empty(),
            "{name}: {text}"
        );
    }
    grant(&world, "--bind /srv/shop").await;
    assert_eq!(refusal(TaskId::from_random([1; 16])), "");
}

#[tokio::test]
async fn the_errors_of_tasks_and_updates_hide_values_and_other_stacks() {
    let (world, deployer) = shop().await;
    let viewer = Client::user(&world, UserRole::Viewer, Some("shop")).await;
    allowed(deployer.create(&service("shop_x")).await);
    let id = world.task(1, stored(&world, "shop_x").id, 1, Some(2)).await;
    for (error, client) in [
        ("invalid environment variable: =hidden", &viewer),
        ("expanding config shop_c failed: at <hidden>", &viewer),
        ("port '80' is already in use by service 'hidden' (1) as an ingress port", &deployer),
    ] {
        let mut task = (**world.store.state().task(id).unwrap()).clone();
        task.status.err = error.to_owned();
        world.put(Object::Task(Arc::new(task))).await;
        let update = Some(swarm_types::UpdateStatus {
            message: format!("update paused: {error}"),
            ..Default::default()
        });
        world.put(Object::Service(Arc::new(Service { update, ..stored(&world, "shop_x") }))).await;
        for path in ["/tasks", "/services", "/services/shop_x"] {
            let shown = allowed(client.get(path).await).to_string();
            assert!(shown.contains(&error[..16]) && !shown.contains("hidden"), "{shown}");
            assert!(world.get(path).await.1.to_string().contains(error));
        }
    }
}

#[tokio::test]
async fn the_plan_of_an_update_stores_nothing_and_needs_the_rights_of_the_update() {
    let (world, deployer) = shop().await;
    let operator = Client::user(&world, UserRole::Operator, Some("shop")).await;
    allowed(
        deployer.create(&with_container(service("shop_x"), "Env", json!(["KEY=private"]))).await,
    );
    world.task(1, stored(&world, "shop_x").id, 1, Some(2)).await;
    let plan = async |client: &Client, pointer: &str, value: Value| {
        let mut shown = allowed(client.get("/services/shop_x").await);
        let path = format!("/swarm/services/shop_x/plan?version={}", shown["Version"]["Index"]);
        client.post(&path, &with(shown["Spec"].take(), pointer, value)).await
    };
    let before = world.store.state().applied();
    let image =
        allowed(plan(&deployer, "/TaskTemplate/ContainerSpec/Image", json!("nginx:2")).await);
    assert_eq!(
        image["Changes"][0]["Effect"],
        "replaces 1 task, because the image changes. An old task stops before the new one starts"
    );
    let restart = allowed(plan(&operator, "/TaskTemplate/ForceUpdate", json!(1)).await).to_string();
    assert!(restart.contains("replaces 1 task") && !restart.contains("private"), "{restart}");
    assert_eq!(world.store.state().applied(), before);
    denied(
        plan(&operator, "/TaskTemplate/ContainerSpec/Env", json!(["KEY=private"])).await,
        "'deploy'",
    );
}
