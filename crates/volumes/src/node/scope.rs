//! Checks a request again, against what its names stand for on this node.
//!
//! For example, a deployer of the stack `shop` restores the volume `shop_files`. The manager allows
//! that because of the name. Only this node knows that an admin has created the volume with
//! `o: bind`, so that the restore would replace a directory of the host.
//!
//! The moves, the exports and the imports accept only plain volumes anyway.

use super::engine::{ContainerMounts, ContainerState, Engine, EngineVolume};
use crate::error::{Result, refused};
use std::path::Path;
use swarm_files::beneath::{LinkPolicy, is_refused_link, real_path};
use swarm_protocol::volumes::{DumpRequest, Request, RestoreRequest, VolumeError};
use swarm_types::{
    Labels,
    access::{LABEL_VOLUME_OWNER, MountScope, PauseScope, stack_of},
    claims::is_bind_path,
};

/// Says in the snapshot of a volume whether that was plain. A snapshot without it, such as that of a
/// bind, may hold any files of a host.
///
/// A volume that a restore creates keeps [`OTHER_ORIGIN`].
const LABEL_ORIGIN: &str = "com.docker.swarm.backup-origin";
const PLAIN_ORIGIN: &str = "plain";
const OTHER_ORIGIN: &str = "options";

/// Whether a restore has created the volume from the snapshot of one with driver options.
///
/// The new volume has no options, but may have the files of a host's directory. A stack gets no
/// more of it than of the original.
#[must_use]
pub fn had_driver_options(labels: &Labels) -> bool {
    labels.get(LABEL_ORIGIN).is_some_and(|origin| origin == OTHER_ORIGIN)
}

/// Runs before every request. Only root on the host can change its results afterwards.
pub(super) fn check_request(engine: &dyn Engine, request: &Request) -> Result {
    match request {
        Request::BackUp { scopes, .. } => {
            scopes.iter().try_for_each(|(name, scope)| check_mount(engine, name, scope))
        }
        Request::Dump(dump) => {
            check_mount(engine, &dump.name, &dump.scope)?;
            check_container(engine, dump)
        }
        Request::Restore(RestoreRequest { volume, scope, .. }) => {
            check_mount(engine, volume, scope)
        }
        Request::Scoped(request) => check_request(engine, request),
        Request::List { .. }
        | Request::Survey(_)
        | Request::Remove { .. }
        | Request::Export { .. }
        | Request::Import { .. }
        | Request::Send(_)
        | Request::Receive(_)
        | Request::Abort { .. } => Ok(()),
    }
}

fn check_mount(engine: &dyn Engine, name: &str, scope: &MountScope) -> Result {
    match scope {
        MountScope::Any => Ok(()),
        MountScope::ExactPath if is_bind_path(name) => check_no_link(Path::new(name)),
        MountScope::PlainVolume | MountScope::OwnVolume { .. } if !is_bind_path(name) => {
            match engine.inspect_volume(name)? {
                Some(volume) => check_volume(&volume, scope),
                // A restore creates a plain volume, and a backup reports the missing one.
                None => Ok(()),
            }
        }
        MountScope::ExactPath | MountScope::PlainVolume | MountScope::OwnVolume { .. } => {
            Err(VolumeError::unexpected_message())
        }
    }
}

/// The later access follows a link in the root directory, and no other one.
fn check_no_link(path: &Path) -> Result {
    match real_path(path, LinkPolicy::None) {
        Ok(_) => Ok(()),
        Err(error) if is_refused_link(&error) => Err(refused(format!(
            "{} has a symbolic link, which leads outside of the grant; mount the real path",
            path.display()
        ))),
        Err(error) => Err(error.into()),
    }
}

fn check_volume(volume: &EngineVolume, scope: &MountScope) -> Result {
    let name = &volume.name;
    if !volume.is_plain() {
        return Err(refused(format!(
            "volume {name} has a driver or driver options, so this needs an admin of the cluster"
        )));
    }
    if had_driver_options(&volume.labels()) {
        return Err(refused(format!(
            "volume {name} has the files of one with driver options, \
             so this needs an admin of the cluster"
        )));
    }

    match missing_owner(&volume.labels(), scope) {
        Some(stack) => Err(refused(format!(
            "volume {name} does not belong to stack {stack}; \
             an admin grants it with `swarm stack grant {stack} --volume {name}`"
        ))),
        None => Ok(()),
    }
}

