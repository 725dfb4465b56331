//! Finds the files that a running container has mounted.
//!
//! For example, the operator moves `/home/shop` to `/opt/shop` while its database runs. The engine
//! still lists the bind `/home/shop/db`, and the container writes `/opt/shop/db`.

use std::{fs, path::Path};
use swarm_files::beneath::{Directory, FileId, Inode};

/// The root directory of a container, as its processes see it.
pub struct ContainerRoot(Directory);

impl ContainerRoot {
    /// Returns `None` if the container has ended, or the agent cannot see the engine's processes.
    /// Blocks.
    #[expect(clippy::disallowed_methods, reason = "these files are the kernel's")]
    pub fn open(container_id: &str, pid: i64) -> Option<Self> {
        let root = fs::File::open(format!("/proc/{pid}/root")).ok()?;

        // In another PID namespace, the number belongs to another process.
        let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        if !cgroups.contains(container_id) {
            return None;
        }

        Inode::of_file(root).and_then(Inode::into_directory).ok().map(Self)
    }

    /// Returns `None` if the path has a symbolic link, which the container may have chosen. Blocks.
    pub fn find_mounted(&self, target: &Path) -> Option<FileId> {
        let inode = self.0.pin_descendant(target).ok()?;
        if inode.metadata.is_symlink() { None } else { Some(FileId::of(&inode.metadata)) }
    }
}
