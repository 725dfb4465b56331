//! Accepts the connections of clients, and runs their handshakes: the PROXY protocol, TLS, and the
//! choice of the HTTP version.

mod connection;
mod http2;
mod preamble;
mod request_reader;
mod request_scanner;
mod threads;

pub(crate) use threads::ServerThreads;

use crate::{
    admission::ConnectionPermit,
    exchange::ClientConnection,
    headers::ForwardingHeaders,
    locks::Mutex,
    proxy::Proxy,
    tls::{ACME_PROTOCOL, HTTP2_PROTOCOL},
};
use futures_util::{FutureExt as _, future::BoxFuture};
use http::HeaderValue;
use preamble::{Addresses, ClientSocket};
use std::{convert::Infallible, io, net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_rustls::LazyConfigAcceptor;

const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2";
/// Ends a connection that has not completed TLS, or has not begun a plain request.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// `accept` fails at once for as long as files or memory are lacking.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(250);

/// Clients wait in the listener's queue until the first configuration. Dropping the future leaves
/// the accepted connections running.
pub(crate) async fn accept_clients(
    proxy: &'static Proxy,
    threads: &ServerThreads,
    listener: &TcpListener,
    is_tls: bool,
) -> Infallible {
    proxy
        .is_configured
        .subscribe()
        .wait_for(|is_configured| *is_configured)
        .await
        .expect("the proxy has the sender");

    loop {
        match listener.accept().await.and_then(|(stream, peer)| Ok((stream.into_std()?, peer))) {
            Ok((stream, peer)) => {
                let peer = peer.ip().to_canonical();
                if let Some(permit) = proxy.admit(peer) {
                    let connection = async move {
                        // The box frees the memory of the handshake when it ends.
                        let handshake = Box::pin(timeout(
                            HANDSHAKE_TIMEOUT,
                            shake_hands(proxy, stream, peer, permit, is_tls),
                        ));
                        // Clients cause these errors at will, so they are not logged.
                        let Ok(Ok(serving)) = handshake.await else { return };
                        serving.await;
                    };
                    proxy.connection_loops.spawn_on(connection, threads.next_runtime());
                }
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!("could not accept a client: {error}");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Returns the future that serves the requests.
async fn shake_hands(
    proxy: &'static Proxy,
    stream: std::net::TcpStream,
    peer: IpAddr,
    mut permit: ConnectionPermit,
    is_tls: bool,
) -> io::Result<BoxFuture<'static, ()>> {
    let local = stream.local_addr()?;
    let mut addresses = Addresses { source: peer, destination: local.ip().to_canonical() };
    let mut socket = ClientSocket::new(TcpStream::from_std(stream)?);

    let allows_proxy_header = {
        let snapshot = proxy.snapshot.load();
        snapshot.config.spec.proxy_protocol && snapshot.trusts(peer)
    };
    if allows_proxy_header
        && let Some(original) = unless_evicted(&permit, socket.read_proxy_header()).await?
    {
        // From here on, the connection counts for the client behind the load balancer.
        addresses = original;
        drop(permit);
        permit = proxy.admit(addresses.source).ok_or(io::ErrorKind::ConnectionRefused)?;
    }

    let client_ip =
        HeaderValue::try_from(addresses.source.to_string()).expect("an address is ASCII");
    let client = Arc::new(ClientConnection {
        proxy,
        permit,
        ip: addresses.source,
        is_tls,
        forwarding: ForwardingHeaders { client_ip, server: proxy.host.name.clone() },
        draining: proxy.draining.child_token(),
        upgrade: Mutex::default(),
    });

    if !is_tls {
        let is_http2 = unless_evicted(&client.permit, socket.starts_with(HTTP2_PREFACE)).await?;
        return Ok(connection::serve(client, socket, is_http2));
    }

    let start = unless_evicted(
        &client.permit,
        LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket),
    )
    .await?;
    let config =
        proxy.snapshot.load().certificates.choose(&start.client_hello(), addresses.destination);
    let mut stream = unless_evicted(&client.permit, start.into_stream(config)).await?;

    let protocol = stream.get_ref().1.alpn_protocol();
    if protocol == Some(ACME_PROTOCOL) {
        // The handshake alone answers a TLS-ALPN-01 challenge.
        return stream.shutdown().await.map(|()| std::future::ready(()).boxed());
    }

    let is_http2 = protocol == Some(HTTP2_PROTOCOL);
    Ok(connection::serve(client, stream, is_http2))
}

async fn unless_evicted<T>(
    permit: &ConnectionPermit,
    step: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    permit.evicted().run_until_cancelled(step).await.ok_or(io::ErrorKind::ConnectionAborted)?
}
