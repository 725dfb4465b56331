//! Tests when open streams end.

use super::*;

const EVENTS: &str = "GET /events HTTP/1.1\r\n\r\n";

#[tokio::test(start_paused = true)]
async fn a_stream_ends_within_a_second_of_each_revocation_even_if_the_client_does_not_read() {
    for path in ["/events", "/swarm/audit?follow=1", "/services/web/logs?stdout=1&follow=1"] {
        for cause in ["remove", "rotate", "update", "expire"] {
            let world = World::new();
            world.service("web").await;
            let user = create_user(&world, "ann", of_cluster("admin"), "token").await;
            let (mut stream, serving) =
                send_in_memory(&world.port, &user, &format!("GET {path} HTTP/1.1\r\n\r\n")).await;
            assert_eq!(read_status(&mut stream).await, 200);
            // These events fill the connection and hyper's queue.
            for number in 0..30 {
                world.service(&format!("web{number}")).await;
            }
            let version = &world.post("/swarm/users/ann/rotate", &json!({"Keep": true})).await.1["User"]
                ["Version"]["Index"];
            tokio::time::sleep(Duration::from_secs(150)).await;
            assert!(!serving.is_finished(), "{path}");
            match cause {
                "remove" => drop(world.delete("/swarm/users/ann").await),
                "rotate" => drop(world.post("/swarm/users/ann/rotate", &json!({})).await),
                "update" => drop(
                    world
                        .post(
                            &format!("/swarm/users/ann/update?version={version}"),
                            &of_stack("admin", "shop"),
                        )
                        .await,
                ),
                _ => expire(&world, "ann").await,
            }
            assert!(timeout(Duration::from_secs(1), serving).await.is_ok(), "{cause} {path}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_survives_an_election_but_not_the_loss_of_the_quorum() {
    let world = World::new();
    let user = create_user(&world, "ann", of_cluster("viewer"), "token").await;
    let (mut stream, mut serving) = send_in_memory(&world.port, &user, EVENTS).await;
    assert_eq!(read_status(&mut stream).await, 200);
    for (is_blocked, seconds, ends) in [(true, 9, false), (false, 60, false), (true, 25, true)] {
        world.log.set_reads_blocked(is_blocked);
        assert_eq!(
            timeout(Duration::from_secs(seconds), &mut serving).await.is_ok(),
            ends,
            "{seconds}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_with_its_client() {
    let world = World::new();
    let user = create_user(&world, "ann", of_cluster("viewer"), "token").await;
    let (mut stream, serving) = send_in_memory(&world.port, &user, EVENTS).await;
    assert_eq!(read_status(&mut stream).await, 200);
    drop(stream);
    assert!(timeout(Duration::from_secs(1), serving).await.is_ok());
}

#[tokio::test]
async fn a_user_who_rotates_itself_gets_the_new_credential_beside_a_stream_that_breaks() {
    let world = World::new();
    let dialer = Dialer::listen(&world).await;
    let old = create_user(&world, "ann", of_stack("admin", "shop"), "certificate").await;
    let (mut sender, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(dialer.connect(&old).await.unwrap()))
            .await
            .unwrap();
    tokio::spawn(connection);
    let ping = sender
        .send_request(new_request(&old, "HEAD https://localhost/_ping", &Value::Null))
        .await
        .unwrap();
    assert_eq!(read(ping.map(Body::new)).await, (StatusCode::OK, Value::Null));
    let events = sender
        .send_request(new_request(&old, "GET https://localhost/events", &Value::Null))
        .await
        .unwrap();
    let rotated = sender
        .send_request(new_request(
            &old,
            "POST https://localhost/swarm/users/ann/rotate",
            &json!({}),
        ))
        .await
        .unwrap();
    let new = serde_json::from_value(read(rotated.map(Body::new)).await.1).unwrap();
    assert!(timeout(DEADLINE, events.collect()).await.unwrap().is_err());
    assert_eq!([dialer.login(&old).await, dialer.login(&new).await], [401, 200]);
}
