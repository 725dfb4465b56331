//! Tests the start, the handover and the end of the process.

use crate::{
    peers::*,
    support::{TIMEOUT, TestProxy, reserve_port, until},
};
use nix::{sys::signal, unistd};
use std::os::unix::fs::MetadataExt as _;
use tokio::{net::TcpStream, sync::watch, time::timeout};

async fn wait_for_exit(proxy: &mut TestProxy, index: usize) {
    assert!(timeout(TIMEOUT, proxy.processes[index].wait()).await.unwrap().unwrap().success());
}

async fn wait_until_closed(port: u16) {
    until("a closed port", async || TcpStream::connect(("127.0.0.1", port)).await.err()).await;
}

#[tokio::test]
async fn handovers_under_load_fail_no_request() {
    let mut proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    let port = proxy.http_port;
    let (count_tx, mut count_rx) = watch::channel(0);
    let clients = [true, true, false, false].map(|keeps_alive| {
        let count_tx = count_tx.clone();
        tokio::spawn(async move {
            let mut client = Peer::send_from(1, port, POST).await;
            while !count_tx.is_closed() {
                let response = client.read_message().await;
                assert_has(&response, &["200 OK", "hello"]);
                count_tx.send_modify(|count| *count += 1);
                if keeps_alive && !response.contains("Connection: close") {
                    client.write(POST).await;
                } else {
                    client = Peer::send_from(1, port, POST).await;
                }
            }
        })
    });
    for index in 0..3 {
        let mut idle_http2 = connect_http2(&proxy).await;
        assert_eq!(post_http2(&mut idle_http2).await.unwrap(), "hello");
        proxy.launch(&[]).await;
        wait_for_exit(&mut proxy, index).await;
        let goal = *count_rx.borrow() + 20;
        timeout(TIMEOUT, count_rx.wait_for(|count| *count > goal)).await.unwrap().unwrap();
    }
    drop(count_rx);
    futures_util::future::try_join_all(clients).await.unwrap();
}

#[tokio::test]
async fn a_websocket_outlives_a_handover_to_another_port() {
    let mut proxy = start_app(&[1]).await;
    let listener = listen(&proxy, 1).await;
    let mut client =
        Peer::send(&proxy, &get_with("Connection: keep-alive, Upgrade\r\nUpgrade: websocket"))
            .await;
    let (mut task, head) = Peer::accept(&listener).await;
    assert_has(&head, &["Connection: Upgrade", "Upgrade: websocket"]);
    task.write("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\nfirst").await;
    assert_has(&client.read_until("first").await, &["HTTP/1.1 101", "Upgrade: websocket", "first"]);
    let (_reservation, port) = reserve_port();
    let old_port = std::mem::replace(&mut proxy.http_port, port);
    proxy.launch(&[]).await;
    wait_until_closed(old_port).await;
    assert_has(&fetch(&proxy, "GET / HTTP/1.0\r\n\r\n").await, &["404"]);
    client.write("?\"raw").await;
    assert_eq!(task.read_until("raw").await, "?\"raw");
    drop(task);
    assert_eq!(client.read_message().await, "");
    drop(client);
    wait_for_exit(&mut proxy, 0).await;
}

#[tokio::test]
async fn a_successor_that_fails_says_why_and_changes_nothing() {
    let mut proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    proxy.https_port = proxy.task_port;
    let output = proxy.command().output().await.unwrap();
    assert!(!output.status.success());
    assert_has(
        &String::from_utf8_lossy(&output.stderr),
        &[&format!("could not listen on port {}: Address", proxy.task_port)],
    );
    proxy.apply().await;
    assert_has(&fetch(&proxy, GET).await, &["200 OK"]);
}

#[tokio::test]
async fn sigterm_closes_the_ports_and_finishes_the_requests() {
    let mut proxy = start_app(&[1]).await;
    let listener = listen(&proxy, 1).await;
    let mut client = Peer::send(&proxy, GET).await;
    let (mut task, _) = Peer::accept(&listener).await;
    signal::kill(
        unistd::Pid::from_raw(proxy.processes[0].id().unwrap().try_into().unwrap()),
        signal::SIGTERM,
    )
    .unwrap();
    wait_until_closed(proxy.http_port).await;
    task.write(OK).await;
    assert_has(&client.read_message().await, &["200 OK"]);
    wait_for_exit(&mut proxy, 0).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn no_thread_keeps_a_privilege() {
    let mut proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    proxy
        .launch(&[
            "--uid=65534",
            "--gid=65534",
            "--netns=/proc/self/ns/net",
            "--encrypted-netns=/proc/self/ns/net",
        ])
        .await;
    assert_has(&fetch(&proxy, GET).await, &["200 OK"]);
    for thread in
        std::fs::read_dir(format!("/proc/{}/task", proxy.processes[1].id().unwrap())).unwrap()
    {
        let path = thread.unwrap().path().join("status");
        let expected = [
            "Uid:\t65534\t65534\t65534",
            "Gid:\t65534\t65534\t65534",
            "CapPrm:\t0000000000000000",
            "NoNewPrivs:\t1",
        ];
        assert_has(&std::fs::read_to_string(&path).unwrap(), &expected);
        assert_eq!(path.metadata().unwrap().uid(), 0, "the process is dumpable");
    }
    assert_eq!(proxy.status_field("Groups"), "");
    for socket in ["proxy.sock", "proxy.next"] {
        assert_eq!(proxy.directory.path().join(socket).metadata().unwrap().mode() & 0o777, 0o600);
    }
}
