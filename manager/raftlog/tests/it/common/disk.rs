//! An ext4 file system on a loop device, with simulated power cuts. Needs root. Tests of other
//! crates include this file by its path.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// `_IOR('X', 125, u32)`, and its flag for "without writing the journal first".
const EXT4_IOC_SHUTDOWN: libc::c_ulong = 0x8004_587d;
const EXT4_GOING_FLAGS_NOLOGFLUSH: u32 = 2;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Unmounted and detached when dropped, also after a failure.
pub(crate) struct Disk {
    dir: TempDir,
    device: PathBuf,
    /// Keeps the device attached. The kernel detaches it after the last use, also when the test is
    /// killed.
    _attached: File,
    store: ImageLocation,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ImageLocation {
    /// Next to the mount point.
    TempDir,
    /// A sparse image on a dedicated tmpfs.
    Tmpfs,
}

impl Disk {
    /// Creates a disk, or returns why this machine cannot. Moves the calling thread into a new
    /// mount namespace, which its later threads and child processes inherit.
    pub(crate) fn create(bytes: u64) -> Result<Disk, String> {
        Disk::create_in(ImageLocation::TempDir, bytes)
    }

    /// Creates a thin-provisioned disk, which supports [`fail_new_blocks`](Self::fail_new_blocks).
    #[allow(dead_code, reason = "not every crate that includes this file has such a test")]
    pub(crate) fn create_thin(bytes: u64) -> Result<Disk, String> {
        Disk::create_in(ImageLocation::Tmpfs, bytes)
    }

    fn create_in(store: ImageLocation, bytes: u64) -> Result<Disk, String> {
        // SAFETY: takes no arguments and cannot fail.
        if unsafe { libc::geteuid() } != 0 {
            return Err("needs root".to_owned());
        }
        leave_mount_namespace()?;
        let dir = tempfile::tempdir().unwrap();
        let image_dir = dir.path().join("store");
        std::fs::create_dir(&image_dir).unwrap();
        std::fs::create_dir(dir.path().join("mnt")).unwrap();
        if store == ImageLocation::Tmpfs {
            let size = format!("size={}", bytes + bytes / 2);
            run(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(&image_dir))?;
        }
        let disk = Disk::make(dir, store, bytes);
        if disk.is_err() && store == ImageLocation::Tmpfs {
            run(Command::new("umount").arg("-l").arg(&image_dir))?;
        }
        disk
    }

    fn make(dir: TempDir, store: ImageLocation, bytes: u64) -> Result<Disk, String> {
        let image = dir.path().join("store/image");
        File::create(&image).unwrap().set_len(bytes).unwrap();
        run(Command::new("mkfs.ext4")
            .args(["-q", "-F", "-E", "lazy_itable_init=0,lazy_journal_init=0"])
            .arg(&image))?;
        if store == ImageLocation::Tmpfs {
            // The file system's metadata needs allocated blocks. `fstrim` later turns only the free
            // blocks into holes.
            run(Command::new("fallocate").args(["--length", &bytes.to_string()]).arg(&image))?;
        }
        let device = run(Command::new("losetup").args(["--find", "--show"]).arg(&image))?;
        let device = PathBuf::from(device.trim());
        let attached = File::open(&device).unwrap();
        run(Command::new("losetup").arg("--detach").arg(&device))?;
        let disk = Disk { dir, device, _attached: attached, store };
        disk.try_mount()?;
        if store == ImageLocation::Tmpfs {
            run(Command::new("fstrim").arg(disk.mount_point()))?;
        }
        let probe = disk.try_cut_power();
        disk.unmount();
        probe.map(|()| disk)
    }

    pub(crate) fn mount_point(&self) -> PathBuf {
        self.dir.path().join("mnt")
    }

    fn try_mount(&self) -> Result<(), String> {
        let mut mount = Command::new("mount");
        run(mount.args(["-t", "ext4"]).arg(&self.device).arg(self.mount_point())).map(drop)
    }

