//! Tests the stored logins, and deployments whose look-up of a digest has failed. No engine is
//! connected, so no login is checked.

use super::{
    deployments::{DEPLOY, file, idle, succeed},
    *,
};
use swarm_access::{Principal, View, credentials_for_lookup, login_for_service};
use swarm_health::{LoginFailure, LoginOwner};
use swarm_types::{STACK_IMAGE_LABEL, validate::ImageReference};

const PLATFORMS: &str = "/TaskTemplate/Placement/Platforms";

fn from_file(spec: Value, image: &str) -> Value {
    with_container(
        with(spec, &format!("/Labels/{STACK_IMAGE_LABEL}"), json!(image)),
        "Image",
        json!(image),
    )
}

fn pinned(spec: Value) -> Value {
    let spec = with_container(
        from_file(spec, "web"),
        "Image",
        json!(format!("web:latest@sha256:{}", "1".repeat(64))),
    );
    with(spec, PLATFORMS, json!([{"Architecture": "amd64", "OS": "linux"}]))
}

fn image(world: &World) -> String {
    stored(world, "shop_web")
        .current
        .spec
        .task_template
        .container_spec
        .as_ref()
        .unwrap()
        .image
        .clone()
}

#[tokio::test]
async fn an_unchanged_file_without_its_digest_changes_nothing() {
    let (world, deployer) = shop().await;
    let spec = || idle("shop_web", "web")["Spec"].clone();
    let request = |spec: Value| file("YQ==", &[json!({"Spec": spec})]);
    let auth = swarm_types::RegistryAuth::of_password("docker.io", "ci", "token");
    succeed(
        &world,
        &deployer,
        DEPLOY,
        &with(request(pinned(spec())), "/RegistryAuth", json!({"shop_web": auth.header()})),
    )
    .await;
    let before = stored(&world, "shop_web").current;
    let plan =
        allowed(deployer.post("/swarm/stacks/shop/plan", &request(from_file(spec(), "web"))).await);
    assert!(
        plan["Changes"] == json!([]) && plan["Warnings"].to_string().contains("keeps its digest"),
        "{plan}"
    );
    succeed(&world, &deployer, DEPLOY, &request(from_file(spec(), "web"))).await;
    assert!(before.registry_auth.is_some() && stored(&world, "shop_web").current == before);
    succeed(&world, &deployer, DEPLOY, &request(from_file(spec(), "web:2"))).await;
    assert_eq!(image(&world), "web:2");
}

#[tokio::test]
async fn the_deployment_of_the_docker_cli_keeps_the_digest_and_an_update_may_remove_it() {
    let (world, deployer) = shop().await;
    allowed(deployer.create(&pinned(service("shop_web"))).await);
    let before = stored(&world, "shop_web").current;
    let response =
        allowed(deployer.update("shop_web", "", |_| from_file(service("shop_web"), "web")).await);
    assert!(response["Warnings"].to_string().contains("keeps its digest"), "{response}");
    assert_eq!(stored(&world, "shop_web").current, before);
    allowed(
        deployer
            .update("shop_web", "", |spec| with_container(spec, "Image", json!("web:latest")))
            .await,
    );
    assert_eq!(image(&world), "web:latest");
}

/// The version gate asks the manager for its release.
async fn upgraded_shop() -> (World, Client) {
    let (world, deployer) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    (world, deployer)
}

async fn log_in(client: &Client, query: &str, username: &str) -> ApiResponse {
    client
        .post(
            &format!("/swarm/registries/docker.io/login?{query}"),
            &json!({"Username": username, "Password": "hidden"}),
        )
        .await
}

