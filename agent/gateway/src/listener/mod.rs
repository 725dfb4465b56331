//! Accepts API connections on Unix sockets and on TCP, with or without TLS. Never replaces the
//! socket of a running agent.

mod tls;

pub use tls::{ServerTlsError, TlsFiles, server_tls};

use nix::unistd::{Group, Uid};
use rustls::ServerConfig;
use std::{
    ffi::OsStr,
    io,
    net::IpAddr,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use swarm_backend::{ByteStream, Endpoint};
use swarm_files::{
    beneath::{Directory, FileId, FileType, LinkPolicy, descriptor_path},
    ignore_not_found,
};
use swarm_protocol::Caller;
use tokio::{
    net::{TcpListener, TcpStream, UnixListener},
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Members of this group may use the socket, as with dockerd.
const GROUP: &str = "docker";
const SOCKET_MODE: u32 = 0o660;
const DIRECTORY_MODE: u32 = 0o755;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Avoids a busy loop when the process has no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time for open requests to finish at shutdown.
const STOP_GRACE: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error("{0} is in use by another process; is another agent running?")]
    InUse(Endpoint),
    #[error("{0} exists and is not a socket")]
    NotSocket(PathBuf),
    #[error("could not listen on {endpoint}")]
    Io {
        endpoint: Endpoint,
        #[source]
        source: io::Error,
    },
}

#[derive(Debug)]
pub struct Listener {
    endpoint: Endpoint,
    transport: Transport,
}

#[derive(Debug)]
enum Transport {
    Unix { listener: UnixListener, file: Option<SocketFile> },
    Tcp { listener: TcpListener, tls: Option<Arc<ServerConfig>> },
}

/// Removes the socket file on drop, unless another file has replaced it.
#[derive(Debug)]
struct SocketFile {
    path: PathBuf,
    id: FileId,
}

impl SocketFile {
    fn remove(&self) -> io::Result<()> {
        let (directory, name) = Directory::open_parent(&self.path, LinkPolicy::Protected)?;
        if directory.has_entry(name, self.id)? { directory.remove_file(name) } else { Ok(()) }
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if let Err(error) = ignore_not_found(self.remove()) {
            tracing::warn!(%error, path = %self.path.display(), "the socket could not be removed");
        }
    }
}

impl Listener {
    /// `tls` applies only to TCP. A failure leaves no file behind.
    pub async fn bind(
        endpoint: &Endpoint,
        tls: Option<Arc<ServerConfig>>,
    ) -> Result<Self, BindError> {
        let failed = |source| BindError::Io { endpoint: endpoint.clone(), source };
        let transport = match endpoint {
            Endpoint::Unix(path) => {
                remove_stale_socket(endpoint, path).await?;
                let (listener, file) = bind_unix(path).map_err(failed)?;
                Transport::Unix { listener, file: Some(file) }
            }
            Endpoint::Tcp(authority) => Transport::Tcp {
                listener: TcpListener::bind(authority).await.map_err(failed)?,
                tls,
            },
        };
        Ok(Self { endpoint: endpoint.clone(), transport })
    }

    /// Uses a socket that systemd bound to `path`, and never removes its file. The unit sets no
    /// group, because the group may not exist.
    pub fn adopt(
        path: &Path,
        inherited: std::os::unix::net::UnixListener,
    ) -> Result<Self, BindError> {
        let endpoint = Endpoint::Unix(path.to_owned());
        let access = Directory::open_parent(path, LinkPolicy::Protected)
            .and_then(|(directory, name)| set_access(&directory, name));
        let listener = access
            .and_then(|_| inherited.set_nonblocking(true))
            .and_then(|()| UnixListener::from_std(inherited));

        match listener {
            Ok(listener) => {
                Ok(Self { endpoint, transport: Transport::Unix { listener, file: None } })
            }
            Err(source) => Err(BindError::Io { endpoint, source }),
        }
    }

