//! Tests the parts of single sign-on that need no provider. `web/tests/checks/` has the others.

use super::*;
use swarm_state::SsoProvider;
use swarm_types::{
    SsoProviderId,
    access::{SsoIdentity, SsoProviderSpec},
};

async fn add_provider(world: &World) -> SsoProviderId {
    let id = SsoProviderId::from_random([1; 16]);
    let provider = SsoProvider {
        id,
        version: Version::default(),
        name: "ci".into(),
        spec: SsoProviderSpec::default(),
        client_secret: Some(swarm_state::PrivateKey("hidden".into())),
        rules: Vec::new(),
        suspended: false,
        resumed_at: None,
    };
    world.put(Object::SsoProvider(Arc::new(provider))).await;
    id
}

/// Creates the user `job` as a login would.
async fn log_in_job(world: &World, rights: Value) -> IssuedCredential {
    let job = create_user(world, "job", rights, "certificate").await;
    let mut user = (**world.store.state().access().user_named("job").unwrap()).clone();
    user.api.sso = Some(SsoIdentity {
        provider: add_provider(world).await,
        subject: "job".into(),
        is_job: true,
        rules: [].into(),
        url: "https://swarm.test".into(),
    });
    world.put(Object::User(Arc::new(user))).await;
    job
}

#[tokio::test]
async fn the_admin_of_a_stack_manages_only_rules_within_its_rights_and_its_time() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    add_provider(&world).await;
    let lead = create_user(&world, "lead", of_stack("admin", "shop"), "token").await;
    let rule = |rights| json!({"Conditions": [{"Claim": "id", "Value": "1"}], "Rights": rights});
    let allow = |rights| dialer.call(&lead, "POST /swarm/sso/providers/ci/rules", rule(rights));
    let (_, foreign) =
        world.post("/swarm/sso/providers/ci/rules", &rule(of_stack("viewer", "blog"))).await;
    let revoke = format!("DELETE /swarm/sso/rules/{}", foreign["ID"].as_str().unwrap());

    assert_eq!(allow(of_cluster("viewer")).await.0, 403);
    assert_eq!(allow(of_stack("viewer", "blog")).await.0, 403);
    assert_eq!(dialer.call(&lead, &revoke, Value::Null).await.0, 404);
    for _ in 0..2 {
        assert_eq!(allow(of_stack("deployer", "shop")).await.0, 201);
    }

    let (_, listing) = dialer.call(&lead, "GET /swarm/sso", Value::Null).await;
    assert_eq!(field(&listing["Rules"], "/Rule/Origin/Issuers/0/Name"), ["lead"]);
    assert_eq!(listing["Rules"][0]["Rule"]["ExpiresAt"], json!(lead.expires_at));
    assert!(!listing.to_string().contains("hidden"));
}

#[tokio::test]
async fn a_command_that_has_deployed_outlasts_an_expiry_and_no_revocation() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    let job = log_in_job(&world, of_stack("admin", "shop")).await;

    let stream = TokioIo::new(dialer.connect(&job).await.unwrap());
    let (mut sender, connection) = http1::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let mut send = async |line: &str, body: Value| {
        sender.ready().await.unwrap();
        let response = sender.send_request(new_request(&job, line, &body)).await.unwrap();
        read(response.map(Body::new)).await.0
    };
    let labels = json!({"com.docker.stack.namespace": "shop"});
    let secret = |name| json!({"Name": name, "Data": "AAAA", "Labels": labels});

    assert_eq!(send("POST /v1.44/secrets/create", secret("shop_a")).await, 201);
    expire(&world, "job").await;

    assert_eq!(send("POST /v1.44/secrets/create", secret("shop_b")).await, 201);
    assert_eq!(send("GET /tasks", Value::Null).await, 200);
    assert_eq!(send("GET /swarm/users", Value::Null).await, 401);
    // The command opens a second connection.
    assert_eq!(dialer.call(&job, "GET /tasks", Value::Null).await.0, 200);

    world.delete("/swarm/users/job").await;
    assert_eq!(send("GET /tasks", Value::Null).await, 401);
}

#[tokio::test]
async fn an_expired_login_without_a_running_command_learns_how_to_renew() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    let job = log_in_job(&world, of_stack("admin", "shop")).await;

    expire(&world, "job").await;

    let (_, refusal) = dialer.call(&job, "GET /tasks", Value::Null).await;
    assert!(message(&refusal).contains("`swarm login https://swarm.test`"), "{refusal}");
}

#[tokio::test]
async fn no_credential_outlasts_the_login_of_an_admin_of_the_cluster() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    let job = log_in_job(&world, of_cluster("admin")).await;
    let token = json!({"Kind": "token"});
    let user = json!({"Name": "spare", "Rights": of_cluster("admin"), "Credential": token});

    let (_, created) = dialer.call(&job, "POST /swarm/users/create", user).await;
    let created: IssuedCredential = serde_json::from_value(created).unwrap();
    let (_, rotated) = dialer.call(&created, "POST /swarm/users/spare/rotate", token).await;
    let rotated: IssuedCredential = serde_json::from_value(rotated).unwrap();
    world.delete("/swarm/users/job").await;

    assert_eq!([created.expires_at, rotated.expires_at], [job.expires_at; 2]);
    assert_eq!(dialer.call(&rotated, "GET /tasks", Value::Null).await.0, 401);
}

#[tokio::test]
async fn an_expired_login_reads_the_outcome_of_its_deployment_on_a_new_connection() {
    let mut world = World::new();
    let dialer = Dialer::listen(&world).await;
    let job = log_in_job(&world, of_cluster("admin")).await;
    let mut service = spec("shop_web");
    service["Labels"] = json!({"com.docker.stack.namespace": "shop"});
    let file = json!({"Services": [{"Spec": service}]});
    let (status, body) = dialer.call(&job, "POST /swarm/stacks/shop/deploy", file).await;
    assert!(status.is_success(), "{body}");

    expire(&world, "job").await;
    // The manager restarts. Its former port may not have noticed yet that the command has ended.
    world.port = Port::new(world.context.clone());
    let dialer = Dialer::listen(&world).await;

    assert_eq!(dialer.call(&job, "GET /swarm/stacks/shop/deployment", Value::Null).await.0, 200);
    assert_eq!(dialer.call(&job, "GET /swarm/stacks/shop/source", Value::Null).await.0, 401);
}

/// A follower that cannot reach the provider `ci`.
struct FirewalledFollower;

impl Forwarder for FirewalledFollower {
    fn forward<'a>(&'a self, _: &'a RemoteManager, _: Request<Body>) -> ForwardFuture<'a> {
        Box::pin(async { Ok(Response::new(Body::from(r#"{"ci": "no route"}"#))) })
    }
}

#[tokio::test]
async fn the_doctor_names_a_follower_that_cannot_reach_a_provider() {
    let world = World::with(World::new().store.state(), Arc::new(FirewalledFollower));
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    add_provider(&world).await;
    world.put(Object::Node(Arc::new(node(2, "m2", Role::Manager)))).await;
    world.log.set_peers(vec![peer(1, true, true), peer(2, false, true)]);

    let findings = world.get("/swarm/doctor").await.1.to_string();

    assert!(findings.contains("the provider ci admits no login on m2: no route"), "{findings}");
    // The leader's own error has one finding.
    assert!(findings.contains("the provider ci is unavailable"), "{findings}");
    assert!(!findings.contains("admits no login on m1"), "{findings}");
}
