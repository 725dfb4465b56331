//! Reads a table in the form of `requests.txt`, runs the tasks of its services, and sends its
//! requests with curl.

use crate::support::TestProxy;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use swarm_protocol::proxy::Readiness;
use swarm_types::{NetworkAttachmentConfig, ServiceSpec};
use tokio::{net::TcpListener, process::Command};

pub(crate) const NETWORK: &str = "front";
/// Stands for the response to a request whose HTTP/2 stream was reset. The text of curl differs
/// between its versions.
pub(crate) const STREAM_RESET: &str = "stream reset";
const CURL_EXIT_STREAM_RESET: i32 = 92;

/// These headers depend on the machine, the time, or the wording of a proxy's own pages.
const UNCOMPARED_HEADERS: &str = "accept accept-encoding cache-control connection content-length content-type date transfer-encoding user-agent x-forwarded-server x-retry-in";

#[derive(Clone, Copy)]
pub(crate) struct ProxyPorts {
    pub(crate) http: u16,
    pub(crate) https: u16,
}

/// Starts one task on 127.0.0.1 for each service.
pub(crate) async fn start_services(table: &str) -> Vec<ServiceSpec> {
    let mut specs = Vec::new();
    for block in table.split("\nservice ").skip(1) {
        let name = block.lines().next().unwrap();
        let task_name = name.to_owned();
        let port = serve(move |request| respond_as_task(&task_name, request)).await.to_string();
        let labels = block
            .lines()
            .filter(|line| line.starts_with("traefik."))
            .map(|line| line.split_once('=').unwrap());
        let labels =
            labels.map(|(name, value)| (name.to_owned(), value.replace("{port}", &port))).collect();
        let mut spec = ServiceSpec { name: name.to_owned(), labels, ..ServiceSpec::default() };
        spec.task_template
            .networks
            .push(NetworkAttachmentConfig { target: NETWORK.to_owned(), ..Default::default() });
        specs.push(spec);
    }
    specs
}

pub(super) async fn start_proxy(specs: &[ServiceSpec]) -> (TestProxy, ProxyPorts) {
    let mut proxy = TestProxy::start().await;
    proxy.set_services(specs);
    for service in 0..specs.len() {
        proxy.set_task(service.try_into().unwrap(), 1, Readiness::InService);
    }
    assert_eq!(proxy.apply().await, [""; 0]);
    let ports = ProxyPorts { http: proxy.http_port, https: proxy.https_port };
    (proxy, ports)
}

/// Returns the port.
pub(crate) async fn serve(
    respond: impl Fn(&Request<Incoming>) -> Response<String> + Clone + Send + 'static,
) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let respond = respond.clone();
            let service = service_fn(move |request: Request<Incoming>| {
                let response = respond(&request).map(Full::<Bytes>::from);
                async move { request.into_body().collect().await.map(|_| response) }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    port
}

/// Echoes the head of the request. On `/verify` the task is also a `forwardauth` server.
pub(crate) fn respond_as_task(name: &str, request: &Request<Incoming>) -> Response<String> {
    let mut lines = vec![format!("task {name} {}", request.uri())];
    lines.extend(
        request
            .headers()
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())),
    );
    let path = request.uri().path();
    lines.extend(matches!(path, "/large" | "/events").then(|| "x".repeat(100_000)));
    let response = Response::builder()
        .header("content-type", if path == "/events" { "text/event-stream" } else { "text/plain" });
    let response = match (path, request.headers().get("x-token")) {
        ("/verify", Some(token)) if token == "good" => response
            .header("x-user", "ann")
            .header("set-cookie", "session=1")
            .header("set-cookie", "other=1"),
        ("/verify", Some(_)) => response.status(302).header("location", "/login"),
        ("/verify", None) => response.status(401),
        _ if path.ends_with("/missing") => response.status(404).header("x-out", "task"),
        _ if path.ends_with("/framed") => response
            .header("x-frame-options", "TASK")
            .header("access-control-allow-origin", "https://task.test"),
        _ => response,
    };
    response.body(lines.join("\n")).unwrap()
}

/// Returns the response in the form of the table.
pub(crate) async fn send_request(arguments: &str, ports: ProxyPorts) -> String {
    let arguments = shlex::split(arguments).unwrap();
    let url: http::Uri = arguments[0].parse().unwrap();
    let mut curl = Command::new("curl");
    curl.args(["-q", "-sSik", "--path-as-is", "--noproxy", "*", "--max-time", "60"])
        .args(&arguments);
    curl.args([
        "--connect-to",
        &format!(":80:127.0.0.1:{}", ports.http),
        "--connect-to",
        &format!(":443:127.0.0.1:{}", ports.https),
    ]);
    let output = curl.output().await.unwrap();
    if output.status.code() == Some(CURL_EXIT_STREAM_RESET) {
        return STREAM_RESET.to_owned();
    }
    if !output.status.success() {
        return String::from_utf8(output.stderr).unwrap();
    }
    let text = String::from_utf8(output.stdout).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    let mut words = vec![head.split(' ').nth(1).unwrap().to_owned()];
    let mut response_headers = list_headers(head);
    if let Some(echo) = body.strip_prefix("task ") {
        words.extend(echo.lines().next().map(str::to_owned));
        let received = list_headers(echo);
        let usual = usual_headers(&url);
        let is_absent = |name: &&str| !received.iter().any(|header| header.starts_with(name));
        words.extend(
            received
                .iter()
                .filter(|header| !usual.contains(header))
                .map(|header| format!("> {header}")),
        );
        words.extend(
            usual
                .iter()
                .filter_map(|header| header.split(':').next())
                .filter(is_absent)
                .map(|name| format!("> no {name}")),
        );
    } else {
        response_headers.retain(|header| !header.starts_with("x-content-type-options"));
    }
    words.extend(response_headers.iter().map(|header| format!("< {header}")));
    let random_values =
        regex_lite::Regex::new(r"(127\.0\.0\.1:|task=|retry-after: )[\w-]+").unwrap();
    random_values.replace_all(&words.join(" "), "$1*").into_owned()
}

fn list_headers(head: &str) -> Vec<String> {
    let headers = head
        .lines()
        .filter_map(|line| line.split_once(": "))
        .map(|(name, value)| (name.to_ascii_lowercase(), value));
    let compared = headers
        .filter(|(name, _)| !UNCOMPARED_HEADERS.split(' ').any(|uncompared| uncompared == name));
    let mut lines: Vec<_> = compared.map(|(name, value)| format!("{name}: {value}")).collect();
    lines.sort();
    lines
}

fn usual_headers(url: &http::Uri) -> [String; 6] {
    let host = url.host().unwrap();
    let scheme = url.scheme_str().unwrap();
    [
        format!("host: {host}"),
        "x-forwarded-for: 127.0.0.1".to_owned(),
        format!("x-forwarded-host: {host}"),
        format!("x-forwarded-port: {}", if scheme == "https" { 443 } else { 80 }),
        format!("x-forwarded-proto: {scheme}"),
        "x-real-ip: 127.0.0.1".to_owned(),
    ]
}
