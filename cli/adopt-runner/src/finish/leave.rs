//! Takes the hosts out of Docker's swarm: the workers, then each other manager after its demotion,
//! then the local manager.

use super::check::{FinishRecord, check_containers, check_services};
use crate::cluster::ensure_worker;
use crate::containers::ensure_deleted;
use crate::helpers;
use crate::hosts::{SwarmHost, SwarmHosts, on_each, read};
use crate::standalone::ensure_placeholder_networks;
use swarm_console::error::CliResult;
use swarm_console::output::print_line;
use swarm_console::wait::{require, retry};
use swarm_types::{LocalNodeState, Node};

pub(super) async fn leave_docker(hosts: &SwarmHosts, record: &FinishRecord) -> CliResult {
    let local = hosts.local();
    let has_manager = local.docker_info().await?.swarm.control_available;
    if has_manager {
        // An interrupted run may have demoted the leader, and a client may have deployed since.
        retry("reach Docker's leader", async || read::<Vec<Node>>(&local.docker, "/nodes").await)
            .await?;
        check_services(local, &record.moved_services).await?;
    }

    let workers = hosts.remote().filter(|host| !host.record.is_manager);
    on_each(workers, async |host| leave(host, record).await).await?;

    for host in hosts.remote().filter(|host| host.record.is_manager) {
        if has_manager {
            host.run_step(ensure_worker(&local.docker, host.record.docker_node_id)).await?;
        }
        host.run_step(leave(host, record)).await?;
    }

    local.run_step(leave(local, record)).await
}

async fn leave(host: &SwarmHost, record: &FinishRecord) -> CliResult {
    let has_left = async || {
        CliResult::Ok(host.docker_info().await?.swarm.local_node_state == LocalNodeState::Inactive)
    };

    if !retry("reach dockerd", has_left).await? {
        // A leave kills the running tasks, and deletes the anonymous volumes of all tasks. This
        // request keeps the volumes.
        for task in check_containers(host, &record.networks).await? {
            let path = format!("/containers/{}", task.id);
            retry("remove the container of an old task", async || {
                ensure_deleted(host.docker.delete(&path)).await
            })
            .await?;
        }
        retry("remove the helper containers", async || helpers::remove_from(host).await).await?;

        // dockerd can time out and stay a member.
        retry("leave Docker's swarm", async || {
            if !has_left().await? {
                host.docker.post("/swarm/leave").query("force", "1").finish().await?;
            }
            require(has_left().await?, "dockerd is still a member")
        })
        .await?;
    }

    ensure_placeholder_networks(host, &record.networks).await?;
    print_line(&format!("{}: has left Docker's swarm", host.name()))
}
