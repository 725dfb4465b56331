//! The userspace WireGuard process (`swarm-agent tunnel`) for kernels without WireGuard, and the
//! agent's client for it.
//!
//! The process outlives the agent, so traffic continues across restarts. The next agent finds it
//! through its control socket, and replaces it if the versions differ. The process exits on
//! request, or when its socket file is removed or replaced.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, UdpSocket};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use swarm_types::error_chain::chain;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Protocol, Socket, Type};
use zeroize::Zeroizing;

use super::forwarder::Forwarder;
use super::{identity::TunnelIdentity, tun};
use crate::desired::TunnelPeer;
use crate::devices::netns::Netns;
use crate::error::Error;
use crate::names::{TUNNEL, tunnel_address};
use crate::private_key::PrivateKey;

/// The size of the UDP socket's send and receive buffers.
const SOCKET_BYTES: usize = 4 << 20;
const IO_TIMEOUT: Duration = Duration::from_secs(5);
const SOCKET_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// About ten times the size of a request with the maximum number of peers.
const REQUEST_BYTES_MAX: u64 = 64 << 20;

/// Describes how to start and reach the tunnel process.
#[derive(Clone)]
pub struct UserspaceTunnel {
    /// A binary that calls [`run_userspace_tunnel`].
    pub program: PathBuf,
    /// Returns the command for `program`, with its arguments and in a session of its own.
    pub build_command: Arc<dyn Fn(&Path) -> Command + Send + Sync>,
    /// The control socket. Only root may have access to its directory.
    pub socket: PathBuf,
    pub log: PathBuf,
}

impl std::fmt::Debug for UserspaceTunnel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UserspaceTunnel").field("socket", &self.socket).finish_non_exhaustive()
    }
}

#[derive(Serialize, Deserialize)]
enum Request {
    Start(StartRequest),
    Status,
    SetPeers(BTreeMap<u16, TunnelPeer>),
    Stop,
    /// Asks where the peer with this data path index is now.
    Endpoint(u16),
}

#[derive(Serialize, Deserialize)]
struct StartRequest {
    /// Name of the tunnel's namespace.
    namespace: String,
    node: u16,
    address: SocketAddr,
    key: [u8; 32],
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct TunnelStatus {
    /// The binary's version. An upgrade replaces the process, so that its fixes take effect.
    version: String,
    /// The id of the device's namespace.
    namespace: u64,
    node: u16,
    address: SocketAddr,
    public_key: [u8; 32],
}

#[derive(Debug, Serialize, Deserialize)]
enum Response {
    Running(TunnelStatus),
    Idle,
    /// The numbers of added and of removed peers.
    Changed(usize, usize),
    Failed(String),
    Endpoint(Option<SocketAddr>),
}

impl UserspaceTunnel {
    /// Returns whether a matching process is running. Stops a process that does not match.
    pub(super) fn find(&self, namespace: &Netns, identity: &TunnelIdentity) -> Result<bool, Error> {
        let desired = TunnelStatus {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            namespace: namespace.id()?,
            node: identity.node,
            address: identity.listen_address(),
            public_key: identity.key.public(),
        };

        match self.call(&Request::Status) {
            Ok(Response::Running(status)) if status == desired => Ok(true),
            _ => self.stop().map(|()| false),
        }
    }

    /// Spawns the process in the host namespace and starts its tunnel.
    pub(super) fn start(
        &self,
        host: &Netns,
        namespace: &str,
        identity: &TunnelIdentity,
    ) -> Result<(), Error> {
        let listener = UnixListener::bind(&self.socket)
            .map_err(Error::tunnel(&format!("create {}", self.socket.display())))?;
        let spawned = host.enter(|| {
            self.spawn(listener)
                .map_err(Error::tunnel(&format!("start {}", self.program.display())))
        });

        let request = StartRequest {
            namespace: namespace.into(),
            node: identity.node,
            address: identity.listen_address(),
            key: identity.key.to_bytes(),
        };
        let response = spawned.and_then(|()| {
            self.call(&Request::Start(request))
                .map_err(Error::tunnel("start the tunnel of encrypted networks"))
        });

        match response {
            Ok(Response::Running(_)) => Ok(()),
            Ok(response) => {
                self.stop()?;
                let reason = if let Response::Failed(reason) = response {
                    reason
                } else {
                    format!("{response:?}")
                };
                Err(Error::UserspaceTunnel(reason))
            }
            Err(error) => {
                self.stop()?;
                Err(error)
            }
        }
    }

