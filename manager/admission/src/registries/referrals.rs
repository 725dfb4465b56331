//! Decides to which addresses a registry may send the leader, with a redirect or with the realm of
//! its tokens.
//!
//! For example, a deployer's registry redirects a blob to `http://169.254.169.254/`. The leader
//! refuses that, and still follows the usual redirect to a bucket.
//!
//! Invariant: a host name is resolved once, so the connection goes to the checked addresses.

use axum::BoxError;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{HttpConnector, dns::Name},
    },
    rt::TokioExecutor,
};
use std::{
    collections::{HashMap, hash_map::Entry},
    convert::Infallible,
    future::ready,
    net::{IpAddr, SocketAddr},
};
use tokio_rustls::rustls::ClientConfig;
use tower::{service_fn, util::BoxCloneSyncService};
use url::Url;

type FixedResolver = BoxCloneSyncService<Name, std::vec::IntoIter<SocketAddr>, Infallible>;

/// From the most protected to the most open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AddressScope {
    /// Has the metadata service of a cloud.
    Link,
    Host,
    Private,
    Public,
}

impl AddressScope {
    fn of(address: IpAddr) -> Self {
        match address.to_canonical() {
            address if address.is_loopback() || address.is_unspecified() => Self::Host,
            IpAddr::V4(address) if address.is_link_local() => Self::Link,
            IpAddr::V6(address) if address.is_unicast_link_local() => Self::Link,
            IpAddr::V4(address) if address.is_private() => Self::Private,
            // 100.64.0.0/10, which VPNs and carriers use.
            IpAddr::V4(address) if matches!(address.octets(), [100, 64..128, ..]) => Self::Private,
            IpAddr::V6(address) if address.is_unique_local() => Self::Private,
            IpAddr::V4(_) | IpAddr::V6(_) => Self::Public,
        }
    }

    fn may_refer_to(self, target: Self, has_tls: bool) -> bool {
        // The bucket of a cloud's registry may have an endpoint in the private network.
        target >= self || (target == Self::Private && has_tls)
    }
}

/// Sends the requests of one read. The first request must go to the registry itself.
pub(super) struct RegistryTransport {
    tls: ClientConfig,
    /// The most open scope among the addresses of the registry.
    registry_scope: Option<AddressScope>,
    servers: HashMap<String, Server>,
}

struct Server {
    scopes: Vec<AddressScope>,
    client: Client<HttpsConnector<HttpConnector<FixedResolver>>, Full<Bytes>>,
}

impl RegistryTransport {
    pub(super) fn new(tls: ClientConfig) -> Self {
        Self { tls, registry_scope: None, servers: HashMap::new() }
    }

    /// `url` is that of the request. Follows no redirect.
    pub(super) async fn send(
        &mut self,
        url: &Url,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, BoxError> {
        let host = url.host_str().ok_or("the registry refers to an address without a host")?;
        let server = match self.servers.entry(host.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Server::resolve(host, self.tls.clone()).await?),
        };

        let most_open = server.scopes.iter().copied().max().unwrap_or(AddressScope::Public);
        let registry_scope = *self.registry_scope.get_or_insert(most_open);
        let has_tls = url.scheme() == "https";
        if !server.scopes.iter().all(|scope| registry_scope.may_refer_to(*scope, has_tls)) {
            return Err(format!("the registry refers to the internal address {host}").into());
        }

        Ok(server.client.request(request).await?)
    }
}

impl Server {
    async fn resolve(host: &str, tls: ClientConfig) -> Result<Self, BoxError> {
        // The connector replaces port 0 with that of each request.
        let addresses = Vec::from_iter(tokio::net::lookup_host(format!("{host}:0")).await?);
        let scopes = addresses.iter().map(|address| AddressScope::of(address.ip())).collect();

        let resolver = service_fn(move |_: Name| ready(Ok(addresses.clone().into_iter())));
        let mut tcp = HttpConnector::new_with_resolver(FixedResolver::new(resolver));
        tcp.enforce_http(false);
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(tcp);

        Ok(Self { scopes, client: Client::builder(TokioExecutor::new()).build(connector) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_refers_to_no_address_that_is_more_protected_than_its_own() {
        let scope = |address: &str| AddressScope::of(address.parse().unwrap());

        for (registry, target, has_tls, is_allowed) in [
            ("203.0.113.1", "203.0.113.2", false, true),
            ("203.0.113.1", "10.0.0.1", true, true),
            ("203.0.113.1", "10.0.0.1", false, false),
            ("10.0.0.1", "10.0.0.2", false, true),
            ("10.0.0.1", "::ffff:127.0.0.1", true, false),
            ("10.0.0.1", "0.0.0.0", false, false),
            ("127.0.0.1", "127.0.0.1", false, true),
            ("127.0.0.1", "169.254.169.254", false, false),
        ] {
            let verdict = scope(registry).may_refer_to(scope(target), has_tls);

            assert_eq!(verdict, is_allowed, "{registry} to {target}");
        }
    }
}
