//! Mounts the share of an NFS or SMB volume for its backup, while no container uses it.
//!
//! For example, the hourly job `report` writes to the NFS volume `reports`. At 03:00 it does not
//! run, so the engine has unmounted the share.
//!
//! Invariant: these mounts are read-only, so one that a crash leaves harms no file.

use super::source::{DataPath, is_mount_point};
use crate::{
    error::{Result, refused},
    node::{
        engine::{Engine, EngineVolume},
        scope::label_origin,
    },
};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, ToSocketAddrs as _},
    path::{Path, PathBuf},
    sync::Mutex,
};
use swarm_files::{
    beneath::{Directory, LinkPolicy, real_path},
    ignore_not_found,
};
use swarm_protocol::volumes::{VolumeError, check_name};
use swarm_types::claims::is_bind_path;

/// A second mount of these takes nothing from the first. That of a disk could keep the engine from
/// starting a task.
const SHARE_TYPES: [&str; 4] = ["nfs", "nfs4", "cifs", "smb3"];
/// The engine turns these words of the option `o` into flags, and no file system parses them.
const FLAG_WORDS: &str = "defaults ro rw suid nosuid dev nodev exec noexec sync async dirsync \
    remount mand nomand atime noatime diratime nodiratime relatime norelatime strictatime \
    nostrictatime private rprivate shared rshared slave rslave unbindable runbindable";

pub(crate) struct IdleShares {
    /// Has one mount point for each volume. The chunk cache needs the same path in each backup.
    directory: PathBuf,
    mounted: Mutex<BTreeSet<String>>,
}

/// Dropping it unmounts the share.
pub(super) struct MountedShare<'a> {
    shares: &'a IdleShares,
    pub(super) name: String,
    path: PathBuf,
}

impl IdleShares {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self { directory: state_dir.join("backup-mounts"), mounted: Mutex::default() }
    }

    /// Returns `None` for any other data, and for a share that the engine has mounted.
    pub(super) fn mount(
        &self,
        engine: &dyn Engine,
        name: &str,
    ) -> Result<Option<MountedShare<'_>>> {
        if is_bind_path(name) {
            return Ok(None);
        }
        engine.require_local()?;
        check_name(name)?;

        let Some(volume) = engine.inspect_volume(name)? else { return Ok(None) };
        let Some(options) = ShareOptions::of(&volume) else { return Ok(None) };
        if is_mounted_by_engine(&volume)? {
            return Ok(None);
        }

        let Some(share) = self.reserve(name)? else {
            return Err(VolumeError::Interrupted(format!("another backup reads volume {name}")));
        };
        // A crash may have left a mount.
        share.unmount();
        Directory::ensure(&share.path, LinkPolicy::All, 0o700)?;

        // The error leaves out the options, because they may have a password.
        options.mount_at(&share.path).map_err(|error| {
            refused(format!("could not mount {} for volume {name}: {error}", options.device))
        })?;
        Ok(Some(share))
    }

    /// Unmounts the shares that a crash has left.
    pub(crate) fn unmount_abandoned(&self) -> Result {
        let Some(directory) = ignore_not_found(Directory::open(&self.directory, LinkPolicy::All))?
        else {
            return Ok(());
        };

        for name in directory.sorted_names()? {
            drop(self.reserve(&name.to_string_lossy())?);
        }
        Ok(())
    }

    /// Returns `None` while another backup has the mount point.
    fn reserve(&self, name: &str) -> Result<Option<MountedShare<'_>>> {
        let path = real_path(&self.directory, LinkPolicy::All)?.join(name);

        if !self.mounted.lock().expect("the lock is not poisoned").insert(name.to_owned()) {
            return Ok(None);
        }
        Ok(Some(MountedShare { shares: self, name: name.to_owned(), path }))
    }
}

impl MountedShare<'_> {
    /// Fails once a container has the volume, because this mount lacks its unsynced writes.
    pub(super) fn locate(&self, engine: &dyn Engine) -> Result<DataPath> {
        let name = &self.name;
        let volume = engine
            .inspect_volume(name)?
            .ok_or_else(|| refused(format!("volume {name} does not exist")))?;
        if is_mounted_by_engine(&volume)? {
            return Err(VolumeError::Interrupted(format!("a container has mounted volume {name}")));
        }

        Ok(DataPath {
            path: self.path.clone(),
            mount_source: name.into(),
            is_host_path: false,
            labels: label_origin(&volume),
        })
    }

    /// Needs no response from the server. The call fails if nothing is mounted, and the next
    /// clean-up repeats it.
    fn unmount(&self) {
        _ = umount2(&self.path, MntFlags::MNT_DETACH);
    }
}