    fn spawn(&self, listener: UnixListener) -> io::Result<()> {
        let log = File::create(&self.log)?;
        let mut command = (self.build_command)(&self.program);
        command.stdin(OwnedFd::from(listener)).stdout(log.try_clone()?).stderr(log);
        let mut child = command.spawn()?;

        let log = self.log.clone();
        thread::Builder::new().name("tunnel-wait".into()).spawn(move || match child.wait() {
            Ok(status) if status.success() => {}
            Ok(status) => tracing::warn!(
                %status,
                log = %log.display(),
                "the userspace WireGuard process exited"
            ),
            Err(error) => {
                tracing::warn!(%error, "could not wait for the userspace WireGuard process")
            }
        })?;
        Ok(())
    }

    /// Replaces the peers. Returns the numbers of added and of removed peers.
    pub(super) fn set_peers(
        &self,
        peers: &BTreeMap<u16, TunnelPeer>,
    ) -> Result<(usize, usize), Error> {
        let request = Request::SetPeers(peers.clone());
        match self.call(&request).map_err(Error::tunnel("set the tunnel's peers"))? {
            Response::Changed(added, removed) => Ok((added, removed)),
            Response::Failed(reason) => Err(Error::UserspaceTunnel(reason)),
            response @ (Response::Running(_) | Response::Idle | Response::Endpoint(_)) => {
                Err(Error::UserspaceTunnel(format!("{response:?}")))
            }
        }
    }

    pub(super) fn find_endpoint(&self, node: u16) -> Result<Option<SocketAddr>, Error> {
        match self.call(&Request::Endpoint(node)).map_err(Error::tunnel("inspect the tunnel"))? {
            Response::Endpoint(endpoint) => Ok(endpoint),
            response => Err(Error::UserspaceTunnel(format!("{response:?}"))),
        }
    }

    /// Stops the process, if any, which frees its port and device. A hung process exits when it
    /// notices that its socket is gone.
    pub(crate) fn stop(&self) -> Result<(), Error> {
        match self.call(&Request::Stop) {
            Ok(_) => {}
            // No process runs.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
                ) => {}
            Err(error) => {
                tracing::warn!(
                    %error,
                    "the userspace WireGuard process does not respond; removing its socket"
                )
            }
        }

        swarm_files::remove_if_exists(&self.socket)
            .map_err(Error::tunnel(&format!("remove {}", self.socket.display())))
    }

    pub(crate) fn may_run(&self) -> bool {
        self.socket.exists()
    }

    fn call(&self, request: &Request) -> io::Result<Response> {
        let mut stream = UnixStream::connect(&self.socket)?;
        send(&mut stream, request)?;
        receive(&stream)
    }
}

fn send(stream: &mut UnixStream, what: &impl Serialize) -> io::Result<()> {
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    stream.write_all(&Zeroizing::new(serde_json::to_vec(what)?))?;
    stream.shutdown(Shutdown::Write)
}

fn receive<T: for<'a> Deserialize<'a>>(stream: &UnixStream) -> io::Result<T> {
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    let mut text = Zeroizing::new(Vec::new());
    stream.take(REQUEST_BYTES_MAX).read_to_end(&mut text)?;
    Ok(serde_json::from_slice(&text)?)
}

