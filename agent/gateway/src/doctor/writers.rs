//! Reports a second writer of data that allows only one.
//!
//! For example, the stack `shop` has taken the volume `shop_data` from Compose, and a forgotten
//! script runs `docker compose start`. Two databases then write the same files.
//!
//! The managers order the tasks that mount the same name. They cannot see a container that is no
//! task, or a second name of the data, such as a symbolic link. This check compares inodes, so it
//! finds both, however the writer has started.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};
use swarm_files::beneath::FileId;
use swarm_host::container_root::ContainerRoot;
use swarm_network::NetworkConfig;
use swarm_tasks::executor::docker::WritableMount;
use swarm_types::{Finding, volumes::WRITERS_LABEL};

pub(super) const CHECK: &str = "writers";

/// Returns the names of volumes, and the paths of binds.
pub(super) fn list_exclusive_data(config: &NetworkConfig) -> BTreeSet<String> {
    let claims = config.member().into_iter().flat_map(|member| &*member.claims);
    claims.filter(|claim| claim.is_exclusive).map(|claim| claim.name.clone()).collect()
}

/// Blocks.
pub(super) fn check_writers(
    exclusive_data: &BTreeSet<String>,
    mounts: &[WritableMount],
) -> Vec<Finding> {
    if exclusive_data.is_empty() {
        return Vec::new();
    }

    let mut by_files = BTreeMap::<_, Vec<_>>::new();
    for mount in mounts {
        by_files.entry(FileIdentity::observe(mount)).or_default().push(mount);
    }

    by_files.values().filter_map(|writers| check_shared_files(exclusive_data, writers)).collect()
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum FileIdentity<'a> {
    Inode(FileId),
    /// The agent cannot see the engine's files.
    Path(&'a Path),
}

impl<'a> FileIdentity<'a> {
    #[expect(clippy::disallowed_methods, reason = "this only observes a path, and opens no file")]
    fn observe(mount: &'a WritableMount) -> Self {
        if let Some(inside) = &mount.inside
            && let Some(root) = ContainerRoot::open(&inside.container_id, inside.pid)
            && let Some(mounted) = root.find_mounted(&inside.target)
        {
            return Self::Inode(mounted);
        }

        match mount.source.metadata() {
            Ok(metadata) => Self::Inode(FileId::of(&metadata)),
            Err(_) => Self::Path(&mount.source),
        }
    }
}

/// All `writers` mount the same files.
fn check_shared_files(
    exclusive_data: &BTreeSet<String>,
    writers: &[&WritableMount],
) -> Option<Finding> {
    let of_task =
        writers.iter().find(|mount| mount.is_of_task && exclusive_data.contains(&mount.name))?;

    // A task with the same name writes because a spec asks for it.
    let is_unplanned = |mount: &WritableMount| !mount.is_of_task || mount.name != of_task.name;
    let second =
        writers.iter().find(|mount| mount.container != of_task.container && is_unplanned(mount))?;

    let alias =
        if second.name == of_task.name { String::new() } else { format!(" as {}", second.name) };
    let message = format!(
        "the task {} must be the only writer of {}, and the container {} also writes it{alias}",
        of_task.container, of_task.name, second.container
    );
    let advice = format!(
        "Stop one of them at once, or mount the data read-only there. If both must write, give the \
         service the label {WRITERS_LABEL}=many"
    );
    Some(Finding::warning(CHECK, message, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_writer_that_no_spec_asks_for_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("db/uploads")).unwrap();
        std::os::unix::fs::symlink("db", dir.path().join("link")).unwrap();
        let mount = |container: &str, is_of_task, name: &str| WritableMount {
            container: container.to_owned(),
            is_of_task,
            name: name.to_owned(),
            source: dir.path().join(name),
            inside: None,
        };

        for (exclusive, other, is_reported) in [
            ("db", mount("compose", false, "db"), true),
            ("db", mount("compose", false, "link"), true),
            ("db", mount("other_stack", true, "link"), true),
            ("db", mount("sidecar", true, "db"), false),
            ("db", mount("db.1", true, "link"), false),
            ("db", mount("uploader", false, "db/uploads"), false),
            ("cache", mount("compose", false, "db"), false),
        ] {
            let case = format!("{exclusive}: {} with {}", other.container, other.name);
            let mounts = [other, mount("db.1", true, "db")];

            let findings = check_writers(&[exclusive.to_owned()].into(), &mounts);

            assert_eq!(findings.len(), usize::from(is_reported), "{case}");
        }
    }
}
