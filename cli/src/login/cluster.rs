//! Sends the requests of a login to the cluster.

use super::context::LoginContext;
use crate::error::{CliError, CliResult};
use crate::wait::within;
use rcgen::KeyPair;
use serde::{Serialize, de::DeserializeOwned};
use std::{fmt, time::Duration};
use swarm_client::{Client, ClientError, Endpoint, TlsMaterial, Transport, paths};
use swarm_types::access::{SsoAuthorization, SsoLogin, SsoLoginRequest, SsoTarget};

const HTTPS_PORT: u16 = 443;
/// A manager gives a login 20 seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Covers an election. A firewall may drop the packets to an address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(12);

/// `Display` writes the audience of a token: `https://HOST`, with a port unless that is 443.
pub(super) struct ClusterUrl {
    /// An IPv6 address has brackets.
    pub(super) host: String,
    port: u16,
}

impl ClusterUrl {
    pub(super) fn parse(text: &str) -> CliResult<Self> {
        let invalid = || format!("invalid address {text:?}: expected https://HOST[:PORT]");
        let address = text.strip_prefix("https://").unwrap_or(text).trim_end_matches('/');
        let (host, port) = split_port(address, HTTPS_PORT).ok_or_else(invalid)?;

        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-.:[]".contains(c);
        if host.is_empty() || !host.chars().all(is_plain) {
            return Err(invalid().into());
        }
        Ok(Self { host: host.to_ascii_lowercase(), port })
    }

    fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

impl fmt::Display for ClusterUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            HTTPS_PORT => write!(f, "https://{}", self.host),
            _ => write!(f, "https://{}", self.address()),
        }
    }
}

/// Returns `None` for a port that is no number.
pub(super) fn split_port(address: &str, default: u16) -> Option<(&str, u16)> {
    match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => Some((host, port.parse().ok()?)),
        _ => Some((address, default)),
    }
}

/// The client sends none of the headers of `config.json`.
pub(super) fn new_client(host: &str, port: u16, tls: Option<TlsMaterial>) -> Client {
    let transport = Transport::Tcp { host: host.trim_matches(['[', ']']).to_owned(), port, tls };
    Client::new(Endpoint { transport, base_path: String::new() })
}

/// A cluster whose certificate this client trusts.
pub(super) struct Cluster {
    url: ClusterUrl,
    tls: TlsMaterial,
    /// Those for people.
    providers: Vec<String>,
}

impl Cluster {
    pub(super) async fn verify(context: &LoginContext) -> CliResult<Self> {
        let url = ClusterUrl::parse(&context.url)?;
        let ca = context.ca_certificate.clone().map(String::into_bytes);
        let tls = TlsMaterial { ca, ..TlsMaterial::default() };

        let client = new_client(&url.host, url.port, Some(tls.clone()));
        let list = async {
            let response = client.get(paths::LIST_SSO_CHOICES).unversioned().fetch().await;
            response.map_err(|error| explain_first_error(&url, error))
        };
        let providers = within(REQUEST_TIMEOUT, list).await?;
        Ok(Self { url, tls, providers })
    }

    pub(super) fn choose_provider(
        &self,
        requested: Option<&String>,
        last_used: Option<&String>,
    ) -> CliResult<String> {
        let name = match (&self.providers[..], requested, last_used) {
            ([], ..) => {
                return Err("the cluster has no provider for people; an admin adds one with \
                            `swarm sso add --client-id`"
                    .into());
            }
            (all, Some(name), _) | (all, None, Some(name)) if all.contains(name) => name,
            ([only], None, _) => only,
            (all, ..) => return Err(format!("specify --provider: {}", all.join(", ")).into()),
        };

        // The name becomes a part of the only path at which this client accepts a code.
        if !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
            return Err(format!("the cluster names an invalid provider {name:?}").into());
        }
        Ok(name.clone())
    }

    pub(super) async fn start_login(&self, target: &SsoTarget) -> CliResult<SsoAuthorization> {
        self.post(paths::START_SSO_LOGIN, target).await
    }

    pub(super) async fn finish_login(&self, request: &SsoLoginRequest) -> CliResult<SsoLogin> {
        self.post(paths::FINISH_SSO_LOGIN, request).await
    }

    /// Opens a new connection, because a manager closes that of a stranger while a person types.
    async fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> CliResult<T> {
        let client = new_client(&self.url.host, self.url.port, Some(self.tls.clone()));
        within(REQUEST_TIMEOUT, client.post(path).unversioned().json(body).fetch()).await
    }

    /// Returns the first `host:port` that accepts the new certificate. The login may have passed
    /// the proxy, which a client certificate cannot.
    pub(super) async fn find_api_port(&self, login: &SsoLogin, key: &KeyPair) -> CliResult<String> {
        let tls = TlsMaterial {
            ca: Some(login.ca_certificate.clone().into_bytes()),
            cert: Some(login.certificate.clone().into_bytes()),
            key: Some(key.serialize_pem().into_bytes()),
            skip_verify: false,
        };
        let offered = login.addresses.iter().map(|address| ClusterUrl::parse(address));
        let mut ports = offered.collect::<CliResult<Vec<_>>>()?;
        ports.sort_by_key(|port| port.host != self.url.host);

        let mut failures = String::new();
        for port in ports {
            let client = new_client(&port.host, port.port, Some(tls.clone()));
            match within(PROBE_TIMEOUT, client.get("/_ping").unversioned().finish()).await {
                Ok(()) => return Ok(port.address()),
                Err(error) => failures += &format!("\n  {}: {error}", port.address()),
            }
        }

        Err(CliError::new(format!(
            "the cluster has accepted the login, but this machine cannot use its API port:\
             {failures}\nOpen that port, and give it a name with `swarm update --api-host`."
        )))
    }
}

fn explain_first_error(url: &ClusterUrl, error: ClientError) -> CliError {
    match error.status() {
        None => CliError::new(format!(
            "could not verify the cluster at {url}: {error}\nWithout --ui-host, a cluster listens \
             on port 2376, and needs --ca-file with the output of `swarm sso ca`."
        )),
        Some(_) => error.into(),
    }
}