/// The main function of the tunnel process. Standard input must be a listening Unix socket with a
/// path.
pub fn run_userspace_tunnel() -> io::Result<()> {
    if let Err(error) = raise_priority() {
        tracing::warn!(
            %error,
            "could not raise the priority of the tunnel; under load, other nodes may avoid this one"
        );
    }

    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    let socket = listener
        .local_addr()?
        .as_pathname()
        .map(Path::to_owned)
        .ok_or(io::ErrorKind::InvalidInput)?;
    let inode = |path: &Path| fs::metadata(path).map(|meta| (meta.dev(), meta.ino()));
    let own = inode(&socket)?;

    let mut tunnel = None;
    let timeout = PollTimeout::try_from(SOCKET_CHECK_INTERVAL).expect("a short time");
    // Exit when the socket file is removed or replaced.
    while inode(&socket).is_ok_and(|found| found == own) {
        let mut fds = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
        match poll(&mut fds, timeout) {
            Ok(0) | Err(nix::errno::Errno::EINTR) => continue,
            Ok(_) => {}
            Err(error) => return Err(error.into()),
        }

        let received = listener.accept().and_then(|(stream, _)| Ok((receive(&stream)?, stream)));
        let (request, mut stream) = match received {
            Ok(received) => received,
            Err(error) => {
                tracing::warn!(%error, "a request could not be read");
                continue;
            }
        };

        let should_exit = matches!(request, Request::Stop);
        let response = handle(&mut tunnel, request);
        if let Err(error) = send(&mut stream, &response) {
            tracing::warn!(%error, "could not send a response");
        }
        if should_exit {
            break;
        }
    }
    Ok(())
}

/// The tunnel does the work of the kernel, so busy tasks must not delay it. New threads inherit the
/// priority.
fn raise_priority() -> io::Result<()> {
    const NICE: i32 = -15;
    // SAFETY: the call takes only integers.
    nix::errno::Errno::result(unsafe { nix::libc::setpriority(nix::libc::PRIO_PROCESS, 0, NICE) })?;

    // With autogrouping the kernel divides CPU time among sessions first, see sched(7).
    if nix::unistd::getsid(None)? == nix::unistd::getpid() {
        swarm_files::ignore_not_found(fs::write("/proc/self/autogroup", NICE.to_string()))?;
    }
    Ok(())
}

fn handle(tunnel: &mut Option<(TunnelStatus, Forwarder)>, request: Request) -> Response {
    match request {
        Request::Start(request) => {
            // The old tunnel holds the port and the device name.
            *tunnel = None;
            match start(&request) {
                Ok(started) => Response::Running(tunnel.insert(started).0.clone()),
                Err(error) => Response::Failed(chain(&error)),
            }
        }
        Request::Status => match tunnel {
            Some((status, forwarder)) if forwarder.is_healthy() => {
                Response::Running(status.clone())
            }
            _ => Response::Idle,
        },
        Request::SetPeers(peers) => match tunnel {
            Some((_, forwarder)) => {
                let (added, removed) = forwarder.set_peers(&peers);
                Response::Changed(added, removed)
            }
            None => Response::Idle,
        },
        Request::Endpoint(node) => match tunnel {
            Some((_, forwarder)) => Response::Endpoint(forwarder.find_endpoint(node)),
            None => Response::Idle,
        },
        Request::Stop => {
            *tunnel = None;
            Response::Idle
        }
    }
}

fn start(request: &StartRequest) -> Result<(TunnelStatus, Forwarder), Error> {
    let key = PrivateKey::from_bytes(request.key);
    let address = request.address;
    let namespace = Netns::find(&request.namespace)?
        .ok_or_else(|| Error::NoNetwork(request.namespace.clone()))?;

    let device = namespace.enter(|| {
        tun::open(TUNNEL).map_err(Error::tunnel("create a device for encrypted networks"))
    })?;
    let socket = listen(address)
        .map_err(Error::tunnel(&format!("listen for encrypted networks on UDP {address}")))?;
    let forwarder = Forwarder::start(&key, tunnel_address(request.node), device, socket);
    let forwarder = forwarder.map_err(Error::tunnel("start the tunnel of encrypted networks"))?;

    let status = TunnelStatus {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        namespace: namespace.id()?,
        node: request.node,
        address,
        public_key: key.public(),
    };
    Ok((status, forwarder))
}

fn listen(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    // The kernel caps the sizes at the system limit. Any size works.
    drop((socket.set_recv_buffer_size(SOCKET_BYTES), socket.set_send_buffer_size(SOCKET_BYTES)));
    socket.bind(&address.into())?;
    Ok(socket.into())
}
