//! Tests the names of the restricted stack `shop` beside an admin's stack `shop_eu`.

use super::*;
use crate::registries::check_image;
use swarm_access::{Principal, View};
use swarm_protocol::images::ImageName;
use swarm_types::validate::ImageReference;

async fn create_stack(world: &World, stack: &str) -> ApiResponse {
    world
        .post(
            "/secrets/create",
            &with(named(&format!("{stack}_key")), "/Labels", json!({STACK_LABEL: stack})),
        )
        .await
}

fn with_volume(name: &str, source: &str) -> Value {
    with_container(
        service(name),
        "Mounts",
        json!([{"Type": "volume", "Source": source, "Target": "/data"}]),
    )
}

#[tokio::test]
async fn a_nested_stack_keeps_its_names_after_its_removal() {
    let (world, deployer) = shop().await;
    allowed(
        deployer
            .create(&with_container(service("shop_a_b"), "Image", json!("shop_europe_web")))
            .await,
    );
    allowed(create_stack(&world, "Shop_EU").await);
    allowed(world.delete("/secrets/Shop_EU_key").await);
    let with_field = |field, value| with_container(service("shop_x"), field, json!(value));
    for (spec, part) in [
        (with_field("Image", "shop_eu_web"), "--image shop_eu_web"),
        (with_field("Image", "docker.io/library/shop_eu:1"), "--image shop_eu"),
        (with_field("Image", "shop_eu/web"), "--image shop_eu/web"),
        (with_field("Hostname", "shop_eu_db"), "another stack"),
        (service("shop_eU_web"), "another stack"),
        (
            with(
                service("shop_x"),
                "/TaskTemplate/Networks",
                json!([{"Target": "shop_net", "Aliases": ["shop_eu_db"]}]),
            ),
            "another stack",
        ),
        (
            with(
                service("shop_x"),
                "/Labels/traefik.http.routers.shop_eu_web.priority",
                json!("1"),
            ),
            "another stack",
        ),
        (with_volume("shop_x", "shop_eu_data"), "--volume shop_eu_data"),
        (with_volume("shop_x", r#"shop_e{{index .Service.Labels "rest"}}"#), "another stack"),
    ] {
        denied(deployer.create(&spec).await, part);
    }
    for kind in ["networks", "secrets", "configs"] {
        denied(
            deployer.post(&format!("/{kind}/create"), &named("shop_eu_x")).await,
            "another stack",
        );
    }
    let state = world.store.state();
    let view =
        View { principal: Principal::of(&state, deployer.subject, crate::now()).unwrap(), state };
    let may_inspect = |image| {
        check_image(
            &view,
            &ImageName::parse(image).unwrap(),
            &ImageReference::parse(image).unwrap(),
        )
        .unwrap()
    };
    assert_eq!(["shop_web", "shop_eu_web"].map(may_inspect), [true, false]);
    allowed(deployer.create(&with_volume("shop_y", "shop_{{.Task.Slot}}_data")).await);
    grant(&world, "--image shop_eu_web").await;
    allowed(deployer.create(&with_field("Image", "shop_eu_web")).await);
    assert_eq!(problems(&Client::admin(&world), "names").await, "");
}

#[tokio::test]
async fn a_new_stack_shares_no_name_with_a_restricted_one() {
    let (world, deployer) = shop().await;
    allowed(create_stack(&world, "Shop").await);
    denied(deployer.create(&service("shop_x")).await, "only in case");
    allowed(world.delete("/secrets/Shop_key").await);
    allowed(deployer.create(&with_volume("shop_x", "shop_eu_data")).await);
    denied(create_stack(&world, "Shop").await, "only in case");
    denied(
        create_stack(&world, "shop_eu").await,
        "\"shop_eu_data\" of service shop_x; choose a name such as shop-eu",
    );
}

#[tokio::test]
async fn stored_overlaps_work_and_are_reported() {
    let (world, deployer) = shop().await;
    allowed(world.post("/services/create", &service("shop_eu_web")).await);
    allowed(create_stack(&world, "shop_eu").await);
    allowed(create_stack(&world, "shop_us").await);
    allowed(
        deployer
            .update("shop_eu_web", "", |spec| with_container(spec, "Image", json!("nginx:2")))
            .await,
    );
    let text = problems(&Client::admin(&world), "names").await;
    assert!(
        text.contains("has the service shop_eu_web")
            && text.contains("`swarm stack quota shop_us --replicas unlimited`"),
        "{text}"
    );
    assert_eq!(problems(&deployer, "names").await, "");
    allowed(world.post("/swarm/stacks/shop_eu/remove", &json!({})).await);
    denied(deployer.create(&service("shop_eu_db")).await, "another stack");
    allowed(create_stack(&world, "shop_eu").await);
}
