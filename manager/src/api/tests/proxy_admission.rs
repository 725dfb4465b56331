//! Tests the admission of routes and of the proxy's settings.

use super::{World, message, node, spec, with};
use http::StatusCode;
use serde_json::{Value, json};

async fn world_with_ingress() -> World {
    let world = World::new();
    let (status, body) = world.post("/networks/create", &json!({"Name": "ingress", "Driver": "overlay", "Ingress": true})).await;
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
        assert_eq!(update_swarm(&world, json!({"Proxy": proxy})).await.0, StatusCode::BAD_REQUEST, "{proxy}");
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
        let (status, body) =
            world.update(name, version, &with(routed(name, "shop.example.com"), "/Mode/Replicated/Replicas", json!(2))).await;
        assert_eq!((status, body["Warnings"].is_array()), (StatusCode::OK, has_warning), "{body}");
    }
    let (status, body) = world.post("/services/create", &routed("third", "SHOP.example.com:8080")).await;
    assert!(status == StatusCode::BAD_REQUEST && message(&body).contains("first"), "{body}");
}

#[tokio::test]
async fn a_route_needs_a_network_that_the_proxy_reaches() {
    let world = world_with_ingress().await;
    update_swarm(&world, json!({"Proxy": {"Enabled": true}})).await;
    let mut worker = node(2, "w1", swarm_types::Role::Worker);
    worker.api.description.engine = serde_json::from_value(json!({"Plugins": [{"Type": "Network", "Name": "macvlan"}]})).unwrap();
    world.put(swarm_state::Object::Node(worker.into())).await;
    world.post("/networks/create", &json!({"Name": "lan", "Driver": "macvlan", "Scope": "swarm"})).await;
    for network in ["host", "lan"] {
        let spec = with(routed("web", "shop.example.com"), "/TaskTemplate/Networks", json!([{"Target": network}]));
        let (status, body) = world.post("/services/create", &spec).await;
        assert!(status == StatusCode::BAD_REQUEST && message(&body).contains("overlay"), "{body}");
    }
    assert_eq!(world.post("/services/create", &routed("web", "shop.example.com")).await.0, StatusCode::CREATED);
    assert!(message(&world.delete("/networks/ingress").await.1).contains("depends on it"));
}

#[tokio::test]
async fn the_web_ui_and_a_service_never_share_a_host() {
    let world = world_with_ingress().await;
    let settings = |host| json!({"Proxy": {"Enabled": true}, "API": {"Enabled": true, "UIHost": host}});
    assert_eq!(world.post("/services/create", &routed("shop", "shop.test:80")).await.0, StatusCode::CREATED);
    for (host, status) in [("shop.test", 400), ("*.test", 400), ("10.0.0.1", 400), ("ui.test", 200)] {
        assert_eq!(update_swarm(&world, settings(host)).await.0, status, "{host}");
    }
    let refusal = world.post("/services/create", &routed("other", "ui.test:80")).await.1;
    assert!(refusal.to_string().contains("the web UI already has the host ui.test"), "{refusal}");
    assert_eq!(world.get("/swarm/routes").await.1["Routes"][1]["Service"], "(web-ui)");
    assert!(world.post("/swarm/login-links", &json!({})).await.1["URLs"][0].as_str().unwrap().starts_with("https://ui.test/ui/login#"));
}
