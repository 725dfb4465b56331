//! Finds the mounts of the host that have the files of a source, and compares them with those of
//! its last backup.
//!
//! For example, the bind `/mnt/nas` was on NFS last night, and the host has since unmounted it. Its
//! backup would save the directory below the mount, and a restore would take that snapshot.

use super::source::DataPath;
use crate::{
    error::{Result, refused},
    node::engine::Engine,
};
use std::{
    io,
    os::fd::{AsFd as _, AsRawFd as _},
    path::{Path, PathBuf},
};
use swarm_files::{
    beneath::{Inode, LinkPolicy, read_input, real_path},
    ignore_not_found,
};
use swarm_types::{
    backups::{
        MISSING_MOUNT,
        mounts::{SOURCE_MOUNTS_MAX, SourceMount},
    },
    claims::{is_host_path, is_network_file_system},
};

/// Fails unless the host has each of the `expected` mounts. Adds those that the next backup must
/// find to the labels for the snapshot.
pub(super) fn check_mounts(
    engine: &dyn Engine,
    location: &mut DataPath,
    expected: &[SourceMount],
) -> Result {
    require_mounts(location, expected)?;

    let needed = list_needed_mounts(engine, location)?;
    SourceMount::add_to(&needed, &mut location.labels);
    Ok(())
}

fn require_mounts(location: &DataPath, expected: &[SourceMount]) -> Result {
    for former in expected {
        let point = Path::new(&former.point);
        let inner_path =
            if point.starts_with(&location.path) { point } else { location.path.as_path() };

        let present = find_mount(inner_path)?;
        if !present.is_some_and(|present| has_same_files(&present, former, &location.path)) {
            let kind = if former.is_network { "network share" } else { "file system" };
            return Err(refused(format!(
                "the {kind} at {} {MISSING_MOUNT}; mount it, \
                 or run `swarm backup accept {}` if the data has left it",
                former.point,
                location.mount_source.display()
            )));
        }
    }

    Ok(())
}

/// Whether the source at `path` may find on `present` what it had on `former`.
fn has_same_files(present: &SourceMount, former: &SourceMount, path: &Path) -> bool {
    let former_point = Path::new(&former.point);

    if former_point != path && former_point.starts_with(path) {
        // A share inside the source.
        present == former
    } else if former.is_network {
        // Another node may mount the share at another level of the path.
        present.is_network
    } else if path.starts_with(former_point) {
        Path::new(&present.point).starts_with(former_point)
    } else {
        // The name leads to another path than at the last backup.
        true
    }
}

/// Returns what the next backup must find: the mount of the source, and the shares inside it.
fn list_needed_mounts(engine: &dyn Engine, location: &DataPath) -> Result<Vec<SourceMount>> {
    let name = location.mount_source.to_string_lossy();

    // The mount that has this path needs no check, because no source exists without it.
    let anchor = if location.is_host_path {
        PathBuf::from("/")
    } else {
        match engine.inspect_volume(&name)? {
            Some(volume) if volume.is_plain() => {
                let directory = volume.mountpoint.parent().unwrap_or(&volume.mountpoint);
                real_path(directory, LinkPolicy::All)?
            }
            // The engine mounts it, at a path that may change.
            _ => return Ok(Vec::new()),
        }
    };

    let mut needed = Vec::from_iter(find_mount(&location.path)?);
    needed.retain(|own| !anchor.starts_with(&own.point));

    // The volumes of other services come and go below a path such as `/`.
    if !is_host_path(&name) {
        let is_inner_share = |mount: &SourceMount| {
            let point = Path::new(&mount.point);
            mount.is_network && point != location.path && point.starts_with(&location.path)
        };
        needed.extend(list_mounts()?.into_iter().map(|(_, mount)| mount).filter(is_inner_share));
    }

    needed.truncate(SOURCE_MOUNTS_MAX);
    Ok(needed)
}

/// Returns `None` for a missing path. The lookup makes the host mount what it mounts on demand.
fn find_mount(path: &Path) -> Result<Option<SourceMount>> {
    let Some(inode) = ignore_not_found(Inode::resolve(path, LinkPolicy::None))? else {
        return Ok(None);
    };

    let details = read_kernel_text(&format!("/proc/self/fdinfo/{}", inode.as_fd().as_raw_fd()))?;
    let own_id = details.lines().find_map(|line| line.strip_prefix("mnt_id:")).map(str::trim);

    let own = list_mounts()?.into_iter().find(|(id, _)| Some(id.as_str()) == own_id);
    Ok(own.map(|(_, mount)| mount))
}

