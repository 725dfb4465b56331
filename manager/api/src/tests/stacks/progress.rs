//! Tests the parameters and the rights of the verdict on a service.

use super::*;
use swarm_types::CauseKind;

#[tokio::test]
async fn a_malformed_parameter_is_named() {
    let world = World::new();
    world.service("web").await;

    for (query, part) in [
        ("since=yesterday", "since must be a time in RFC 3339, not \"yesterday\""),
        ("since=9999-01-01T00:00:00Z", "since must be a time"),
        ("slots=one", "slots must be numbers with commas, not \"one\""),
        ("slots=1,,2", "slots must be numbers"),
        ("slots=-1", "slots must be numbers"),
        ("node=h1", "node must be the id of a node"),
        ("node=0000000000000000000000001", "node must be empty unless the service is global"),
        ("canary=maybe", "invalid value for canary"),
    ] {
        let (status, body) = world.get(&format!("/swarm/services/web/progress?{query}")).await;

        assert_eq!(status, StatusCode::BAD_REQUEST, "{query}");
        assert!(message(&body).contains(part), "{query}: {body}");
    }
}

#[tokio::test]
async fn the_verdict_is_about_the_named_slots_and_begins_at_the_named_time() {
    let world = World::new();
    let id = world.service("web").await;
    world.task(1, id, 1, Some(1)).await;
    let since = "2024-01-02T03:04:05Z";

    let of_service = allowed(world.get("/swarm/services/web/progress").await);
    let of_slot =
        allowed(world.get(&format!("/swarm/services/web/progress?slots=1&since={since}")).await);

    let summarize = |body: &Value| json!([body["Phase"], body["Ready"], body["Desired"]]);
    assert_eq!(summarize(&of_service), json!(["updating", 1, 2]));
    assert_eq!(of_service["Since"], json!(world.stored(id).updated_at));
    assert_eq!(summarize(&of_slot), json!(["done", 1, 1]));
    assert_eq!(of_slot["Since"], since);
}

#[tokio::test]
async fn a_limited_user_gets_no_verdict_on_another_stack() {
    let (world, _) = shop().await;
    let viewer = Client::user(&world, UserRole::Viewer, Some("shop")).await;
    for name in ["shop_web", "bank_web"] {
        allowed(Client::admin(&world).create(&service(name)).await);
    }

    let own = allowed(viewer.get("/swarm/services/shop_web/progress").await);

    assert_eq!(own["Name"], "shop_web");
    for target in ["bank_web".to_owned(), stored(&world, "bank_web").id.to_string()] {
        let (status, _) = viewer.get(&format!("/swarm/services/{target}/progress")).await;
        assert_eq!(status, StatusCode::NOT_FOUND, "{target}");
    }
}

#[tokio::test]
async fn a_viewer_reads_no_quoted_value_in_the_verdict() {
    let (world, deployer) = shop().await;
    let viewer = Client::user(&world, UserRole::Viewer, Some("shop")).await;
    allowed(deployer.create(&service("shop_web")).await);
    let web = stored(&world, "shop_web");
    let id = TaskId::from_random([1; 16]);
    let failed = swarm_fixtures::task(id, web.current.template, crate::now()).with(|task| {
        task.service_id = Some(web.id);
        task.node_id = Some(node_id(2));
        task.status.state = TaskState::Failed;
        task.status.set_error(CauseKind::Other, "expanding env A=hidden");
    });
    world.put(Object::Task(Arc::new(failed))).await;

    for (client, is_shown) in [(Client::admin(&world), true), (viewer, false)] {
        let progress = allowed(client.get("/swarm/services/shop_web/progress").await);

        assert_eq!(progress["FailedTask"], json!(id));
        assert_eq!(progress.to_string().contains("hidden"), is_shown, "{progress}");
    }
}