#[tokio::test]
async fn a_deployer_manages_only_the_logins_of_its_stack() {
    let (world, deployer) = upgraded_shop().await;
    let admin = Client::admin(&world);
    allowed(log_in(&admin, "", "all").await);
    allowed(log_in(&admin, "stack=bank", "bank").await);
    denied(log_in(&deployer, "", "shop").await, "without --stack");
    denied(log_in(&deployer, "stack=bank", "shop").await, "no rights");
    denied(
        deployer
            .send(Request::delete("/swarm/registries/docker.io?stack=bank"), String::new())
            .await,
        "no rights",
    );
    denied(
        deployer
            .post("/swarm/registries/docker.io/login?stack=shop", &json!({"Helper": "pass"}))
            .await,
        "'cluster'",
    );
    denied(
        deployer
            .post(
                "/swarm/registries/r.test/login?stack=shop",
                &json!({"Username": "a", "Password": "b"}),
            )
            .await,
        "--registry",
    );
    for body in
        [json!({"Username": "a"}), json!({"Helper": "../sh"}), json!({"Helper": "not-installed"})]
    {
        assert_eq!(
            admin.post("/swarm/registries/docker.io/login", &body).await.0,
            StatusCode::BAD_REQUEST,
            "{body}"
        );
    }
    for username in ["old", "shop"] {
        allowed(log_in(&deployer, "stack=shop", username).await);
    }
    assert_eq!(field(&allowed(deployer.get("/swarm/registries").await), "/Username"), ["shop"]);
    let list = allowed(admin.get("/swarm/registries").await);
    assert_eq!(field(&list, "/Username"), ["all", "bank", "shop"]);
    let state = world.store.state();
    let records = state.access().audit_log().after(0);
    let last = records.last().unwrap();
    assert_eq!(
        [&last.action, &last.object, &last.stack, &last.detail],
        ["registry.store", "docker.io", "shop", "user shop"]
    );
    assert!(!format!("{list}{state:?}").contains("hidden"));
    assert_eq!(state.min_release(), swarm_types::Release::V0_2);
    allowed(
        deployer
            .send(Request::delete("/swarm/registries/docker.io?stack=shop"), String::new())
            .await,
    );
    assert_eq!(allowed(deployer.get("/swarm/registries").await), json!([]));
}

#[tokio::test]
async fn a_restricted_stack_uses_the_login_of_the_cluster_only_with_a_grant() {
    let (world, deployer) = upgraded_shop().await;
    allowed(
        deployer.create(&with_container(service("shop_web"), "Image", json!("team/web"))).await,
    );
    allowed(world.post("/services/create", &service("bank_web")).await);
    allowed(log_in(&Client::admin(&world), "", "all").await);
    // The users for the pulls of both stacks, and for a look-up of the deployer.
    let users = || {
        let state = world.store.state();
        let view = View {
            principal: Principal::of(&state, deployer.subject, crate::now()).unwrap(),
            state,
        };
        let [bank, shop] = ["bank_web", "shop_web"]
            .map(|name| login_for_service(&view.state, &stored(&world, name).current.spec));
        let image = ImageReference::parse("team/web").unwrap();
        assert_eq!(credentials_for_lookup(&view, Some("bank"), &image), []);
        let [bank, shop] = [bank, shop].map(|login| login.map(|login| login.auth.clone()));
        let lookup = credentials_for_lookup(&view, None, &image).into_iter().next();
        [bank, shop, lookup.and_then(|first| first.auth.ok())]
            .map(|auth| auth.and_then(|auth| auth.field("username")).unwrap_or_default())
    };
    assert_eq!(users(), ["all", "", ""]);
    grant(&world, "--registry docker.io/team").await;
    assert_eq!(users(), ["all", "all", "all"]);
    allowed(log_in(&deployer, "stack=shop", "shop").await);
    assert_eq!(users(), ["all", "shop", "shop"]);
    let admin = View { state: world.store.state(), principal: Principal::local() };
    assert_eq!(
        credentials_for_lookup(&admin, None, &ImageReference::parse("team/web").unwrap())[0]
            .source
            .to_string(),
        "the login of the cluster"
    );
}

#[tokio::test]
async fn a_refused_login_is_a_problem_of_its_stack() {
    let (world, deployer) = upgraded_shop().await;
    allowed(log_in(&deployer, "stack=shop", "shop").await);
    let failure = |owner| LoginFailure {
        owner,
        registry: "docker.io".into(),
        error: "expired".into(),
        since: crate::now(),
    };
    world.context.status.login_failures.send_replace(vec![
        failure(LoginOwner::Cluster),
        failure(LoginOwner::Stack("shop".into())),
    ]);
    assert_eq!(field(&allowed(deployer.get("/swarm/registries").await), "/Error"), ["expired"]);
    let problems = allowed(deployer.get("/swarm/summaries/problems").await).to_string();
    assert!(
        problems.contains("swarm registry login --stack shop")
            && !problems.contains("login of the cluster"),
        "{problems}"
    );
    assert!(
        allowed(world.get("/swarm/doctor").await)
            .to_string()
            .contains("the login of the cluster to docker.io does not work")
    );
}
