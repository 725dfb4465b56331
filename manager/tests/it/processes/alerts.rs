//! Tests the alerts of real managers, with a webhook, ntfy and an SMTP server. No agent runs, so
//! every service lacks its task.

use super::world::{Manager, World, until};
use serde_json::{Value, json};
use std::{
    fs,
    net::{TcpListener, TcpStream},
    path::Path,
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
};

const SECOND: u64 = 1_000_000_000;
const TOKEN: &str = "hunter2";
/// Serves STARTTLS, TLS and plain text, and appends each mail to the file `mails`. Only the plain
/// port needs no login.
const SMTP_SERVER: &str = r#"
import email, email.policy, ssl, sys, threading
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("cert.pem", "key.pem")
class Handler:
    async def handle_DATA(self, server, session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        with open("mails", "a") as mails:
            print(*envelope.rcpt_tos, mail["Subject"], repr(mail.get_content()), file=mails)
        return "250 OK"
def check_login(server, session, envelope, mechanism, login):
    return AuthResult(success=(login.login, login.password) == (b"me", b"hunter2@"), handled=False)
login = dict(authenticator=check_login, auth_required=True)
for port, options in [(2587, dict(tls_context=tls, **login)), (2465, dict(ssl_context=tls, auth_require_tls=False, **login)), (2525, {})]:
    Controller(Handler(), hostname=sys.argv[1], port=port, ready_timeout=120, **options).start()
open("mails", "a").close()
threading.Event().wait()
"#;

/// Records the path and the JSON of each request.
struct Webhook {
    url: String,
    requests: Arc<Mutex<Vec<(String, Value)>>>,
}

impl Webhook {
    async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let webhook = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            requests: Arc::default(),
        };
        let requests = Arc::clone(&webhook.requests);
        let record = move |uri: http::Uri, body: String| {
            requests
                .lock()
                .unwrap()
                .push((uri.path().to_owned(), serde_json::from_str(&body).unwrap_or_default()));
            let status = if uri.path().starts_with("/moved") {
                http::StatusCode::TEMPORARY_REDIRECT
            } else {
                http::StatusCode::OK
            };
            std::future::ready((status, [("location", "/ops")]))
        };
        tokio::spawn(async { axum::serve(listener, axum::Router::new().fallback(record)).await });
        webhook
    }

    fn bodies(&self, path: &str) -> Vec<Value> {
        self.requests
            .lock()
            .unwrap()
            .iter()
            .filter(|(other, _)| other == path)
            .map(|(_, body)| body.clone())
            .collect()
    }

    /// Waits for an alert at `/ops` whose title has the text, and returns all such alerts.
    fn wait_for(&self, state: &str, text: &str) -> Vec<Value> {
        until(&format!("{text} is {state}"), || {
            let alerts = self
                .bodies("/ops")
                .into_iter()
                .flat_map(|body| body["Alerts"].as_array().unwrap().clone());
            let alerts = Vec::from_iter(alerts.filter(|alert| {
                alert["State"] == state && alert["Title"].as_str().unwrap().contains(text)
            }));
            Some(alerts).filter(|alerts| !alerts.is_empty())
        })
    }
}

struct Server(Child);

