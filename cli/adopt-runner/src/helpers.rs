//! Provides the image of the adoption's own containers, and removes them at its end.

use super::containers::{ensure_deleted, list_containers};
use super::hosts::{SwarmHost, SwarmHosts, on_each, read};
use serde_json::Value;
use swarm_adopt::HELPER_LABEL;
use swarm_console::error::CliResult;
use swarm_console::wait::retry;

/// The service that mounts the secrets.
pub(super) const SECRET_READER: &str = "swarm-adopt-secrets";
/// Has no files. A helper runs the programs of its host, so it needs no registry.
const IMAGE: &str = "swarm-adopt-helper";
const EMPTY_TAR: &[u8] = &[0; 1024];

/// Returns the id. Docker's swarm would look a name up in the default registry.
pub(super) async fn ensure_image(host: &SwarmHost) -> CliResult<String> {
    let path = format!("/images/{IMAGE}/json");
    if host.docker.get(&path).finish().await.is_err() {
        let import =
            host.docker.post("/images/create").queries([("fromSrc", "-"), ("repo", IMAGE)]);
        import.body("application/x-tar", EMPTY_TAR).finish().await?;
    }

    let image: Value = read(&host.docker, &path).await?;
    let id = image["Id"].as_str().ok_or("the engine reports an image without an id")?;
    Ok(id.to_owned())
}

/// Returns what a helper must mount to run a program of its host.
pub(super) async fn program_directories(host: &SwarmHost) -> CliResult<Vec<String>> {
    let directories = host
        .host
        .run("for path in /bin /lib /lib64 /usr; do [ ! -d $path ] || echo $path; done")
        .await?;
    Ok(directories.lines().map(str::to_owned).collect())
}

pub(super) async fn remove_secret_reader(local: &SwarmHost) -> CliResult {
    let path = format!("/services/{SECRET_READER}");
    retry("remove the service that reads the secrets", async || {
        ensure_deleted(local.docker.delete(&path)).await
    })
    .await
}

/// Deletes no volume. Afterwards nothing keeps Docker from deleting the anonymous volumes of its
/// old tasks.
pub(super) async fn remove_helpers(hosts: &SwarmHosts) -> CliResult {
    if hosts.local().docker_info().await?.swarm.control_available {
        remove_secret_reader(hosts.local()).await?;
    }

    on_each(hosts.iter(), async |host| {
        retry("remove the helper containers", async || remove_from(host).await).await
    })
    .await
    .map(drop)
}

pub(super) async fn remove_from(host: &SwarmHost) -> CliResult {
    for container in list_containers(host).await? {
        if container.labels.contains_key(HELPER_LABEL)
            && container.name().starts_with("swarm-adopt-")
        {
            let path = format!("/containers/{}", container.id);
            ensure_deleted(host.docker.delete(&path).query("force", "1")).await?;
        }
    }

    ensure_deleted(host.docker.delete(&format!("/images/{IMAGE}"))).await
}
