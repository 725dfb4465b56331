//! Redirects the DNS queries of a container whose resolver does not lead to a gateway. The engine
//! fixes a container's DNS servers at its creation, so a later change of its networks needs a rule
//! and a listener in the container's own namespace.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use socket2::{Socket, Type};
use tokio::net::{TcpSocket, UdpSocket};

use super::answer::Transport;
use super::upstream::{read_message, write_message};
use crate::desired::Family;
use crate::devices::netns::{Netns, is_pinned};
use crate::error::Error;
use crate::netfilter::{conntrack, nft};

/// The address of the resolver that dockerd embeds in a container.
pub const EMBEDDED_RESOLVER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));
/// The agent's address in a container. Queries from it are not redirected, so they reach the
/// embedded resolver.
pub(super) const LISTEN_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 12));
const TABLE: &str = "swarm-dns";
/// The embedded resolver gives each of three servers 4 s.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(13);

/// The description of one container's redirect.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Redirect {
    /// The address to which the container sends its queries. [`EMBEDDED_RESOLVER`] still gets those
    /// for names outside the cluster.
    pub resolver: IpAddr,
    /// Any one network of the container, and its address there.
    pub client: (String, IpAddr),
}

/// Opens a container's namespace. Returns `None` before the engine has created it and after the
/// engine has removed it.
pub(super) fn open_container(path: &Path) -> Result<Option<Netns>, Error> {
    if is_pinned(path) { Netns::open(path).map(Some) } else { Ok(None) }
}

/// Replaces the rules in the calling thread's namespace. They precede the engine's own DNAT, which
/// has the priority -100.
pub(super) fn load_rules(resolver: IpAddr, udp_port: u16, tcp_port: u16) -> Result<(), Error> {
    let rule = |protocol: &str, port: u16| {
        format!(
            "ip saddr != {LISTEN_ADDRESS} ip daddr {resolver} {protocol} dport 53 \
             dnat to {LISTEN_ADDRESS}:{port}"
        )
    };
    let udp = rule("udp", udp_port);
    let tcp = rule("tcp", tcp_port);
    let chain = format!(
        "chain queries {{\ntype nat hook output priority -105; policy accept;\n{udp}\n{tcp}\n}}"
    );

    nft::apply(&format!(
        "table ip {TABLE}\ndelete table ip {TABLE}\ntable ip {TABLE} {{\n{chain}\n}}\n"
    ))?;

    // A resolver that keeps its socket would stay with the port of the previous agent.
    conntrack::purge_redirected(LISTEN_ADDRESS).map(drop)
}

/// Removes the rules from a container, if it still runs. Blocks.
pub fn remove_redirect(container: &Path) -> Result<(), Error> {
    let Some(namespace) = open_container(container)? else { return Ok(()) };

    namespace.enter(|| {
        nft::delete(Family::V4, TABLE)?;
        conntrack::purge_redirected(LISTEN_ADDRESS).map(drop)
    })
}

/// Returns the response of the container's embedded resolver.
pub(super) async fn query_embedded(
    container: &Netns,
    query: &[u8],
    transport: Transport,
) -> io::Result<Vec<u8>> {
    let container = container.clone();
    let kind = if transport == Transport::Udp { Type::DGRAM } else { Type::STREAM };
    let open = move || {
        container.enter(|| Ok(Socket::new(socket2::Domain::IPV4, kind.nonblocking(), None)))
    };
    let socket = tokio::task::spawn_blocking(open).await?.map_err(io::Error::other)??;
    socket.bind(&SocketAddr::new(LISTEN_ADDRESS, 0).into())?;

    let server = SocketAddr::new(EMBEDDED_RESOLVER, 53);
    let exchange = async {
        let mut response = Vec::new();
        match transport {
            Transport::Udp => {
                let socket = UdpSocket::from_std(socket.into())?;
                socket.connect(server).await?;
                socket.send(query).await?;
                response.reserve(usize::from(u16::MAX));
                socket.recv_buf(&mut response).await?;
            }
            Transport::Tcp => {
                let mut stream = TcpSocket::from_std_stream(socket.into()).connect(server).await?;
                write_message(&mut stream, query).await?;
                read_message(&mut stream, &mut response).await?;
            }
        }
        Ok(response)
    };
    tokio::time::timeout(FORWARD_TIMEOUT, exchange).await?
}
