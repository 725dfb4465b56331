//! Tests the ports that a service publishes on one address.

use super::*;

const BOUND: &str = "127.0.0.1:5432:5432";

fn bound(name: &str, ports: &str) -> Value {
    with(with(service(name), REPLICAS, json!(0)), "/Labels/swarm.publish", json!(ports))
}

fn with_port(spec: Value, port: u16, mode: &str) -> Value {
    with(
        spec,
        "/EndpointSpec",
        json!({"Ports": [{"TargetPort": port, "PublishedPort": port, "PublishMode": mode}]}),
    )
}

fn open(name: &str) -> Value {
    with_port(with(service(name), REPLICAS, json!(0)), 5432, "ingress")
}

#[track_caller]
fn rejected((status, body): ApiResponse, part: &str) {
    assert!(
        status.is_client_error() && message(&body).contains(part),
        "expected {part:?}, got {status}: {body}"
    );
}

#[tokio::test]
async fn a_bound_port_has_the_grant_and_the_conflicts_of_a_host_port() {
    let (world, deployer) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    grant(&world, "--port 5432").await;
    denied(deployer.create(&bound("shop_db", BOUND)).await, "--host-port 5432");
    grant(&world, "--host-port 5432").await;
    allowed(deployer.create(&bound("shop_db", BOUND)).await);
    let without_network = with(bound("shop_b", BOUND), "/TaskTemplate/Networks", json!([]));
    for (spec, part) in [
        (open("shop_b"), "already in use"),
        (bound("shop_b", "0.0.0.0:1:1"), "invalid value"),
        (bound("shop_b", "1:1"), "invalid value"),
        (with_port(bound("shop_b", BOUND), 80, "ingress"), "the ingress network"),
        (with_port(bound("shop_b", BOUND), 5432, "host"), "the same port"),
        (
            with(without_network, "/Labels/swarm.sidecar-of", json!("db")),
            "a sidecar cannot have a published port",
        ),
    ] {
        rejected(Client::admin(&world).create(&spec).await, part);
    }
}

#[tokio::test]
async fn only_a_changed_file_opens_a_bound_port_on_all_addresses() {
    let (world, _) = shop().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let admin = Client::admin(&world);
    let file_of = |spec: Value| file("AAAA", &[json!({"Spec": spec})]);
    succeed(&world, &admin, DEPLOY, &file_of(open("shop_db"))).await;
    succeed(&world, &admin, DEPLOY, &file_of(bound("shop_db", BOUND))).await;
    let refusal = "would be open on all addresses";
    rejected(admin.update("shop_db", "", |_| open("shop_db")).await, refusal);
    rejected(admin.update("shop_db", "rollback=previous", |spec| spec).await, refusal);
    rejected(admin.post(ROLLBACK, &Value::Null).await, refusal);
    succeed(&world, &admin, DEPLOY, &file_of(open("shop_db"))).await;
}
