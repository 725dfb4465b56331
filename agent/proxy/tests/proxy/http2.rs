//! Tests the parts of HTTP/2 that the proxy adds to h2: status 100, resets and windows.

use crate::{
    peers::*,
    support::{TIMEOUT, TestProxy, until},
    traefik::table::{ProxyPorts, STREAM_RESET, send_request},
};
use bytes::Bytes;
use h2::client::SendRequest;
use http::Request;
use std::{future::poll_fn, sync::Arc};
use tokio::{io::AsyncReadExt as _, net::TcpListener, time::timeout};

const MEBIBYTE: usize = 1 << 20;

/// Connects from 127.0.0.`number`. Only the proxy's windows limit the capacity of a stream.
async fn connect(proxy: &TestProxy, number: u8) -> SendRequest<Bytes> {
    let socket = Peer::send_from(number, proxy.http_port, "").await.0;
    let (sender, connection) =
        h2::client::Builder::new().max_send_buffer_size(1 << 30).handshake(socket).await.unwrap();
    tokio::spawn(connection);
    sender.ready().await.unwrap()
}

fn put(host: &str, length: usize) -> Request<()> {
    Request::put(format!("http://{host}/"))
        .header("content-length", length)
        .header("expect", "100-Continue")
        .body(())
        .unwrap()
}

#[tokio::test]
async fn only_a_request_that_reaches_a_task_gets_status_100() {
    let proxy = start_app(&[1]).await;
    let listener = listen(&proxy, 1).await;
    let mut client = connect(&proxy, 1).await;
    let (mut response, _upload) = client.send_request(put("other.test", 5), false).unwrap();
    assert!(poll_fn(|cx| response.poll_informational(cx)).await.is_none());
    assert_has(
        &format!("{:?}", response.await.unwrap()),
        &["status: 404", "\"date\"", "\"content-length\""],
    );

    let (mut response, mut upload) = client.send_request(put("app.test", 5), false).unwrap();
    let interim = timeout(TIMEOUT, poll_fn(|cx| response.poll_informational(cx))).await.unwrap();
    assert_eq!(interim.unwrap().unwrap().status(), 100);
    upload.send_data("hello".into(), true).unwrap();
    let (mut task, _) = Peer::accept(&listener).await;
    assert_eq!(task.read_until("hello").await, "hello");
    task.write(&format!("HTTP/1.1 100 Continue\r\n\r\n{OK}")).await;
    assert_eq!(response.await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_refused_request_can_finish_its_small_body() {
    let proxy = start_app(&[1]).await;
    let mut client = connect(&proxy, 1).await;
    let request = Request::put("http://other.test/").header("content-length", 5).body(()).unwrap();
    let (response, mut upload) = client.send_request(request, false).unwrap();
    // A reset would arrive before the responses to later requests.
    for _ in 0..2 {
        client = client.ready().await.unwrap();
        let (later, _) = client.send_request(put("other.test", 0), true).unwrap();
        later.await.unwrap();
    }
    upload.send_data("hello".into(), true).unwrap();
    assert_eq!(response.await.unwrap().status(), 404);
}

#[tokio::test]
#[ignore = "needs curl"]
async fn an_unescaped_quote_or_angle_bracket_in_a_query_passes_only_over_http1() {
    let proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    let ports = ProxyPorts { http: proxy.http_port, https: proxy.https_port };

    for (character, escape) in [('"', "%22"), ('<', "%3C"), ('>', "%3E")] {
        let over_http1 = send_query("--http1.1", &format!("q={character}"), ports).await;
        let over_http2 = send_query("--http2", &format!("q={character}"), ports).await;
        let escaped = send_query("--http2", &format!("q={escape}"), ports).await;

        let expected = format!("uri: /?q={escape},");
        assert_has(&over_http1, &[&expected]);
        assert_eq!(over_http2, STREAM_RESET);
        assert_has(&escaped, &[&expected]);
    }

    let other_characters =
        String::from_iter(('!'..='~').filter(|character| !"#\"<>".contains(*character)));
    assert_has(
        &send_query("--http2", &other_characters, ports).await,
        &[&format!("uri: /?{other_characters},")],
    );
}

async fn send_query(version_flag: &str, query: &str, ports: ProxyPorts) -> String {
    let query = shlex::try_quote(query).unwrap();
    send_request(&format!("https://app.test/ {version_flag} --request-target /?{query}"), ports)
        .await
}

#[tokio::test]
async fn a_reset_reaches_the_task_and_a_broken_response_reaches_the_client() {
    let proxy = start_app(&[1]).await;
    let listener = listen(&proxy, 1).await;
    let mut client = connect(&proxy, 1).await;
    let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    for has_response in [false, true] {
        let (mut response, mut upload) = client.send_request(put("app.test", 0), true).unwrap();
        let (mut task, _) = Peer::accept(&listener).await;
        if has_response {
            task.write(head).await;
            (&mut response).await.unwrap();
        }
        upload.send_reset(h2::Reason::CANCEL);
        assert_eq!(task.read_message().await, "");
    }
    let (response, _) = client.send_request(put("app.test", 0), true).unwrap();
    let (mut task, _) = Peer::accept(&listener).await;
    task.write(head).await;
    let mut body = response.await.unwrap().into_body();
    drop(task);
    assert_eq!(body.data().await.unwrap().unwrap_err().reason(), Some(h2::Reason::INTERNAL_ERROR));
}

/// Completes an upload, and returns the bytes that a new stream may then send while its task reads
/// nothing.
async fn measure_window(
    client: &mut SendRequest<Bytes>,
    listener: &TcpListener,
    length: usize,
) -> usize {
    let (response, mut upload) = client.send_request(put("app.test", length), false).unwrap();
    upload.send_data(vec![0; length].into(), true).unwrap();
    let (mut task, _) = Peer::accept(listener).await;
    task.0.read_exact(&mut vec![0; length]).await.unwrap();
    task.write(OK).await;
    response.await.unwrap();

    let (response, mut upload) = client.send_request(put("app.test", 1 << 30), false).unwrap();
    let (mut task, _) = Peer::accept(listener).await;
    upload.reserve_capacity(1 << 30);
    let window = upload.capacity();
    // The response keeps the proxy from repeating the request.
    task.write(OK).await;
    response.await.unwrap();
    window
}

#[tokio::test]
async fn a_limited_number_of_uploading_connections_get_large_windows() {
    let mut proxy = start_app(&[1]).await;
    let listener = listen(&proxy, 1).await;
    let spec = Arc::make_mut(&mut proxy.config.spec);
    spec.max_connections = 128;
    spec.max_connections_per_client = 64;
    proxy.apply().await;
    let small = MEBIBYTE / 4;
    let large = 4 * MEBIBYTE;
    let mut clients = Vec::new();
    for (number, length, window) in [
        (1, 5, small),
        (1, MEBIBYTE, large),
        (1, MEBIBYTE, small),
        (2, MEBIBYTE, large),
        (3, MEBIBYTE, small),
    ] {
        let mut client = connect(&proxy, number).await;
        assert_eq!(
            measure_window(&mut client, &listener, length).await,
            window,
            "connection {}",
            clients.len()
        );
        clients.push(client);
    }
    let mut last = clients.pop().unwrap();
    drop(clients);
    until("a large window", async || {
        (measure_window(&mut last, &listener, MEBIBYTE).await == large).then_some(())
    })
    .await;
}