/// Returns the stack of the scope unless the labels name it. A volume from before the restriction
/// has only the label of `stack deploy`.
fn missing_owner<'a>(labels: &Labels, scope: &'a MountScope) -> Option<&'a str> {
    let MountScope::OwnVolume { stack } = scope else { return None };
    let owner = labels.get(LABEL_VOLUME_OWNER).map(String::as_str).or(stack_of(labels));
    if owner == Some(stack) { None } else { Some(stack) }
}

fn check_container(engine: &dyn Engine, dump: &DumpRequest) -> Result {
    let Some(judged) = &dump.container else { return Ok(()) };

    let containers = engine.list_mounts()?;
    let mut running =
        containers.iter().filter(|container| container.state != ContainerState::Stopped);
    if running.any(|container| is_of_task(container, &dump.task) && container.id != *judged) {
        return Err(refused(format!(
            "task {} runs in another container than the manager has checked",
            dump.task
        )));
    }
    Ok(())
}

/// Returns why a backup must not pause these writers. It names none of them, because the client may
/// not see them.
pub(super) fn find_forbidden_pause(
    writers: &[ContainerMounts],
    scope: &PauseScope,
) -> Option<String> {
    let PauseScope::Tasks(tasks) = scope else { return None };

    let mut running = writers.iter().filter(|writer| writer.state == ContainerState::Running);
    if running.all(|writer| tasks.iter().any(|task| is_of_task(writer, task.as_str()))) {
        return None;
    }

    let reason = "a container outside the stack writes the data, \
        and only a backup that an admin of the cluster has set up may pause it";
    Some(reason.to_owned())
}

/// The name ends with the id of the task. The labels do not count, because an image can bring any.
fn is_of_task(container: &ContainerMounts, task: &str) -> bool {
    container.name.rsplit_once('.').is_some_and(|(_, end)| end == task)
}

/// Returns the labels for a snapshot of the volume.
pub(super) fn label_origin(volume: &EngineVolume) -> Labels {
    let mut labels = volume.labels();
    let origin =
        if volume.is_plain() && !had_driver_options(&labels) { PLAIN_ORIGIN } else { OTHER_ORIGIN };

    labels.insert(LABEL_ORIGIN.to_owned(), origin.to_owned());
    labels
}

