//! Tests the listener, the authentication and the limits.

use super::*;

#[tokio::test]
async fn the_port_follows_its_settings_and_waits_for_another_program() {
    let world = World::new();
    let user = create_user(&world, "ann", of_cluster("viewer"), "certificate").await;
    // This socket keeps other tests from the port, and hinders no listener.
    let reservation = TcpSocket::new_v4().unwrap();
    reservation.set_reuseaddr(true).unwrap();
    reservation.bind((Ipv4Addr::UNSPECIFIED, 0).into()).unwrap();
    let to = SocketAddr::from((Ipv4Addr::LOCALHOST, reservation.local_addr().unwrap().port()));
    let other_program = TcpListener::bind(to).await.unwrap();
    let (fault_tx, mut fault_rx) = watch::channel(None);
    tokio::spawn(world.port.clone().listen(watch::Sender::default().subscribe(), fault_tx));
    let set = async |enabled: bool, hosts: &[&str]| {
        assert_eq!(
            update_settings(
                &world,
                json!({"API": {"Enabled": enabled, "Port": to.port(), "Hosts": hosts}})
            )
            .await
            .0,
            200
        );
    };
    set(true, &[]).await;
    let fault = timeout(DEADLINE, fault_rx.wait_for(Option::is_some))
        .await
        .unwrap()
        .unwrap()
        .clone()
        .unwrap();
    assert!(fault.message.contains("in use"), "{fault:?}");
    drop(other_program);
    timeout(DEADLINE, fault_rx.wait_for(Option::is_none)).await.unwrap().unwrap();

    let dialer = |host| Dialer { from: Ipv4Addr::LOCALHOST, to, host };
    let events = dialer("m1").send(&user, new_request(&user, "GET /events", &Value::Null)).await;
    assert!(dialer("api.example.com").connect(&user).await.is_err());
    set(true, &["api.example.com"]).await;
    assert_eq!(dialer("api.example.com").login(&user).await, 200);
    set(false, &[]).await;
    assert!(timeout(DEADLINE, events.collect()).await.unwrap().is_err());
    assert!(dialer("m1").connect(&user).await.is_err());
}

#[tokio::test]
async fn the_api_shares_its_port_with_no_service_and_no_proxy() {
    let world = World::new();
    let publishing = |name, port| {
        with(
            spec(name),
            "/EndpointSpec/Ports",
            json!([{"TargetPort": 80, "PublishedPort": port, "PublishMode": "host"}]),
        )
    };
    assert_eq!(world.post("/services/create", &publishing("web", 2376)).await.0, 201);
    assert_eq!(
        update_settings(&world, json!({"API": {"Enabled": true, "Port": 443}})).await.0,
        200
    );
    assert!(
        message(&world.post("/services/create", &publishing("other", 443)).await.1)
            .contains("in use by the API")
    );
    for (settings, text) in [
        (json!({"API": {"Enabled": true}}), "service 'web' publishes"),
        (json!({"Proxy": {"Enabled": true}}), "different ports"),
        (json!({"API": {"Port": 0}}), "from 1 to 65535"),
        (json!({"API": {"Port": 2377}}), "serves the nodes"),
        (json!({"API": {"Port": 30000}}), "assigned to services"),
        (json!({"API": {"Hosts": ["example.com:2376"]}}), "without a port"),
    ] {
        let (status, body) = update_settings(&world, settings).await;
        assert!(status == 400 && message(&body).contains(text), "{text}: {body}");
    }
}

#[tokio::test]
async fn only_the_stored_certificate_with_its_key_names_a_user() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    let user = create_user(&world, "ann", of_cluster("admin"), "certificate").await;
    let root = world.store.state().cluster().unwrap().user_ca.clone().unwrap();
    let (twin, _) = crate::users::credentials::user_ca(&root)
        .issue_client(user.user.id.as_str(), std::time::SystemTime::now(), DEADLINE)
        .unwrap();
    let wrong_key = IssuedCredential { key: twin.key.to_string(), ..user.clone() };
    let error = dialer.connect(&wrong_key).await.unwrap().read_u8().await.unwrap_err();
    assert!(error.to_string().contains("alert"), "{error}");
    assert_eq!(dialer.login(&IssuedCredential { certificate: twin.chain, ..wrong_key }).await, 401);
    assert_eq!(dialer.login(&user).await, 200);
}

