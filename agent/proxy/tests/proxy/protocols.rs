//! Tests what a task receives, and what a client gets back.

use crate::{peers::*, support::until};
use bytes::Bytes;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Body as _, Frame};
use std::sync::Arc;
use tokio::{io::AsyncWriteExt as _, net::TcpStream};

#[tokio::test]
async fn a_task_gets_a_clean_head_and_may_respond_sloppily() {
    let proxy = start_app(&[1]).await;
    let listener = listen(&proxy, 1).await;
    let request = "GET /a//b/../c?q=\"x\";y HTTP/1.1\r\nHost: APP.test:81\r\nSOAPAction: a\r\nConnection: upgrade, x-hop, x-real-ip\r\n\
        Upgrade: h2c\r\nX-Hop: dropped\r\nX-Forwarded-For: dropped\r\nX_Forwarded_Host: dropped\r\nForwarded: dropped\r\n\r\n";
    let mut client = Peer::send(&proxy, request).await;
    let (mut task, head) = Peer::accept(&listener).await;
    assert_has(
        &head,
        &[
            "GET /a/c?q=%22x%22;y HTTP/1.1",
            "SOAPAction: a",
            "X-Forwarded-For: 127.0.0.1\r",
            "X-Real-Ip: 127.0.0.1",
        ],
    );
    assert_has(
        &head,
        &["X-Forwarded-Host: APP.test:81", "X-Forwarded-Port: 81", "X-Forwarded-Proto: http\r"],
    );
    assert!(!head.contains("dropped") && !head.contains("h2c"), "{head}");
    task.write(&format!(
        "HTTP/1.0 200 OK\r\nETag : a\r\nFolded: a\r\n b\r\n{}\r\nbody",
        "Link: a\r\n".repeat(150)
    ))
    .await;
    drop(task);
    assert_has(
        &client.read_until("\r\n0\r\n\r\n").await,
        &["HTTP/1.1 200", "ETag: a", "Folded: a b", "body"],
    );
}

#[tokio::test]
async fn only_a_trusted_proxy_names_the_client() {
    let mut proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    let spec = Arc::make_mut(&mut proxy.config.spec);
    spec.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
    spec.proxy_protocol = true;
    proxy.apply().await;
    let request = get_with("X-Forwarded-For: 192.0.2.1\r\nX-Forwarded-Proto: https");
    assert_has(
        &fetch(&proxy, &request).await,
        &["\"192.0.2.1, 127.0.0.1\"", "\"https\"", "\"443\""],
    );
    let version_1 = format!("PROXY TCP6 2001:db8::1 ::1 1 80\r\n{request}");
    assert_has(&fetch(&proxy, &version_1).await, &[r#"for": "2001:db8::1""#, "\"http\""]);
    let version_2 =
        format!("\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x0a\0\0\x07\x0a\0\0\x01\0\x01\0\x50{request}");
    assert_has(&fetch(&proxy, &version_2).await, &[r#"for": "10.0.0.7""#]);
    assert_has(
        &Peer::send_from(2, proxy.http_port, &version_1).await.read_message().await,
        &["HTTP/1.1 400"],
    );
    let mut client = Peer(TcpStream::connect(("::1", proxy.http_port)).await.unwrap());
    client.write(&request).await;
    assert_has(&client.read_message().await, &[r#"for": "::1""#]);
}

#[tokio::test]
async fn http2_becomes_valid_http1() {
    let proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    let body = StreamBody::new(futures_util::stream::iter([Ok(Frame::data(Bytes::from("hello")))]));
    let request = Request::get("http://app.test/")
        .header("cookie", "a=1")
        .header("cookie", "b=2")
        .header("large", "x".repeat(30_000));
    let response =
        connect_http2(&proxy).await.send_request(request.body(body).unwrap()).await.unwrap();
    assert_has(
        response.headers()["request"].to_str().unwrap(),
        &["uri: /,", "HTTP/1.1", "a=1; b=2", r#""host": "app.test""#],
    );
    assert_eq!(response.collect().await.unwrap().to_bytes(), "hello");
}

#[tokio::test]
async fn grpc_keeps_trailers_and_responses_without_a_body() {
    let proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    let request = || {
        Request::post("http://app.test/a.B/C")
            .header("content-type", "application/grpc")
            .header("te", "trailers")
    };
    let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 5.into())]);
    let body = StreamBody::new(futures_util::stream::iter(
        [Frame::data(Bytes::from("hello")), Frame::trailers(trailers.clone())].map(Ok),
    ));
    let response =
        connect_http2(&proxy).await.send_request(request().body(body).unwrap()).await.unwrap();
    assert_has(
        response.headers()["request"].to_str().unwrap(),
        &["http://app.test/a.B/C", "HTTP/2", r#""te": "trailers""#],
    );
    assert_eq!(response.collect().await.unwrap().trailers(), Some(&trailers));
    let response = connect_http2(&proxy)
        .await
        .send_request(request().body(Full::default()).unwrap())
        .await
        .unwrap();
    assert!(response.status().is_success() && response.is_end_stream());
}

#[tokio::test]
async fn events_arrive_at_once_and_a_leaving_client_closes_the_stream() {
    let proxy = start_app(&[1]).await;
    let listener = listen(&proxy, 1).await;
    let mut client = Peer::send(&proxy, GET).await;
    let (mut task, _) = Peer::accept(&listener).await;
    task.write("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n").await;
    assert_has(&client.read_message().await, &["200 OK"]);
    task.write("data: 1\n\n").await;
    assert_has(&client.read_until("\n\n").await, &["data: 1"]);
    drop(client);
    assert_eq!(task.read_message().await, "");
}

#[tokio::test]
async fn an_early_response_reaches_a_client_that_still_uploads() {
    let proxy = start_app(&[1]).await;
    let listener = listen(&proxy, 1).await;
    let mut client =
        Peer::send(&proxy, "POST / HTTP/1.1\r\nHost: app.test\r\nContent-Length: 99000000\r\n\r\n")
            .await;
    tokio::spawn(async move {
        Peer::accept(&listener).await.0.write(&OK.replace("200 OK", "413 Too Large")).await
    });
    client.0.write_all(&vec![0; 8 << 20]).await.unwrap();
    assert_has(&client.read_message().await, &["HTTP/1.1 413"]);
}

#[tokio::test]
async fn requests_are_counted_and_logged_on_demand() {
    let mut proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    assert_has(&fetch(&proxy, &GET.replace("app", "other")).await, &["404 Not Found"]);
    Arc::make_mut(&mut proxy.config.spec).access_log = true;
    Arc::make_mut(&mut proxy.config.spec).trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    proxy.apply().await;
    fetch(
        &proxy,
        &POST.replace("/ ", "/a?secret ").replace("Host", "X-Forwarded-For: 192.0.2.1\r\nHost"),
    )
    .await;
    let counts = [
        r#"requests_total{route="",service="",code="404"} 1"#,
        r#"plain",service="app",code="200"} 1"#,
        "duration_seconds_count{",
    ];
    assert_has(&proxy.metrics().await, &counts);
    let path = proxy.directory.path().join("access.log");
    let log = until("a line", async || {
        std::fs::read_to_string(&path).ok().filter(|log| log.ends_with('\n'))
    })
    .await;
    assert_has(
        &log,
        &[
            r#""client":"192.0.2.1","method":"POST","host":"app.test","path":"/a""#,
            r#""status":200,"bytes":5"#,
        ],
    );
    assert_eq!(log.lines().count(), 1);
}
