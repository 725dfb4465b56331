//! Opens the TUN device of the userspace tunnel.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;

use nix::libc;

const PATH: &str = "/dev/net/tun";

mod request {
    nix::ioctl_write_int!(set_interface, b'T', 202);
}

/// `struct ifreq` of linux/if.h, as far as `TUNSETIFF` reads and writes it.
#[repr(C)]
struct Interface {
    name: [u8; libc::IFNAMSIZ],
    flags: libc::c_short,
    rest: [u8; 22],
}

/// Creates a non-blocking TUN device in the calling thread's namespace. Closing the file removes
/// the device.
pub(super) fn open(name: &str) -> io::Result<File> {
    let of_device = |error: io::Error| io::Error::new(error.kind(), format!("{PATH}: {error}"));
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(PATH)
        .map_err(of_device)?;

    let flags =
        libc::c_short::try_from(libc::IFF_TUN | libc::IFF_NO_PI).map_err(io::Error::other)?;
    let mut interface = Interface { name: [0; libc::IFNAMSIZ], flags, rest: [0; 22] };
    if name.len() >= libc::IFNAMSIZ {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    interface.name[..name.len()].copy_from_slice(name.as_bytes());

    let address = std::ptr::from_mut(&mut interface) as libc::c_ulong;
    // SAFETY: the number is the address of an `ifreq`, which the kernel reads and writes before it
    // returns.
    unsafe { request::set_interface(file.as_raw_fd(), address) }
        .map_err(|error| of_device(error.into()))?;
    Ok(file)
}
