//! Mounts the socket of a service account into the container of its task.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's")]

use crate::{
    executor::{
        Container, ContainerConfig, ExecutorError, Phase,
        docker::{DockerExecutor, container_state::task_of},
    },
    selinux::ContainerLabels,
    task_sockets::TaskSockets,
};
use std::{io, path::Path};
use swarm_engine::models::{ContainerInspectResponse, Mount, MountType};
use swarm_host::task_labels::{LABEL_STACK, parse_stack};
use swarm_protocol::node_stream::TASK_SOCKET_TARGET;
use swarm_types::TaskId;

pub(crate) fn socket_mount(
    executor: &DockerExecutor,
    config: &ContainerConfig,
) -> Result<Option<Mount>, ExecutorError> {
    match &executor.task_sockets {
        _ if !config.has_service_account => Ok(None),
        Some(sockets) if executor.engine.is_local() => {
            sockets
                .ensure_listening(config.task_id, config.stack.as_deref(), false)
                .map_err(|error| transient("create", error))?;

            let source = Some(sockets.path(config.task_id).display().to_string());
            let target = Some(TASK_SOCKET_TARGET.to_owned());
            Ok(Some(Mount {
                typ: Some(MountType::BIND),
                source,
                target,
                read_only: Some(true),
                ..Mount::default()
            }))
        }
        _ => Err(ExecutorError::Rejected(
            "a service account needs an engine on the agent's own host".into(),
        )),
    }
}

/// Prepares the socket of a container that has yet to start.
pub(super) fn label_socket(
    executor: &DockerExecutor,
    task: TaskId,
    labels: &ContainerLabels,
) -> Result<(), ExecutorError> {
    let Some(sockets) = &executor.task_sockets else { return Ok(()) };

    sockets.ensure_labels(task, labels, false).map_err(|error| match error.kind() {
        // The spec has a security option that the policy does not know.
        io::ErrorKind::InvalidInput => ExecutorError::Rejected(format!("service account: {error}")),
        _ => transient("label", error),
    })
}

/// Serves the container of a previous agent process. If the container cannot get the new socket,
/// its task is replaced.
pub(crate) async fn restore_socket(
    executor: &DockerExecutor,
    inspected: &ContainerInspectResponse,
    container: &mut Container,
) -> Result<(), ExecutorError> {
    let Some(sockets) = &executor.task_sockets else { return Ok(()) };
    let Some(task) = task_of(inspected) else { return Ok(()) };
    let mut sources = inspected.mounts.iter().flatten().filter_map(|mount| mount.source.as_ref());
    if matches!(container.phase, Phase::Exited(_))
        || !sources.any(|source| Path::new(source) == sockets.path(task))
    {
        return Ok(());
    }

    let stack = inspected
        .config
        .as_ref()
        .and_then(|config| config.labels.as_ref()?.get(LABEL_STACK))
        .and_then(|text| parse_stack(task, text));
    let listening = sockets.ensure_listening(task, stack, true);
    let Phase::Running(running) = &mut container.phase else {
        return listening.map_err(|error| transient("create", error));
    };

    let labels = ContainerLabels::of(inspected);
    let mounted = match listening.and_then(|()| sockets.ensure_labels(task, &labels, true)) {
        Ok(()) => sockets.ensure_mounted(task, container.id.as_str(), running.pid).await,
        failed => failed,
    };
    // A job that has just exited must not count as failed.
    if let Err(error) = mounted
        && std::fs::read_link(format!("/proc/{}/ns/mnt", running.pid)).is_ok()
    {
        tracing::warn!(
            %task,
            %error,
            "could not give a running task the socket of its service account; the task will be \
             replaced"
        );
        running.health = running.health.with_stale_socket();
    }
    Ok(())
}

pub(crate) fn remove_sockets(
    executor: &DockerExecutor,
    remove: impl FnOnce(&TaskSockets) -> io::Result<()>,
) -> Result<(), ExecutorError> {
    let Some(sockets) = executor.task_sockets.as_deref() else { return Ok(()) };
    remove(sockets).map_err(|error| transient("remove", error))
}

fn transient(verb: &str, source: io::Error) -> ExecutorError {
    ExecutorError::Transient {
        what: format!("could not {verb} the socket of a service account: {source}"),
        source: Some(source.into()),
    }
}