/// Returns each mount with its id.
fn list_mounts() -> Result<Vec<(String, SourceMount)>> {
    Ok(read_kernel_text("/proc/self/mountinfo")?.lines().filter_map(parse_mount).collect())
}

fn read_kernel_text(path: &str) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&read_input(path)?).into_owned())
}

/// The first field is the id, the fifth is the mount point, and the type follows a single dash.
fn parse_mount(line: &str) -> Option<(String, SourceMount)> {
    let mut fields = line.split(' ');
    let id = fields.next()?;
    let escaped_point = fields.nth(3)?;
    let kind = fields.skip_while(|field| *field != "-").nth(1)?;

    let point = escaped_point
        .replace("\\040", " ")
        .replace("\\011", "\t")
        .replace("\\012", "\n")
        .replace("\\134", "\\");
    Some((id.to_owned(), SourceMount { point, is_network: is_network_file_system(kind) }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{NAME, Node, assert_refused};
    use std::time::Duration;
    use swarm_protocol::volumes::{DumpRequest, Request};
    use swarm_types::access::{MountScope, PauseScope};

    fn disk(point: &str) -> SourceMount {
        SourceMount { point: point.into(), is_network: false }
    }

    fn share(point: &str) -> SourceMount {
        SourceMount { point: point.into(), is_network: true }
    }

    #[test]
    fn a_line_of_the_kernel_tells_a_share_from_a_disk() {
        let line = |kind| format!("90 22 0:57 / /mnt/a\\040-\\040b rw shared:4 - {kind} nas:/a rw");

        assert_eq!(parse_mount(&line("nfs4")), Some(("90".into(), share("/mnt/a - b"))));
        assert_eq!(parse_mount(&line("xfs")), Some(("90".into(), disk("/mnt/a - b"))));
    }

    #[test]
    fn only_a_mount_like_the_former_one_has_its_files() {
        for (former, present, is_same) in [
            (share("/mnt/nas"), share("/mnt/nas"), true),
            (share("/mnt/nas"), share("/mnt"), true),
            (share("/mnt/nas"), disk("/"), false),
            (share("/mnt/nas"), disk("/mnt/nas"), false),
            (disk("/mnt/nas"), disk("/mnt/nas/shop"), true),
            (disk("/mnt/nas"), disk("/mnt"), false),
            (disk("/other"), disk("/"), true),
            (share("/mnt/nas/shop/media"), share("/mnt/nas/shop/media"), true),
            (share("/mnt/nas/shop/media"), share("/mnt/nas"), false),
        ] {
            let verdict = has_same_files(&present, &former, Path::new("/mnt/nas/shop"));

            assert_eq!(verdict, is_same, "{former:?} {present:?}");
        }
    }

    #[test]
    fn the_directory_below_a_former_mount_gets_no_snapshot() {
        let node = Node::with_files("touch written-since");
        let name = node.data().canonicalize().unwrap().display().to_string();

        for former in [share(&name), disk(&name), share(&format!("{name}/media"))] {
            let files = Request::BackUp {
                names: vec![name.clone()],
                freeze_limit: Duration::ZERO,
                scopes: [].into(),
                pause: PauseScope::Any,
                offers_preload: true,
                expected_mounts: [(name.clone(), vec![former.clone()])].into(),
            };
            let dump = Request::Dump(DumpRequest {
                name: name.clone(),
                task: "t".into(),
                command: "true".into(),
                container: None,
                scope: MountScope::Any,
                expected_mounts: vec![former],
            });

            for request in [files, dump] {
                assert_refused(node.call(request, |_| ()), "is not mounted; mount it");
            }
        }
    }

    #[test]
    fn a_source_needs_its_mount_unless_that_is_the_root_or_the_disk_of_the_engine() {
        let node = Node::with_files("");

        for (name, expected) in [("/proc/sys/kernel", 1), ("/", 0), (NAME, 0)] {
            let location = DataPath::require(&node.engine, name).unwrap();

            let needed = list_needed_mounts(&node.engine, &location).unwrap();

            assert_eq!(needed.len(), expected, "{name}: {needed:?}");
            assert_eq!(require_mounts(&location, &needed), Ok(()));
        }
    }
}