#[tokio::test]
async fn failed_attempts_are_limited_and_lock_out_no_valid_credential() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    let user = create_user(&world, "ann", of_cluster("viewer"), "token").await;
    let wrong = IssuedCredential { token: format!("{}0", user.token), ..user.clone() };
    for attempt in 1..=21 {
        assert_eq!(dialer.login(&wrong).await, if attempt <= 20 { 401 } else { 429 });
    }
    assert_eq!(audit_lines(&world), ["(unknown) login denied"; 20]);
    assert_eq!(dialer.login(&user).await, 200);
    assert_eq!(Dialer { from: Ipv4Addr::new(127, 0, 0, 2), ..dialer }.login(&wrong).await, 401);
}

#[tokio::test]
async fn no_header_gives_rights_and_other_origins_are_refused() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    let user = create_user(&world, "ann", of_cluster("viewer"), "certificate").await;
    for (user, line, name, value, status) in [
        (&without_credential(&user), "GET /swarm", swarm_protocol::headers::SUBJECT, "local", 401),
        (&user, "GET /swarm", swarm_protocol::headers::SUBJECT, "local", 403),
        (&user, "GET /services", "origin", "https://example.com", 403),
        (&user, "GET /services", "sec-fetch-site", "same-site", 403),
        (&user, "GET /v1.41/networks/?filters=", "origin", "https://localhost", 200),
        (&user, &format!("GET /networks?{}", filter(&[("name", "a{2}")])), "accept", "*/*", 403),
        (&user, "GET /v1.99/services", "accept", "*/*", 400),
    ] {
        let mut request = new_request(user, line, &Value::Null);
        request.headers_mut().insert(name, value.parse().unwrap());
        assert_eq!(dialer.send(user, request).await.status(), status, "{line} {name}");
    }
    let expected = [
        "(unknown) login denied",
        "ann login allowed",
        "ann swarm.inspect denied",
        "ann request denied",
        "ann request denied",
        "ann network.list denied",
    ];
    assert_eq!(audit_lines(&world), expected);
}

#[tokio::test(start_paused = true)]
async fn a_lagging_manager_responds_to_a_new_user_who_has_stopped_sending() {
    let leader = World::new();
    let user = create_user(&leader, "ann", of_cluster("viewer"), "token").await;
    let follower = World::new();
    follower.log.set_lag(1);
    let (mut stream, _serving) =
        send_in_memory(&follower.port, &user, "GET /services HTTP/1.1\r\n\r\n").await;
    stream.shutdown().await.unwrap();
    assert!(timeout(Duration::from_secs(1), stream.read_u8()).await.is_err());
    let mut stored = (**leader.store.state().access().user(user.user.id).unwrap()).clone();
    stored.api.version = Version::default();
    follower.log.set_lag(0);
    follower.put(Object::User(Arc::new(stored))).await;
    assert_eq!(read_status(&mut stream).await, 200);
}

#[tokio::test(start_paused = true)]
async fn the_connections_and_the_bodies_of_a_client_are_limited_in_number_and_time() {
    let upload =
        "POST /configs/create HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 4000000\r\n\r\n";
    for (text, count_max, status) in
        [("GET /_ping HTTP/1.1\r\n\r\nGET /unfinished", 256, 200), (upload, 8, 100)]
    {
        let world = World::new();
        let ann = create_user(&world, "ann", of_stack("deployer", "shop"), "token").await;
        let bob = create_user(&world, "bob", of_stack("deployer", "shop"), "token").await;
        let start = Instant::now();
        let mut connections = Vec::new();
        for (user, expected) in
            std::iter::repeat_n((&ann, status), count_max).chain([(&ann, 429), (&bob, status)])
        {
            let (mut stream, serving) = send_in_memory(&world.port, user, text).await;
            assert_eq!(read_status(&mut stream).await, expected);
            connections.push((stream, serving));
        }
        for (_, serving) in &mut connections {
            tokio::time::timeout_at(start + Duration::from_secs(150), serving)
                .await
                .unwrap()
                .unwrap();
        }
        let (mut stream, _serving) = send_in_memory(&world.port, &ann, text).await;
        assert_eq!(read_status(&mut stream).await, status);
    }
}