impl Server {
    fn start(dir: &Path, command: &mut Command) -> Self {
        Self(command.current_dir(dir).stdout(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// An election leaves the outcome of a write unknown. The status `repeated` means that an earlier
/// attempt succeeded.
fn write(manager: &Manager, method: &str, path: &str, body: &Value, repeated: u16) {
    until(path, || {
        let (status, response) = manager.request(method, path, Some(body));
        assert!(status < 300 || status == repeated || status >= 500, "{path}: {status} {response}");
        (status < 500).then_some(())
    });
}

fn add_channel(manager: &Manager, name: &str, url: &str) {
    write(
        manager,
        "POST",
        &format!("/swarm/alerts/{name}"),
        &json!({"URL": url, "After": SECOND, "Heartbeat": name == "watcher"}),
        409,
    );
}

fn create_service(manager: &Manager, name: &str) {
    write(
        manager,
        "POST",
        "/services/create",
        &json!({"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": "app"}}}),
        409,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_gets_its_alerts_through_an_election_and_without_a_quorum() {
    let webhook = Webhook::start().await;
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut world = World::start(3, &[]).await;
    let first = world.leader();
    add_channel(
        &world.managers[first],
        "hanging",
        &format!("http://{}/{TOKEN}", silent.local_addr().unwrap()),
    );
    for (name, path) in
        [("moved", format!("moved/{TOKEN}")), ("ops", "ops".into()), ("watcher", "watcher".into())]
    {
        add_channel(&world.managers[first], name, &format!("{}/{path}", webhook.url));
    }
    create_service(&world.managers[first], "web");
    let alert = webhook.wait_for("firing", "web runs 0 of 1 task").remove(0);
    assert!(
        alert["Key"].as_str().unwrap().starts_with("tasks/")
            && alert["Severity"] == "error"
            && alert["Cause"] != "",
        "{alert}"
    );
    let failure = webhook.wait_for("firing", "The alert channel moved fails").remove(0);
    assert!(failure["Cause"].as_str().unwrap().contains("307"), "{failure}");
    until("two heartbeats", || (webhook.bodies("/watcher").len() >= 2).then_some(()));

    world.managers[first].kill();
    let second = world.leader();
    create_service(&world.managers[second], "db");
    webhook.wait_for("firing", "db runs");
    write(&world.managers[second], "DELETE", "/services/web", &Value::Null, 404);
    assert_eq!(webhook.wait_for("resolved", "web runs")[0]["Since"], alert["Since"]);
    assert_eq!(webhook.wait_for("firing", "web runs").len(), 1);
    let status = until("the list", || {
        Some(world.managers[second].request("GET", "/swarm/alerts", None)).filter(|it| it.0 == 200)
    })
    .1;

    webhook.requests.lock().unwrap().clear();
    world.managers[second].kill();
    let key = webhook.wait_for("firing", "finds no leader")[0]["Key"].clone();
    world.managers[first].start();
    until("the all-clear", || {
        webhook
            .wait_for("resolved", "finds no leader")
            .iter()
            .any(|alert| alert["Key"] == key)
            .then_some(())
    });
    for text in
        world.managers.iter().map(Manager::printed).chain([status.to_string(), failure.to_string()])
    {
        assert!(!text.contains(TOKEN), "{text}");
    }
}

#[tokio::test]
#[ignore = "needs ntfy and aiosmtpd"]
async fn ntfy_and_a_mail_server_receive_a_long_alert() {
    let mut world = World::start(1, &[]).await;
    let manager = &mut world.managers[0];
    let dir = manager.dir.clone();
    let ip = manager.addr.split_once(':').unwrap().0.to_owned();
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=test";
    let extensions =
        format!("-addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:{ip}");
    assert!(
        Command::new("openssl")
            .args(request.split(' '))
            .args(extensions.split(' '))
            .current_dir(&dir)
            .status()
            .unwrap()
            .success()
    );
    let mut ntfy = Command::new(swarm_testkit::tool_dir("ntfy").unwrap().join("ntfy"));
    ntfy.args(format!("serve --listen-http {ip}:2080 --listen-https {ip}:2443 --key-file key.pem --cert-file cert.pem").split(' '));
    let _servers = [
        Server::start(&dir, &mut ntfy),
        Server::start(&dir, Command::new("/usr/bin/python3").args(["-c", SMTP_SERVER, &ip])),
    ];
    until("the servers", || {
        (dir.join("mails").exists() && TcpStream::connect((&*ip, 2443)).is_ok()).then_some(())
    });
    let test = |manager: &Manager, name: &str| {
        manager.request("POST", &format!("/swarm/alerts/{name}/test"), None)
    };
    add_channel(manager, "phone", &format!("ntfy+https://{ip}:2443/{TOKEN}"));
    let (status, error) = test(manager, "phone");
    assert!(status == 502 && error.to_string().contains("certificate"), "{error}");

    // The headlines alone exceed the limit of ntfy. Otherwise the message would only drop causes.
    (0..50)
        .for_each(|number| create_service(manager, &format!("{}-{number}", "long-name".repeat(6))));
    manager.terminate();
    manager.start_with_roots(&dir.join("cert.pem"));
    manager.ready();
    let mail_url = |start: &str, port: u16, name: &str| {
        format!("{start}{ip}:{port}?from=swarm@example.com&to=ops+{name}@example.com")
    };
    for (name, start, port, expected) in [
        ("starttls", "smtp://me:hunter2%40@", 2587, 200),
        ("tls", "smtps://me:hunter2%40@", 2465, 200),
        ("plain", "smtp+insecure://", 2525, 200),
        ("wrong-password", "smtp://me:hunter2@", 2587, 502),
        ("no-starttls", "smtp://", 2525, 502),
    ] {
        add_channel(manager, name, &mail_url(start, port, name));
        let (status, response) = test(manager, name);
        assert!(
            status == expected && !response.to_string().contains(TOKEN),
            "{name}: {status} {response}"
        );
    }
    for name in ["starttls", "tls", "plain"] {
        let is_alert = |mail: &str| {
            mail.starts_with(&format!("ops+{name}@example.com Error: "))
                && mail.contains("-49 runs 0 of 1 task")
        };
        until(name, || {
            fs::read_to_string(dir.join("mails")).unwrap().lines().any(is_alert).then_some(())
        });
    }
    // One subscription waits for the message, because ntfy limits the rate of requests.
    let url = format!("http://{ip}:2080/{TOKEN}/json?since=all");
    let mut curl = Server(
        Command::new("curl")
            .args(["-sN", "--noproxy", "*", "-m", "120", &url])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap(),
    );
    let events =
        serde_json::Deserializer::from_reader(curl.0.stdout.take().unwrap()).into_iter::<Value>();
    let message = events
        .map(Result::unwrap)
        .find(|event| event["event"] == "message")
        .expect("ntfy has no message");
    let [title, text] = ["title", "message"].map(|field| message[field].as_str().unwrap());
    assert!(
        title.ends_with(" more)")
            && text.contains("runs 0 of 1 task")
            && text.ends_with('…')
            && message["priority"] == 4,
        "{message}"
    );
}
