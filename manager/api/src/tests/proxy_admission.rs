//! Tests the admission of routes and of the proxy's settings.

use super::{World, message, node, spec, with};
use http::StatusCode;
use serde_json::{Value, json};
use std::sync::Arc;
use swarm_pki::ServerCertificate;
use swarm_state::Object;
use swarm_types::{DefaultEntryPoints, NodeState, Payload, Release};

async fn world_with_ingress() -> World {
    let world = World::new();
    let (status, body) = world
        .post("/networks/create", &json!({"Name": "ingress", "Driver": "overlay", "Ingress": true}))
        .await;
    assert_eq!(status, StatusCode::CREATED, "{body}");
    world
}

async fn update_swarm(world: &World, spec: Value) -> (StatusCode, Value) {
    let version = world.store.state().cluster().unwrap().api.version.index;
    world.post(&format!("/swarm/update?version={version}"), &spec).await
}

fn routed(name: &str, route: &str) -> Value {
    with(spec(name), "/Labels", json!({"swarm.route": route}))
}

#[tokio::test]
async fn invalid_settings_are_rejected_and_a_docker_client_keeps_the_stored_ones() {
    let world = World::new();
    assert_eq!(update_swarm(&world, json!({"Proxy": {"Enabled": true}})).await.0, StatusCode::OK);
    for proxy in [
        json!({"HTTPPort": 443}),
        json!({"HTTPSPort": 0}),
        json!({"MaxConnections": 0}),
        json!({"ProxyProtocol": true}),
        json!({"Constraints": ["edge"]}),
        json!({"ACME": {"Email": "ops"}}),
        json!({"ACME": {"Directory": "http://ca.example"}}),
        json!({"ACME": {"CACert": "root.pem"}}),
    ] {
        assert_eq!(
            update_swarm(&world, json!({"Proxy": proxy})).await.0,
            StatusCode::BAD_REQUEST,
            "{proxy}"
        );
    }
    assert_eq!(update_swarm(&world, json!({})).await.0, StatusCode::OK);
    assert!(world.store.state().proxy().is_some());
}

#[tokio::test]
async fn a_stored_conflict_blocks_no_scaling_and_a_new_one_is_rejected() {
    let world = world_with_ingress().await;
    for name in ["first", "second"] {
        let (_, body) = world.post("/services/create", &routed(name, "shop.example.com")).await;
        assert!(body["Warnings"][0].as_str().unwrap().contains("--proxy=on"), "{body}");
    }
    assert_eq!(update_swarm(&world, json!({"Proxy": {"Enabled": true}})).await.0, StatusCode::OK);
    for (name, has_warning) in [("first", false), ("second", true)] {
        let version = world.store.state().service_named(name).unwrap().version.index;
        let (status, body) = world
            .update(
                name,
                version,
                &with(routed(name, "shop.example.com"), "/Mode/Replicated/Replicas", json!(2)),
            )
            .await;
        assert_eq!((status, body["Warnings"].is_array()), (StatusCode::OK, has_warning), "{body}");
    }
    let (status, body) =
        world.post("/services/create", &routed("third", "SHOP.example.com:8080")).await;
    assert!(status == StatusCode::BAD_REQUEST && message(&body).contains("first"), "{body}");
}

#[tokio::test]
async fn a_route_and_a_middleware_get_a_warning_while_a_node_of_the_proxy_is_down() {
    let world = world_with_ingress().await;
    update_swarm(&world, json!({"Proxy": {"Enabled": true}})).await;
    let mut down = node(2, "cut-off", swarm_types::Role::Worker);
    down.api.status.state = NodeState::Down;
    world.put(Object::Node(Arc::new(down))).await;
    let labels = json!({"traefik.http.middlewares.lan.ipallowlist.sourcerange": "10.0.0.0/8"});

    for (service, has_warning) in [
        (routed("shop", "shop.example.com"), true),
        (with(spec("guards"), "/Labels", labels), true),
        (spec("db"), false),
    ] {
        let (_, body) = world.post("/services/create", &service).await;

        assert_eq!(body.to_string().contains("serves the former routes"), has_warning, "{body}");
    }

    let version = world.store.state().service_named("shop").unwrap().version.index;
    let (_, unrouted) = world.update("shop", version, &spec("shop")).await;
    assert!(unrouted.to_string().contains("serves the former routes"), "{unrouted}");
}

