//! Tests which services a deployment with `--prune` gives up.

use super::{
    plans::{deploy_request, plan_of, request_of},
    *,
};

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