    /// Returns the bound port, which is useful after binding port 0.
    #[must_use]
    pub fn tcp_port(&self) -> Option<u16> {
        match &self.transport {
            Transport::Unix { .. } => None,
            Transport::Tcp { listener, .. } => listener.local_addr().ok().map(|addr| addr.port()),
        }
    }

    /// Accepts a connection without TLS, for a server other than the gateway. Returns `None` when
    /// `stop` is cancelled.
    pub(crate) async fn accept_plain(
        &self,
        stop: &CancellationToken,
    ) -> Option<Box<dyn ByteStream>> {
        match &self.transport {
            Transport::Unix { listener, .. } => {
                Some(Box::new(accept(|| listener.accept(), stop).await?.0))
            }
            Transport::Tcp { listener, .. } => {
                Some(Box::new(accept(|| listener.accept(), stop).await?.0))
            }
        }
    }

    /// Passes each connection to `serve` until `stop` is cancelled, then gives open connections a
    /// grace period.
    pub async fn serve<F: Future<Output = ()> + Send + 'static>(
        self,
        serve: impl Fn(Box<dyn ByteStream>, Caller) -> F + Clone + Send + 'static,
        stop: CancellationToken,
    ) {
        tracing::info!(endpoint = %self.endpoint, "the API is served");

        let connections = TaskTracker::new();
        match self.transport {
            Transport::Unix { listener, file } => {
                while let Some((stream, _)) = accept(|| listener.accept(), &stop).await {
                    let client = match stream.peer_cred() {
                        Ok(peer) => format!("uid {}", peer.uid()),
                        Err(error) => format!("unknown ({error})"),
                    };
                    connections.spawn(serve(Box::new(stream), Caller::new(client)));
                }
                drop(file);
            }
            Transport::Tcp { listener, tls } => {
                while let Some((stream, from)) = accept(|| listener.accept(), &stop).await {
                    drop(stream.set_nodelay(true));
                    let accepted = accept_tls(stream, from.ip(), tls.clone());
                    let serve = serve.clone();
                    connections.spawn(async move {
                        let Some((stream, caller)) = accepted.await else { return };
                        serve(stream, caller).await;
                    });
                }
            }
        }

        connections.close();
        if timeout(STOP_GRACE, connections.wait()).await.is_err() {
            tracing::debug!(
                endpoint = %self.endpoint,
                open = connections.len(),
                "aborting open requests"
            );
        }
    }
}

/// Returns `None` at shutdown. Pauses and retries after an error.
async fn accept<T, F: Future<Output = io::Result<T>>>(
    attempt: impl Fn() -> F,
    stop: &CancellationToken,
) -> Option<T> {
    loop {
        // Both are cancel-safe.
        tokio::select! {
            () = stop.cancelled() => return None,
            accepted = attempt() => match accepted {
                Ok(accepted) => return Some(accepted),
                Err(error) => tracing::warn!(%error, "a connection could not be accepted"),
            },
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

/// Names the caller by its address, and by the subject of its certificate. Returns `None` after a
/// failed handshake.
async fn accept_tls(
    stream: TcpStream,
    from: IpAddr,
    tls: Option<Arc<ServerConfig>>,
) -> Option<(Box<dyn ByteStream>, Caller)> {
    let Some(tls) = tls else { return Some((Box::new(stream), Caller::new(from.to_string()))) };

    let handshake = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(tls).accept(stream))
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()));
    let stream =
        handshake.inspect_err(|error| tracing::debug!(%error, "a TLS handshake failed")).ok()?;

    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let parsed = certificate.and_then(|der| x509_parser::parse_x509_certificate(der).ok());
    let name = parsed
        .map_or_else(|| from.to_string(), |(_, parsed)| format!("{} at {from}", parsed.subject()));
    Some((Box::new(stream), Caller::new(name)))
}

