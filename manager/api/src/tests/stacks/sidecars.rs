//! Tests the admission of sidecars.

use super::*;

const PRIMARY: &str = "/Labels/swarm.sidecar-of";

/// Has the network that `docker stack deploy` adds.
fn sidecar(name: &str, primary: &str) -> Value {
    with(
        with(service(name), PRIMARY, json!(primary)),
        "/TaskTemplate/Networks",
        json!([{"Target": "shop_default"}]),
    )
}

#[track_caller]
fn invalid((status, body): ApiResponse, part: &str) {
    assert!(
        status == StatusCode::BAD_REQUEST && message(&body).contains(part),
        "expected {part:?}, got {status}: {body}"
    );
}

#[tokio::test]
async fn a_sidecar_shows_the_mode_of_its_primary_and_accepts_it_back() {
    let (world, deployer) = shop().await;
    grant(&world, "--global").await;
    assert!(
        allowed(deployer.create(&sidecar("shop_log", "web")).await)
            .to_string()
            .contains("until a service named shop_web exists")
    );
    assert_eq!(
        deployer.get("/services/shop_log").await.1["Spec"].pointer(REPLICAS),
        Some(&json!(0))
    );
    allowed(deployer.create(&with(service("shop_web"), "/Mode", json!({"Global": {}}))).await);
    assert_eq!(deployer.get("/services/shop_log").await.1["Spec"]["Mode"], json!({"Global": {}}));
    let operator = Client::user(&world, UserRole::Operator, Some("shop")).await;
    allowed(
        operator
            .update("shop_log", "", |spec| with(spec, "/TaskTemplate/ForceUpdate", json!(1)))
            .await,
    );
    invalid(
        deployer.update("shop_log", "", |spec| with(spec, PRIMARY, json!("db"))).await,
        "create it again",
    );
}

#[tokio::test]
async fn settings_and_pairs_that_cannot_work_are_refused_in_any_order() {
    let (_world, deployer) = shop().await;
    allowed(deployer.create(&sidecar("shop_log", "web")).await);
    let new = || sidecar("shop_x", "web");
    let job = |spec| with(spec, "/Mode", json!({"ReplicatedJob": {}}));
    for (spec, part) in [
        (
            with(new(), "/EndpointSpec/Ports", json!([{"TargetPort": 80}])),
            "a published port; set that on its primary shop_web",
        ),
        (with(service("shop_x"), PRIMARY, json!("web")), "a network"),
        (with_container(new(), "Hostname", json!("x")), "a hostname"),
        (with_container(new(), "DNSConfig", json!({"Search": ["example.com"]})), "a DNS setting"),
        (with_container(new(), "Hosts", json!(["10.0.0.1 x"])), "an extra host"),
        (with_container(new(), "Sysctls", json!({"net.core.somaxconn": "9"})), "a sysctl"),
        (with(new(), "/Labels/swarm.canary", json!("1")), "the label swarm.canary"),
        (with(new(), "/Labels/swarm.sidecar.volumes", json!("yes")), "rw or ro"),
        (with(service("shop_x"), "/Labels/swarm.sidecar.volumes", json!("ro")), "needs the label"),
        (job(new()), "shop_x is a job"),
        (job(service("shop_web")), "shop_web is a job"),
        (sidecar("shop_x", "x"), "shop_x cannot both"),
        (sidecar("shop_x", "log"), "shop_log cannot both"),
        (sidecar("shop_web", "log"), "shop_web cannot both"),
    ] {
        invalid(deployer.create(&spec).await, part);
    }
}

#[tokio::test]
async fn a_service_of_another_stack_looks_like_a_missing_one() {
    let (world, deployer) = shop().await;
    allowed(world.post("/services/create", &service("bank_web")).await);
    allowed(world.post("/services/create", &spec("shop_web")).await);
    allowed(world.post("/services/create", &with(spec("audit"), PRIMARY, json!("shop_db"))).await);
    allowed(deployer.create(&service("shop_db")).await);
    for (name, primary) in [("shop_a", "bank_web"), ("shop_b", "shop_web"), ("shop_c", "missing")] {
        assert!(
            allowed(deployer.create(&sidecar(name, primary)).await)
                .to_string()
                .contains("has no task until")
        );
    }
    let state = world.store.state();
    assert!(state.services().all(|service| state.primary_of(&service.current.spec).is_none()));
}

#[tokio::test]
async fn a_deployer_shares_no_namespace_with_a_service_beyond_the_grants() {
    let world = World::new();
    world.worker(2, "w1").await;
    allowed(world.post("/networks/create", &named("shop_net")).await);
    let admin = Client::admin(&world);
    allowed(admin.create(&with_bind(sidecar("shop_audit", "db"))).await);
    allowed(
        admin
            .create(&with(
                service("shop_host"),
                "/TaskTemplate/Networks",
                json!([{"Target": "host"}]),
            ))
            .await,
    );
    allowed(
        admin
            .create(&with(service("shop_api"), "/Labels/swarm.api", json!("viewer:cluster")))
            .await,
    );
    let deployer = Client::user(&world, UserRole::Deployer, Some("shop")).await;
    for spec in [
        service("shop_db"),
        sidecar("shop_x", "db"),
        sidecar("shop_x", "host"),
        sidecar("shop_x", "api"),
    ] {
        denied(deployer.create(&spec).await, "exceeds the grants of the stack");
    }
    denied(
        deployer.update("shop_audit", "", |_| sidecar("shop_audit", "db")).await,
        "exceeds the grants of the stack",
    );
    grant(&world, "--host-access").await;
    allowed(deployer.create(&sidecar("shop_early", "web")).await);
    denied(admin.create(&with_bind(service("shop_web"))).await, "cannot be a sidecar or have one");
    grant(&world, "--bind /srv/shop").await;
    allowed(admin.create(&with_bind(service("shop_web"))).await);
    allowed(deployer.create(&service("shop_db")).await);
}

#[tokio::test]
async fn the_quota_counts_a_sidecar_once_for_each_task_of_its_primary() {
    let (world, deployer) = shop().await;
    set_policy(&world, json!({"Quota": {"replicas": 7}})).await;
    allowed(deployer.create(&sidecar("shop_log", "web")).await);
    denied(deployer.create(&with(service("shop_web"), REPLICAS, json!(4))).await, "needs 8");
    allowed(deployer.create(&with(service("shop_web"), REPLICAS, json!(3))).await);
    denied(deployer.scale("shop_web", 4).await, "needs 8");
    denied(deployer.create(&sidecar("shop_tls", "web")).await, "needs 9");
    assert!(allowed(deployer.scale("shop_log", 9).await).to_string().contains("has no effect"));
    assert_eq!(deployer.get("/swarm/stacks/shop").await.1["Usage"]["replicas"], 6);
}
