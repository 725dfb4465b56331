//! Reads the directory of a volume or the source of a bind. Each function may block.
//!
//! With a [`WatchRequest`], the watch precedes the read, so no file arrives unnoticed between them.
//! A copy that cannot be watched then counts as one with files.

use super::first_files::WatchRequest;
use crate::executor::CopyObservation;
use nix::sys::stat::{major, minor};
use std::{io, os::unix::fs::MetadataExt as _, path::Path};
use swarm_files::{
    beneath::{Inode, LinkPolicy},
    ignore_not_found,
};
use swarm_protocol::volumes::VolumeError;
use swarm_types::claims::is_network_file_system;
use swarm_volumes::{VolumeDirectory, is_blank_directory, unfinished_import};

pub(super) fn read_volume(
    name: &str,
    mountpoint: &Path,
    watch: Option<&WatchRequest>,
) -> Result<CopyObservation, VolumeError> {
    // The reads below tell what a directory that cannot be opened means.
    let data = Inode::resolve(mountpoint, LinkPolicy::All).ok();
    if let Some(data) = &data
        && leads_to_network(mountpoint, data)?
    {
        return Ok(CopyObservation::Exempt);
    }
    let lacks_watch = watch.is_some_and(|watch| !data.is_some_and(|data| watch.watch(&data)));

    // This comes first, because an import may finish between the two reads.
    let import = unfinished_import(name, mountpoint);
    let Some(directory) = VolumeDirectory::read(mountpoint)? else {
        return Ok(CopyObservation::Hidden);
    };
    if import?.is_some() {
        return Ok(CopyObservation::Importing);
    }

    let is_empty = directory.is_empty && !lacks_watch;
    Ok(CopyObservation::Volume(VolumeDirectory { is_empty, ..directory }))
}

/// Whether the directory of a volume is a link to network storage, or a mount of it. An engine that
/// keeps all its volumes on NFS still shares none with another node.
fn leads_to_network(mountpoint: &Path, data: &Inode) -> io::Result<bool> {
    let Some(all_volumes) = mountpoint.ancestors().nth(2) else { return Ok(false) };
    if Inode::resolve(all_volumes, LinkPolicy::All)?.metadata.dev() == data.metadata.dev() {
        return Ok(false);
    }

    Ok(read_file_system_type(data)?.is_some_and(|kind| is_network_file_system(&kind)))
}

pub(super) fn read_path(path: &Path, watch: Option<&WatchRequest>) -> io::Result<CopyObservation> {
    let Some(source) = ignore_not_found(Inode::resolve(path, LinkPolicy::All))? else {
        return Ok(CopyObservation::Missing);
    };
    if !source.metadata.is_dir() && !source.metadata.is_file() {
        return Ok(CopyObservation::SpecialFile);
    }

    match read_file_system_type(&source)?.as_deref() {
        Some(kind) if is_network_file_system(kind) => return Ok(CopyObservation::Exempt),
        // The host mounts the files on demand, and shows an empty directory until then.
        Some("autofs") => return Ok(CopyObservation::Hidden),
        _ => {}
    }

    let lacks_watch = watch.is_some_and(|watch| !watch.watch(&source));
    let is_empty = if source.metadata.is_dir() {
        is_blank_directory(&source.into_directory()?)?
    } else {
        // The metadata of the lookup is older than the watch.
        nix::sys::stat::fstat(&source)?.st_size == 0
    };
    Ok(CopyObservation::Path { is_empty: is_empty && !lacks_watch })
}

/// `statfs` gives all file systems on FUSE one type, so only the list of mounts tells them apart.
#[expect(clippy::disallowed_methods, reason = "this file is the kernel's")]
fn read_file_system_type(source: &Inode) -> io::Result<Option<String>> {
    let mountinfo = std::fs::read("/proc/self/mountinfo")?;
    let device = source.metadata.dev();
    let device = format!("{}:{}", major(device), minor(device));

    Ok(find_file_system_type(&String::from_utf8_lossy(&mountinfo), &device).map(str::to_owned))
}

