//! The layout of the state directory.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use std::{
    fs, io,
    path::{Path, PathBuf},
};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};
use swarm_host::identity::{manager_dir::ManagerDir, record::RecordFile};
use swarm_pki::CertStore;
use swarm_protocol::FORCE_NEW_CLUSTER_MARKER;
use swarm_types::error_chain::chain;

declare_record! {
    /// The file is empty. The manager only checks whether it exists.
    const NEW_CLUSTER_MARKER: Record<Vec<u8>> = Record {
        format: Format::bytes(),
        mode: FileMode::Umask,
        durability: Durability::Synced,
        on_damage: OnDamage::Harmless,
    };
}

#[derive(Debug, Clone)]
pub(crate) struct Paths {
    /// Also holds the certificates and the node record.
    pub(crate) state_dir: PathBuf,
    pub(crate) lock: PathBuf,
    pub(crate) worker: PathBuf,
    /// The mount point of the tmpfs for secrets and configs.
    pub(crate) files: PathBuf,
    /// The sockets of the tasks with a service account.
    pub(crate) task_sockets: PathBuf,
    /// Generated `resolv.conf` files of containers.
    pub(crate) resolvers: PathBuf,
    /// The images that restricted stacks have pulled.
    pub(crate) confirmed_images: PathBuf,
    /// The logs of removed tasks.
    pub(crate) kept_logs: PathBuf,
    /// What this node has seen of the managers.
    pub(crate) history_marks: PathBuf,
    pub(crate) manager: ManagerDir,
    pub(crate) manager_socket: PathBuf,
    /// The manager process holds this file locked.
    pub(crate) manager_lock: PathBuf,
    /// Survives a leave, because it may explain a failure.
    pub(crate) manager_log: PathBuf,
    /// The init request for the first manager.
    pub(crate) init: PathBuf,
    /// The first manager reads a backup from this socket.
    pub(crate) restore_socket: PathBuf,
}

impl Paths {
    pub(crate) fn new(state_dir: &Path) -> Self {
        let state_dir = std::path::absolute(state_dir).unwrap_or_else(|_| state_dir.to_owned());
        Self {
            lock: state_dir.join("agent.lock"),
            worker: state_dir.join("worker"),
            files: state_dir.join("files"),
            task_sockets: state_dir.join("task-sockets"),
            resolvers: state_dir.join("resolvers"),
            confirmed_images: state_dir.join("confirmed-images.json"),
            kept_logs: state_dir.join("kept-logs"),
            history_marks: state_dir.join("history-marks"),
            manager: ManagerDir::new(&state_dir),
            manager_socket: state_dir.join("manager.sock"),
            manager_lock: state_dir.join(swarm_host::supervisor::MANAGER_LOCK),
            manager_log: state_dir.join("manager.log"),
            init: state_dir.join("init.json"),
            restore_socket: state_dir.join("restore.sock"),
            state_dir,
        }
    }

    /// Makes the manager force a new cluster at its next start. The manager must be stopped.
    pub(crate) fn mark_new_cluster(&self) -> io::Result<()> {
        NEW_CLUSTER_MARKER.save(&self.manager.path().join(FORCE_NEW_CLUSTER_MARKER), &Vec::new())
    }

    /// See [`ManagerDir::discard`].
    pub(crate) fn wipe_manager(&self) -> io::Result<()> {
        self.manager.discard().map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", self.manager.path().display()))
        })?;
        remove_file(&self.manager_socket)?;
        remove_file(&self.manager_lock)
    }

    /// Removes the files of a membership, except the certificates and the node record. All loops
    /// must be stopped.
    pub(crate) fn wipe(&self) -> io::Result<()> {
        self.wipe_manager()?;
        remove_dir(&self.worker)?;
        remove_dir(&self.resolvers)?;
        remove_dir(&self.kept_logs)?;
        remove_file(&self.confirmed_images)?;
        remove_file(&self.history_marks)?;
        // The WireGuard key belongs to one membership.
        remove_file(&self.state_dir.join(swarm_network::TUNNEL_KEY))?;
        remove_file(&self.restore_socket)?;
        remove_file(&self.init)
    }
}

fn remove_dir(path: &Path) -> io::Result<()> {
    ignore_not_found(path, fs::remove_dir_all(path))
}

fn remove_file(path: &Path) -> io::Result<()> {
    ignore_not_found(path, fs::remove_file(path))
}

fn ignore_not_found(path: &Path, removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io::Error::new(error.kind(), format!("{}: {error}", path.display())))
        }
        _ => Ok(()),
    }
}

/// Removes the certificates, the state and the node record. The record is last, because a restart
/// resumes from it.
pub(crate) fn wipe(paths: &Paths) -> Result<(), String> {
    CertStore::new(&paths.state_dir).wipe().map_err(|error| chain(&error))?;
    paths.wipe().map_err(|error| error.to_string())?;
    RecordFile::new(&paths.state_dir).remove().map_err(|error| chain(&error))
}
