//! Tests the guards against slow and hostile clients.

use crate::{peers::*, support::until};
use http_body_util::{BodyExt as _, StreamBody};
use std::sync::Arc;

#[tokio::test]
async fn ambiguous_and_oversized_requests_are_refused() {
    let proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    for (headers, status) in [
        ("Content-Length: 0\r\nTransfer-Encoding: chunked", "400"),
        ("Transfer-Encoding: chunked\r\nContent-Length: 0", "400"),
        ("Content-Length: 0\r\nContent-Length: 1", "400"),
        ("Transfer-Encoding: gzip, chunked", "400"),
        ("Host: other.test", "400"),
        (&format!("Large: {}", "x".repeat(70_000)), "431"),
    ] {
        let mut client = Peer::send(&proxy, &format!("{POST}{}", get_with(headers))).await;
        assert_has(&client.read_message().await, &["200 OK", "hello"]);
        assert_has(&client.read_message().await, &[&format!("HTTP/1.1 {status}")]);
    }
}

#[tokio::test]
async fn a_client_at_its_limit_excludes_no_other_and_idle_connections_make_way() {
    let mut proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    let spec = Arc::make_mut(&mut proxy.config.spec);
    spec.max_connections = 2;
    spec.max_connections_per_client = 1;
    proxy.apply().await;
    let mut busy = Peer::send(&proxy, POST.trim_end_matches("hello")).await;
    assert_has(&busy.read_until("\r\n\r\n").await, &["200 OK"]);
    assert_eq!(fetch(&proxy, GET).await, "");
    let mut idle = Peer::send_from(2, proxy.http_port, GET).await;
    assert_has(&idle.read_message().await, &["200 OK"]);
    until("an eviction", async || {
        Peer::send_from(3, proxy.http_port, GET).await.read_message().await.find("200 OK")
    })
    .await;
    assert_eq!(idle.read_message().await, "");
    busy.write("hello").await;
    assert_eq!(busy.read_until("hello").await, "hello");
}

#[tokio::test]
async fn a_large_upload_and_download_take_constant_memory() {
    static BLOCK: [u8; 1 << 20] = [0; 1 << 20];
    let proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    let peak_kib = || proxy.status_field("VmHWM").trim_end_matches(" kB").parse::<u64>().unwrap();
    let before = peak_kib();
    let blocks = (0..96).map(|_| Ok(hyper::body::Frame::data(bytes::Bytes::from_static(&BLOCK))));
    let request = http::Request::put("http://app.test/")
        .body(StreamBody::new(futures_util::stream::iter(blocks)))
        .unwrap();
    let mut response = connect_http2(&proxy).await.send_request(request).await.unwrap();
    let mut length = 0;
    while let Some(frame) = response.frame().await {
        length += frame.unwrap().into_data().unwrap().len();
    }
    assert_eq!(length, 96 << 20);
    assert!(peak_kib() - before < 32 << 10, "the memory grew from {before} to {} KiB", peak_kib());
}

#[tokio::test]
async fn a_connection_that_a_user_has_authenticated_is_not_reused() {
    let proxy = start_app(&[1]).await;
    let listener = listen(&proxy, 1).await;
    let mut client = Peer::send(&proxy, &get_with("Authorization: Negotiate dGVzdA==")).await;
    let (mut task, _) = Peer::accept(&listener).await;
    task.write("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello").await;
    assert_has(&client.read_message().await, &["hello"]);
    client.write(GET).await;
    assert_eq!(task.read_message().await, "");
}