/// The third field of a line is the device, and the type follows a single dash. Returns `None` for
/// a device without a mount, such as that of a subvolume of Btrfs.
fn find_file_system_type<'a>(mountinfo: &'a str, device: &str) -> Option<&'a str> {
    let mount = mountinfo.lines().find(|line| line.split(' ').nth(2) == Some(device))?;
    mount.split(' ').skip_while(|field| *field != "-").nth(1)
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "each test has a private directory")]
mod tests {
    use super::{super::first_files::FirstFiles, *};
    use futures_util::StreamExt as _;
    use std::{fs, os::unix::net::UnixListener, sync::Arc, time::Duration};

    const EMPTY: CopyObservation = CopyObservation::Path { is_empty: true };
    const FILLED: CopyObservation = CopyObservation::Path { is_empty: false };

    async fn next_change(first_files: &FirstFiles) -> Option<String> {
        let mut changes = first_files.changes();
        tokio::time::timeout(Duration::from_secs(30), changes.next()).await.unwrap()
    }

    #[test]
    fn the_type_of_a_mount_tells_network_storage_from_a_local_disk() {
        for (kind, is_network) in [
            ("nfs4", true),
            ("ceph", true),
            ("fuse.ceph-fuse", true),
            ("fuse.glusterfs", true),
            ("fuse.mergerfs", false),
            ("fuseblk", false),
            ("zfs", false),
        ] {
            let mountinfo = format!(
                "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
                 90 22 0:57 / /mnt/a\\040-\\040b rw shared:4 master:1 - {kind} nas:/data rw\n"
            );

            let found = find_file_system_type(&mountinfo, "0:57");

            assert_eq!(found, Some(kind));
            assert_eq!(is_network_file_system(kind), is_network, "{kind}");
        }
    }

    #[test]
    fn sockets_pipes_and_an_empty_lost_and_found_are_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let _socket = UnixListener::bind(dir.path().join("socket")).unwrap();
        nix::unistd::mkfifo(&dir.path().join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        fs::create_dir(dir.path().join("lost+found")).unwrap();
        assert_eq!(read_path(dir.path(), None).unwrap(), EMPTY);

        fs::write(dir.path().join("lost+found/#12"), "row").unwrap();

        assert_eq!(read_path(dir.path(), None).unwrap(), FILLED);
    }

    #[tokio::test]
    async fn the_first_file_of_a_volume_is_announced() {
        let dir = tempfile::tempdir().unwrap();
        let mountpoint = dir.path().join("db/_data");
        fs::create_dir_all(&mountpoint).unwrap();
        let first_files = Arc::<FirstFiles>::default();
        let read = || read_volume("db", &mountpoint, Some(&first_files.request("db"))).unwrap();
        assert_eq!(read().is_empty(), Some(true));

        fs::write(mountpoint.join("table"), "").unwrap();

        assert_eq!(next_change(&first_files).await.as_deref(), Some("db"));
        assert_eq!(read().is_empty(), Some(false));
    }

    #[tokio::test]
    async fn the_first_byte_of_a_bound_file_is_announced() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let first_files = Arc::<FirstFiles>::default();
        let read = || read_path(file.path(), Some(&first_files.request("/acme.json"))).unwrap();
        assert_eq!(read(), EMPTY);

        fs::write(file.path(), "{}").unwrap();

        assert_eq!(next_change(&first_files).await.as_deref(), Some("/acme.json"));
        assert_eq!(read(), FILLED);
    }

    #[test]
    fn a_volume_that_cannot_be_watched_has_files() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("db")).unwrap();
        let request = Arc::<FirstFiles>::default().request("db");

        let observed = read_volume("db", &dir.path().join("db/_data"), Some(&request)).unwrap();

        assert_eq!(observed.is_empty(), Some(false));
    }
}
