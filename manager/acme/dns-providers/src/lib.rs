//! Adds and removes TXT records at the provider of a DNS zone.
//!
//! For a certificate of `*.example.com`, the leader adds `_acme-challenge.example.com` through
//! Cloudflare's API, and removes it after the order.
//!
//! Only this crate reads the credentials, and none of its errors has one. It is apart from the
//! manager, because `dns-update` compiles the clients of all providers into its caller.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use dns_update::{
    DnsRecord, DnsRecordType, DnsUpdater, Error, TsigAlgorithm,
    providers::{ovh::OvhEndpoint, rfc2136::DnsAddress, route53::Route53Config},
};
use std::{net::SocketAddr, pin::Pin, time::Duration};
use swarm_state::DnsChallengeRecord;
use swarm_types::{DnsProvider, DnsZoneSpec, REDACTED, validate::is_api_host};

/// Of one change, which takes several requests.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A cause can quote a response of the provider.
const CAUSE_CHARS_MAX: usize = 300;
/// The ends of the names of the variables that hold no credential. `TSIG_KEY` is the name of a key.
const PUBLIC_VARIABLES: [&str; 4] = ["_NAMESERVER", "_TSIG_KEY", "_TSIG_ALGORITHM", "_ENDPOINT"];

#[derive(Clone, Copy)]
pub enum RecordChange {
    Add,
    Remove,
}

/// The cause of a failure, for operators.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ProviderError(String);

/// Checks the values that have a syntax. It contacts no server.
pub fn check_dns_variables(spec: &DnsZoneSpec) -> Result<(), ProviderError> {
    let result = match spec.provider {
        DnsProvider::Rfc2136 => {
            parse_primary(spec).and_then(|_| build_rfc2136(spec, ([0; 4], 0).into())).map(drop)
        }
        DnsProvider::Ovh => parse_ovh_endpoint(spec).map(drop),
        _ => Ok(()),
    };
    result.map_err(|error| explain(spec, error))
}

/// Both changes can be repeated, and keep the other values of the name.
///
/// The change may have happened after an error, and after dropping the future. The future is a
/// trait object, so that this crate compiles it.
pub fn change_record<'a>(
    spec: &'a DnsZoneSpec,
    record: &'a DnsChallengeRecord,
    change: RecordChange,
) -> Pin<Box<dyn Future<Output = Result<(), ProviderError>> + Send + 'a>> {
    Box::pin(send_change(spec, record, change))
}

async fn send_change(
    spec: &DnsZoneSpec,
    record: &DnsChallengeRecord,
    change: RecordChange,
) -> Result<(), ProviderError> {
    let DnsChallengeRecord { zone, name, value, .. } = record.clone();
    let values = vec![DnsRecord::TXT(value)];
    let ttl = match spec.provider {
        // These providers reject a shorter time.
        DnsProvider::Gandi | DnsProvider::GoDaddy | DnsProvider::Porkbun => 600,
        _ => 60,
    };

    let send = Box::pin(async {
        let updater = build_updater(spec).await?;
        match change {
            RecordChange::Add => {
                updater.add_to_rrset(name, DnsRecordType::TXT, ttl, values, zone).await
            }
            RecordChange::Remove => {
                updater.remove_from_rrset(name, DnsRecordType::TXT, values, zone).await
            }
        }
    });
    match tokio::time::timeout(TIMEOUT, send).await {
        Ok(result) => result.map_err(|error| explain(spec, error)),
        Err(_) => Err(ProviderError(format!("the provider did not respond within {TIMEOUT:?}"))),
    }
}

async fn build_updater(spec: &DnsZoneSpec) -> Result<DnsUpdater, Error> {
    // The HTTP client of the library requires the host's roots.
    if spec.provider != DnsProvider::Rfc2136
        && tokio::task::spawn_blocking(lacks_host_roots).await.unwrap_or(false)
    {
        return Err(Error::Client(
            "the leader's host has no root certificates; install ca-certificates".into(),
        ));
    }

    let value = |name: &str| spec.variable(name).unwrap_or_default().to_owned();
    match spec.provider {
        DnsProvider::Cloudflare => DnsUpdater::new_cloudflare(value("CF_DNS_API_TOKEN"), None),
        DnsProvider::Desec => DnsUpdater::new_desec(value("DESEC_TOKEN"), None),
        DnsProvider::DigitalOcean => DnsUpdater::new_digitalocean(value("DO_AUTH_TOKEN"), None),
        DnsProvider::Gandi => DnsUpdater::new_gandiv5(value("GANDIV5_PERSONAL_ACCESS_TOKEN"), None),
        DnsProvider::GoDaddy => {
            DnsUpdater::new_godaddy(value("GODADDY_API_KEY"), value("GODADDY_API_SECRET"), None)
        }
        DnsProvider::Hetzner => DnsUpdater::new_hetzner(value("HETZNER_API_TOKEN"), None),
        DnsProvider::Ovh => {
            let endpoint = parse_ovh_endpoint(spec)?;
            DnsUpdater::new_ovh(
                value("OVH_APPLICATION_KEY"),
                value("OVH_APPLICATION_SECRET"),
                value("OVH_CONSUMER_KEY"),
                endpoint,
                None,
            )
        }
        DnsProvider::Porkbun => {
            DnsUpdater::new_porkbun(value("PORKBUN_API_KEY"), value("PORKBUN_SECRET_API_KEY"), None)
        }
        DnsProvider::Rfc2136 => build_rfc2136(spec, resolve_primary(spec).await?),
        DnsProvider::Route53 => DnsUpdater::new_route53(Route53Config {
            access_key_id: value("AWS_ACCESS_KEY_ID"),
            secret_access_key: value("AWS_SECRET_ACCESS_KEY"),
            hosted_zone_id: spec.variable("AWS_HOSTED_ZONE_ID").map(str::to_owned),
            session_token: None,
            // Route 53 is global, and takes only signatures for the default region.
            region: None,
            private_zone_only: None,
            endpoint: None,
        }),
    }
}

