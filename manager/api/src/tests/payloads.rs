//! Tests the secret and config endpoints.

use super::*;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use swarm_types::SecretId;

fn payload(name: &str, bytes: &[u8]) -> Value {
    json!({"Name": name, "Labels": {"a": "1"}, "Data": STANDARD.encode(bytes)})
}

/// Creates a secret or config and returns its id.
async fn create(world: &World, kind: &str, name: &str, bytes: &[u8]) -> String {
    let (status, body) = world.post(&format!("/{kind}s/create"), &payload(name, bytes)).await;
    assert_eq!(status, StatusCode::CREATED, "{body}");
    assert_eq!(body.as_object().map(serde_json::Map::len), Some(1));
    body["ID"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn payloads_read_back_without_secret_data() {
    let world = World::new();
    for kind in ["secret", "config"] {
        let id = create(&world, kind, "first", b"bytes").await;
        for input in ["first", &id, &id[..20]] {
            let (status, object) = world.get(&format!("/{kind}s/{input}")).await;
            assert_eq!((status, object["ID"].as_str()), (StatusCode::OK, Some(id.as_str())));
            assert_eq!(
                (&object["Spec"]["Name"], &object["Spec"]["Labels"]),
                (&json!("first"), &json!({"a": "1"}))
            );
            let expected = (kind == "config").then(|| json!(STANDARD.encode(b"bytes")));
            assert_eq!(object["Spec"].get("Data"), expected.as_ref());
        }
        let (_, list) = world.get(&format!("/{kind}s")).await;
        assert_eq!(list[0]["Spec"].get("Data").is_some(), kind == "config");
        let (status, body) = world.get(&format!("/{kind}s/FIRST")).await;
        assert_eq!(
            (status, message(&body)),
            (StatusCode::NOT_FOUND, format!("{kind} FIRST not found").as_str())
        );
    }
}

#[tokio::test]
async fn a_name_is_taken_once_ignoring_case() {
    let world = World::new();
    for kind in ["secret", "config"] {
        create(&world, kind, "Key", b"x").await;
        let (status, body) = world.post(&format!("/{kind}s/create"), &payload("key", b"y")).await;
        let text = format!("rpc error: code = AlreadyExists desc = {kind} key already exists");
        assert_eq!((status, message(&body)), (StatusCode::CONFLICT, text.as_str()));
    }
}

#[tokio::test]
async fn invalid_payloads_are_rejected() {
    let world = World::new();
    let name = "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]";
    let cases = [
        ("secret", payload("", b"x"), "name must be provided"),
        ("config", payload("-a", b"x"), name),
        (
            "secret",
            payload("a", b""),
            "secret data must be larger than 0 and less than 512000 bytes",
        ),
        (
            "secret",
            payload("a", &vec![0; 512_000]),
            "secret data must be larger than 0 and less than 512000 bytes",
        ),
        (
            "config",
            payload("a", &vec![0; 1_024_000]),
            "config data must be larger than 0 and less than 1024000 bytes",
        ),
    ];
    for (kind, body, text) in cases {
        let (status, body) = world.post(&format!("/{kind}s/create"), &body).await;
        let text = format!("rpc error: code = InvalidArgument desc = {text}");
        assert_eq!((status, message(&body)), (StatusCode::BAD_REQUEST, text.as_str()));
    }
    let (status, _) = world.post("/secrets/create", &json!({"Name": "a", "Data": "???"})).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    let (status, _) =
        world.post("/secrets/create", &json!({"Name": "a", "Driver": {"Name": "vault"}})).await;
    assert_eq!(status, StatusCode::NOT_IMPLEMENTED);
    assert_eq!(world.store.state().secrets().count() + world.store.state().configs().count(), 0);
}

#[tokio::test]
async fn the_largest_config_is_stored() {
    let world = World::new();
    create(&world, "config", "large", &vec![7; 1_023_999]).await;
    create(&world, "secret", "large", &vec![7; 511_999]).await;
    assert_eq!(
        world.store.state().config_named("large").map(|c| c.spec.data.bytes().len()),
        Some(1_023_999)
    );
}

#[tokio::test]
async fn an_update_keeps_the_name_and_needs_the_version_read() {
    let world = World::new();
    for kind in ["secret", "config"] {
        create(&world, kind, "key", b"bytes").await;
        let (_, before) = world.get(&format!("/{kind}s/key")).await;
        let path = |version: &str| format!("/{kind}s/key/update?version={version}");
        let version = before["Version"]["Index"].to_string();
        let (status, body) = world.post(&path("x"), &before["Spec"]).await;
        assert_eq!(
            (status, message(&body)),
            (StatusCode::BAD_REQUEST, format!("invalid {kind} version").as_str())
        );
        for (field, value, text) in [
            ("/Name", json!("other"), "only updates to Labels are allowed"),
            (
                "/Data",
                json!(STANDARD.encode(vec![1; 1_024_000])),
                "data must be larger than 0 and less than",
            ),
            ("/Templating", json!({"Name": "golang"}), "cannot change; use a new name"),
        ] {
            let (status, body) =
                world.post(&path(&version), &with(payload("key", b"new"), field, value)).await;
            assert!(status == StatusCode::BAD_REQUEST && message(&body).contains(text), "{body}");
        }
        let labelled = with(before["Spec"].clone(), "/Labels", json!({"b": "2"}));
        assert_eq!(world.post(&path(&version), &labelled).await, (StatusCode::OK, Value::Null));
        let (status, body) = world.post(&path(&version), &labelled).await;
        assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
        assert_eq!(message(&body), "rpc error: code = Unknown desc = update out of sequence");
        let (_, after) = world.get(&format!("/{kind}s/key")).await;
        assert_eq!(after["Spec"]["Labels"], json!({"b": "2"}));
    }
    assert_eq!(
        world.store.state().secret_named("key").map(|s| s.spec.data.bytes().to_vec()),
        Some(b"bytes".to_vec())
    );
    assert_eq!(
        world.store.state().payload_versions().count(),
        0,
        "no data and equal data make no version"
    );
}

#[tokio::test]
async fn the_list_of_payloads_is_filtered() {
    let world = World::new();
    for name in ["one", "only", "two"] {
        create(&world, "secret", name, b"x").await;
        create(&world, "config", name, b"x").await;
    }
    for (filters, expected) in [
        (vec![("name", "on")], vec!["one", "only"]),
        (vec![("names", "one"), ("names", "on")], vec!["one"]),
        (vec![("label", "a=1"), ("name", "t")], vec!["two"]),
        (vec![("label", "a=2")], vec![]),
    ] {
        let (_, list) = world.get(&format!("/secrets?{}", filter(&filters))).await;
        let mut names = field(&list, "/Spec/Name");
        names.sort_unstable();
        assert_eq!(names, expected, "{filters:?}");
    }
    let (status, body) = world.get(&format!("/configs?{}", filter(&[("names", "one")]))).await;
    assert_eq!((status, message(&body)), (StatusCode::BAD_REQUEST, "invalid filter 'names'"));
}

#[tokio::test]
async fn unused_payloads_can_be_removed() {
    let world = World::new();
    for kind in ["secret", "config"] {
        create(&world, kind, "key", b"x").await;
        assert_eq!(
            world.delete(&format!("/{kind}s/key")).await,
            (StatusCode::NO_CONTENT, Value::Null)
        );
        let (status, body) = world.delete(&format!("/{kind}s/key")).await;
        assert_eq!(
            (status, message(&body)),
            (StatusCode::NOT_FOUND, format!("{kind} key not found").as_str())
        );
    }
}

fn reference(kind: &str, id: &str, name: &str, target: &str) -> Value {
    let upper = if kind == "secret" { "Secret" } else { "Config" };
    let file = json!({"Name": target, "UID": "0", "GID": "0", "Mode": 0o444});
    json!({"File": file, format!("{upper}ID"): id, format!("{upper}Name"): name})
}

/// Returns a service spec with these references.
fn using(name: &str, kind: &str, references: &[Value]) -> Value {
    let field = if kind == "secret" { "Secrets" } else { "Configs" };
    with(spec(name), &format!("/TaskTemplate/ContainerSpec/{field}"), json!(references))
}

#[tokio::test]
async fn referenced_payloads_must_exist_and_cannot_be_removed() {
    let world = World::new();
    for kind in ["secret", "config"] {
        let id = create(&world, kind, "key", b"x").await;
        let other = SecretId::from_random([9; 16]).to_string();
        let cases = [
            (vec![reference(kind, "", "key", "t")], format!("malformed {kind} reference")),
            (
                vec![reference(kind, &id, "key", "")],
                format!("malformed file {kind} reference, invalid target file name provided"),
            ),
            (
                vec![reference(kind, &id, "key", "t"), reference(kind, &id, "key", "t")],
                format!("{kind} references 'key' and 'key' have a conflicting target: 't'"),
            ),
            (vec![reference(kind, &other, "none", "t")], format!("{kind} not found: none")),
            (
                vec![reference(kind, &other, "a", "t"), reference(kind, &id, "misnamed", "u")],
                format!("{kind}s not found: a, misnamed"),
            ),
        ];
        for (references, text) in cases {
            let (status, body) =
                world.post("/services/create", &using("bad", kind, &references)).await;
            let text = format!("rpc error: code = InvalidArgument desc = {text}");
            assert_eq!((status, message(&body)), (StatusCode::BAD_REQUEST, text.as_str()));
        }
        let names = [format!("{kind}-a"), format!("{kind}-b")];
        for name in &names {
            let (status, body) = world
                .post("/services/create", &using(name, kind, &[reference(kind, &id, "key", "t")]))
                .await;
            assert_eq!(status, StatusCode::CREATED, "{body}");
        }
        let (status, body) = world.delete(&format!("/{kind}s/key")).await;
        let in_use = "rpc error: code = InvalidArgument desc =";
        assert_eq!(status, StatusCode::BAD_REQUEST);
        assert!(
            message(&body).starts_with(&format!(
                "{in_use} {kind} 'key' is in use by the following services: {kind}-"
            )),
            "{body}"
        );
        world.delete(&format!("/services/{}", names[0])).await;
        let (_, body) = world.delete(&format!("/{kind}s/key")).await;
        assert_eq!(
            message(&body),
            format!("{in_use} {kind} 'key' is in use by the following service: {}", names[1])
        );
        world.delete(&format!("/services/{}", names[1])).await;
        assert_eq!(world.delete(&format!("/{kind}s/key")).await.0, StatusCode::NO_CONTENT);
    }
}

#[tokio::test]
async fn a_payload_stays_while_an_update_may_roll_back_to_it() {
    use swarm_types::{UpdateState, UpdateStatus};

    // The state is `None` between the write and the next pass of the planner.
    let cases = [
        ("rollback", None, true),
        ("rollback", Some(UpdateState::Updating), true),
        ("rollback", Some(UpdateState::Paused), true),
        ("pause", Some(UpdateState::Paused), true),
        ("pause", Some(UpdateState::Updating), false),
    ];
    for kind in ["secret", "config"] {
        for (action, state, is_kept) in cases {
            let world = World::new();
            let old = create(&world, kind, "old", b"x").await;
            let old_spec = using("web", kind, &[reference(kind, &old, "old", "t")]);
            let (_, created) = world.post("/services/create", &old_spec).await;
            let id = created["ID"].as_str().unwrap().parse().unwrap();
            world.task(1, id, 1, None).await;

            let new_spec = with(spec("web"), "/UpdateConfig", json!({"FailureAction": action}));
            let (status, body) =
                world.update("web", world.stored(id).version.index, &new_spec).await;
            assert_eq!(status, StatusCode::OK, "{body}");
            let update = state.map(|state| UpdateStatus { state, ..UpdateStatus::default() });
            world.put(Object::Service(Arc::new(Service { update, ..world.stored(id) }))).await;

            let (status, body) = world.delete(&format!("/{kind}s/old")).await;

            if is_kept {
                let text = format!(
                    "rpc error: code = InvalidArgument desc = {kind} 'old' is in use by the \
                     following service: web; an update may still roll back to it"
                );
                assert_eq!(status, StatusCode::BAD_REQUEST, "{action} {state:?}");
                assert_eq!(message(&body), text);
            } else {
                assert_eq!(status, StatusCode::NO_CONTENT, "{action} {state:?}: {body}");
            }
        }
    }
}

#[tokio::test]
async fn a_certificate_secret_needs_a_chain_and_its_key() {
    use swarm_pki::ServerCertificate;
    let world = World::new();
    let now = std::time::SystemTime::now();
    let root = ServerCertificate::create_root("a", now).unwrap();
    let leaf = ServerCertificate::issue("a.test", &root.chain, &root.key, now).unwrap();
    let labelled = |name: &str, pem: &str| json!({"Name": name, "Labels": {"swarm.certificate": ""}, "Data": STANDARD.encode(pem)});
    for (parts, expected) in [
        ([leaf.chain.as_str(), ""], "has no unencrypted PEM key"),
        ([&leaf.chain, &root.key], "does not belong to the first certificate"),
        ([&root.chain, &root.key], "has no subject alternative name"),
        ([&leaf.key, &leaf.chain], "\"ID\""),
    ] {
        let (_, body) = world.post("/secrets/create", &labelled("tls", &parts.concat())).await;
        assert!(body.to_string().contains(expected), "{body}");
    }
    create(&world, "secret", "password", b"text").await;
    let version = world.get("/secrets/password").await.1["Version"]["Index"].clone();
    let (status, body) = world
        .post(&format!("/secrets/password/update?version={version}"), &labelled("password", ""))
        .await;
    assert!(
        status == StatusCode::BAD_REQUEST
            && body.to_string().contains("no readable PEM certificate"),
        "{body}"
    );
}