/// Fails if a process still listens on the path.
async fn remove_stale_socket(endpoint: &Endpoint, path: &Path) -> Result<(), BindError> {
    let failed = |source| BindError::Io { endpoint: endpoint.clone(), source };
    let Some((directory, name)) =
        ignore_not_found(Directory::open_parent(path, LinkPolicy::Protected)).map_err(failed)?
    else {
        return Ok(());
    };

    match directory.find(name).map_err(failed)? {
        None => return Ok(()),
        // dockerd creates an empty directory if a container mounts the socket before it exists.
        Some(entry) if entry.is_dir() && directory.remove_empty_child(name).is_ok() => {
            return Ok(());
        }
        Some(entry) if entry.kind != FileType::Socket => {
            return Err(BindError::NotSocket(path.to_owned()));
        }
        Some(_) => {}
    }

    match tokio::net::UnixStream::connect(path).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            directory.remove_file(name).map_err(failed)
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Ok(_) => Err(BindError::InUse(endpoint.clone())),
        Err(error) => Err(failed(error)),
    }
}

/// Binds a temporary path and renames it, so that the socket never appears with the wrong mode or
/// group.
fn bind_unix(path: &Path) -> io::Result<(UnixListener, SocketFile)> {
    // The address that is bound below is short, so this rejects a path that no client could connect
    // to.
    std::os::unix::net::SocketAddr::from_pathname(path)?;
    let parent =
        path.parent().ok_or_else(|| io::Error::other("the socket path has no parent directory"))?;
    let name =
        path.file_name().ok_or_else(|| io::Error::other("the socket path has no file name"))?;
    let directory = Directory::ensure(parent, LinkPolicy::Protected, DIRECTORY_MODE)?;

    let mut temp_name = name.to_owned();
    temp_name.push(".new");
    ignore_not_found(directory.remove_file(&temp_name))?;
    let listener = UnixListener::bind(descriptor_path(&directory).join(&temp_name))?;

    let placed = set_access(&directory, &temp_name)
        .and_then(|id| directory.rename(&temp_name, &directory, name).map(|()| id));
    match placed {
        Ok(id) => Ok((listener, SocketFile { path: path.to_owned(), id })),
        Err(error) => {
            drop(directory.remove_file(&temp_name));
            Err(error)
        }
    }
}

/// Another user may write the directory, and must not get the group and the mode onto a file of its
/// choice. Returns the socket's id.
fn set_access(directory: &Directory, name: &OsStr) -> io::Result<FileId> {
    let socket = directory.pin(name)?;
    if !socket.metadata.file_type().is_socket() || socket.metadata.nlink() != 1 {
        return Err(io::Error::other("another process replaced the socket"));
    }

    if let Some(group) = Group::from_name(GROUP)?
        && Uid::effective().is_root()
    {
        socket.set_owner(None, Some(group.gid.as_raw()))?;
    }
    socket.set_mode(SOCKET_MODE)?;
    Ok(FileId::of(&socket.metadata))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt as _};

    #[tokio::test]
    async fn an_active_socket_is_kept_and_a_stale_one_is_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let endpoint = Endpoint::Unix(dir.path().join("run/a.sock"));
        let Endpoint::Unix(path) = &endpoint else { unreachable!() };
        let first = Listener::bind(&endpoint, None).await.expect("binds");
        assert_eq!(fs::metadata(path).expect("is there").permissions().mode() & 0o777, SOCKET_MODE);
        assert!(matches!(Listener::bind(&endpoint, None).await, Err(BindError::InUse(_))));
        drop(first);
        assert!(!path.exists());

        drop(std::os::unix::net::UnixListener::bind(path).expect("binds"));
        assert!(path.exists());
        let second = Listener::bind(&endpoint, None).await.expect("replaces the stale one");
        fs::remove_file(path).expect("removes");
        fs::write(path, "x").expect("writes");
        drop(second);
        assert!(path.exists());
        assert!(matches!(Listener::bind(&endpoint, None).await, Err(BindError::NotSocket(_))));
    }
}