/// Checks what the data of a snapshot was, and leaves the labels for a new volume.
///
/// The present volume does not tell, because a repository follows its tasks to other nodes.
pub(super) fn check_origin(labels: &mut Labels, scope: &MountScope) -> Result {
    let origin = if had_driver_options(labels) {
        labels.get(LABEL_ORIGIN).cloned()
    } else {
        labels.remove(LABEL_ORIGIN)
    };

    let reason = match (scope, origin.as_deref()) {
        (MountScope::Any, _) => return Ok(()),
        (_, Some(OTHER_ORIGIN)) => "is that of a volume with driver options",
        (_, Some(PLAIN_ORIGIN)) if missing_owner(labels, scope).is_some() => {
            "is that of a volume that did not belong to the stack"
        }
        (_, Some(PLAIN_ORIGIN)) => return Ok(()),
        (_, _) => "does not record that its data was a plain volume",
    };
    Err(refused(format!("the backup {reason}, so its restore needs an admin of the cluster")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{NAME, Node, assert_refused, restore_request};
    use std::time::Duration;

    fn own_volume() -> MountScope {
        MountScope::OwnVolume { stack: "shop".into() }
    }

    fn volume_of(stack: &str, options: &[(&str, &str)]) -> EngineVolume {
        EngineVolume {
            name: NAME.into(),
            driver: "local".into(),
            labels: Some([(LABEL_VOLUME_OWNER.into(), stack.into())].into()),
            options: Some(
                options.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(),
            ),
            ..EngineVolume::default()
        }
    }

    fn requests_for(name: &str, scope: &MountScope) -> [Request; 3] {
        let scopes = [(name.to_owned(), scope.clone())].into();
        let dump = DumpRequest {
            name: name.into(),
            task: "t".into(),
            command: "true".into(),
            container: None,
            scope: scope.clone(),
            expected_mounts: Vec::new(),
        };
        [
            Request::BackUp {
                names: vec![name.into()],
                freeze_limit: Duration::ZERO,
                scopes,
                pause: PauseScope::Any,
                offers_preload: true,
                expected_mounts: [].into(),
            },
            Request::Dump(dump),
            Request::Restore(RestoreRequest { scope: scope.clone(), ..restore_request(name, 1) }),
        ]
    }

    #[test]
    fn a_stack_reaches_only_a_plain_volume_of_its_own() {
        for (volume, reason) in [
            (volume_of("shop", &[("o", "bind"), ("device", "/srv")]), "driver options"),
            (EngineVolume { driver: "nas".into(), ..volume_of("shop", &[]) }, "has a driver"),
            (volume_of("bank", &[]), "does not belong to stack shop"),
        ] {
            let node = Node::new();
            node.add_volume(volume);

            for request in requests_for(NAME, &own_volume()) {
                assert_refused(node.call(request.clone(), |_| ()), reason);
                assert_refused(node.call(Request::Scoped(Box::new(request)), |_| ()), reason);
            }
        }
    }

    #[test]
    fn the_restored_copy_of_a_path_stays_out_of_reach() {
        let mut labels = label_origin(&volume_of("shop", &[("o", "bind"), ("device", "/srv")]));

        assert_eq!(check_origin(&mut labels, &MountScope::Any), Ok(()));
        let copy = EngineVolume { labels: Some(labels), ..volume_of("shop", &[]) };

        assert_refused(check_volume(&copy, &own_volume()), "driver options");
        assert_refused(check_origin(&mut label_origin(&copy), &own_volume()), "driver options");
    }

    #[test]
    fn a_granted_path_passes_no_link() {
        let node = Node::with_files("mkdir -p real/inner; ln -s real link");
        let data = node.data().canonicalize().unwrap();

        for (path, is_allowed) in [("real/inner", true), ("link", false), ("link/inner", false)] {
            for request in requests_for(data.join(path).to_str().unwrap(), &MountScope::ExactPath) {
                assert_eq!(check_request(&node.engine, &request).is_ok(), is_allowed, "{path}");
            }
        }
    }

    #[test]
    fn a_dump_runs_only_in_the_container_that_the_manager_has_checked() {
        let node = Node::new();
        let container = ContainerMounts {
            id: "new".into(),
            name: "db.1.t".into(),
            state: ContainerState::Running,
            writable: Vec::new(),
        };
        node.engine.containers.lock().unwrap().push(container);

        let check = |id: &str| {
            let dump = DumpRequest {
                name: NAME.into(),
                task: "t".into(),
                command: "true".into(),
                container: Some(id.into()),
                scope: MountScope::Any,
                expected_mounts: Vec::new(),
            };
            check_request(&node.engine, &Request::Dump(dump))
        };

        assert_eq!(check("new"), Ok(()));
        assert_refused(check("old"), "another container");
    }

    #[test]
    fn a_stack_restores_only_the_snapshot_of_a_plain_volume_of_its_own() {
        let own = volume_of("shop", &[]);

        let mut labels = label_origin(&own);
        assert_eq!(check_origin(&mut labels, &own_volume()), Ok(()));
        assert_eq!(labels, own.labels());

        for (labels, reason) in [
            (label_origin(&volume_of("shop", &[("o", "bind")])), "driver options"),
            (label_origin(&volume_of("bank", &[])), "did not belong"),
            (own.labels(), "does not record"),
        ] {
            assert_refused(check_origin(&mut labels.clone(), &own_volume()), reason);
            assert_eq!(check_origin(&mut labels.clone(), &MountScope::Any), Ok(()));
        }
    }
}
