//! Makes a host leave its swarm, and verifies that its tasks have ended.
//!
//! For example, dockerd on h3 fails while `host rm h3` runs. The forced leave still takes the host
//! out of the swarm, and the agent's error is lost if the connection breaks. So the engine of the
//! host decides, also in a run that continues an interrupted one.

use super::login::is_member;
use crate::cli::decode;
use crate::error::CliResult;
use crate::wait::{require, wait_for, within};
use serde_json::Value;
use std::time::Duration;
use swarm_client::Client;
use swarm_hosts::Host;
use swarm_hosts::maintenance::Member;
use swarm_types::NodeId;

/// After this time dockerd counts as stopped.
pub(super) const ENGINE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn leave_swarm(member: &Member, host: &Host, timeout: Duration) -> CliResult {
    wait_for("the host to leave", timeout, async || {
        if is_member(member, host).await? {
            // The manager is outside the Raft membership, but it may still run or be locked.
            host.agent().post("/swarm/leave").query("force", "1").finish().await?;
        }
        Ok(())
    })
    .await?;

    require_no_running_task(host.engine(), member.id).await
}

/// For a host that has left. An engine that does not respond is an error, because containers can
/// outlive it.
pub(super) async fn require_no_running_task(engine: &Client, node: NodeId) -> CliResult {
    let request =
        async { engine.get("/containers/json").unversioned().send().await?.bytes().await };
    let body = within(ENGINE_TIMEOUT, request).await.map_err(|error| {
        error.context("the host has left the swarm, but its engine cannot say if its tasks run")
    })?;

    let running: Vec<Value> = decode(&body)?;
    let names = Vec::from_iter(running.iter().filter_map(|listed| find_task_name(listed, node)));
    require(
        names.is_empty(),
        format!(
            "the host has left the swarm, but its tasks still run: run `docker rm --force {}` there",
            names.join(" ")
        ),
    )
}

/// Returns the name of the container if it is a task of `node`. The labels alone prove nothing,
/// because a committed image passes them on.
fn find_task_name(container: &Value, node: NodeId) -> Option<&str> {
    let labels = &container["Labels"];
    if labels["com.docker.swarm.node.id"] != node.as_str() {
        return None;
    }

    let task = labels["com.docker.swarm.task.id"].as_str()?;
    let mut names = container["Names"].as_array()?.iter().filter_map(Value::as_str);
    names.find(|name| name.ends_with(task)).map(|name| name.trim_start_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use swarm_client::Endpoint;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::UnixListener;

    fn node(number: u8) -> NodeId {
        NodeId::from_random([number; 16])
    }

    fn container(name: &str, node: NodeId) -> Value {
        json!({
            "Names": [format!("/{name}")],
            "Labels": {"com.docker.swarm.node.id": node, "com.docker.swarm.task.id": "t1"},
        })
    }

    /// Checks node 1 against an engine that gives this response.
    async fn check(status: &str, body: &Value) -> CliResult {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("docker.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let body = body.to_string();
        let response = format!(
            "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );

        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let (reader, mut writer) = stream.into_split();
            let mut lines = BufReader::new(reader).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                if line.is_empty() {
                    writer.write_all(response.as_bytes()).await.unwrap();
                }
            }
        });
        require_no_running_task(&Client::new(Endpoint::unix(socket)), node(1)).await
    }

    #[tokio::test]
    async fn a_task_that_outlives_the_leave_fails_the_removal() {
        let running = json!([container("db.1.t1", node(1))]);

        let error = check("200 OK", &running).await.unwrap_err().to_string();

        assert!(error.contains("`docker rm --force db.1.t1`"), "{error}");
    }

    #[tokio::test]
    async fn a_failing_engine_fails_the_removal() {
        let body = json!({"message": "out of order"});

        let error = check("500 Internal Server Error", &body).await.unwrap_err().to_string();

        assert!(error.contains("cannot say") && error.ends_with("out of order"), "{error}");
    }

    #[tokio::test]
    async fn other_containers_may_outlive_the_leave() {
        let running = json!([
            {"Names": ["/standalone"], "Labels": null},
            container("from-a-committed-image", node(1)),
            container("db.1.t1", node(2)),
        ]);

        assert_eq!(check("200 OK", &running).await, Ok(()));
    }
}
