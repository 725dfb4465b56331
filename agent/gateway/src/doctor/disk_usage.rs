//! Finds the container that takes the most space on a disk. `docker system df` omits logs and
//! binds, and has no time limit.

use futures_util::{StreamExt as _, stream};
use serde_json::Value;
use std::{
    collections::VecDeque,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Instant,
};
use swarm_engine::{ContainerListing, Engine, Patience};
use swarm_files::beneath::{Directory, Inode, LinkPolicy};
use swarm_host::{blocking::run_blocking, engine_dirs::EngineDirs};
use swarm_template::human;

/// A container with many files, or one whose inspection hangs, must not hide the others.
const CONCURRENT_CONTAINERS_MAX: usize = 8;
/// The removal of a smaller container would not help.
const BYTES_MIN: u64 = 32 << 20;

pub(super) struct DiskUser {
    container: String,
    service: Option<String>,
    storage: Storage,
    bytes: u64,
}

enum Storage {
    Log,
    WritableLayer,
    Volume(String),
    Bind(String),
}

impl DiskUser {
    pub(super) fn describe(&self) -> String {
        let kind = if self.service.is_some() { "task" } else { "container" };
        let storage = match &self.storage {
            Storage::Log => "its log".to_owned(),
            Storage::WritableLayer => "its own files".to_owned(),
            Storage::Volume(name) => format!("the volume {name}"),
            Storage::Bind(path) => path.clone(),
        };

        format!(
            "the largest {kind} is {}, with {} in {storage}",
            self.container,
            human::bytes(self.bytes as f64)
        )
    }

    pub(super) fn advise(&self) -> String {
        let removal = match &self.service {
            Some(name) => format!("swarm service rm {name}"),
            None => format!("docker rm --force {}", self.container),
        };

        match self.storage {
            Storage::Log => {
                format!("`{removal}` frees that space; `--log-opt max-size=10m` limits a log")
            }
            Storage::WritableLayer => {
                format!("`{removal}` frees that space, and deletes those files")
            }
            Storage::Volume(_) | Storage::Bind(_) => {
                "Enlarge the disk, delete files there, or run `docker image prune`".to_owned()
            }
        }
    }
}

/// Counts only the files on the file system of `dir`, and only what it finds before the deadline.
pub(super) async fn find_largest_user(
    engine: &Engine,
    dir: &Path,
    engine_dirs: &EngineDirs,
    deadline: Instant,
) -> Option<DiskUser> {
    let scan = DiskScan {
        engine,
        dir,
        device: Inode::resolve(dir, LinkPolicy::All).ok()?.metadata.dev(),
        has_layers: engine_dirs.has_images_beside(dir),
        deadline,
    };
    let listing = scan.engine_until_deadline()?.list_containers(ContainerListing::All, &[]);
    // The check `engine` reports an engine that does not respond.
    let containers = listing.json_items().await.ok()?;

    let users = stream::iter(containers)
        .map(|container| scan.measure_container(container))
        .buffer_unordered(CONCURRENT_CONTAINERS_MAX);
    users
        .collect::<Vec<_>>()
        .await
        .into_iter()
        .flatten()
        .filter(|user| user.bytes >= BYTES_MIN)
        .max_by_key(|user| user.bytes)
}

struct DiskScan<'a> {
    engine: &'a Engine,
    dir: &'a Path,
    device: u64,
    /// Whether the writable layers of the containers are on this disk.
    has_layers: bool,
    deadline: Instant,
}

impl DiskScan<'_> {
    async fn measure_container(&self, listed: Value) -> Option<DiskUser> {
        let id = listed["Id"].as_str()?;
        let inspected = self.engine_until_deadline()?.inspect_container(id).json().await.ok()?;

        // The directory of the container has the logs of all drivers that write files.
        let own_dir = ["LogPath", "HostnamePath"]
            .into_iter()
            .find_map(|key| Path::new(inspected[key].as_str()?).parent())?;
        let mut sizes = vec![(Storage::Log, self.measure(own_dir).await)];

        if let Some(layer) = inspected["GraphDriver"]["Data"]["UpperDir"].as_str() {
            sizes.push((Storage::WritableLayer, self.measure(layer.as_ref()).await));
        } else if self.has_layers
            && let Some(engine) = self.engine_until_deadline()
            && let Ok(sized) = engine.measure_container(id).json().await
        {
            // The containerd store names no directory.
            sizes.push((Storage::WritableLayer, sized["SizeRw"].as_u64().unwrap_or(0)));
        }

        for mount in
            inspected["Mounts"].as_array().into_iter().flatten().filter(|mount| mount["RW"] == true)
        {
            let Some(source) = mount["Source"].as_str() else { continue };
            // A container that mounts the whole host has not written its files.
            if self.dir.starts_with(source) || own_dir.starts_with(source) {
                continue;
            }

            let storage = match mount["Name"].as_str() {
                Some(name) => Storage::Volume(name.into()),
                None => Storage::Bind(source.into()),
            };
            sizes.push((storage, self.measure(source.as_ref()).await));
        }

        let (storage, bytes) = sizes.into_iter().max_by_key(|(_, bytes)| *bytes)?;
        let service = listed["Labels"]["com.docker.swarm.service.name"].as_str().map(str::to_owned);
        Some(DiskUser {
            container: inspected["Name"].as_str()?.trim_start_matches('/').to_owned(),
            service,
            storage,
            bytes,
        })
    }

    /// Returns `None` after the deadline.
    fn engine_until_deadline(&self) -> Option<Engine> {
        let time_limit = self.deadline.checked_duration_since(Instant::now())?;
        Some(self.engine.with_patience(Patience::AtMost(time_limit)))
    }

    async fn measure(&self, path: &Path) -> u64 {
        let path = path.to_owned();
        let device = self.device;
        let count_until =
            Instant::now() + self.deadline.saturating_duration_since(Instant::now()) / 2;

        // The path may be on a network file system that hangs.
        tokio::time::timeout_at(
            self.deadline.into(),
            run_blocking(move || count_bytes(&path, device, count_until)),
        )
        .await
        .unwrap_or(0)
    }
}

/// Skips the files that vanish meanwhile, and each directory that a container exchanges for a link.
fn count_bytes(path: &Path, device: u64, deadline: Instant) -> u64 {
    let Ok(root) = Inode::resolve(path, LinkPolicy::Protected) else { return 0 };
    if root.metadata.dev() != device {
        return 0;
    }

    let own_bytes = root.metadata.blocks() * 512;
    match root.into_directory() {
        Ok(root) => own_bytes + count_bytes_below(&root, device, deadline),
        Err(_) => own_bytes,
    }
}

/// Takes the upper levels first, so that one deep directory does not use up the time.
fn count_bytes_below(root: &Directory, device: u64, deadline: Instant) -> u64 {
    let mut bytes = 0;
    let mut folders = VecDeque::from([PathBuf::new()]);

    while let Some(folder) = folders.pop_front()
        && Instant::now() < deadline
    {
        let Ok(directory) = root.descendant(&folder) else { continue };
        let Ok(names) = directory.names() else { continue };

        for name in names.map_while(Result::ok).take_while(|_| Instant::now() < deadline) {
            let Ok(status) = directory.status(&name) else { continue };
            if status.id.device != device {
                continue;
            }

            bytes += status.sectors * 512;
            if status.is_dir() {
                folders.push_back(folder.join(name));
            }
        }
    }
    bytes
}
