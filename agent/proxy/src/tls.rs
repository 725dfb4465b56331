//! Chooses the certificate of a TLS handshake, including that of a TLS-ALPN-01 challenge.

use rustls::{
    ServerConfig,
    crypto::aws_lc_rs,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject as _},
    },
    server::{ClientHello, ResolvesServerCertUsingSni},
    sign::{CertifiedKey, SingleCertAndKey},
};
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};
use swarm_protocol::proxy::{Challenge, KeyedCertificate, ProxyDelta};

pub(crate) const ACME_PROTOCOL: &[u8] = b"acme-tls/1";
pub(crate) const HTTP2_PROTOCOL: &[u8] = b"h2";

#[derive(Debug, Clone, thiserror::Error)]
enum CertificateError {
    /// The parser's own message may quote the key.
    #[error("its {0} is not valid PEM")]
    Pem(&'static str),
    #[error(transparent)]
    Key(#[from] rustls::Error),
}

type ConfigsByName = BTreeMap<String, Result<Arc<ServerConfig>, CertificateError>>;

#[derive(Clone)]
pub(crate) struct Certificates {
    /// Has no certificate, so its handshakes end with an alert. All other configurations share its
    /// ticket keys.
    base: Arc<ServerConfig>,
    served: ConfigsByName,
    challenges: ConfigsByName,
    pub problems: Vec<String>,
}

impl Certificates {
    pub(crate) fn new() -> Result<Self, rustls::Error> {
        let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?;
        let mut base = builder
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()));
        base.alpn_protocols = vec![HTTP2_PROTOCOL.into(), b"http/1.1".into(), b"http/1.0".into()];
        base.ticketer = aws_lc_rs::Ticketer::new()?;

        Ok(Self {
            base: Arc::new(base),
            served: BTreeMap::new(),
            challenges: BTreeMap::new(),
            problems: Vec::new(),
        })
    }

    pub(crate) fn apply(&mut self, delta: &ProxyDelta) {
        for (name, certificate) in &delta.certificates {
            match certificate {
                Some(certificate) => {
                    self.served.insert(name.clone(), self.load(certificate, false))
                }
                None => self.served.remove(name),
            };
        }

        for (name, challenge) in &delta.challenges {
            match challenge.as_deref() {
                Some(Challenge::TlsAlpn01(certificate)) => {
                    self.challenges.insert(name.clone(), self.load(certificate, true))
                }
                Some(Challenge::Http01 { .. }) | None => self.challenges.remove(name),
            };
        }

        let errors = self
            .served
            .iter()
            .chain(&self.challenges)
            .filter_map(|(name, config)| Some((name, config.as_ref().err()?)));
        self.problems = errors
            .map(|(name, error)| format!("cannot use the certificate for {name:?}: {error}"))
            .collect();
    }

    fn load(
        &self,
        certificate: &KeyedCertificate,
        is_challenge: bool,
    ) -> Result<Arc<ServerConfig>, CertificateError> {
        let chain: Result<Vec<_>, pem::Error> =
            CertificateDer::pem_slice_iter(certificate.chain.as_bytes()).collect();
        let chain =
            chain.ok().filter(|chain| !chain.is_empty()).ok_or(CertificateError::Pem("chain"))?;

        let key = PrivateKeyDer::from_pem_slice(certificate.key.as_bytes())
            .map_err(|_| CertificateError::Pem("key"))?;
        let signing_key = self.base.crypto_provider().key_provider.load_private_key(key)?;
        let key = CertifiedKey::new(chain, signing_key);

        let mut config = ServerConfig::clone(&self.base);
        if is_challenge {
            config.alpn_protocols = vec![ACME_PROTOCOL.into()];
        } else {
            // This check rejects the critical extension of a challenge's certificate.
            key.keys_match()?;
        }
        config.cert_resolver = Arc::new(SingleCertAndKey::from(key));
        Ok(Arc::new(config))
    }

    /// A client sends no name if it connects to an IP address. `local_ip` is the name then.
    pub(crate) fn choose(&self, hello: &ClientHello<'_>, local_ip: IpAddr) -> Arc<ServerConfig> {
        let name = match hello.server_name() {
            Some(name) => name.trim_end_matches('.').to_ascii_lowercase(),
            None => local_ip.to_string(),
        };
        let find = |configs: &ConfigsByName, name: &str| configs.get(name)?.as_ref().ok().cloned();

        let is_challenge = hello.alpn().is_some_and(|protocols| protocols.eq([ACME_PROTOCOL]));
        let config = if is_challenge {
            let identifier = parse_reverse_name(&name).map_or(name, |ip| ip.to_string());
            find(&self.challenges, &identifier)
        } else {
            find(&self.served, &name)
                .or_else(|| find(&self.served, &format!("*.{}", name.split_once('.')?.1)))
                .or_else(|| match hello.server_name() {
                    Some(_) => None,
                    None => self.find_translated_address(local_ip),
                })
                .or_else(|| find(&self.served, ""))
        };

        config.unwrap_or_else(|| Arc::clone(&self.base))
    }

    /// Behind NAT, the address that the client used is not local. It is known if only one address
    /// of its family has a certificate.
    fn find_translated_address(&self, local_ip: IpAddr) -> Option<Arc<ServerConfig>> {
        let mut configs = self.served.iter().filter(|(name, _)| {
            name.parse().is_ok_and(|ip: IpAddr| ip.is_ipv4() == local_ip.is_ipv4())
        });

        let (_, config) = configs.next()?;
        if configs.next().is_some() {
            return None;
        }

        config.as_ref().ok().cloned()
    }
}

/// An ACME server names an IP address as reverse DNS does (RFC 8738).
fn parse_reverse_name(name: &str) -> Option<IpAddr> {
    if let Some(octets) = name.strip_suffix(".in-addr.arpa") {
        return Vec::from_iter(octets.rsplit('.')).join(".").parse().ok();
    }

    let digits: String = name.strip_suffix(".ip6.arpa")?.rsplit('.').collect();
    u128::from_str_radix(&digits, 16).ok().map(|bits| Ipv6Addr::from_bits(bits).into())
}