#[tokio::test]
async fn a_route_needs_a_network_that_the_proxy_reaches() {
    let world = world_with_ingress().await;
    update_swarm(&world, json!({"Proxy": {"Enabled": true}})).await;
    let mut worker = node(2, "w1", swarm_types::Role::Worker);
    worker.api.description.engine =
        serde_json::from_value(json!({"Plugins": [{"Type": "Network", "Name": "macvlan"}]}))
            .unwrap();
    world.put(swarm_state::Object::Node(worker.into())).await;
    world
        .post("/networks/create", &json!({"Name": "lan", "Driver": "macvlan", "Scope": "swarm"}))
        .await;
    for network in ["host", "lan"] {
        let spec = with(
            routed("web", "shop.example.com"),
            "/TaskTemplate/Networks",
            json!([{"Target": network}]),
        );
        let (status, body) = world.post("/services/create", &spec).await;
        assert!(status == StatusCode::BAD_REQUEST && message(&body).contains("overlay"), "{body}");
    }
    assert_eq!(
        world.post("/services/create", &routed("web", "shop.example.com")).await.0,
        StatusCode::CREATED
    );
    assert!(message(&world.delete("/networks/ingress").await.1).contains("depends on it"));
}

#[tokio::test]
async fn the_web_ui_and_a_service_never_share_a_host() {
    let world = world_with_ingress().await;
    let settings =
        |host| json!({"Proxy": {"Enabled": true}, "API": {"Enabled": true, "UIHost": host}});
    assert_eq!(
        world.post("/services/create", &routed("shop", "shop.test:80")).await.0,
        StatusCode::CREATED
    );
    for (host, status) in [("shop.test", 400), ("*.test", 400), ("10.0.0.1", 400), ("ui.test", 200)]
    {
        assert_eq!(update_swarm(&world, settings(host)).await.0, status, "{host}");
    }
    let refusal = world.post("/services/create", &routed("other", "ui.test:80")).await.1;
    assert!(refusal.to_string().contains("the web UI already has the host ui.test"), "{refusal}");
    assert_eq!(world.get("/swarm/routes").await.1["Routes"][1]["Service"], "(web-ui)");
    assert!(
        world.post("/swarm/login-links", &json!({})).await.1["URLs"][0]
            .as_str()
            .unwrap()
            .starts_with("https://ui.test/ui/login#")
    );
}

async fn import(world: &World, query: &str, body: &Value) -> (StatusCode, Value) {
    let version = world.store.state().cluster().unwrap().api.version.index;
    world.post(&format!("/swarm/routes/import?version={version}{query}"), body).await
}

#[tokio::test]
async fn an_import_stores_everything_or_nothing_and_outlasts_an_older_client() {
    let world = World::new();
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let now = std::time::SystemTime::now();
    let root = ServerCertificate::create_root("test", now).unwrap();
    let issue = |name, time| {
        let leaf = ServerCertificate::issue(name, &root.chain, &root.key, time).unwrap();
        Payload::from(format!("{}{}", leaf.chain, *leaf.key).into_bytes())
    };
    let body = json!({
        "Proxy": {
            "Enabled": true,
            "EntryPoints": {"HTTPS": {"Middlewares": ["key@file"]}},
            "Middlewares": {"key@file.headers.customrequestheaders.x-key": "hidden"},
        },
        "Zones": {"a.test": {"Provider": "desec", "Variables": {"DESEC_TOKEN": "hidden"}}},
        "AcmeCertificates": {"new": issue("a.test", now), "old": issue("b.test", now - std::time::Duration::from_secs(10_000_000))},
        "Secrets": {"own": issue("c.test", now)},
    });
    let applied = world.store.state().applied();
    for pointer in ["/Proxy/Middlewares", "/Zones/a.test/Variables"] {
        assert_eq!(
            import(&world, "", &with(body.clone(), pointer, json!({}))).await.0,
            StatusCode::BAD_REQUEST,
            "{pointer}"
        );
    }
    let (_, plan) = import(&world, "&dry-run=true", &body).await;
    assert_eq!(
        (plan["Changes"].as_array().map(Vec::len), world.store.state().applied()),
        (Some(3), applied),
        "{plan}"
    );
    assert!(plan.to_string().contains("old is left out"), "{plan}");
    assert_eq!(import(&world, "", &body).await.1, plan);
    assert_eq!(import(&world, "", &body).await.1["Changes"], json!([]));
    let state = world.store.state();
    assert_eq!(state.min_release(), Release::V0_2);
    assert!(!json!([plan, crate::cluster_info(&state, &[]).2]).to_string().contains("hidden"));
    assert_eq!(update_swarm(&world, json!({"Proxy": {"Enabled": true}})).await.0, StatusCode::OK);
    assert_eq!(world.store.state().proxy(), state.proxy());
}

