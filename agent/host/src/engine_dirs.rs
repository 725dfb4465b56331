//! Finds the directories in which the engine of this host stores its data.
//!
//! For example, Engine 29 keeps its images and the files of its containers in
//! `/var/lib/containerd`, also if `data-root` names another disk. Its API does not show that
//! directory, so the open database of containerd tells it.

#![expect(clippy::disallowed_methods, reason = "these files are the kernel's or the engine's")]

use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::{fs::MetadataExt as _, net::UnixStream},
    path::{Path, PathBuf},
};
use swarm_engine::ImageStore;

/// Before API 1.46 the engine names no socket. The first is that of a containerd that dockerd starts.
const DEFAULT_SOCKETS: [&str; 2] =
    ["/run/docker/containerd/containerd.sock", "/run/containerd/containerd.sock"];
const DATABASE: &str = "io.containerd.metadata.v1.bolt/meta.db";
const CONTENT_DIR: &str = "io.containerd.content.v1.content";

/// Each list has one directory for each file system. Both are empty for an engine in another mount
/// namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EngineDirs {
    pub all: Vec<PathBuf>,
    /// These have the images and the writable layers.
    pub of_images: Vec<PathBuf>,
}

impl EngineDirs {
    /// `info` is the response of `GET /info`. Blocks.
    pub fn locate(info: &Value) -> Self {
        let data_root = Vec::from_iter(info["DockerRootDir"].as_str().map(PathBuf::from));

        let mut of_images = Vec::new();
        if ImageStore::is_containerd_in(info) {
            match locate_containerd_dirs(info) {
                Ok(dirs) => of_images = keep_one_per_disk(dirs),
                Err(error) => tracing::debug!(%error, "could not find the directory of containerd"),
            }
        }
        if of_images.is_empty() {
            of_images = keep_one_per_disk(data_root.clone());
        }

        Self { all: keep_one_per_disk([data_root, of_images.clone()].concat()), of_images }
    }

    /// Whether the images are on the file system of `dir`. Blocks.
    pub fn has_images_beside(&self, dir: &Path) -> bool {
        self.of_images.iter().any(|own| read_device(own) == read_device(dir))
    }
}

/// The operator may have mounted a disk on each of them.
fn locate_containerd_dirs(info: &Value) -> io::Result<Vec<PathBuf>> {
    let connection = match info["Containerd"]["Address"].as_str() {
        Some(address) => UnixStream::connect(address.trim_start_matches("unix://"))?,
        None => UnixStream::connect(DEFAULT_SOCKETS[0])
            .or_else(|_| UnixStream::connect(DEFAULT_SOCKETS[1]))?,
    };
    let pid = getsockopt(&connection, PeerCredentials)?.pid();

    // A descriptor may close during the scan.
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd"))?.flatten();
    let mut open_files = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
    let database = open_files.find(|file| file.ends_with(DATABASE));
    let Some(root) = database.as_deref().and_then(|database| database.ancestors().nth(2)) else {
        return Err(io::Error::other(format!("the process {pid} has no open database")));
    };

    let snapshotter = info["Driver"].as_str().unwrap_or_default();
    let snapshots = root.join(format!("io.containerd.snapshotter.v1.{snapshotter}"));
    Ok(vec![root.to_owned(), root.join(CONTENT_DIR), snapshots])
}

/// Also drops the missing directories.
fn keep_one_per_disk(mut dirs: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut devices = BTreeSet::new();
    dirs.retain(|dir| read_device(dir).is_some_and(|device| devices.insert(device)));
    dirs
}

fn read_device(dir: &Path) -> Option<u64> {
    fs::metadata(dir).ok().map(|metadata| metadata.dev())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::os::unix::net::UnixListener;

    /// This process stands in for containerd, and `/proc` for another disk.
    #[test]
    fn the_images_of_the_containerd_store_are_beside_its_database() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let socket = root.join("containerd.sock");
        let _listener = UnixListener::bind(&socket).unwrap();
        fs::create_dir_all(root.join(DATABASE).parent().unwrap()).unwrap();
        let _database = fs::File::create(root.join(DATABASE)).unwrap();
        let data_root = PathBuf::from("/proc");
        let locate = |driver_type: &str, socket: &Path| {
            EngineDirs::locate(&json!({
                "DockerRootDir": data_root,
                "DriverStatus": [["driver-type", driver_type]],
                "Containerd": {"Address": socket},
            }))
        };

        let containerd = locate("io.containerd.snapshotter.v1", &socket);
        let unreachable = locate("io.containerd.snapshotter.v1", &root.join("missing.sock"));
        let classic = locate("", &socket);

        assert_eq!(containerd.all, [data_root.clone(), root.clone()]);
        assert_eq!(containerd.of_images, [root]);
        assert!(!containerd.has_images_beside(&data_root) && classic.has_images_beside(&data_root));
        assert_eq!(classic.all, [data_root]);
        assert_eq!(unreachable, classic);
    }
}
