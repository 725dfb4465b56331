//! Tests that the costly routes of one stack have a bounded cost, and do not hold up another stack.

use crate::{peers::*, support::TestProxy};
use swarm_protocol::proxy::Readiness;
use swarm_types::{NetworkAttachmentConfig, STACK_LABEL, ServiceSpec};

/// Starts one stack for each list of labels, with the hosts `0.test`, `1.test` and so on. The keys
/// start after `traefik.http.`.
async fn start_stacks(stacks: &[&[(&str, &str)]]) -> TestProxy {
    let mut proxy = TestProxy::start().await;
    let mut specs = Vec::new();
    for (number, labels) in (0..).zip(stacks) {
        let mut spec = ServiceSpec { name: format!("s{number}"), ..ServiceSpec::default() };
        spec.labels.insert(STACK_LABEL.to_owned(), spec.name.clone());
        spec.labels
            .insert("traefik.http.routers.r.rule".to_owned(), format!("Host(`{number}.test`)"));
        spec.labels.insert(
            format!("traefik.http.services.s{number}.loadbalancer.server.port"),
            proxy.task_port.to_string(),
        );
        spec.labels.extend(
            labels.iter().map(|(key, value)| (format!("traefik.http.{key}"), (*value).to_owned())),
        );
        spec.task_template
            .networks
            .push(NetworkAttachmentConfig { target: "front".into(), ..Default::default() });
        specs.push(spec);
        proxy.set_task(number, 1, Readiness::InService);
    }
    proxy.set_services(&specs);
    proxy.apply().await;
    serve_echo(&proxy, 1).await;
    proxy
}

/// The credentials are `ann:wrong`.
fn request(stack: u8, path: &str) -> String {
    format!(
        "GET /{path} HTTP/1.1\r\nHost: {stack}.test\r\nAuthorization: Basic YW5uOndyb25n\r\n\r\n"
    )
}

#[tokio::test]
async fn a_costly_request_gets_its_usual_response_up_to_a_limit() {
    let rewrite = [
        ("routers.r.middlewares", "m"),
        ("middlewares.m.replacepathregex.regex", "^/(a+)"),
        ("middlewares.m.replacepathregex.replacement", &"$1".repeat(3000)),
    ];
    let guarded = [
        ("routers.g.rule", "Host(`0.test`) && PathRegexp(`^/admin/`)"),
        ("routers.g.middlewares", "office"),
        ("middlewares.office.ipallowlist.sourcerange", "192.0.2.1"),
    ];
    let proxy = start_stacks(&[
        &guarded,
        &rewrite,
        &[("routers.r.rule", "Host(`2.test`) && !PathRegexp(`^b{900}`)")],
    ])
    .await;
    for (stack, start, length, expected) in [
        (0, "", 1000, "200 OK"),
        (0, "admin%2F", 1000, "403 Forbidden"),
        (0, "admin/", 60_000, "403 Forbidden"),
        (0, "a;b/c%2Fd%5C", 60_000, "414 URI"),
        (1, "", 1, &"a".repeat(3000)),
        (1, "", 100, "414 URI"),
        (1, "", 1000, "414 URI"),
        (2, "", 1000, "200 OK"),
        (2, "", 60_000, "414 URI"),
    ] {
        assert_has(
            &fetch(&proxy, &request(stack, &format!("{start}{}", "a".repeat(length)))).await,
            &[expected],
        );
    }
}

#[tokio::test]
async fn slow_hashes_delay_no_login_of_another_stack() {
    let users = ["17", "04"].map(|cost| format!("ann:$2y${cost}${}", ".".repeat(53)));
    let [slow, fast] = users.each_ref().map(|user| {
        [("routers.r.middlewares", "m"), ("middlewares.m.basicauth.users", user.as_str())]
    });
    let proxy = start_stacks(&[&slow, &fast]).await;
    let mut guesses = Vec::new();
    for _ in 0..32 {
        guesses.push(Peer::send(&proxy, &request(0, "")).await);
    }
    // Behind these guesses, the login would get 503 after its timeout.
    assert_has(&fetch(&proxy, &request(1, "")).await, &["401 Unauthorized"]);
}

#[tokio::test]
async fn a_response_can_pass_the_queue_of_its_stack_twice() {
    let labels = [
        ("routers.r.middlewares", "gzip,plain,gzip"),
        ("middlewares.gzip.compress.minresponsebodybytes", "1"),
        ("middlewares.plain.headers.customresponseheaders.content-encoding", ""),
    ];
    let proxy = start_stacks(&[&labels]).await;
    let mut client =
        Peer::send(&proxy, &POST.replace("app.test", "0.test\r\nAccept-Encoding: gzip")).await;
    assert_has(
        &client.read_until("\r\n0\r\n\r\n").await,
        &["Content-Encoding: gzip", "\r\n0\r\n\r\n"],
    );
}
