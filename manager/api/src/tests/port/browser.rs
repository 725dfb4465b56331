//! Tests login links, sessions and the files of the web UI.

use super::*;
use crate::WebFile;
use swarm_state::BrowserSession;

const FILES: &[WebFile] = &[
    WebFile { path: "index.html", content_type: "text/html", plain: b"page", gzip: b"packed page" },
    WebFile {
        path: "assets/a-1.js",
        content_type: "text/javascript",
        plain: b"code",
        gzip: b"packed code",
    },
];

#[derive(Clone)]
struct Browser {
    dialer: Dialer,
    trust: IssuedCredential,
    headers: BTreeMap<&'static str, String>,
}

impl Browser {
    /// An empty value removes the header.
    fn with(&self, name: &'static str, value: &str) -> Self {
        let mut browser = self.clone();
        browser.headers.insert(name, value.to_owned());
        browser
    }

    async fn send(&self, line: &str, body: Value) -> Response<Body> {
        let mut request = new_request(&self.trust, line, &body);
        for (name, value) in self.headers.iter().filter(|(_, value)| !value.is_empty()) {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        self.dialer.send(&self.trust, request).await
    }

    async fn status(&self, line: &str) -> StatusCode {
        self.send(line, Value::Null).await.status()
    }

    async fn user(&self) -> Value {
        read(self.send("GET /swarm/session", Value::Null).await).await.1["User"].take()
    }

    async fn link(&self, user: &str) -> (StatusCode, Value) {
        read(self.send("POST /swarm/login-links", json!({"User": user})).await).await
    }

    async fn log_in(&self, link: &Value) -> Option<Self> {
        let (_, code) = link["URLs"][0]
            .as_str()
            .unwrap_or_else(|| panic!("{link}"))
            .split_once("/ui/login#")
            .unwrap();
        let response = self.send("POST /swarm/session", json!({"Code": code})).await;
        let cookie = response.headers().get("set-cookie")?.to_str().unwrap().to_owned();
        assert!(
            cookie.starts_with("__Host-")
                && cookie.ends_with("Path=/; Secure; HttpOnly; SameSite=Strict"),
            "{cookie}"
        );
        let body = read(response).await.1;
        Some(
            self.with("cookie", cookie.split(';').next()?)
                .with("x-swarm-session-key", body["Key"].as_str()?),
        )
    }

    /// Returns a client with the token of a new admin of `shop`.
    async fn as_admin(&self, world: &World) -> Self {
        Self {
            trust: create_user(world, "boss", of_stack("admin", "shop"), "token").await,
            ..self.clone()
        }
    }
}

/// The cluster has the viewer `ann`.
async fn open_port() -> (World, Browser) {
    let mut world = World::new();
    world.port = world.port.with_web_files(FILES);
    let mut manager = (**world.store.state().node(node_id(1)).unwrap()).clone();
    manager.manager_addr = Some("10.0.0.1:2377".to_owned());
    world.put(Object::Node(Arc::new(manager))).await;
    set_port(&world, true).await;
    let trust =
        without_credential(&create_user(&world, "ann", of_stack("viewer", "shop"), "token").await);
    let browser = Browser { dialer: Dialer::listen(&world).await, trust, headers: BTreeMap::new() };
    (world, browser.with("origin", "https://localhost"))
}

async fn set_port(world: &World, enabled: bool) {
    assert_eq!(update_settings(world, json!({"API": {"Enabled": enabled}})).await.0, 200);
}

async fn local_link(world: &World, user: &str) -> Value {
    world.post("/swarm/login-links", &json!({"User": user})).await.1
}

async fn expire_sessions(world: &World) {
    for session in world.store.state().access().sessions() {
        world
            .put(Object::BrowserSession(Arc::new(BrowserSession {
                expires_at: crate::now(),
                ..BrowserSession::clone(session)
            })))
            .await;
    }
}

#[tokio::test]
async fn a_link_works_once_and_its_session_and_certificate_survive_a_restart() {
    let (world, stranger) = open_port().await;
    let link = local_link(&world, "").await;
    let logins = futures_util::future::join_all([(); 3].map(|()| stranger.log_in(&link))).await;
    let [browser] = &Vec::from_iter(logins.into_iter().flatten())[..] else {
        panic!("not exactly one login")
    };
    assert_eq!(browser.send("POST /services/create", spec("web")).await.status(), 201);
    let lines = audit_lines(&world)[2..].join(", ");
    let logins = "(local-ui) login allowed, (unknown) login denied, (unknown) login denied";
    assert_eq!(
        lines,
        format!("(local) login-link.create allowed, {logins}, (local-ui) service.create allowed")
    );
    assert_eq!(local_link(&world, "").await["Fingerprint"], link["Fingerprint"]);

    let mut snapshot = Vec::new();
    world.store.state().write_to(&mut snapshot).unwrap();
    assert!(!String::from_utf8_lossy(&snapshot).contains(&browser.headers["x-swarm-session-key"]));
    let restarted =
        World::with(State::read_from(&mut &snapshot[..]).unwrap(), Arc::new(NoOtherManager));
    let browser = Browser { dialer: Dialer::listen(&restarted).await, ..browser.clone() };
    assert_eq!(browser.user().await, "(local-ui)");
    let tls = browser.dialer.connect(&browser.trust).await.unwrap();
    assert_eq!(
        link["Fingerprint"],
        swarm_pki::credential_digest(&tls.get_ref().1.peer_certificates().unwrap()[0])
    );
    restarted.leadership.send_replace(swarm_store::Leadership::None);
    assert_eq!(
        read(browser.send("GET /swarm/session", Value::Null).await).await.1["HasQuorum"],
        false
    );
    assert_eq!(browser.status("GET /ui/_health").await, 503);
}

#[tokio::test]
async fn a_request_needs_the_cookie_the_key_and_its_own_origin() {
    let (world, stranger) = open_port().await;
    let link = local_link(&world, "ann").await;
    assert!(stranger.with("origin", "https://localhost:8443").log_in(&link).await.is_none());
    let browser = stranger.log_in(&link).await.unwrap();
    let without_key = browser.with("x-swarm-session-key", "");
    assert_eq!(without_key.status("GET /services").await, 401);
    assert_eq!(browser.with("cookie", "").status("GET /services").await, 401);
    let protocols = format!("swarm, key.{}", browser.headers["x-swarm-session-key"]);
    assert_eq!(without_key.with("sec-websocket-protocol", &protocols).user().await, "ann");
    assert_eq!(browser.with("origin", "").user().await, "ann");
    for origin in ["", "null", "https://localhost:8443"] {
        assert_eq!(browser.with("origin", origin).status("DELETE /swarm/session").await, 403);
        assert_eq!(
            browser
                .with("origin", origin)
                .with("upgrade", "websocket")
                .status("GET /services")
                .await,
            403
        );
    }
}

#[tokio::test]
async fn each_revocation_ends_a_session_its_stream_and_its_links() {
    for cause in [
        "logout",
        "all",
        "remove",
        "rotate",
        "expire",
        "promote",
        "rotate issuer",
        "expire issuer",
        "off",
    ] {
        let (world, stranger) = open_port().await;
        let browser =
            stranger.log_in(&stranger.as_admin(&world).await.link("ann").await.1).await.unwrap();
        let link = browser.link("").await.1;
        let stream = browser.send("GET /events", Value::Null).await;
        let version = &world.get("/swarm/users/ann").await.1["Version"]["Index"];
        match cause {
            "logout" => assert_eq!(browser.status("DELETE /swarm/session").await, 204),
            "all" => drop(world.delete("/swarm/sessions?user=ann").await),
            "remove" => drop(world.delete("/swarm/users/ann").await),
            "rotate" => drop(world.post("/swarm/users/ann/rotate", &json!({})).await),
            "expire" => expire_sessions(&world).await,
            "promote" => drop(
                world
                    .post(
                        &format!("/swarm/users/ann/update?version={version}"),
                        &of_cluster("admin"),
                    )
                    .await,
            ),
            "rotate issuer" => drop(world.post("/swarm/users/boss/rotate", &json!({})).await),
            "expire issuer" => expire(&world, "boss").await,
            _ => {
                set_port(&world, false).await;
                assert!(local_link(&world, "").await.to_string().contains("swarm update --api=on"));
                set_port(&world, true).await;
            }
        }
        assert_eq!(browser.status("GET /services").await, 401, "{cause}");
        assert!(stranger.log_in(&link).await.is_none(), "{cause}");
        assert!(timeout(DEADLINE, stream.collect()).await.unwrap().is_err(), "{cause}");
        local_link(&world, "").await;
        assert_eq!(world.store.state().access().sessions().count(), 1, "{cause}");
    }
}

#[tokio::test]
async fn a_session_gains_neither_rights_nor_time() {
    let (world, stranger) = open_port().await;
    create_user(&world, "root", of_cluster("admin"), "token").await;
    let boss = stranger.log_in(&stranger.as_admin(&world).await.link("").await.1).await.unwrap();
    assert_eq!(boss.link("root").await.0, 404);
    assert_eq!(boss.status("DELETE /swarm/sessions?user=root").await, 404);
    let ann = stranger.log_in(&boss.link("ann").await.1).await.unwrap();
    assert_eq!(ann.link("boss").await.0, 403);
    let issued =
        read(boss.send("POST /swarm/users/boss/rotate", json!({"Keep": true})).await).await.1;
    let state = world.store.state();
    assert!(
        state.access().sessions().all(|session| json!(session.expires_at) == issued["ExpiresAt"]),
        "{issued}"
    );
    let view = swarm_access::View { state, principal: swarm_access::Principal::local() };
    assert!(
        swarm_admission::session_admission::new_link(
            &view,
            Subject::Task(TaskId::from_random([1; 16])),
            "",
            crate::now()
        )
        .is_err()
    );
}

#[tokio::test]
async fn a_session_hides_no_issuer_and_a_limited_credential_ends_no_other_session() {
    let (world, stranger) = open_port().await;
    issuers::set_rights(&world, "ann", of_stack("admin", "shop")).await;
    let borrowed =
        stranger.log_in(&stranger.as_admin(&world).await.link("ann").await.1).await.unwrap();
    let issued =
        read(borrowed.send("POST /swarm/users/ann/rotate", json!({"Keep": true})).await).await.1;
    let limited = Browser { trust: serde_json::from_value(issued).unwrap(), ..stranger.clone() };
    issuers::set_rights(&world, "ann", of_cluster("admin")).await;
    let own = stranger.log_in(&local_link(&world, "ann").await).await.unwrap();
    for _ in 0..16 {
        assert_eq!(
            stranger.log_in(&limited.link("").await.1).await.unwrap().status("GET /swarm").await,
            403
        );
    }
    assert_eq!(limited.status("DELETE /swarm/sessions").await, 204);
    assert_eq!(own.status("GET /swarm").await, 200);
    let state = world.store.state();
    assert_eq!(
        state
            .access()
            .audit_log()
            .after(0)
            .iter()
            .filter(|it| it.user == "ann" && it.group == "admins")
            .count(),
        1
    );
}

#[tokio::test]
async fn further_links_and_sessions_end_the_oldest_of_their_user() {
    let (world, stranger) = open_port().await;
    let other = stranger.log_in(&local_link(&world, "").await).await.unwrap();
    let mut browsers = Vec::new();
    for _ in 0..17 {
        browsers.push(stranger.log_in(&local_link(&world, "ann").await).await.unwrap());
        local_link(&world, "ann").await;
    }
    assert_eq!(
        json!([browsers[0].user().await, browsers[1].user().await, other.user().await]),
        json!([null, "ann", "(local-ui)"])
    );
    assert_eq!(world.store.state().access().sessions().count(), 33);
}

#[tokio::test]
async fn failed_attempts_lock_out_no_other_browser_of_the_address() {
    let (world, stranger) = open_port().await;
    for attempt in 0..21 {
        let status = stranger.send("POST /swarm/session", json!({"Code": "wrong"})).await.status();
        assert_eq!(status, if attempt < 20 { 401 } else { 429 });
    }
    assert_eq!(
        stranger.log_in(&local_link(&world, "ann").await).await.unwrap().user().await,
        "ann"
    );
}

#[tokio::test]
async fn a_stranger_loads_the_page_and_leaves_no_record() {
    let (world, stranger) = open_port().await;
    let records = audit_lines(&world);
    let stranger = stranger.with("origin", "").with("sec-fetch-site", "cross-site");
    for (path, coding, body, caching) in [
        ("", "", "page", "no-cache"),
        ("tasks/web.1", "br, gzip", "packed page", "no-cache"),
        ("assets/a-1.js", "gzip; q=0", "code", "immutable"),
    ] {
        let response = stranger
            .with("accept-encoding", coding)
            .send(&format!("GET /ui/{path}"), Value::Null)
            .await;
        assert!(response.headers()["cache-control"].to_str().unwrap().ends_with(caching));
        assert!(
            response.headers()["content-security-policy"]
                .to_str()
                .unwrap()
                .contains("script-src 'self';")
        );
        assert_eq!(response.collect().await.unwrap().to_bytes(), body);
    }
    for (path, status) in
        [("/", 307), ("/ui/assets/old.js", 404), ("/swarm/session", 401), ("/favicon.ico", 401)]
    {
        let response = stranger.send(&format!("GET {path}"), Value::Null).await;
        assert_eq!(response.status(), status);
        assert_eq!(response.headers()["cache-control"], "no-store");
        assert!(
            response.headers()["content-security-policy"].to_str().unwrap().ends_with("sandbox")
        );
    }
    assert_eq!(audit_lines(&world), records);
}
