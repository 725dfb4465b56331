//! Runs the process: opens the sockets as root, serves without root, and drains after a handover or
//! SIGTERM.
//!
//! The main thread accepts connections and applies configurations, so a large update delays no open
//! connection.

mod control;
mod frames;
mod handover;
mod listeners;
mod privileges;

use crate::{
    access_log::AccessLog,
    proxy::{HostInfo, Proxy},
    server::{ServerThreads, accept_clients},
    tls::Certificates,
    upstream::{SocketSource, Upstream},
};
use handover::{Handover, ListenerFds};
use http::HeaderValue;
use std::{
    io,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::net::UnixStream,
    },
    path::{Path, PathBuf},
    time::Duration,
};
use swarm_types::error_chain::chain;
use tokio::{
    net::{TcpListener, UnixListener},
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};

/// The time that WebSockets and other streams stay with a replaced proxy.
const HANDOVER_DRAIN_MAX: Duration = Duration::from_secs(3600);
const STOP_DRAIN_MAX: Duration = Duration::from_secs(10);

/// The reverse proxy of a Swarm node. The agent starts it.
#[derive(Debug, clap::Parser)]
#[command(name = "swarm-proxy", version)]
pub struct Flags {
    /// Socket for the agent. A proxy that already serves it hands over to this one
    #[arg(long, value_name = "PATH")]
    control_socket: PathBuf,
    /// Text that identifies this process to the agent
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    launch_id: String,
    /// Port for plain HTTP
    #[arg(long, value_name = "PORT")]
    http_port: u16,
    /// Port for HTTPS
    #[arg(long, value_name = "PORT")]
    https_port: u16,
    /// Network namespace that reaches the tasks of plain networks
    #[arg(long, value_name = "PATH", requires = "encrypted_netns")]
    netns: Option<PathBuf>,
    /// Network namespace that reaches the tasks of encrypted networks
    #[arg(long, value_name = "PATH", requires = "netns")]
    encrypted_netns: Option<PathBuf>,
    /// User to run as after the sockets are open
    #[arg(long, requires = "gid")]
    uid: Option<u32>,
    /// Group to run as after the sockets are open
    #[arg(long, requires = "uid")]
    gid: Option<u32>,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("could not listen on port {0}")]
    Port(u16, #[source] io::Error),
    #[error("could not listen on {}", .0.display())]
    Socket(PathBuf, #[source] io::Error),
    #[error("could not enter the network namespace {}", .0.display())]
    Namespace(PathBuf, #[source] io::Error),
    #[error("could not take over from the running proxy")]
    Handover(#[source] io::Error),
    #[error("could not drop privileges")]
    Privileges(#[source] io::Error),
    #[error("could not set up TLS")]
    Tls(#[from] rustls::Error),
    #[error("could not set up the process")]
    Runtime(#[from] io::Error),
}

/// Serves until SIGTERM or a handover. The caller must not have started a thread.
///
/// # Errors
/// Only the start can fail. A proxy that already runs then continues.
pub fn run(flags: &Flags) -> Result<(), StartError> {
    let open_files_max = privileges::set_limits().map_err(StartError::Privileges)?;
    let upstream = Upstream::new(
        enter_namespace(flags.netns.as_deref())?,
        enter_namespace(flags.encrypted_netns.as_deref())?,
    );
    let (predecessor, fds) = open_listeners(flags)?;

    let ids = match (flags.uid, flags.gid) {
        (Some(uid), Some(gid)) => Some((uid, gid)),
        _ => None,
    };
    privileges::drop_root(ids).map_err(StartError::Privileges)?;

    // Static text needs no reference count, for which all requests would contend.
    let name = nix::unistd::gethostname()
        .map_err(io::Error::from)?
        .as_encoded_bytes()
        .escape_ascii()
        .to_string()
        .leak();
    let host = HostInfo { name: HeaderValue::from_static(name), open_files_max };
    let proxy =
        Box::leak(Box::new(Proxy::new(host, Certificates::new()?, upstream, AccessLog::start()?)));

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(serve(proxy, flags, fds, predecessor))
}

fn enter_namespace(path: Option<&Path>) -> Result<SocketSource, StartError> {
    let Some(path) = path else { return Ok(SocketSource::OwnNamespace) };
    SocketSource::enter(path).map_err(|error| StartError::Namespace(path.into(), error))
}

fn open_listeners(flags: &Flags) -> Result<(Option<UnixStream>, ListenerFds<OwnedFd>), StartError> {
    let handover_path = flags.control_socket.with_extension("next");
    let on_path = |path: &Path| {
        listeners::listen_on_path(path).map_err(|error| StartError::Socket(path.into(), error))
    };
    let on_ports = |mut inherited| {
        [flags.http_port, flags.https_port].map(|port| {
            listeners::listen_on_port(port, &mut inherited)
                .map_err(|error| StartError::Port(port, error))
        })
    };

    if let Some((predecessor, [control, handover, ports @ ..])) =
        handover::receive_listeners(&handover_path).map_err(StartError::Handover)?
    {
        let [http, https] = on_ports(ports.into());
        return Ok((Some(predecessor), [control, handover, http?, https?]));
    }

    // The ports come first: of two proxies that start together, only one gets them and replaces the
    // socket files.
    let [http, https] = on_ports(Vec::new());
    let http = http?;
    let https = https?;
    let handover = on_path(&handover_path)?;
    let control = on_path(&flags.control_socket)?;
    Ok((None, [control, handover, http, https]))
}

async fn serve(
    proxy: &'static Proxy,
    flags: &Flags,
    fds: ListenerFds<OwnedFd>,
    predecessor: Option<UnixStream>,
) -> Result<(), StartError> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::spawn(async move {
        terminate.recv().await;
        proxy.stopping.cancel();
    });

    tokio::spawn(proxy.upstream.tasks.expire_periodically());
    let threads = ServerThreads::start()?;
    let listeners = Listeners::register(fds)?;

    if let Some(stream) = predecessor {
        let predecessor = Handover::take_over(proxy, stream).await.map_err(StartError::Handover)?;
        // This proxy stays as long as its predecessor, which gets its updates from no other
        // process.
        proxy.connection_loops.spawn(async move {
            if let Err(error) = predecessor.update_predecessor().await {
                tracing::info!("the previous proxy accepts no more updates: {}", chain(&error));
            }
        });
    }

    tracing::info!("listening on ports {} and {}", flags.http_port, flags.https_port);
    if let Some(mut successor) =
        listeners.accept_until_replaced(proxy, &threads, &flags.launch_id).await
    {
        tracing::info!("a new proxy took over; finishing the open connections");
        tokio::spawn(async move {
            if let Err(error) = successor.follow().await {
                tracing::info!("the new proxy sends no more updates: {}", chain(&error));
            }
        });
    }

    drain(proxy).await;
    Ok(())
}

/// The ports close first, so that they are free when a new proxy finds no predecessor.
struct Listeners {
    http: TcpListener,
    https: TcpListener,
    handover: UnixListener,
    control: UnixListener,
}

impl Listeners {
    fn register([control, handover, http, https]: ListenerFds<OwnedFd>) -> io::Result<Self> {
        Ok(Self {
            http: TcpListener::from_std(http.into())?,
            https: TcpListener::from_std(https.into())?,
            handover: UnixListener::from_std(handover.into())?,
            control: UnixListener::from_std(control.into())?,
        })
    }

    /// Returns the successor, or `None` after SIGTERM.
    async fn accept_until_replaced(
        self,
        proxy: &'static Proxy,
        threads: &ServerThreads,
        launch_id: &str,
    ) -> Option<Handover> {
        let fds = [
            self.control.as_raw_fd(),
            self.handover.as_raw_fd(),
            self.http.as_raw_fd(),
            self.https.as_raw_fd(),
        ];

        loop {
            let mut successor = tokio::select! {
                never = accept_clients(proxy, threads, &self.http, false) => match never {},
                never = accept_clients(proxy, threads, &self.https, true) => match never {},
                never = control::serve(proxy, &self.control, launch_id) => match never {},
                successor = Handover::wait_for_successor(proxy, &self.handover, fds) => successor,
                () = proxy.stopping.cancelled() => return None,
            };

            match successor.send_changes_and_ready().await {
                Ok(()) => return Some(successor),
                Err(error) => {
                    tracing::warn!("a new proxy ended while it took over: {}", chain(&error))
                }
            }
        }
    }
}

async fn drain(proxy: &Proxy) {
    proxy.draining.cancel();
    proxy.connection_loops.close();

    let deadline = timeout(HANDOVER_DRAIN_MAX, async {
        proxy.stopping.cancelled().await;
        sleep(STOP_DRAIN_MAX).await;
    });
    tokio::select! {
        () = proxy.connection_loops.wait() => {}
        _ = deadline => tracing::warn!(
            "closing {} connections that did not finish in time",
            proxy.connection_loops.len()
        ),
    }

    proxy.access_log.flush().await;
}
