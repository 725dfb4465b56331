//! Tests how a stack with running services gets its first deployer.

use super::{
    routes::{route_of, routed, shop_with_proxy},
    *,
};

fn user(role: &str) -> Value {
    json!({"Name": role, "Rights": {"Role": role, "Stacks": ["shop"]}})
}

#[tokio::test]
async fn every_way_refuses_until_the_printed_grants_keep_the_routes() {
    let (world, _) = shop_with_proxy().await;
    allowed(
        world
            .post(
                "/services/create",
                &routed("bank_x", "Host(`bank.test`)", &[("middlewares.zip.compress", "true")]),
            )
            .await,
    );
    let labels = json!({STACK_LABEL: "shop", "swarm.route": "b.test:80", "swarm.route.middlewares": "zip", "swarm.api": "deployer"});
    allowed(
        world
            .post("/services/create", &with_bind(with(service("shop_x"), "/Labels", labels)))
            .await,
    );
    let version = allowed(world.post("/swarm/users/create", &user("viewer")).await)["User"]["Version"]["Index"].take();
    let command = "`swarm stack grant shop --host b.test --middleware zip`";
    denied(world.post("/swarm/users/create", &user("admin")).await, command);
    denied(
        world
            .post(
                &format!("/swarm/users/viewer/update?version={version}"),
                &user("deployer")["Rights"],
            )
            .await,
        command,
    );
    let task = Client {
        subject: Subject::Task(world.task(7, stored(&world, "shop_x").id, 1, Some(2)).await),
        ..Client::admin(&world)
    };
    for client in [task, Client::user(&world, UserRole::Deployer, None).await] {
        denied(client.create(&service("shop_new")).await, command);
        denied(
            client.post("/swarm/stacks/shop/deploy", &deployments::file("YQ==", &[])).await,
            command,
        );
        for kind in ["secrets", "configs", "networks"] {
            denied(client.post(&format!("/{kind}/create"), &named("shop_new")).await, command);
        }
    }
    assert_eq!(world.get("/swarm/stacks/shop").await.1["Policy"]["Restricted"], false);
    grant(&world, "--host b.test --middleware zip").await;
    allowed(world.post("/swarm/users/create", &user("admin")).await);
    assert_eq!(route_of(&world, "shop_x").unwrap().closed, None);
}

#[tokio::test]
async fn the_route_of_another_stack_counts_and_only_force_closes_it() {
    let (world, deployer) = shop_with_proxy().await;
    allowed(
        world
            .post(
                "/services/create",
                &routed("shop_x", "Host(`shop.test`)", &[("middlewares.zip.compress", "true")]),
            )
            .await,
    );
    let labels =
        json!({STACK_LABEL: "bank", "swarm.route": "b.test:80", "swarm.route.middlewares": "zip"});
    allowed(world.post("/services/create", &with(service("bank_x"), "/Labels", labels)).await);
    denied(
        world.post("/swarm/users/create", &user("deployer")).await,
        "service bank_x: no grant keeps",
    );
    assert!(
        !denied(deployer.create(&service("shop_new")).await, "no grant keeps").contains("bank")
    );
    allowed(world.post("/swarm/users/create?force=true", &user("deployer")).await);
    assert!(route_of(&world, "bank_x").unwrap().closed.is_some());
}

#[tokio::test]
async fn certificates_and_the_next_start_of_a_task_count() {
    let (world, _) = shop_with_proxy().await;
    let now = std::time::SystemTime::now();
    let root = swarm_pki::ServerCertificate::create_root("a", now).unwrap();
    let leaf = swarm_pki::ServerCertificate::issue("a.test", &root.chain, &root.key, now).unwrap();
    let secret = with(
        named("shop_tls"),
        "/Data",
        json!(swarm_types::Payload::from((leaf.chain + &leaf.key).into_bytes())),
    );
    allowed(
        world.post("/secrets/create", &with(secret, "/Labels/swarm.certificate", json!(""))).await,
    );
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let auth = swarm_types::RegistryAuth::of_password("r.test", "a", "b");
    world
        .put(Object::RegistryLogin(
            swarm_state::RegistryLogin::new("r.test", None, auth, crate::now()).into(),
        ))
        .await;
    for spec in [
        with(service("shop_a"), "/TaskTemplate/Networks", json!([{"Target": "host"}])),
        with_container(
            service("shop_b"),
            "Image",
            json!(format!("app:1@sha256:{}", "1".repeat(64))),
        ),
        with_container(service("shop_c"), "Image", json!("r.test/team/db:1")),
    ] {
        allowed(world.post("/services/create", &spec).await);
    }
    let flags = "--host a.test --registry r.test/team/db --image app --host-access";
    denied(world.post("/swarm/users/create", &user("deployer")).await, flags);
    grant(&world, flags).await;
    grant(&world, "--bind /srv").await;
    allowed(world.post("/services/create", &with_bind(service("shop_d"))).await);
    denied(
        world.post("/swarm/users/create", &user("deployer")).await,
        "/srv/shop is inside of a writable grant",
    );
    set_policy(&world, json!({"Revoke": grants("--bind /srv")})).await;
    allowed(world.post("/swarm/users/create", &user("deployer")).await);
}