/// Blocks.
fn lacks_host_roots() -> bool {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots.is_empty()
}

fn parse_ovh_endpoint(spec: &DnsZoneSpec) -> Result<OvhEndpoint, Error> {
    spec.variable("OVH_ENDPOINT")
        .unwrap_or_default()
        .parse()
        .map_err(|_| Error::Parse("OVH_ENDPOINT must be a name such as ovh-eu".into()))
}

fn build_rfc2136(spec: &DnsZoneSpec, primary: SocketAddr) -> Result<DnsUpdater, Error> {
    let name = spec.variable("RFC2136_TSIG_ALGORITHM").unwrap_or("hmac-sha256");
    let algorithm = match name.to_ascii_lowercase().trim_end_matches('.') {
        "hmac-sha256" => TsigAlgorithm::HmacSha256,
        "hmac-sha384" => TsigAlgorithm::HmacSha384,
        "hmac-sha512" => TsigAlgorithm::HmacSha512,
        _ => {
            return Err(Error::Parse(
                "RFC2136_TSIG_ALGORITHM must be hmac-sha256, hmac-sha384 or hmac-sha512".into(),
            ));
        }
    };

    let secret = STANDARD.decode(spec.variable("RFC2136_TSIG_SECRET").unwrap_or_default());
    let secret =
        secret.map_err(|_| Error::Parse("RFC2136_TSIG_SECRET must be in base64".into()))?;

    DnsUpdater::new_rfc2136_tsig(
        DnsAddress::Tcp(primary),
        spec.variable("RFC2136_TSIG_KEY").unwrap_or_default(),
        secret,
        algorithm,
    )
    .map_err(|_| Error::Parse("RFC2136_TSIG_KEY must be the name of the key".into()))
}

/// Returns the server that takes the updates of RFC 2136.
pub async fn resolve_primary(spec: &DnsZoneSpec) -> Result<SocketAddr, Error> {
    let (host, port) = parse_primary(spec)?;
    let address =
        tokio::net::lookup_host((host, port)).await.ok().and_then(|mut addresses| addresses.next());
    address.ok_or_else(|| Error::Client(format!("the name server {host} does not resolve")))
}

fn parse_primary(spec: &DnsZoneSpec) -> Result<(&str, u16), Error> {
    let text = spec.variable("RFC2136_NAMESERVER").unwrap_or_default();
    // The last colon of an IPv6 address without brackets starts no port.
    let (host, port) = text
        .rsplit_once(':')
        .filter(|(host, _)| host.ends_with(']') || !host.contains(':'))
        .unwrap_or((text, "53"));
    let host = host.trim_matches(['[', ']', '.']);

    match port.parse::<u16>() {
        Ok(port) if is_api_host(host) => Ok((host, port)),
        _ => Err(Error::Parse("RFC2136_NAMESERVER must be HOST or HOST:PORT".into())),
    }
}

/// A name server does not sign most refusals. The library then reports the signature, and drops the
/// server's reason.
fn explain(spec: &DnsZoneSpec, error: Error) -> ProviderError {
    let text = error.to_string();
    let mut cause = match error {
        _ if text.contains("truncated HMACs") => {
            "the name server refuses the TSIG key; check its name, secret and algorithm, and its \
             right to update the zone"
                .to_owned()
        }
        _ if text.contains("TSIG signature record not found") => {
            "the name server does not serve this zone, or takes no updates".to_owned()
        }
        _ if text.contains("outdated response") => {
            "the clocks of the leader and of the name server differ".to_owned()
        }
        _ if text.contains("error sending request") => {
            format!("the leader cannot reach the API of {} over HTTPS", spec.provider)
        }
        // The client for OVH has this text for any failure of its first request.
        _ if text.contains("not found or not accessible") => {
            "OVH is unreachable, refuses the credentials, or has no such zone".to_owned()
        }
        Error::Client(detail) if detail.starts_with("io error") => {
            format!("the leader cannot reach the name server over TCP: {detail}")
        }
        Error::Unauthorized => "the provider refuses the credentials".to_owned(),
        Error::NotFound => "the provider has no such zone for these credentials".to_owned(),
        Error::Response(code) => format!("the server refuses the update: {code}"),
        Error::Parse(detail) | Error::Client(detail) | Error::Api(detail) => detail,
        _ => text,
    };

    let credentials = spec
        .variables
        .0
        .iter()
        .filter(|(name, _)| !PUBLIC_VARIABLES.iter().any(|end| name.ends_with(end)));
    for (_, value) in credentials {
        cause = cause.replace(value, REDACTED);
    }

    ProviderError(cause.replace(char::is_control, " ").chars().take(CAUSE_CHARS_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::DnsVariables;

    #[test]
    fn a_response_that_quotes_the_token_is_redacted() {
        let variables =
            DnsVariables([("CLOUDFLARE_DNS_API_TOKEN".into(), "hunter2".into())].into());
        let spec =
            DnsZoneSpec { provider: DnsProvider::Cloudflare, variables, ..DnsZoneSpec::default() };
        assert_eq!(
            explain(&spec, Error::Api("HTTP 403:\nhunter2 has expired".into())).0,
            "HTTP 403: <redacted> has expired"
        );
        assert!(!format!("{spec:?}").contains("hunter2"));
    }
}