#[tokio::test]
async fn only_the_first_settings_serve_unnamed_routers_on_https() {
    for (stored, expected) in [(None, Some(DefaultEntryPoints::Both)), (Some(Box::default()), None)]
    {
        let world = World::new();
        let mut cluster = (**world.store.state().cluster().unwrap()).clone();
        cluster.api.spec.proxy = stored;
        world.put(swarm_state::Object::Cluster(cluster.into())).await;
        update_swarm(&world, json!({"Proxy": {"Enabled": true}})).await;
        let state = world.store.state();
        assert_eq!(
            (state.proxy().unwrap().entry_points().default, state.min_release()),
            (expected, Release::FIRST)
        );
    }
}

#[tokio::test]
async fn traefik_on_the_ports_of_the_proxy_is_pointed_to_the_import() {
    let traefik = with(spec("edge"), "/TaskTemplate/ContainerSpec/Image", json!("traefik:v3"));
    let traefik = with(
        traefik,
        "/EndpointSpec",
        json!({"Ports": [{"TargetPort": 443, "PublishedPort": 443}]}),
    );
    let on = json!({"Proxy": {"Enabled": true}});
    let [first, second] = [world_with_ingress().await, world_with_ingress().await];
    update_swarm(&first, on.clone()).await;
    for (_, body) in [
        first.post("/services/create", &traefik).await,
        second.post("/services/create", &traefik).await,
        update_swarm(&second, on).await,
    ] {
        assert!(body.to_string().contains("swarm route import"), "{body}");
    }
}

#[tokio::test]
async fn the_proxy_starts_beside_traefik_only_after_an_import() {
    for (field, value) in [
        ("Image", json!("traefik:v3")),
        ("Args", json!(["--providers.swarm.exposedByDefault=false"])),
        ("Env", json!(["TRAEFIK_PROVIDERS_SWARM=true"])),
    ] {
        let world = World::new();
        let traefik = with(spec("edge"), &format!("/TaskTemplate/ContainerSpec/{field}"), value);
        assert_eq!(world.post("/services/create", &traefik).await.0, StatusCode::CREATED);
        let on = json!({"Proxy": {"Enabled": true}});

        let (_, refusal) = update_swarm(&world, on.clone()).await;
        assert!(message(&refusal).contains("Traefik in the service edge"), "{refusal}");
        assert!(world.store.state().proxy().is_none());

        let (_, plan) = import(&world, "", &json!({"Proxy": {"TraefikImported": true}})).await;
        assert!(plan.to_string().contains("the proxy may serve"), "{plan}");
        assert_eq!(update_swarm(&world, on).await.0, StatusCode::OK);
        assert!(world.store.state().proxy().unwrap().traefik_imported);
    }
}

#[tokio::test]
async fn the_labels_of_an_unseen_traefik_hold_back_only_the_first_start() {
    for (has_been_on, expected) in [(false, StatusCode::BAD_REQUEST), (true, StatusCode::OK)] {
        let world = world_with_ingress().await;
        let labels = json!({"traefik.http.routers.admin.rule": "Host(`admin.test`)"});
        let hidden = with(spec("admin"), "/Labels", labels);
        assert_eq!(world.post("/services/create", &hidden).await.0, StatusCode::CREATED);
        if has_been_on {
            let mut cluster = (**world.store.state().cluster().unwrap()).clone();
            cluster.route_ca = Some(swarm_state::KeyedChain {
                chain: String::new(),
                key: swarm_state::PrivateKey("key".into()),
                issued_at: crate::now(),
                expires_at: crate::now(),
            });
            world.put(Object::Cluster(cluster.into())).await;
        }

        let (status, body) = update_swarm(&world, json!({"Proxy": {"Enabled": true}})).await;

        assert_eq!(status, expected, "{body}");
        assert_eq!(world.store.state().proxy().is_some(), has_been_on);
    }
}
