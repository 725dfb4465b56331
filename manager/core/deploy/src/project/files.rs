//! Turns the files of a relative bind into configs.
//!
//! Example: `./conf:/etc/app:ro` holds `app.ini`. The task gets a read-only `tmpfs` at `/etc/app`,
//! and a config at `/etc/app/app.ini`.

use super::mounts::{object_name, stack_mounts};
use std::path::{Path, PathBuf};
use swarm_types::{
    ConfigReference, ContainerSpec, Driver, FileTarget, Mount, MountType, PayloadSpec, STACK_LABEL,
    TmpfsOptions,
    deploy::{ProjectFile, RelativeBind, StackSpec},
};

/// A config needs data. This template yields none.
const EMPTY_TEMPLATE: &[u8] = br#"{{""}}"#;
/// The folder holds only the mount points of its files.
const FOLDER_BYTES: i64 = 1 << 20;
/// Each file is a mount of each container that has its bind.
const FILE_MOUNTS_MAX: usize = 2000;

/// Why the files of a bind cannot become configs.
#[derive(Debug, thiserror::Error)]
pub(super) enum TravelObstacle {
    /// The client could not send them, and gives this reason.
    #[error("{0}")]
    NotSent(String),
    #[error("it is an empty file that a task would fill")]
    Placeholder,
    #[error("the services would mount more than {FILE_MOUNTS_MAX} files")]
    TooManyFiles,
}

/// Replaces each bind of `source`.
pub(super) fn replace_with_configs(
    stack: &str,
    spec: &mut StackSpec,
    source: &str,
    bind: &RelativeBind,
) -> Result<(), TravelObstacle> {
    let containers = spec
        .services
        .iter()
        .filter_map(|service| service.spec.task_template.container_spec.as_ref());
    let present: usize =
        containers.map(|container| container.configs.len() + container.mounts.len()).sum();
    let uses = stack_mounts(spec).filter(|(_, mount)| mount.source == source).count();
    if present + bind.files.len() * uses > FILE_MOUNTS_MAX {
        return Err(TravelObstacle::TooManyFiles);
    }

    let is_replaced = |mount: &Mount| mount.kind == MountType::Bind && mount.source == source;
    for service in &mut spec.services {
        let Some(container) = &mut service.spec.task_template.container_spec else { continue };
        while let Some(index) = container.mounts.iter().position(is_replaced) {
            let target = container.mounts.remove(index).target;
            mount_files(stack, container, Path::new(&target), bind);
        }
    }

    for file in &bind.files {
        // An empty folder needs no config.
        let Some(data) = &file.data else { continue };

        // The binds `./conf` and `./conf/app.ini` share the config of that file.
        let name = config_name(stack, bind, file);
        if spec.configs.iter().any(|config| config.name == name) {
            continue;
        }

        let templating = if data.is_empty() {
            Some(Driver { name: "golang".to_owned(), ..Driver::default() })
        } else {
            None
        };
        spec.configs.push(PayloadSpec {
            name,
            labels: [(STACK_LABEL.to_owned(), stack.to_owned())].into(),
            data: if data.is_empty() { EMPTY_TEMPLATE.to_vec().into() } else { data.clone() },
            driver: None,
            templating,
        });
    }

    Ok(())
}

/// An empty file has another name, because a config keeps its template driver.
pub(super) fn config_name(stack: &str, bind: &RelativeBind, file: &ProjectFile) -> String {
    let suffix = if file.data.as_ref().is_some_and(|data| data.is_empty()) { "//" } else { "" };
    object_name(stack, &(join(Path::new(&bind.path), file) + suffix))
}

fn mount_files(stack: &str, container: &mut ContainerSpec, target: &Path, bind: &RelativeBind) {
    let files = container
        .configs
        .iter()
        .flat_map(|config| &config.file)
        .chain(container.secrets.iter().flat_map(|secret| &secret.file));
    let others =
        container.mounts.iter().map(|mount| &mount.target).chain(files.map(|file| &file.name));
    // A deeper mount hides the files below it.
    let deeper =
        Vec::from_iter(others.map(PathBuf::from).filter(|other| other.starts_with(target)));

    let is_folder = bind.files.iter().any(|file| !file.path.is_empty());
    if is_folder {
        container.mounts.push(read_only_folder(target.display().to_string()));
    }

    for file in &bind.files {
        let name = join(target, file);
        if deeper.iter().any(|other| Path::new(&name).starts_with(other)) {
            continue;
        }
        if file.data.is_none() {
            container.mounts.push(read_only_folder(name));
            continue;
        }

        // The owner of a public file differs between clients, and would restart the tasks for
        // nothing.
        let is_public = file.mode & 0o004 != 0;
        let uid = if is_public { 0 } else { file.uid };
        let gid = if is_public { 0 } else { file.gid };
        let is_executable = file.mode & 0o100 != 0;
        let mode = if is_public && is_executable { 0o555 } else { file.mode & 0o555 };

        let config_name = config_name(stack, bind, file);
        container.configs.push(ConfigReference {
            file: Some(FileTarget { name, uid: uid.to_string(), gid: gid.to_string(), mode }),
            config_name,
            ..ConfigReference::default()
        });
    }
}

/// Hides the files of the image, as a bind does. A new file fails at once, instead of vanishing
/// with its task.
fn read_only_folder(target: String) -> Mount {
    let tmpfs_options =
        Some(TmpfsOptions { size_bytes: FOLDER_BYTES, mode: 0o755, ..TmpfsOptions::default() });
    Mount { kind: MountType::Tmpfs, target, read_only: true, tmpfs_options, ..Mount::default() }
}

fn join(base: &Path, file: &ProjectFile) -> String {
    PathBuf::from_iter(base.join(&file.path).components()).display().to_string()
}