impl Drop for MountedShare<'_> {
    fn drop(&mut self) {
        self.unmount();
        self.shares.mounted.lock().expect("the lock is not poisoned").remove(&self.name);
    }
}

fn is_mounted_by_engine(volume: &EngineVolume) -> Result<bool> {
    is_mount_point(&real_path(&volume.mountpoint, LinkPolicy::All)?)
}

/// The options of the local driver, which are those of `mount`.
struct ShareOptions<'a> {
    kind: &'a str,
    device: &'a str,
    words: &'a str,
}

impl<'a> ShareOptions<'a> {
    fn of(volume: &'a EngineVolume) -> Option<Self> {
        let options = volume.options.as_ref()?;
        let kind = options.get("type")?.as_str();
        if volume.driver != "local" || !SHARE_TYPES.contains(&kind) {
            return None;
        }

        let words = options.get("o").map_or("", String::as_str);
        Some(Self { kind, device: options.get("device")?.as_str(), words })
    }

    fn mount_at(&self, path: &Path) -> io::Result<()> {
        let flags =
            MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        let data = self.to_kernel_data(&resolve_host)?;

        Ok(mount(Some(self.device), path, Some(self.kind), flags, Some(data.as_str()))?)
    }

    /// The kernel resolves no name, so it gets the address of the server.
    fn to_kernel_data(&self, resolve: &dyn Fn(&str) -> io::Result<String>) -> io::Result<String> {
        let mut server = self.device.strip_prefix("//").and_then(|rest| rest.split('/').next());

        let mut words = Vec::new();
        for word in self.words.split(',') {
            if let Some(("addr" | "ip", host)) = word.split_once('=') {
                server = Some(host);
            } else if !FLAG_WORDS.split(' ').any(|flag| flag == word) {
                words.push(word.to_owned());
            }
        }

        if let Some(host) = server {
            words.push(format!("addr={}", resolve(host)?));
        }
        Ok(words.join(",").trim_start_matches(',').to_owned())
    }
}

/// Prefers IPv4, as the engine does.
fn resolve_host(host: &str) -> io::Result<String> {
    match (host, 0_u16).to_socket_addrs()?.min_by_key(SocketAddr::is_ipv6) {
        Some(address) => Ok(address.ip().to_string()),
        None => Err(io::Error::other(format!("{host} has no address"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{NAME, Node, assert_refused};

    fn volume(driver: &str, kind: &str, device: &str, words: &str) -> EngineVolume {
        let options = [("type", kind), ("device", device), ("o", words)];
        EngineVolume {
            name: "share".into(),
            driver: driver.into(),
            options: Some(options.map(|(name, value)| (name.to_owned(), value.to_owned())).into()),
            ..EngineVolume::default()
        }
    }

    #[test]
    fn the_kernel_gets_an_address_and_no_word_that_allows_writes() {
        for (kind, device, words, expected) in [
            ("nfs", ":/export", "addr=nas,rw,noatime,nfsvers=4", "nfsvers=4,addr=<nas>"),
            ("cifs", "//nas/files", "password=a,,b,rw", "password=a,,b,addr=<nas>"),
            ("cifs", "//nas/files", "ip=other", "addr=<other>"),
            ("cifs", "//nas/files", "", "addr=<nas>"),
        ] {
            let volume = volume("local", kind, device, words);
            let options = ShareOptions::of(&volume).unwrap();

            let data = options.to_kernel_data(&|host| Ok(format!("<{host}>")));

            assert_eq!(data.unwrap(), expected);
        }
    }

    #[test]
    fn a_disk_and_the_volume_of_a_plugin_stay_with_the_engine() {
        for other in [volume("local", "ext4", "/dev/sdb", ""), volume("nas", "nfs", ":/export", "")]
        {
            assert!(ShareOptions::of(&other).is_none());
        }
    }

    #[test]
    fn a_failed_mount_names_no_password_and_frees_its_mount_point() {
        let node = Node::with_files("");
        // Without a server in the device or the options, the kernel refuses before any connection.
        let invalid = volume("local", "cifs", "nowhere", "password=secret");
        node.add_volume(EngineVolume { mountpoint: node.data(), ..invalid });
        let shares = IdleShares::new(node.engine.root.path());
        assert!(shares.mount(&node.engine, NAME).unwrap().is_none());

        for _ in 0..2 {
            let outcome = shares.mount(&node.engine, "share").map(drop);

            assert!(!format!("{outcome:?}").contains("secret"));
            assert_refused(outcome, "could not mount nowhere for volume share");
        }
        assert_eq!(shares.unmount_abandoned(), Ok(()));
    }
}
