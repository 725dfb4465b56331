//! Tests ports from a host. `swarm host probe` runs [`serve_probe`] there, and [`Probe`] controls
//! it with lines of JSON.

use crate::error::HostError;
use crate::host::Host;
use crate::shell::{Session, read_line, with_timeout};
use futures_util::{StreamExt as _, stream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// A port counts as blocked after this many attempts.
const ATTEMPTS: u32 = 10;
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// Further ports wait. The usual limit is 1024 open files.
const CONCURRENT_PORTS_MAX: usize = 256;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const PING: &[u8] = b"swarm ping";
const PONG: &[u8] = b"swarm pong";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Port {
    Tcp(SocketAddr),
    Udp(SocketAddr),
}

/// The response lists the ports for which the request failed.
#[derive(Serialize, Deserialize)]
pub(crate) enum ProbeRequest {
    Listen(Vec<Port>),
    Reach(Vec<Port>),
}

pub(crate) struct Probe {
    host: Host,
    session: Session,
}

impl Probe {
    pub(crate) async fn start(host: &Host, program: &str) -> Result<Self, HostError> {
        let session = host
            .start(&format!("exec {program} --context default host probe"))
            .await
            .map_err(|error| host.error(error))?;
        Ok(Self { host: host.clone(), session })
    }

    pub(crate) async fn request(&mut self, request: &ProbeRequest) -> Result<Vec<Port>, HostError> {
        let exchange = async {
            self.session.write_all(&encode_line(request)?).await?;
            decode_line(&read_line(&mut self.session).await?)
        };

        with_timeout(REQUEST_TIMEOUT, exchange)
            .await
            .map_err(|error| self.host.error(format!("could not test the ports: {error}")))
    }

    /// Returns when the ports are free again.
    pub(crate) async fn stop(mut self) -> Result<(), HostError> {
        let exit = async {
            self.session.shutdown().await?;
            self.session.read(&mut [0]).await.map(drop)
        };

        with_timeout(REQUEST_TIMEOUT, exit).await.map_err(|error| self.host.error(error))
    }
}

fn encode_line(value: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok(format!("{}\n", serde_json::to_string(value)?).into_bytes())
}

fn decode_line<T: DeserializeOwned>(line: &str) -> io::Result<T> {
    Ok(serde_json::from_str(line)?)
}

/// Answers the requests on standard input until it closes.
pub async fn serve_probe() -> io::Result<()> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut listeners = JoinSet::new();
    while let Some(line) = lines.next_line().await? {
        let failed: Vec<Port> = match decode_line(&line)? {
            ProbeRequest::Listen(ports) => {
                ports.into_iter().filter(|port| listen(*port, &mut listeners).is_err()).collect()
            }
            ProbeRequest::Reach(ports) => {
                let results = stream::iter(ports)
                    .map(async |port| reach(port).await.is_err().then_some(port));
                results
                    .buffered(CONCURRENT_PORTS_MAX)
                    .filter_map(std::future::ready)
                    .collect()
                    .await
            }
        };

        io::Write::write_all(&mut io::stdout(), &encode_line(&failed)?)?;
    }

    Ok(())
}

fn listen(port: Port, listeners: &mut JoinSet<io::Result<()>>) -> io::Result<()> {
    match port {
        Port::Tcp(address) => {
            let listener = std::net::TcpListener::bind(wildcard(address, address.port()))?;
            listener.set_nonblocking(true)?;
            listeners.spawn(accept_connections(TcpListener::from_std(listener)?));
        }
        Port::Udp(address) => {
            // A reply must come from the advertised address. Behind NAT the host does not have that
            // address.
            let socket =
                std::net::UdpSocket::bind([address, wildcard(address, address.port())].as_slice())?;
            socket.set_nonblocking(true)?;
            listeners.spawn(answer_pings(UdpSocket::from_std(socket)?));
        }
    }

    Ok(())
}

async fn accept_connections(listener: TcpListener) -> io::Result<()> {
    loop {
        listener.accept().await?;
    }
}

async fn answer_pings(socket: UdpSocket) -> io::Result<()> {
    let mut packet = [0; 16];
    loop {
        let (length, sender) = socket.recv_from(&mut packet).await?;
        if &packet[..length] == PING {
            // The sender reports a reply that fails.
            let _ = socket.send_to(PONG, sender).await;
        }
    }
}

async fn reach(port: Port) -> io::Result<()> {
    let address = match port {
        Port::Tcp(address) => {
            return with_timeout(ATTEMPT_TIMEOUT * ATTEMPTS, TcpStream::connect(address))
                .await
                .map(drop);
        }
        Port::Udp(address) => address,
    };

    let socket = UdpSocket::bind(wildcard(address, 0)).await?;
    socket.connect(address).await?;

    let mut packet = [0; 16];
    for _ in 0..ATTEMPTS {
        socket.send(PING).await?;
        if let Ok(length) = timeout(ATTEMPT_TIMEOUT, socket.recv(&mut packet)).await
            && &packet[..length?] == PONG
        {
            return Ok(());
        }
    }

    Err(io::ErrorKind::TimedOut.into())
}

fn wildcard(family: SocketAddr, port: u16) -> SocketAddr {
    if family.is_ipv4() {
        (Ipv4Addr::UNSPECIFIED, port).into()
    } else {
        (Ipv6Addr::UNSPECIFIED, port).into()
    }
}
