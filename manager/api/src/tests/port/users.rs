//! Tests the endpoints of users.

use super::*;
use swarm_monitoring::ClusterSurvey;

#[tokio::test]
async fn invalid_users_get_one_clear_error() {
    let world = World::new();
    create_user(&world, "ann", of_cluster("viewer"), "token").await;
    for (pointer, value, text) in [
        ("/Name", json!("(local)"), "the name of a user"),
        ("/Name", json!("a".repeat(64)), "the name of a user"),
        ("/Name", json!("ann"), "already exists"),
        ("/Rights/Cluster", json!(true), "either"),
        ("/Rights/Stacks", json!([]), "either"),
        ("/Rights/Stacks", json!([""]), "invalid stack"),
        ("/Rights/Stacks", json!(["shop_a"]), "invalid stack"),
        ("/Rights/Allow", json!(["cluster"]), "only with a role"),
        ("/Credential/Expiry", json!(-1), "expiry"),
        ("/Credential/Expiry", json!(i64::MAX), "expiry"),
    ] {
        let user =
            with(json!({"Name": "bob", "Rights": of_stack("deployer", "shop")}), pointer, value);
        let (status, body) = world.post("/swarm/users/create", &user).await;
        assert!(status.is_client_error() && message(&body).contains(text), "{user}: {body}");
    }
    for count in 2..=9 {
        assert_eq!(
            world.post("/swarm/users/ann/rotate", &json!({"Keep": true})).await.0,
            if count <= 8 { 200 } else { 400 }
        );
    }
}

#[tokio::test]
async fn a_deployer_restricts_its_stack_with_warnings_and_its_token_is_not_stored() {
    let world = World::new();
    world
        .post(
            "/services/create",
            &with(spec("shop_web"), "/Labels/com.docker.stack.namespace", json!("shop")),
        )
        .await;
    create_user(&world, "ann", of_stack("operator", "shop"), "token").await;
    assert_eq!(world.store.state().access().policy("shop"), None);
    let issued = create_user(&world, "ci", of_stack("deployer", "shop"), "token").await;
    for text in ["swarm stack grant shop --managers", "now restricted", "--api=on"] {
        assert!(issued.warnings.concat().contains(text), "{text}");
    }
    assert_eq!(issued.addresses, ["10.0.0.1:2376"]);
    let state = world.store.state();
    assert!(state.access().policy("shop").unwrap().restricted);
    assert!(!format!("{:?}", state.access()).contains(issued.token.rsplit('-').next().unwrap()));
    let findings_after = |days: u64| {
        let view = swarm_access::View {
            state: state.clone(),
            principal: swarm_access::Principal::local(),
        };
        let survey = ClusterSurvey {
            now: crate::now().after(Duration::from_secs(days * 86_400)),
            ..ClusterSurvey::new(&view, Vec::new())
        };
        survey
            .list_problems(&world.context.problems, &view)
            .iter()
            .filter(|problem| problem.check == "users")
            .count()
    };
    assert_eq!([75, 77, 91].map(findings_after), [0, 2, 2]);
}

#[tokio::test]
async fn the_admin_of_a_stack_gains_neither_rights_nor_time() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    let admin = create_user(&world, "ann", of_stack("admin", "shop"), "token").await;
    create_user(&world, "later", of_stack("viewer", "shop"), "token").await;
    let both = json!({"Role": "viewer", "Stacks": ["shop", "blog"]});
    create_user(&world, "both", both.clone(), "token").await;
    assert_eq!(
        field(&dialer.call(&admin, "GET /swarm/users", Value::Null).await.1, "/Name"),
        ["ann", "later"]
    );
    assert_eq!(dialer.call(&admin, "POST /swarm/users/both/rotate", json!({})).await.0, 404);
    for (name, rights) in
        [("ann", both), ("ann", of_cluster("viewer")), ("later", of_stack("admin", "shop"))]
    {
        let version = &world.get(&format!("/swarm/users/{name}")).await.1["Version"]["Index"];
        assert_eq!(
            dialer
                .call(&admin, &format!("POST /swarm/users/{name}/update?version={version}"), rights)
                .await
                .0,
            403,
            "{name}"
        );
    }
    for line in ["POST /swarm/users/create", "POST /swarm/users/ann/rotate"] {
        let (_, issued) = dialer
            .call(&admin, line, json!({"Name": "new", "Rights": of_stack("admin", "shop")}))
            .await;
        assert_eq!(issued["ExpiresAt"], json!(admin.expires_at));
    }
}

#[tokio::test(start_paused = true)]
async fn the_users_of_a_stack_share_the_limits_of_the_audit_log_and_of_problems() {
    let world = World::new();
    for number in 0..=30 {
        let user = create_user(
            &world,
            &format!("u{number}"),
            of_stack("viewer", if number < 30 { "shop" } else { "blog" }),
            "token",
        )
        .await;
        let subject = Subject::User(user.user.id, user.user.credentials[0].id).to_header();
        for _ in 0..5 {
            let request = Request::get("/swarm").header(swarm_protocol::headers::SUBJECT, &subject);
            assert_eq!(world.send(request.body(Body::empty()).unwrap()).await.status(), 403);
        }
        expire(&world, &user.user.name).await;
    }
    let state = world.store.state();
    let count = |group| {
        state.access().audit_log().after(0).iter().filter(|record| record.group == group).count()
    };
    assert_eq!(["users:shop", "users:blog"].map(count), [120, 5]);
    assert_eq!(issuers::problems(&world).len(), 21);
}

#[tokio::test]
async fn further_stacks_give_service_accounts_no_further_share() {
    let world = World::new();
    world.worker(2, "w1").await;
    let dialer = Dialer::listen(&world).await;
    let deployer = create_user(&world, "ci", of_cluster("deployer"), "token").await;
    create_user(&world, "ann", of_stack("viewer", "shop"), "token").await;
    for (number, stack, group) in [(1, "a", "tasks"), (2, "b", "tasks"), (3, "shop", "tasks:shop")]
    {
        let service = with(
            spec(&format!("{stack}_bot")),
            "/Labels",
            json!({"com.docker.stack.namespace": stack, "swarm.api": "viewer"}),
        );
        let (_, created) = dialer
            .call(
                &deployer,
                "POST /services/create",
                with(service, "/TaskTemplate/Networks", json!([{"Target": "none"}])),
            )
            .await;
        let task =
            world.task(number, created["ID"].as_str().unwrap().parse().unwrap(), 1, Some(2)).await;
        assert_eq!(
            swarm_admission::audit::new_record(
                &world.store.state(),
                Subject::Task(task),
                &Caller::new("test"),
                ""
            )
            .group,
            group
        );
    }
}