    pub(crate) fn mount(&self) {
        self.try_mount().unwrap();
    }

    /// Waits until no file is open. The threads of sled close theirs after the database is dropped.
    pub(crate) fn unmount(&self) {
        let deadline = Instant::now() + CLOSE_TIMEOUT;
        while let Err(error) =
            run(Command::new("umount").arg(self.mount_point()).env("LC_ALL", "C"))
        {
            assert!(error.contains("busy") && Instant::now() < deadline, "{error}");
        }
    }

    fn filler(&self) -> PathBuf {
        self.dir.path().join("store/filler")
    }

    /// Makes write-back fail for blocks that were not allocated before. Requires a mounted
    /// [thin](Self::create_thin) disk.
    #[allow(dead_code, reason = "not every crate that includes this file has such a test")]
    pub(crate) fn fail_new_blocks(&self) {
        assert_eq!(self.store, ImageLocation::Tmpfs, "this disk has all its blocks");
        // Without a trim the blocks of deleted files would stay writable.
        run(Command::new("fstrim").arg(self.mount_point())).unwrap();
        let mut filler = File::create(self.filler()).unwrap();
        let chunk = vec![7; 1 << 20];
        while filler.write_all(&chunk).is_ok() {}
        // Fills the remainder, which is smaller than a chunk.
        while filler.write_all(&chunk[..4096]).is_ok() {}
    }

    /// Undoes [`fail_new_blocks`](Self::fail_new_blocks).
    #[allow(dead_code, reason = "not every crate that includes this file has such a test")]
    pub(crate) fn accept_new_blocks(&self) {
        std::fs::remove_file(self.filler()).unwrap();
    }

    fn try_cut_power(&self) -> Result<(), String> {
        let root = File::open(self.mount_point()).unwrap();
        let flags = EXT4_GOING_FLAGS_NOLOGFLUSH;
        // SAFETY: the request reads one u32, which outlives the call.
        let result = unsafe { libc::ioctl(root.as_raw_fd(), EXT4_IOC_SHUTDOWN, &raw const flags) };
        match result {
            0 => Ok(()),
            _ => Err(format!("cannot shut ext4 down: {}", std::io::Error::last_os_error())),
        }
    }

    pub(crate) fn cut_power(&self) {
        self.try_cut_power().unwrap();
    }
}

/// Moves this thread into a new mount namespace. Otherwise a starting container would copy the
/// mount and keep the shut-down file system alive after the unmount.
fn leave_mount_namespace() -> Result<(), String> {
    let failed = || format!("needs a mount namespace: {}", std::io::Error::last_os_error());
    // SAFETY: takes no pointers; concerns only this thread.
    if unsafe { libc::unshare(libc::CLONE_NEWNS) } != 0 {
        return Err(failed());
    }
    let none = std::ptr::null();
    let flags = libc::MS_REC | libc::MS_PRIVATE;
    // SAFETY: the target is a C string; source, type and data may be null when only the propagation
    // is changed.
    match unsafe { libc::mount(none, c"/".as_ptr(), none, flags, none.cast()) } {
        0 => Ok(()),
        _ => Err(failed()),
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if is_mounted(&self.mount_point()) {
            // Lazily: a file may still be open in a failed test.
            if let Err(error) = run(Command::new("umount").arg("-l").arg(self.mount_point())) {
                eprintln!("{error}");
            }
        }
        if self.store == ImageLocation::Tmpfs
            && let Err(error) =
                run(Command::new("umount").arg("-l").arg(self.dir.path().join("store")))
        {
            eprintln!("{error}");
        }
    }
}

fn is_mounted(path: &Path) -> bool {
    let mounts = std::fs::read_to_string("/proc/thread-self/mounts").unwrap();
    let path = path.to_str().unwrap();
    mounts.lines().any(|line| line.split(' ').nth(1) == Some(path))
}

/// Runs a command and returns its output.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(format!("{command:?}: {}", stderr.trim()))
    }
}
