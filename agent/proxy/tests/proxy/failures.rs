//! Tests requests whose task starts, leaves, crashes or falls silent.

use crate::peers::*;
use socket2::{SockFilter, SockRef};
use std::time::{Duration, Instant};
use swarm_protocol::proxy::{HOLD_MAX, Readiness};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Makes the kernel drop all segments for the socket, as if its host were off.
fn silence(socket: &impl std::os::fd::AsFd) {
    const RETURN_CONSTANT: u16 = 0x06;
    SockRef::from(socket).attach_filter(&[SockFilter::new(RETURN_CONSTANT, 0, 0, 0)]).unwrap();
}

#[tokio::test]
#[ignore = "needs root"] // For a filter on a TCP socket.
async fn an_unsent_request_passes_refusing_and_silent_tasks() {
    let proxy = start_app(&[1, 2, 3]).await;
    let silent = listen(&proxy, 2).await;
    silence(&silent);
    serve_echo(&proxy, 3).await;
    for _ in 0..6 {
        assert_has(&fetch(&proxy, POST).await, &["task: 3", "hello"]);
    }
}

#[tokio::test]
async fn after_a_crash_only_an_idempotent_request_with_a_small_body_is_repeated() {
    let large = format!(
        "PUT / HTTP/1.1\r\nHost: app.test\r\nContent-Length: 66005\r\n\r\n{}hello",
        "x".repeat(66_000)
    );
    for (request, expected) in [
        (POST.replace("POST", "PUT"), "\r\n\r\nhello"),
        (POST.into(), "502 Bad"),
        (large, "502 Bad"),
    ] {
        let mut proxy = start_app(&[1]).await;
        let listener = listen(&proxy, 1).await;
        let mut client = Peer::send(&proxy, &request).await;
        let (mut task, _) = Peer::accept(&listener).await;
        task.read_until("hello").await;
        serve_echo(&proxy, 2).await;
        proxy.set_task(0, 2, Readiness::InService);
        proxy.apply().await;
        drop(task);
        assert_has(&client.read_message().await, &[expected]);
    }
}

#[tokio::test]
#[ignore = "needs root"] // For a filter on a TCP socket.
async fn a_request_leaves_a_silent_host_but_waits_for_a_slow_task() {
    let mut proxy = start_app(&[1]).await;
    let listener = listen(&proxy, 1).await;
    let mut patient = Peer::send(&proxy, GET).await;
    let (mut slow, _) = Peer::accept(&listener).await;
    let mut uploader =
        Peer::send(&proxy, "PUT / HTTP/1.1\r\nHost: app.test\r\nContent-Length: 4000000\r\n\r\n")
            .await;
    let (mut paused, _) = Peer::accept(&listener).await;
    let upload = tokio::spawn(async move {
        uploader.0.write_all(&vec![0; 4_000_000]).await.unwrap();
        uploader.read_message().await
    });
    let mut client = Peer::send(&proxy, GET).await;
    let (silent, _) = Peer::accept(&listener).await;
    serve_echo(&proxy, 2).await;
    proxy.set_task(0, 2, Readiness::InService);
    proxy.apply().await;
    silence(&silent.0);
    assert_has(&client.read_message().await, &["task: 2"]);
    paused.0.read_exact(&mut vec![0; 4_000_000]).await.unwrap();
    for task in [&mut slow, &mut paused] {
        task.write(&OK.replace("200 OK", "201 Created")).await;
    }
    assert_has(&patient.read_message().await, &["201 Created"]);
    assert_has(&upload.await.unwrap(), &["201 Created"]);
}

#[tokio::test]
async fn a_request_waits_only_for_an_expected_task_and_until_it_listens() {
    let mut proxy = start_app(&[1]).await;
    proxy.set_task(0, 1, Readiness::OutOfService);
    proxy.apply().await;
    assert_has(&fetch(&proxy, GET).await, &["503 Service Unavailable", "text/plain"]);
    proxy.config.holds.insert(swarm_types::ServiceId::from_random([0; 16]), HOLD_MAX);
    proxy.apply().await;
    let mut client = Peer::send(&proxy, POST).await;
    let mut assert_is_held = async || {
        assert!(tokio::time::timeout(Duration::from_millis(200), client.0.read_u8()).await.is_err())
    };
    assert_is_held().await;
    proxy.config.holds.clear();
    proxy.set_task(0, 2, Readiness::InService);
    proxy.apply().await;
    assert_is_held().await;
    serve_echo(&proxy, 2).await;
    assert_has(&client.read_message().await, &["task: 2", "hello"]);
}

#[tokio::test]
async fn the_acknowledgement_waits_for_the_request_of_a_leaving_task_for_a_bounded_time() {
    let mut proxy = start_app(&[1]).await;
    let listener = listen(&proxy, 1).await;
    let mut client = Peer::send(&proxy, GET).await;
    let (mut task, _) = Peer::accept(&listener).await;
    let started_at = Instant::now();
    proxy.set_task(0, 1, Readiness::OutOfService);
    proxy.apply().await;
    assert!(started_at.elapsed() >= Duration::from_secs(2));
    task.write("HTTP/1.1 204 No Content\r\n\r\n").await;
    assert_has(&client.read_message().await, &["204 No"]);
    assert_eq!(task.read_message().await, "");
}

#[tokio::test]
async fn a_cookie_keeps_its_task_until_the_task_leaves() {
    let mut proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    serve_echo(&proxy, 2).await;
    let response = fetch(&proxy, GET).await;
    let request = get_with(
        response.lines().find_map(|line| line.strip_prefix("Set-")?.split(';').next()).unwrap(),
    );
    proxy.set_task(0, 2, Readiness::InService);
    proxy.apply().await;
    for _ in 0..4 {
        let response = fetch(&proxy, &request).await;
        assert!(response.contains("task: 1") && !response.contains("Set-Cookie"), "{response}");
    }
    proxy.set_task(0, 1, Readiness::OutOfService);
    proxy.apply().await;
    assert_has(&fetch(&proxy, &request).await, &["task: 2", "Set-Cookie: task="]);
}

#[tokio::test]
async fn a_port_on_which_no_task_listens_causes_503_and_a_report() {
    let mut proxy = start_app(&[1]).await;
    // The first connect ends the task's time to start.
    let listener = listen(&proxy, 1).await;
    let mut client = Peer::send(&proxy, GET).await;
    Peer::accept(&listener).await.0.write(OK).await;
    client.read_message().await;
    // Unlike a close, this also ends the copy in a child that another test is starting.
    SockRef::from(&listener).shutdown(std::net::Shutdown::Both).unwrap();
    assert_has(&fetch(&proxy, POST).await, &["503 Service Unavailable"]);
    assert_eq!(
        proxy.apply().await,
        [format!(
            "a route of service app leads to port {}, on which no task listens",
            proxy.task_port
        )]
    );
    serve_echo(&proxy, 1).await;
    assert_has(&fetch(&proxy, GET).await, &["200 OK"]);
    assert!(proxy.apply().await.is_empty());
}
