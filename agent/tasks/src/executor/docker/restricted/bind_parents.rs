//! Checks that only root on the host can replace a component of the path of a bind.
//!
//! A stack has the grant `/home/alice/shop`. The node finds no link there, `alice` replaces `shop`
//! with a link to `/`, and the engine then mounts the whole host. The engine takes only a path, so
//! the node demands one that cannot change after its check.

#![expect(
    clippy::disallowed_methods,
    reason = "this only observes the path that the engine resolves, and opens no file"
)]

use super::binds::{ResolvedPath, WRITABLE_BY_GROUP_OR_OTHERS};
use crate::executor::docker::WritableMount;
use std::{fs::Metadata, os::unix::fs::MetadataExt as _, path::Path};
use swarm_files::ignore_not_found;
use swarm_protocol::restriction::SYSTEM_DIRS;

const STICKY: u32 = 0o1000;

/// The error names the party that can replace a component, and the remedy. The source itself may
/// have any owner and mode. Blocks.
pub fn check_parents(source: &Path) -> Result<(), String> {
    // The walk starts at `/`, so no user can swap a directory that it has passed.
    resolve(source)?.entries.iter().try_for_each(|entry| check_users(entry))
}

/// The error names a container that can replace a component. It rejects no task: only an admin
/// mounts a parent of a grant, and a container for backups must not stop a stack. Blocks.
pub fn check_containers(source: &Path, mounts: &[WritableMount]) -> Result<(), String> {
    let resolved = resolve(source)?;
    mounts.iter().try_for_each(|mount| check_container(&resolved, mount))
}

fn resolve(source: &Path) -> Result<ResolvedPath, String> {
    ResolvedPath::of(source)
        .map_err(|error| format!("cannot resolve {}: {error}", source.display()))
}

fn check_users(entry: &Path) -> Result<(), String> {
    let Some(directory) = entry.parent() else { return Ok(()) };
    // The walk has shown that only root can create a missing directory.
    let Some(parent) = observe_entry(directory)? else { return Ok(()) };

    let is_entry_of_root = observe_entry(entry)?.is_some_and(|entry| is_root(entry.uid()));
    if is_protected(is_root(parent.uid()), parent.mode(), is_entry_of_root) {
        return Ok(());
    }

    Err(format!(
        "a user other than root can replace {} with a symbolic link; move the data to a path such \
         as /srv/NAME and grant that one, or let only root own and write {}",
        entry.display(),
        directory.display()
    ))
}

fn observe_entry(path: &Path) -> Result<Option<Metadata>, String> {
    ignore_not_found(path.symlink_metadata())
        .map_err(|error| format!("cannot inspect {}: {error}", path.display()))
}

/// The user of the agent controls the engine, and so equals root.
fn is_root(uid: u32) -> bool {
    uid == 0 || uid == nix::unistd::geteuid().as_raw()
}

/// Whether only root can rename, remove or create an entry of a directory.
fn is_protected(is_directory_of_root: bool, directory_mode: u32, is_entry_of_root: bool) -> bool {
    // The owner can change the mode.
    if !is_directory_of_root {
        return false;
    }

    // With a POSIX ACL the bits of the group are its mask, which limits each named user and group.
    if directory_mode & WRITABLE_BY_GROUP_OR_OTHERS == 0 {
        return true;
    }

    // As in `/tmp`, a user can take a free name, but cannot rename an entry of root.
    directory_mode & STICKY != 0 && is_entry_of_root
}

/// Root in a container is uid 0, so no owner and no mode stop it.
fn check_container(bind: &ResolvedPath, mount: &WritableMount) -> Result<(), String> {
    let mounted = ResolvedPath::real_or_literal(&mount.source);

    // A container that writes to `/` or to `/etc` is root on the host already.
    let equals_root = SYSTEM_DIRS.iter().any(|dir| Path::new(dir).starts_with(&mounted));
    if equals_root || !bind.passes_below(&mounted) {
        return Ok(());
    }

    Err(format!(
        "the container {} writes to {}, and can replace the source with a symbolic link; mount \
         that path read-only there, or use directories side by side",
        mount.container,
        mounted.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt as _};

    #[test]
    fn only_a_directory_of_root_protects_its_entries() {
        for (is_directory_of_root, mode, is_entry_of_root, expected) in [
            (true, 0o755, false, true),
            (false, 0o555, true, false),
            (true, 0o775, true, false),
            (true, 0o757, true, false),
            (true, 0o1777, true, true),
            (true, 0o1777, false, false),
            (false, 0o1777, true, false),
        ] {
            let verdict = is_protected(is_directory_of_root, mode, is_entry_of_root);

            assert_eq!(verdict, expected, "{is_directory_of_root} {mode:o} {is_entry_of_root}");
        }
    }

    #[test]
    fn no_user_and_no_container_can_replace_a_part_of_a_protected_bind() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        for (path, mode) in [
            ("", 0o755),
            ("srv", 0o755),
            ("srv/shop", 0o777),
            ("team", 0o775),
            ("team/app", 0o755),
            ("tmp", 0o1777),
            ("tmp/app", 0o755),
        ] {
            fs::create_dir_all(root.join(path)).unwrap();
            fs::set_permissions(root.join(path), fs::Permissions::from_mode(mode)).unwrap();
        }
        std::os::unix::fs::symlink("srv", root.join("alias")).unwrap();

        for path in ["srv/shop", "srv/new/data", "team", "tmp/app", "tmp/app/data"] {
            assert_eq!(check_parents(&root.join(path)), Ok(()), "{path}");
        }
        for path in ["srv/shop/data", "team/app", "team/app/data", "tmp/new", "tmp/new/data"] {
            let error = check_parents(&root.join(path)).unwrap_err();
            assert!(error.contains("a user other than root"), "{path}: {error}");
        }
        for (mounted, is_allowed) in
            [("srv", false), ("alias", false), ("srv/shop", true), ("team", true), ("/", true)]
        {
            let mount = WritableMount { source: root.join(mounted), ..WritableMount::default() };
            let verdict = check_containers(&root.join("srv/shop"), &[mount]);
            assert_eq!(verdict.is_ok(), is_allowed, "{mounted}");
        }
    }
}
