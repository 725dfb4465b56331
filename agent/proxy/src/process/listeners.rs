//! Opens the listening sockets.

use socket2::{Domain, SockAddr, SockRef, Socket, TcpKeepalive, Type};
use std::{
    fs, io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    os::{
        fd::OwnedFd,
        unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    },
    path::Path,
    time::Duration,
};

/// The kernel lowers it to `net.core.somaxconn`.
const BACKLOG: i32 = 8192;
/// The kernel ends a connection whose client acknowledges or reads nothing for this long.
const WRITE_STALL_TIMEOUT: Duration = Duration::from_secs(60);
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(30)).with_interval(Duration::from_secs(10));
/// Bounds the kernel's memory for a client that reads slowly.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// Takes the listener of `port` out of `inherited`, or binds a new one. Accepted connections
/// inherit its options.
pub(super) fn listen_on_port(port: u16, inherited: &mut Vec<OwnedFd>) -> io::Result<OwnedFd> {
    let port_of = |fd: &OwnedFd| Some(SockRef::from(fd).local_addr().ok()?.as_socket()?.port());
    let socket = match inherited.iter().position(|fd| port_of(fd) == Some(port)) {
        Some(index) => inherited.swap_remove(index).into(),
        None => bind_port(port)?,
    };

    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(&KEEPALIVE)?;
    socket.set_tcp_user_timeout(Some(WRITE_STALL_TIMEOUT))?;
    socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

fn bind_port(port: u16) -> io::Result<Socket> {
    let (socket, address) = match Socket::new(Domain::IPV6, Type::STREAM.nonblocking(), None) {
        Ok(socket) => {
            socket.set_only_v6(false)?;
            (socket, SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)))
        }
        // The kernel has no IPv6.
        Err(error) if error.raw_os_error() == Some(libc::EAFNOSUPPORT) => (
            Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None)?,
            SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)),
        ),
        Err(error) => return Err(error),
    };

    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Replaces the file of a proxy that has exited. Only the current user can connect.
pub(super) fn listen_on_path(path: &Path) -> io::Result<OwnedFd> {
    if let Some(directory) = path.parent() {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    }
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }

    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
