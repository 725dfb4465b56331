//! Tests which services a deployment with `--prune` gives up.

use super::{
    plans::{deploy_request, plan_of, request_of},
    *,
};
use std::time::Duration;
use swarm_admission::stacks::step::advance_stack;
use swarm_deploy::LeaderTime;

const REFUSAL: &str = "shop_new: no node satisfies its placement, so it cannot replace shop_old";

#[tokio::test(start_paused = true)]
async fn no_service_is_pruned_for_a_successor_that_matches_no_node() {
    // Each case has the keys of the old and of the new service, and the mode of both.
    let cases = [
        ("image: x", "image: x", "global", true),
        ("image: x", "image: y", "global", true),
        ("image: x, ports: ['8080:80']", "image: y, ports: ['8080:80']", "replicated", true),
        // The deployment waits for this replica, and the old one keeps running.
        ("image: x", "image: x", "replicated", false),
    ];
    for (old, new, mode, is_refused) in cases {
        let (world, _) = shop().await;
        let admin = Client::admin(&world);
        let file = |name: &str, keys: &str, rule: &str| {
            "services: {NAME: {KEYS, deploy: {mode: MODE, placement: {constraints: [RULE]}}}}"
                .replace("NAME", name)
                .replace("KEYS", keys)
                .replace("MODE", mode)
                .replace("RULE", rule)
        };
        let first = request_of(&admin, &file("old", old, "node.role==manager")).await;
        allowed(admin.post("/swarm/stacks/shop/deploy", &first).await);

        let typo = request_of(&admin, &file("new", new, "node.labels.typo==yes")).await;
        let of_typo = plan_of(&admin, &typo).await.errors.join("\n");
        let correct = request_of(&admin, &file("new", new, "node.role==manager")).await;
        let of_correct = plan_of(&admin, &correct).await.errors.join("\n");

        assert_eq!(of_typo.contains(REFUSAL), is_refused, "{new}, {mode}: {of_typo}");
        assert_eq!(of_correct, "", "{new}, {mode}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_service_of_a_disabled_profile_stays() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let all = "services: {web: {image: x}, adminer: {image: x}, old: {image: x}}";
    deploy_request(&world, &admin, &request_of(&admin, all).await).await;

    let later = "services: {web: {image: x}, adminer: {image: x, profiles: [debug]}}";
    deploy_request(&world, &admin, &request_of(&admin, later).await).await;

    assert_eq!(world.get("/services/shop_adminer").await.0, StatusCode::OK);
    assert_eq!(world.get("/services/shop_old").await.0, StatusCode::NOT_FOUND);
}

#[tokio::test(start_paused = true)]
async fn no_service_is_pruned_for_a_successor_that_its_affinity_keeps_from_each_node() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let first = request_of(&admin, "services: {old: {image: x, deploy: {mode: global}}}").await;
    allowed(admin.post("/swarm/stacks/shop/deploy", &first).await);

    // The new partner has no task yet, and will get one.
    for (partner, is_refused) in [("typo", true), ("db", false)] {
        let file = "services: {db: {image: y}, new: {image: x, deploy: {mode: global, \
            labels: {swarm.placement.with: PARTNER}}}}"
            .replace("PARTNER", partner);

        let errors = plan_of(&admin, &request_of(&admin, &file).await).await.errors.join("\n");

        assert_eq!(errors.contains(REFUSAL), is_refused, "{partner}: {errors}");
    }
}

const OLD_SITE: &str = "services: {old: {image: x, ports: ['8080:80']}}";
const NEW_SITE: &str = "services: {new: {image: y, ports: ['8080:80']}}";

/// Returns the services whose endpoint has a port.
fn list_publishers(world: &World) -> Vec<String> {
    let state = world.store.state();
    let publishers = state.services().filter(|service| !service.endpoint.ports.is_empty());
    publishers.map(|service| service.current.spec.name.clone()).collect()
}

/// Deploys a file while no planner runs, so that it fails at its timeout.
async fn time_out(world: &World, client: &Client, file: &str) {
    allowed(client.post("/swarm/stacks/shop/deploy", &request_of(client, file).await).await);

    // The second timeout ends the wait for a service that has got its port back.
    let leader_since = crate::now();
    for seconds in [3600, 7200] {
        let now = leader_since.after(Duration::from_secs(seconds));
        let time = LeaderTime { now, leader_since };
        advance_stack(&world.context.committer, "shop", time).await.unwrap();
    }
    assert_eq!(world.get("/swarm/stacks/shop/deployment").await.1["Outcome"], "failed");
}

async fn list_revisions(client: &Client) -> Vec<Value> {
    let history = allowed(client.get("/swarm/stacks/shop/history").await);
    history.as_array().unwrap().iter().map(|revision| revision["Description"].clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_pruned_service_keeps_its_ingress_port_until_its_successor_is_ready() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    deploy_request(&world, &admin, &request_of(&admin, OLD_SITE).await).await;
    let before = stored(&world, "shop_old");

    time_out(&world, &admin, NEW_SITE).await;

    assert_eq!(list_publishers(&world), ["shop_old"]);
    assert_eq!(stored(&world, "shop_old").spec_version, before.spec_version);

    // The successor cannot serve without a prune.
    let request = request_of(&admin, NEW_SITE).await;
    let unpruned = plan_of(&admin, &with(request.clone(), "/Prune", json!(false))).await;
    assert!(unpruned.errors.concat().contains("already in use"), "{:?}", unpruned.errors);
    let (_, refusal) =
        admin.update("shop_new", "", |spec| with_container(spec, "Image", json!("z"))).await;
    assert!(message(&refusal).contains("already in use"), "{refusal}");

    deploy_request(&world, &admin, &request).await;

    assert_eq!(list_publishers(&world), ["shop_new"]);
    assert_eq!(list_revisions(&admin).await, ["changed new, old", "created"]);
}

#[tokio::test(start_paused = true)]
async fn a_port_that_a_failed_deployment_has_moved_is_no_change_of_another_client() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    let first = request_of(&admin, OLD_SITE).await;
    deploy_request(&world, &admin, &first).await;
    let moved =
        "services: {old: {image: z, depends_on: [new]}, new: {image: y, ports: ['8080:80']}}";
    time_out(&world, &admin, moved).await;
    assert_eq!(list_publishers(&world), ["shop_old"]);

    allowed(admin.post("/swarm/stacks/shop/deploy", &first).await);

    assert_eq!(list_revisions(&admin).await, ["changed old, new", "changed new, old", "created"]);
}

#[tokio::test(start_paused = true)]
async fn a_successor_is_judged_by_the_route_that_it_will_get() {
    let (world, _) = routes::shop_with_proxy().await;
    let admin = Client::admin(&world);
    let file = "services: {NAME: {image: x, deploy: {labels: ['swarm.route=shop.test:80']}}}";
    deploy_request(&world, &admin, &request_of(&admin, &file.replace("NAME", "old")).await).await;

    let renamed = request_of(&admin, &file.replace("NAME", "new")).await;
    allowed(admin.post("/swarm/stacks/shop/deploy", &renamed).await);

    let future = swarm_routes::compile_routes_after_prunes(&world.store.state()).unwrap();
    assert!(future.routes.iter().any(|route| route.service_name == "shop_new"));
    assert!(routes::route_of(&world, "shop_old").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_service_that_stays_keeps_its_ingress_port_until_the_receiver_is_ready() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    deploy_request(&world, &admin, &request_of(&admin, OLD_SITE).await).await;
    let before = stored(&world, "shop_old");
    let moved = "services: {old: {image: x}, new: {image: y, ports: ['8080:80']}}";

    time_out(&world, &admin, moved).await;

    assert_eq!(list_publishers(&world), ["shop_old"]);
    assert_eq!(stored(&world, "shop_old").spec_version, before.spec_version);

    deploy_request(&world, &admin, &request_of(&admin, moved).await).await;

    assert_eq!(list_publishers(&world), ["shop_new"]);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_moves_an_ingress_port_back_when_its_receiver_is_ready() {
    let (world, _) = shop().await;
    let admin = Client::admin(&world);
    for file in [
        "services: {a: {image: x, ports: ['8080:80']}, b: {image: x}}",
        "services: {a: {image: y}, b: {image: y, ports: ['8080:80']}}",
    ] {
        deploy_request(&world, &admin, &request_of(&admin, file).await).await;
    }

    allowed(admin.post("/swarm/stacks/shop/rollback", &Value::Null).await);

    assert_eq!(list_publishers(&world), ["shop_b"]);

    super::plans::settle(&world).await;

    assert_eq!(list_publishers(&world), ["shop_a"]);
}

#[tokio::test(start_paused = true)]
async fn an_older_receiver_is_judged_by_a_route_that_the_giver_still_serves() {
    let (world, _) = routes::shop_with_proxy().await;
    let admin = Client::admin(&world);
    let routed = "{image: x, deploy: {labels: ['swarm.route=shop.test:80']}}";
    for file in ["services: {api: {image: x}}", "services: {api: {image: x}, web: ROUTED}"] {
        let request = request_of(&admin, &file.replace("ROUTED", routed)).await;
        deploy_request(&world, &admin, &request).await;
    }

    let moved = "services: {api: ROUTED, web: {image: x}}".replace("ROUTED", routed);
    allowed(admin.post("/swarm/stacks/shop/deploy", &request_of(&admin, &moved).await).await);

    let state = world.store.state();
    let present = swarm_routes::compile_routes(&state);
    let future = swarm_routes::compile_routes_after_prunes(&state).unwrap();
    for (set, expected) in [(present, "shop_web"), (future, "shop_api")] {
        let open = set.routes.iter().filter(|route| route.closed.is_none());
        let names = Vec::from_iter(open.map(|route| route.service_name.as_str()));
        assert!(names.contains(&expected), "{names:?}");
    }
}
