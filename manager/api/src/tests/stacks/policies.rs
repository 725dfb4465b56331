//! Tests the endpoints below `/swarm/stacks`.

use super::*;

#[tokio::test]
async fn an_invalid_update_changes_nothing() {
    let world = World::new();
    allowed(
        world
            .post("/swarm/stacks/bank/update", &json!({"Grant": grants("--bind /srv/bank")}))
            .await,
    );
    let flags = [
        "--port 9-1",
        "--bind srv",
        "--host *",
        "--api admin",
        "--field Image",
        "--registry team",
        "--global yes",
        "--image a:1",
    ];
    let nested = ["--bind /srv", "--bind /srv/bank/a:ro", "--bind /a --bind /a/b"];
    let others = [
        json!({"Revoke": grants("--global")}),
        json!({"AddConstraints": ["a"]}),
        json!({"DefaultLimits": {"MemoryBytes": 1}}),
    ];
    for update in
        flags.into_iter().chain(nested).map(|flags| json!({"Grant": grants(flags)})).chain(others)
    {
        assert_eq!(
            world.post("/swarm/stacks/shop/update", &update).await.0,
            StatusCode::BAD_REQUEST,
            "{update}"
        );
    }
    assert_eq!(field(&world.get("/swarm/stacks").await.1, "/Name"), ["bank"]);
}

#[tokio::test]
async fn a_grant_that_equals_root_gets_a_warning() {
    let world = World::new();
    assert_eq!(
        grant(&world, "--bind /srv/shop --bind /etc/localtime:ro --field Ulimits").await["Warnings"],
        json!([])
    );
    for flag in [
        "--bind /:ro",
        "--bind /run/a",
        "--capability cap_sys_admin",
        "--network host",
        "--field privileges",
    ] {
        assert!(grant(&world, flag).await.to_string().contains("root on a host"), "{flag}");
    }
}

#[tokio::test]
async fn a_policy_is_private_and_stays_while_it_has_a_deployer() {
    let (world, deployer) = shop().await;
    grant(&world, "--global").await;
    allowed(world.post("/swarm/stacks/bank/update", &json!({"Grant": grants("--global")})).await);
    assert_eq!(field(&deployer.get("/swarm/stacks").await.1, "/Name"), ["shop"]);
    assert_eq!(deployer.get("/swarm/stacks/bank").await.0, StatusCode::NOT_FOUND);
    assert!(message(&world.delete("/swarm/stacks/shop").await.1).contains("shop-deployer"));
    allowed(world.delete("/swarm/stacks/bank").await);
}

#[tokio::test]
async fn a_check_lists_the_grants_that_a_file_lacks() {
    let (world, deployer) = shop().await;
    let mut spec = with_container(
        with_bind(service("shop_x")),
        "Secrets",
        json!([{"SecretName": "shop_key"}, {"SecretName": "shared"}]),
    );
    spec["TaskTemplate"]["Networks"] =
        json!([{"Target": "shop_new"}, {"Target": "shop_net"}, {"Target": "edge"}]);
    spec["Labels"]["swarm.route.middlewares"] = json!("shop_zip,sso");
    spec["Labels"]["traefik.http.middlewares.shop_zip.compress"] = json!("true");
    let file = json!({"Services": [spec], "Networks": [named("shop_new")], "Secrets": [named("shop_key")]});
    let check = async || allowed(deployer.post("/swarm/stacks/shop/check", &file).await);
    assert_eq!(field(&check().await, "/Grant/Value"), ["sso", "/srv/shop", "shared", "edge"]);
    grant(&world, "--middleware sso --bind /srv/shop --secret shared --network edge").await;
    assert_eq!(check().await, json!([]));
}

#[tokio::test]
async fn the_removal_of_a_granted_network_does_not_reveal_its_use() {
    let (world, deployer) = shop().await;
    grant(&world, "--network bank_net").await;
    allowed(world.post("/services/create", &service("bank_x")).await);
    denied(
        deployer.send(Request::delete("/networks/bank_net"), String::new()).await,
        "only its owner",
    );
}
