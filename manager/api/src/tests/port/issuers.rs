//! Tests that a credential never exceeds its issuers, and that a restore revives none.

use super::*;
use swarm_monitoring::ClusterSurvey;

/// Returns the causes of the check `users`.
pub(super) fn problems(world: &World) -> Vec<String> {
    let view = swarm_access::View {
        state: world.store.state(),
        principal: swarm_access::Principal::local(),
    };
    let problems =
        ClusterSurvey::new(&view, Vec::new()).list_problems(&world.context.problems, &view);
    problems
        .iter()
        .filter(|problem| problem.check == "users")
        .map(|problem| problem.cause.clone())
        .collect()
}

pub(super) async fn set_rights(world: &World, name: &str, rights: Value) -> String {
    let version = &world.get(&format!("/swarm/users/{name}")).await.1["Version"]["Index"];
    world
        .post(&format!("/swarm/users/{name}/update?version={version}"), &rights)
        .await
        .1
        .to_string()
}

async fn issue(
    dialer: Dialer,
    issuer: &IssuedCredential,
    path: &str,
    body: Value,
) -> IssuedCredential {
    let (status, body) = dialer.call(issuer, &format!("POST /swarm/users/{path}"), body).await;
    assert!(status.is_success(), "{body}");
    serde_json::from_value(body).unwrap()
}

/// Returns the role and the stacks, or the error.
async fn rights(dialer: Dialer, user: &IssuedCredential) -> String {
    let (status, body) = dialer.call(user, "POST /swarm/login", Value::Null).await;
    if status == 200 {
        format!("{} {}", body["Rights"]["Role"], body["Rights"]["Stacks"]).replace('"', "")
    } else {
        message(&body).to_owned()
    }
}

#[tokio::test]
async fn a_credential_follows_the_rights_of_each_issuer_in_its_chain() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    let lead = create_user(&world, "lead", of_stack("admin", "shop"), "token").await;
    let alice = create_user(&world, "alice", of_stack("admin", "shop"), "token").await;
    assert_eq!(world.store.state().min_release(), swarm_types::Release::FIRST);
    let token = issue(dialer, &lead, "alice/rotate", json!({"Keep": true, "Kind": "token"})).await;
    assert_eq!(world.store.state().min_release(), swarm_types::Release::V0_2);
    let renewed = issue(dialer, &token, "alice/rotate", json!({"Keep": true})).await;
    let bob = issue(
        dialer,
        &renewed,
        "create",
        json!({"Name": "bob", "Rights": of_stack("viewer", "shop")}),
    )
    .await;
    assert!(problems(&world).is_empty());
    let expect = async |text: &str| {
        for credential in [&token, &renewed, &bob] {
            let found = rights(dialer, credential).await;
            assert!(found.contains(text), "{found}");
        }
        assert_eq!(rights(dialer, &alice).await, "admin []");
    };
    for name in ["alice", "bob"] {
        let warnings = set_rights(&world, name, of_cluster("admin")).await;
        assert!(
            warnings.contains("only the rights of its issuer")
                && warnings.contains("root on every host"),
            "{warnings}"
        );
    }
    expect("admin [shop]").await;
    assert!(
        message(&dialer.call(&token, "GET /swarm", Value::Null).await.1)
            .contains("limited by the issuer")
    );
    assert_eq!(dialer.call(&token, "POST /swarm/users/alice/rotate", json!({})).await.0, 404);
    assert!(problems(&world).concat().contains("limits a credential of alice, bob"));
    assert!(
        set_rights(&world, "lead", of_stack("viewer", "shop"))
            .await
            .contains("issued to alice, bob lose")
    );
    expect("viewer [shop]").await;
    world.delete("/swarm/users/lead").await;
    create_user(&world, "lead", of_cluster("admin"), "token").await;
    expect("has ended with the rights of its issuer lead").await;
}

#[tokio::test]
async fn an_admin_of_the_cluster_replaces_its_credential_before_it_removes_the_issuer() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    let founder = create_user(&world, "founder", of_cluster("admin"), "token").await;
    let first =
        issue(dialer, &founder, "create", json!({"Name": "ann", "Rights": of_cluster("admin")}))
            .await;
    assert!(
        message(&dialer.call(&first, "DELETE /swarm/users/founder", Value::Null).await.1)
            .contains("swarm user rotate ann")
    );
    let own = issue(dialer, &first, "ann/rotate", json!({"Keep": true})).await;
    assert_eq!(dialer.call(&own, "DELETE /swarm/users/founder", Value::Null).await.0, 204);
    assert_eq!([dialer.login(&first).await, dialer.login(&own).await], [401, 200]);
}

#[tokio::test]
async fn a_credential_of_the_first_release_works_is_reported_and_gains_no_stack() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    let old = create_user(&world, "alice", of_stack("viewer", "shop"), "token").await;
    let mut user = (**world.store.state().access().user_named("alice").unwrap()).clone();
    user.api.credentials[0].origin = Default::default();
    world.put(Object::User(Arc::new(user))).await;
    set_rights(&world, "alice", of_stack("admin", "shop")).await;
    issue(dialer, &old, "alice/rotate", json!({})).await;
    assert!(problems(&world).concat().contains("may have a copy of a credential of alice"));
    for rights in [of_cluster("viewer"), of_stack("viewer", "bank")] {
        assert!(
            set_rights(&world, "alice", rights)
                .await
                .contains("first replaces it with `swarm user rotate alice`")
        );
    }
    world.post("/swarm/users/alice/rotate", &json!({})).await;
    assert_eq!(set_rights(&world, "alice", of_cluster("viewer")).await, r#"{"Warnings":[]}"#);
    assert!(problems(&world).is_empty());
}

#[tokio::test]
async fn a_suspended_credential_waits_for_an_admin_and_no_session_returns() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    update_settings(&world, json!({"API": {"Enabled": true}})).await;
    let ci = create_user(&world, "ci", of_stack("deployer", "shop"), "certificate").await;
    let former = create_user(&world, "former", of_cluster("admin"), "token").await;
    let copy = issue(dialer, &former, "ci/rotate", json!({"Keep": true, "Kind": "token"})).await;
    assert_eq!(world.post("/swarm/login-links", &json!({})).await.0, 201);
    world
        .store
        .propose_in_parts(
            swarm_types::Actor::Operator,
            swarm_access::plan_suspension(&world.store.state()),
        )
        .await
        .unwrap();
    assert_eq!(world.store.state().access().sessions().count(), 0);
    assert!(rights(dialer, &ci).await.contains("`swarm user resume ci`"));
    assert!(problems(&world).concat().contains("suspended the credentials of former, ci"));
    assert_eq!(world.post("/swarm/users/ci/resume", &json!({})).await.0, 204);
    assert_eq!([dialer.login(&ci).await, dialer.login(&former).await], [200, 401]);
    assert!(rights(dialer, &copy).await.contains("`swarm user resume former`"));
}
