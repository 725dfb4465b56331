//! Gives the files that the agent mounts into containers their SELinux labels.
//!
//! For example, dockerd runs a task as `container_t:s0:c1,c2`, and its secret in our tmpfs is
//! `tmpfs_t`. The policy denies the read until the secret is `container_file_t:s0:c1,c2`. The
//! categories `c1,c2` keep other containers out.
//!
//! | File | Label |
//! |---|---|
//! | a secret or a config | the `MountLabel` of its container |
//! | the socket of a service account | the same; the listener has the `ProcessLabel` |
//! | a `resolv.conf`, which containers share | `SHARED_LABEL` |
//!
//! The engine labels volumes at each start. The agent never labels the source of a user's bind.
//! Without SELinux the engine reports no labels, and nothing here changes a file.

#![expect(
    clippy::disallowed_methods,
    reason = "these files are the kernel's, or in the state directory"
)]

use std::{
    fs,
    io::{self, Write as _},
    os::unix::net::UnixListener,
    panic::resume_unwind,
    path::{Path, PathBuf},
    thread,
};
use swarm_engine::models::ContainerInspectResponse;
use swarm_files::{
    beneath::{Inode, LinkPolicy},
    ignore_not_found,
};
use swarm_volumes::SELINUX_XATTR;

/// A label without categories, as the option `z` of a bind sets it.
const SHARED_LABEL: &str = "system_u:object_r:container_file_t:s0";
/// Accepts the labels that the loaded policy knows.
const LABEL_CHECK: &str = "sys/fs/selinux/context";
/// Sets the label of the sockets that this thread creates.
const NEW_SOCKET_LABEL: &str = "proc/thread-self/attr/sockcreate";

/// The engine chooses these when it creates a container. The default is that of an engine without
/// SELinux.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerLabels {
    files: Option<String>,
    /// A privileged container has none.
    process: Option<String>,
}

impl ContainerLabels {
    /// Takes the fields `MountLabel` and `ProcessLabel` of an inspection, which may be empty.
    pub fn new(mount_label: Option<&str>, process_label: Option<&str>) -> Self {
        let given = |label: Option<&str>| label.filter(|text| !text.is_empty()).map(str::to_owned);
        Self { files: given(mount_label), process: given(process_label) }
    }

    pub fn of(inspected: &ContainerInspectResponse) -> Self {
        Self::new(inspected.mount_label.as_deref(), inspected.process_label.as_deref())
    }

    /// Lets only this container use the file.
    pub(crate) fn label_file(&self, path: &Path) -> io::Result<()> {
        let Some(label) = &self.files else { return Ok(()) };
        set_label(path, label)
    }

    /// Labels each file of the directory, if that exists.
    pub(crate) fn label_entries(&self, directory: &Path) -> io::Result<()> {
        let Some(label) = &self.files else { return Ok(()) };
        set_label_of_entries(directory, label)
    }
}

/// The kernel's interface to SELinux.
#[derive(Debug, Clone)]
pub struct Selinux {
    /// Contains `sys` and `proc`.
    root: PathBuf,
}

impl Selinux {
    pub fn of_host() -> Self {
        Self { root: "/".into() }
    }

    /// Lets all containers use the files of the directory, if that exists. Later files inherit the
    /// label, so they are never without it.
    pub fn share_directory(&self, directory: &Path) -> io::Result<()> {
        let has_container_policy = self.write_label(LABEL_CHECK, SHARED_LABEL).is_ok();
        if !has_container_policy {
            return Ok(());
        }

        ignore_not_found(set_label(directory, SHARED_LABEL))?;
        set_label_of_entries(directory, SHARED_LABEL)
    }

    /// Creates a socket that the container may connect to. The policy checks the listener as well
    /// as the file, and allows a container only listeners with its own label.
    pub fn listen(&self, path: &Path, labels: &ContainerLabels) -> io::Result<UnixListener> {
        let listener = match &labels.process {
            Some(label) => self.bind_with_label(path, label)?,
            None => UnixListener::bind(path)?,
        };

        labels.label_file(path)?;
        Ok(listener)
    }

    /// The setting ends with its thread, so no other socket of the agent gets the label.
    fn bind_with_label(&self, path: &Path, label: &str) -> io::Result<UnixListener> {
        thread::scope(|scope| {
            let binding = thread::Builder::new().spawn_scoped(scope, || {
                self.write_label(NEW_SOCKET_LABEL, label)
                    .map_err(|error| explain_failure(label, &error))?;
                UnixListener::bind(path)
            })?;
            binding.join().unwrap_or_else(|panic| resume_unwind(panic))
        })
    }

    fn write_label(&self, file: &str, label: &str) -> io::Result<()> {
        fs::OpenOptions::new().write(true).open(self.root.join(file))?.write_all(label.as_bytes())
    }
}

/// Skips the files that vanish meanwhile.
fn set_label_of_entries(directory: &Path, label: &str) -> io::Result<()> {
    for entry in ignore_not_found(fs::read_dir(directory))?.into_iter().flatten() {
        ignore_not_found(set_label(&entry?.path(), label))?;
    }
    Ok(())
}

fn set_label(path: &Path, label: &str) -> io::Result<()> {
    match Inode::resolve(path, LinkPolicy::All)?.set_xattr(SELINUX_XATTR, label.as_bytes()) {
        Ok(()) => Ok(()),
        // The mount option `context` gives all files of a file system one label.
        Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => Ok(()),
        Err(error) => Err(explain_failure(label, &error)),
    }
}

/// Keeps the kind. `InvalidInput` says that the policy does not know the label.
fn explain_failure(label: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("could not set the SELinux label {label}: {error}"))
}

/// Root can store a label on a kernel without SELinux too, so tests only replace the kernel's files.
#[cfg(test)]
pub mod fake {
    use super::*;

    impl Selinux {
        pub(crate) fn absent(root: &Path) -> Self {
            Self { root: root.to_owned() }
        }

        pub fn fake(root: &Path) -> Self {
            for file in [LABEL_CHECK, NEW_SOCKET_LABEL].map(|file| root.join(file)) {
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, "").unwrap();
            }
            Self { root: root.to_owned() }
        }

        pub(crate) fn last_listener_label(&self) -> String {
            fs::read_to_string(self.root.join(NEW_SOCKET_LABEL)).unwrap()
        }
    }

    pub fn read_label(path: &Path) -> Option<String> {
        let label = Inode::resolve(path, LinkPolicy::All).unwrap().read_xattr(SELINUX_XATTR);
        label.unwrap().map(|bytes| String::from_utf8(bytes).unwrap())
    }
}
