//! The process that seals where the kernel cannot. It outlives the agent that started it, and the next one finds it again by its
//! socket: packets go on meanwhile.
//!
//! It ends when it is told to, and when its socket's name leads to it no longer: whoever removes the agent's folder ends it too.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, UdpSocket};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Protocol, Socket, Type};
use zeroize::Zeroizing;

use super::forwarder::Forwarder;
use super::{identity::TunnelIdentity, key::PrivateKey, tun};
use crate::desired::TunnelPeer;
use crate::error::{Error, chain};
use crate::names::{TUNNEL, tunnel_address};
use crate::netns::Netns;

/// Bytes that may wait in the socket in each direction.
const SOCKET_BYTES: usize = 4 << 20;
/// How long either side waits for what the other says.
const IO_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the process looks whether its socket's name still leads to it.
const SOCKET_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of a request at most; one with all the nodes there can be has a tenth.
const REQUEST_BYTES_MAX: u64 = 64 << 20;

/// How the process that seals is started, and found again.
#[derive(Debug, Clone)]
pub struct UserspaceTunnel {
    /// A program that calls [`seal`].
    pub program: PathBuf,
    /// What it is told on its command line.
    pub args: Vec<OsString>,
    /// The socket to it, in a folder that only root may enter.
    pub socket: PathBuf,
    /// Where its log goes.
    pub log: PathBuf,
}

/// What is asked of the process.
#[derive(Serialize, Deserialize)]
enum Request {
    /// Begin to seal.
    Start(StartRequest),
    /// Say how it is.
    Status,
    /// Have exactly these peers.
    SetPeers(BTreeMap<u16, TunnelPeer>),
    /// Give device and port back, and end.
    Stop,
}

#[derive(Serialize, Deserialize)]
struct StartRequest {
    /// Name of the tunnel's namespace.
    namespace: String,
    node: u16,
    address: SocketAddr,
    key: [u8; 32],
}

/// What a running tunnel is, as far as it may be told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct TunnelStatus {
    /// Of the program; another one has mended what this one may lack.
    version: String,
    /// Which namespace the device is in.
    namespace: u64,
    node: u16,
    address: SocketAddr,
    public_key: [u8; 32],
}

#[derive(Debug, Serialize, Deserialize)]
enum Response {
    /// Packets pass.
    Running(TunnelStatus),
    /// They do not, or not any more.
    Idle,
    /// How many peers came, and how many went.
    Changed(usize, usize),
    /// It could not be done.
    Failed(String),
}

impl UserspaceTunnel {
    /// Whether the process runs and seals what is wanted. One that seals something else is ended.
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

    /// Starts the process in the host's namespace and lets it begin.
    pub(super) fn start(&self, host: &Netns, namespace: &str, identity: &TunnelIdentity) -> Result<(), Error> {
        let listener = UnixListener::bind(&self.socket).map_err(Error::tunnel(&format!("make {}", self.socket.display())))?;
        let spawned = host.enter(|| self.spawn(listener).map_err(Error::tunnel(&format!("start {}", self.program.display()))));
        let request = StartRequest {
            namespace: namespace.into(),
            node: identity.node,
            address: identity.listen_address(),
            key: identity.key.to_bytes(),
        };
        match spawned.and_then(|()| self.call(&Request::Start(request)).map_err(Error::tunnel("start the tunnel of encrypted networks"))) {
            Ok(Response::Running(_)) => Ok(()),
            Ok(response) => {
                self.stop()?;
                let reason = if let Response::Failed(reason) = response { reason } else { format!("{response:?}") };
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
        let mut command = Command::new(&self.program);
        command.args(&self.args).stdin(OwnedFd::from(listener)).stdout(log.try_clone()?).stderr(log);
        // The service manager's watch is over the agent alone. An interrupt from a terminal is for the agent, too.
        command.env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_USEC").env_remove("WATCHDOG_PID").process_group(0);
        let mut child = command.spawn()?;
        let log = self.log.clone();
        thread::Builder::new().name("sealer".into()).spawn(move || match child.wait() {
            Ok(status) if status.success() => {}
            Ok(status) => tracing::warn!(%status, log = %log.display(), "the process that seals encrypted networks ended"),
            Err(error) => tracing::warn!(%error, "could not wait for the process that seals encrypted networks"),
        })?;
        Ok(())
    }

    /// Makes exactly these the peers. Returns how many came, and how many went.
    pub(super) fn set_peers(&self, peers: &BTreeMap<u16, TunnelPeer>) -> Result<(usize, usize), Error> {
        match self.call(&Request::SetPeers(peers.clone())).map_err(Error::tunnel("tell the tunnel its peers"))? {
            Response::Changed(added, removed) => Ok((added, removed)),
            Response::Failed(reason) => Err(Error::UserspaceTunnel(reason)),
            response @ (Response::Running(_) | Response::Idle) => Err(Error::UserspaceTunnel(format!("{response:?}"))),
        }
    }

    /// Ends the process, if there is one. Its port and its device are free then, unless it hangs: it ends without its socket.
    pub(crate) fn stop(&self) -> Result<(), Error> {
        match self.call(&Request::Stop) {
            Ok(_) => {}
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {}
            Err(error) => tracing::warn!(%error, "the process that seals encrypted networks does not answer and is left alone"),
        }
        match fs::remove_file(&self.socket) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Error::tunnel(&format!("remove {}", self.socket.display()))(error))
            }
            _ => Ok(()),
        }
    }

    /// Whether there may be a process.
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

