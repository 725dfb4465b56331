//! Reads the values of Docker's secrets, which only a task can see.
//!
//! A short-lived task on a manager mounts them and runs the host's `cat`. No image and no worker
//! can therefore change a value. The values pass only through Docker's tmpfs and the stream of an
//! exec, which no log records.

use super::helpers::{SECRET_READER, ensure_image, program_directories, remove_secret_reader};
use super::hosts::{SwarmHost, SwarmHosts, read};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use std::path::Path;
use swarm_adopt::{DockerTask, HELPER_LABEL, PayloadPlan, Plan};
use swarm_client::Client;
use swarm_console::error::{CliError, CliResult};
use swarm_console::frames::FrameDecoder;
use swarm_console::wait::{require, retry};
use swarm_engine_api::Filters;
use swarm_files::beneath::{input_status, read_input};
use swarm_types::{Availability, Payload};
use tokio::io::AsyncReadExt as _;

/// The limit of both swarms.
const SECRET_BYTES_END: u64 = 512_000;
/// Leaves room for the headers of the frames.
const STREAM_BYTES_MAX: u64 = 2 * SECRET_BYTES_END;
/// The task ends by itself if this process is killed.
const READER_LIFETIME_SECONDS: &str = "900";
const CONCURRENT_READS_MAX: usize = 4;

/// Refuses a pipe, because the plan reads the file too.
pub(super) fn read_file(path: &Path) -> CliResult<Payload> {
    let read = || -> CliResult<Payload> {
        let status = input_status(path)?;
        let is_valid = status.is_file() && (1..SECRET_BYTES_END).contains(&status.bytes);
        require(
            is_valid,
            format!("expected a regular file with 1 to {} bytes", SECRET_BYTES_END - 1),
        )?;
        Ok(read_input(path)?.into())
    };
    read().map_err(|error| error.context(&format!("--secret-file {}", path.display())))
}

/// Returns the values in the order of `secrets`. Also removes the task of an interrupted run.
pub(super) async fn read_values(
    hosts: &SwarmHosts,
    plan: &Plan,
    secrets: &[&PayloadPlan],
) -> CliResult<Vec<Payload>> {
    let local = hosts.local();
    remove_secret_reader(local).await?;
    if secrets.is_empty() {
        return Ok(Vec::new());
    }

    if let Some(secret) = secrets
        .iter()
        .find(|secret| secret.spec.templating.is_some() || secret.spec.driver.is_some())
    {
        return Err(format!(
            "Docker does not reveal the secret {0}; supply it with --secret-file {0}=FILE",
            secret.spec.name
        )
        .into());
    }

    let manager = plan.nodes.iter().find(|node| {
        node.manager_status.is_some() && node.spec.availability == Availability::Active
    });
    let manager = manager
        .ok_or("no manager of Docker accepts the task that reads the secrets; activate one")?;
    let host = hosts.get(manager.id)?;

    let values = host.run_step(async {
        let container = start_reader(&local.docker, host, secrets).await?;
        let reads = stream::iter(secrets).map(async |secret| {
            read_value(&host.docker, &container, secret)
                .await
                .map_err(|error| error.context(&format!("secret {}", secret.spec.name)))
        });
        reads.buffered(CONCURRENT_READS_MAX).try_collect().await
    });
    let values = values.await;

    // The task must also end after a failed read.
    let removed = remove_secret_reader(local).await;
    values.and_then(|values| removed.map(|()| values))
}

/// Returns the id of the running container.
async fn start_reader(
    manager: &Client,
    host: &SwarmHost,
    secrets: &[&PayloadPlan],
) -> CliResult<String> {
    let references = secrets.iter().map(|PayloadPlan { docker_id, spec, .. }| {
        json!({
            "SecretID": docker_id,
            "SecretName": spec.name,
            "File": {"Name": docker_id, "UID": "0", "GID": "0", "Mode": 0o400},
        })
    });
    let directories = program_directories(host).await?;
    let mounts = directories
        .iter()
        .map(|path| json!({"Type": "bind", "Source": path, "Target": path, "ReadOnly": true}));
    let labels = json!({HELPER_LABEL: "secrets", "traefik.enable": "false"});

    let spec = json!({
        "Name": SECRET_READER,
        "Labels": labels,
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": ensure_image(host).await?,
                "Labels": labels,
                "Command": ["sleep", READER_LIFETIME_SECONDS],
                "StopSignal": "SIGKILL",
                "CapabilityDrop": ["ALL"],
                "Privileges": {"SELinuxContext": {"Disable": true}},
                "Mounts": Vec::from_iter(mounts),
                "Secrets": Vec::from_iter(references),
            },
            "LogDriver": {"Name": "none"},
            "RestartPolicy": {"Condition": "none"},
            "Placement": {"Constraints": [format!("node.id=={}", host.record.docker_node_id)]},
        },
    });
    let created: Value = manager.post("/services/create").json(&spec).fetch().await?;

    let service_id = created["ID"].as_str().unwrap_or_default();
    let tasks = Filters::from_flags(&[format!("service={service_id}")]).url("/tasks", &[]);
    let task = retry("start the task that reads the secrets", async || {
        let task = read::<Vec<DockerTask>>(manager, &tasks)
            .await?
            .pop()
            .ok_or("Docker has not created it")?;
        require(
            task.is_running() || task.status.state.is_terminal(),
            format!("{} {}", task.status.state, task.status.err),
        )?;
        Ok(task)
    })
    .await?;

    match &task.status.container_status {
        Some(container) if task.is_running() => Ok(container.container_id.clone()),
        _ => Err(format!(
            "the task that reads the secrets failed: {}; supply them with --secret-file",
            task.status.err
        )
        .into()),
    }
}

async fn read_value(docker: &Client, container: &str, secret: &PayloadPlan) -> CliResult<Payload> {
    // The exit code does not prove that the stream was complete.
    let file = format!("/run/secrets/{}", secret.docker_id);
    let value = run_command(docker, container, &["cat", &file]).await?;
    let size = run_command(docker, container, &["stat", "-c", "%s", &file]).await?;

    require(
        size.trim_ascii() == value.len().to_string().as_bytes(),
        "the value arrived incomplete; run the command again",
    )?;
    Ok(value.into())
}

/// The error never contains the output.
async fn run_command(docker: &Client, container: &str, command: &[&str]) -> CliResult<Vec<u8>> {
    let config = json!({"Cmd": command, "AttachStdout": true});
    let created: Value =
        docker.post(&format!("/containers/{container}/exec")).json(&config).fetch().await?;
    let exec = format!("/exec/{}", created["Id"].as_str().unwrap_or_default());

    let connection = docker.post(&format!("{exec}/start")).json(&json!({})).upgrade("tcp").await?;
    let mut frames = Vec::new();
    connection.take(STREAM_BYTES_MAX).read_to_end(&mut frames).await?;

    let code = retry("read an exit code", async || {
        let state: Value = read(docker, &format!("{exec}/json")).await?;
        match state["ExitCode"].as_i64() {
            Some(code) if state["Running"] == false => Ok(code),
            _ => Err(CliError::new("the command still runs")),
        }
    })
    .await?;
    require(
        code == 0,
        format!("`{}` exited with {code}; supply the value with --secret-file", command.join(" ")),
    )?;

    FrameDecoder::decode_all(&frames)
}
