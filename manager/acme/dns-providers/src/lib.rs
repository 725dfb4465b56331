//! Adds and removes TXT records at the provider of a DNS zone.
//!
//! For a certificate of `*.example.com`, the leader adds `_acme-challenge.example.com` through
//! Cloudflare's API, and removes it after the order.
//!
//! Only this crate reads the credentials, and none of its errors has one. It is apart from the
//! manager, because `dns-update` compiles the clients of all providers into its caller.

mod clients;

pub use clients::resolve_primary;

use clients::{build_updater, check_syntax, parse_hurricane_tokens};
use dns_update::{DnsRecord, DnsRecordType, Error};
use std::{pin::Pin, time::Duration};
use swarm_state::DnsChallengeRecord;
use swarm_types::{DnsProvider, DnsProviderProfile, DnsZoneSpec, REDACTED};

/// Of one change, which takes several requests.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A cause can quote a response of the provider.
const CAUSE_CHARS_MAX: usize = 300;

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
    check_syntax(spec).map_err(|error| explain(spec, error))
}

/// Both changes can be repeated. They keep the other values of the name, unless the provider has a
/// single value.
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
    let send = Box::pin(call_provider(spec, record, change));
    match tokio::time::timeout(TIMEOUT, send).await {
        Ok(result) => result.map_err(|error| explain(spec, error)),
        Err(_) => Err(ProviderError(format!("the provider did not respond within {TIMEOUT:?}"))),
    }
}

async fn call_provider(
    spec: &DnsZoneSpec,
    record: &DnsChallengeRecord,
    change: RecordChange,
) -> Result<(), Error> {
    // The HTTP client of the library requires the host's roots.
    if spec.provider != DnsProvider::Rfc2136
        && tokio::task::spawn_blocking(lacks_host_roots).await.unwrap_or(false)
    {
        return Err(Error::Client(
            "the leader's host has no root certificates; install ca-certificates".into(),
        ));
    }

    let updater = build_updater(spec).await?;
    let DnsProviderProfile { ttl_seconds, has_single_value, .. } = spec.provider.profile();
    let DnsChallengeRecord { mut zone, name, value, .. } = record.clone();
    if spec.provider == DnsProvider::Hurricane {
        // Each record has its own token there, and the client looks it up by the zone.
        zone = name.strip_prefix("_acme-challenge.").unwrap_or(&name).to_owned();
    }

    let kind = DnsRecordType::TXT;
    let values = vec![DnsRecord::TXT(value)];
    if has_single_value {
        let values = match change {
            RecordChange::Add => values,
            RecordChange::Remove => Vec::new(),
        };
        return updater.set_rrset(name, kind, ttl_seconds, values, zone).await;
    }

    match change {
        RecordChange::Add => updater.add_to_rrset(name, kind, ttl_seconds, values, zone).await,
        RecordChange::Remove => updater.remove_from_rrset(name, kind, values, zone).await,
    }
}

/// Blocks.
fn lacks_host_roots() -> bool {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots.is_empty()
}

/// A name server does not sign most refusals. The library then reports the signature, and drops the
/// server's reason.
fn explain(spec: &DnsZoneSpec, error: Error) -> ProviderError {
    let text = error.to_string();
    let cause = match error {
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
            format!("the leader cannot reach the API of {}", spec.provider)
        }
        // The client for OVH has this text for any failure of its first request.
        _ if spec.provider == DnsProvider::Ovh && text.contains("not found or not accessible") => {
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

    let line = redact(spec, cause).replace(char::is_control, " ");
    ProviderError(line.chars().take(CAUSE_CHARS_MAX).collect())
}

fn redact(spec: &DnsZoneSpec, mut cause: String) -> String {
    let record_tokens = parse_hurricane_tokens(spec).unwrap_or_default();
    for credential in spec.credentials().chain(record_tokens.values().map(String::as_str)) {
        cause = cause.replace(credential, REDACTED);
    }

    // Some providers take the credentials in the query of the URL, where they are escaped.
    let words = cause.split(' ').map(|word| match word.split_once('?') {
        Some((address, query)) if query.contains('=') => format!("{address}?{REDACTED}"),
        _ => word.to_owned(),
    });
    Vec::from_iter(words).join(" ")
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

    #[test]
    fn the_query_of_a_url_is_redacted() {
        let spec = DnsZoneSpec { provider: DnsProvider::DuckDns, ..DnsZoneSpec::default() };
        let error = Error::Api("no body for https://a.test/update?token=a%2Bb today".into());

        assert_eq!(explain(&spec, error).0, "no body for https://a.test/update?<redacted> today");
    }

    #[test]
    fn the_reference_has_the_row_of_each_provider() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/dns-providers.md");
        let reference = std::fs::read_to_string(path).unwrap();

        for provider in DnsProvider::ALL {
            let profile = provider.profile();
            let (required, optional): (Vec<_>, Vec<_>) =
                profile.variables.into_iter().partition(|variable| variable.is_required);
            let variables = required
                .into_iter()
                .chain(optional)
                .flat_map(|variable| variable.list_names().chain(variable.path_name));
            let expected = [provider.as_str()]
                .into_iter()
                .chain(profile.alias)
                .chain(variables)
                .chain(profile.unsupported);

            let start = format!("| `{provider}`");
            let row = reference.lines().find(|line| line.starts_with(&start)).unwrap_or_default();
            assert_eq!(Vec::from_iter(row.split('`').skip(1).step_by(2)), Vec::from_iter(expected));
        }
    }
}