/// What the process does, all its life: it serves the socket that is its standard input.
///
/// # Errors
/// When standard input is no listening socket with a name.
pub fn run_userspace_tunnel() -> io::Result<()> {
    let listener = UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    let socket = listener.local_addr()?.as_pathname().map(Path::to_owned).ok_or(io::ErrorKind::InvalidInput)?;
    let inode = |path: &Path| fs::metadata(path).map(|meta| (meta.dev(), meta.ino()));
    let own = inode(&socket)?;
    let mut tunnel = None;
    let timeout = PollTimeout::try_from(SOCKET_CHECK_INTERVAL).expect("a short time");
    // Who removed the name, or gave it to another process, wants this one to end.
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
            tracing::warn!(%error, "an answer was not taken");
        }
        if should_exit {
            break;
        }
    }
    Ok(())
}

fn handle(tunnel: &mut Option<(TunnelStatus, Forwarder)>, request: Request) -> Response {
    match request {
        Request::Start(request) => {
            // It holds the port and the device's name.
            *tunnel = None;
            match start(&request) {
                Ok(started) => Response::Running(tunnel.insert(started).0.clone()),
                Err(error) => Response::Failed(text(&error)),
            }
        }
        Request::Status => match tunnel {
            Some((status, forwarder)) if forwarder.is_healthy() => Response::Running(status.clone()),
            _ => Response::Idle,
        },
        Request::SetPeers(peers) => match tunnel {
            Some((_, forwarder)) => {
                let (added, removed) = forwarder.set_peers(&peers);
                Response::Changed(added, removed)
            }
            None => Response::Idle,
        },
        Request::Stop => {
            *tunnel = None;
            Response::Idle
        }
    }
}

fn text(error: &Error) -> String {
    let what = "tunnel";
    chain(what, error).trim_start_matches(what).trim_start_matches(": ").to_owned()
}

fn start(request: &StartRequest) -> Result<(TunnelStatus, Forwarder), Error> {
    let (key, address) = (PrivateKey::from_bytes(request.key), request.address);
    let namespace = Netns::find(&request.namespace)?.ok_or_else(|| Error::NoNetwork(request.namespace.clone()))?;
    let device = namespace.enter(|| tun::open(TUNNEL).map_err(Error::tunnel("make a device for encrypted networks")))?;
    let socket = listen(address).map_err(Error::tunnel(&format!("take packets of encrypted networks at UDP {address}")))?;
    let forwarder = Forwarder::start(&key, tunnel_address(request.node), device, socket);
    let forwarder = forwarder.map_err(Error::tunnel("start the tunnel of encrypted networks"))?;
    let version = env!("CARGO_PKG_VERSION").to_owned();
    Ok((TunnelStatus { version, namespace: namespace.id()?, node: request.node, address, public_key: key.public() }, forwarder))
}

fn listen(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    // More than the system's limit only with its leave; whatever it gives will do.
    drop((socket.set_recv_buffer_size(SOCKET_BYTES), socket.set_send_buffer_size(SOCKET_BYTES)));
    socket.bind(&address.into())?;
    Ok(socket.into())
}
