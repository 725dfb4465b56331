//! Tests the rights to change the data of a secret, and to see its versions.

use super::*;

pub(super) async fn set_data(client: &Client, name: &str, data: &str) -> ApiResponse {
    let stored = allowed(client.get(&format!("/secrets/{name}")).await);
    let spec = with(
        stored["Spec"].clone(),
        "/Data",
        json!(swarm_types::Payload::from(data.as_bytes().to_vec())),
    );
    client
        .post(&format!("/secrets/{name}/update?version={}", stored["Version"]["Index"]), &spec)
        .await
}

pub(super) fn with_key(spec: Value, id: &Value) -> Value {
    with_container(
        spec,
        "Secrets",
        json!([{"SecretID": id, "SecretName": "shop_key", "File": {"Name": "key"}}]),
    )
}

#[tokio::test]
async fn new_data_reaches_only_services_that_the_client_may_deploy() {
    let (world, deployer) = shop().await;
    let id = &allowed(deployer.post("/secrets/create", &named("shop_key")).await)["ID"];
    allowed(
        deployer
            .create(&with(
                with_key(service("shop_web"), id),
                "/Labels/swarm.reload",
                json!("sighup"),
            ))
            .await,
    );
    allowed(set_data(&deployer, "shop_key", "two").await);
    for spec in [with_bind(service("shop_root")), service("bank_web"), spec("plain")] {
        denied(
            world.post("/services/create", &with_key(spec, id)).await,
            "shop-deployer wrote version 2 of secret shop_key",
        );
    }
    allowed(set_data(&Client::admin(&world), "shop_key", "two").await);
    allowed(world.post("/services/create", &with_key(with_bind(service("shop_root")), id)).await);
    denied(
        set_data(&deployer, "shop_key", "three").await,
        "service shop_root, which it may not deploy",
    );
    allowed(world.delete("/services/shop_root").await);
    allowed(world.post("/services/create", &with_key(service("bank_web"), id)).await);
    assert!(
        !denied(set_data(&deployer, "shop_key", "three").await, "outside its stacks")
            .contains("bank")
    );
    allowed(set_data(&deployer, "shop_key", "two").await);
    let usage = |number: u64| json!([{"ID": id, "Current": 2, "Services": {"shop_web": [number]}}]);
    assert_eq!(allowed(deployer.get("/swarm/secret-versions").await), usage(1));
    allowed(deployer.update("shop_web", "", |spec| spec).await);
    assert_eq!(allowed(deployer.get("/swarm/secret-versions").await), usage(2));
    allowed(deployer.update("shop_web", "rollback=previous", |spec| spec).await);
    allowed(deployer.scale("shop_web", 2).await);
    assert_eq!(allowed(deployer.get("/swarm/secret-versions").await), usage(1));
    assert_eq!(allowed(deployer.get("/swarm/config-versions").await), json!([]));
}

#[tokio::test]
async fn a_granted_secret_refuses_equal_and_other_data_alike() {
    let (world, deployer) = shop().await;
    allowed(world.post("/secrets/create", &named("bank_key")).await);
    allowed(set_data(&Client::admin(&world), "bank_key", "two").await);
    assert_eq!(allowed(deployer.get("/swarm/secret-versions").await), json!([]));
    grant(&world, "--secret bank_key").await;
    let refusal = denied(set_data(&deployer, "bank_key", "two").await, "no rights for stack bank");
    assert_eq!(denied(set_data(&deployer, "bank_key", "guess").await, ""), refusal);
}

#[tokio::test]
async fn the_quota_counts_the_current_version_and_a_removal_takes_all() {
    let (world, deployer) = shop().await;
    set_policy(&world, json!({"Quota": {"secret-bytes": 4}})).await;
    allowed(deployer.post("/secrets/create", &named("shop_key")).await);
    allowed(set_data(&deployer, "shop_key", "four").await);
    denied(set_data(&deployer, "shop_key", "longer").await, "secret-bytes");
    allowed(world.delete("/secrets/shop_key").await);
    assert_eq!(world.store.state().payload_versions().count(), 0);
}
