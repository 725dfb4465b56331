//! Defines the DNS zones in which the leader answers the ACME challenge DNS-01. Docker has no such
//! objects.
//!
//! A zone is no part of the cluster's spec, because every client and every proxy can read that.

use crate::{objects::swarm::is_api_host, text_enum::text_enum};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
};

/// Each domain adds a certificate to the table of every proxy.
const DOMAINS_MAX: usize = 16;
const RESOLVERS_MAX: usize = 4;
const VALUE_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct DnsZoneSpec {
    pub provider: DnsProvider,
    pub variables: DnsVariables,
    /// Names and wildcards that get a certificate without a route. One outside of the zone needs a
    /// CNAME into it at `_acme-challenge`.
    pub domains: BTreeSet<String>,
    /// The servers that look up CNAMEs and the zone's name servers, as `IP:PORT`. Empty uses those
    /// of the leader's host.
    pub resolvers: Vec<SocketAddr>,
}

/// The credentials of a provider, by the names of Traefik's environment variables. No response has
/// them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(transparent)]
pub struct DnsVariables(pub BTreeMap<String, String>);

impl fmt::Debug for DnsVariables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DnsVariables(redacted)")
    }
}

text_enum! {
    /// The words are Traefik's.
    #[derive(Default)]
    DnsProvider as "DNS provider" {
        Cloudflare = "cloudflare",
        Desec = "desec",
        DigitalOcean = "digitalocean",
        Gandi = "gandiv5",
        GoDaddy = "godaddy",
        Hetzner = "hetzner",
        Ovh = "ovh",
        Porkbun = "porkbun",
        #[default] Rfc2136 = "rfc2136",
        Route53 = "route53",
    }
}

impl DnsProvider {
    /// Returns the required and the optional variables. ` or ` separates the names of one variable.
    fn variables(self) -> (&'static [&'static str], &'static [&'static str]) {
        match self {
            Self::Cloudflare => (&["CF_DNS_API_TOKEN or CLOUDFLARE_DNS_API_TOKEN"], &[]),
            Self::Desec => (&["DESEC_TOKEN"], &[]),
            Self::DigitalOcean => (&["DO_AUTH_TOKEN"], &[]),
            Self::Gandi => (&["GANDIV5_PERSONAL_ACCESS_TOKEN"], &[]),
            Self::GoDaddy => (&["GODADDY_API_KEY", "GODADDY_API_SECRET"], &[]),
            Self::Hetzner => (&["HETZNER_API_TOKEN"], &[]),
            Self::Ovh => (
                &[
                    "OVH_APPLICATION_KEY",
                    "OVH_APPLICATION_SECRET",
                    "OVH_CONSUMER_KEY",
                    "OVH_ENDPOINT",
                ],
                &[],
            ),
            Self::Porkbun => (&["PORKBUN_API_KEY", "PORKBUN_SECRET_API_KEY"], &[]),
            Self::Rfc2136 => (
                &[
                    "RFC2136_NAMESERVER or DNSUPDATE_NAMESERVER",
                    "RFC2136_TSIG_KEY or DNSUPDATE_TSIG_KEY",
                    "RFC2136_TSIG_SECRET or DNSUPDATE_TSIG_SECRET",
                ],
                &["RFC2136_TSIG_ALGORITHM or DNSUPDATE_TSIG_ALGORITHM"],
            ),
            Self::Route53 => {
                (&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"], &["AWS_HOSTED_ZONE_ID"])
            }
        }
    }

    /// Returns every name that [`DnsZoneSpec::variables`] may have.
    pub fn variable_names(self) -> impl Iterator<Item = &'static str> {
        let (required, optional) = self.variables();
        required.iter().chain(optional).flat_map(|names| names.split(" or "))
    }
}

/// No message has the value of a variable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDnsZone {
    #[error("{0:?} must be a DNS name in lower case, such as example.com")]
    Name(String),
    #[error("a zone has at most {DOMAINS_MAX} domains and {RESOLVERS_MAX} resolvers")]
    TooLarge,
    #[error("the provider {0} needs the variable {1}")]
    MissingVariable(DnsProvider, &'static str),
    #[error(
        "the provider {provider} takes only the variables {}",
        Vec::from_iter(provider.variable_names()).join(", ")
    )]
    UnknownVariable { provider: DnsProvider },
    #[error("the variable {0} must have 1 to {VALUE_BYTES_MAX} ASCII characters, without spaces")]
    Value(String),
}

impl DnsZoneSpec {
    /// Checks the settings of the zone `name`.
    pub fn check(&self, name: &str) -> Result<(), InvalidDnsZone> {
        let is_name = |name: &str| {
            is_api_host(name)
                && name.contains('.')
                && name.parse::<IpAddr>().is_err()
                && !name.contains(char::is_uppercase)
        };
        let domains = self.domains.iter().map(|domain| domain.strip_prefix("*.").unwrap_or(domain));
        if let Some(invalid) = domains.chain([name]).find(|name| !is_name(name)) {
            return Err(InvalidDnsZone::Name(invalid.to_owned()));
        }
        if self.domains.len() > DOMAINS_MAX || self.resolvers.len() > RESOLVERS_MAX {
            return Err(InvalidDnsZone::TooLarge);
        }

        let (required, _) = self.provider.variables();
        if let Some(missing) = required.iter().find(|names| self.first_value(names).is_none()) {
            return Err(InvalidDnsZone::MissingVariable(self.provider, missing));
        }

        for (name, value) in &self.variables.0 {
            if self.provider.variable_names().all(|known| known != name) {
                return Err(InvalidDnsZone::UnknownVariable { provider: self.provider });
            }
            if !(1..=VALUE_BYTES_MAX).contains(&value.len())
                || !value.bytes().all(|byte| byte.is_ascii_graphic())
            {
                return Err(InvalidDnsZone::Value(name.clone()));
            }
        }
        Ok(())
    }

    /// Returns the value of a variable under any of its names.
    #[must_use]
    pub fn variable(&self, name: &str) -> Option<&str> {
        let (required, optional) = self.provider.variables();
        let mut variables = required.iter().chain(optional);
        let names = variables.find(|names| names.split(" or ").any(|known| known == name))?;
        self.first_value(names)
    }

    fn first_value(&self, names: &str) -> Option<&str> {
        names.split(" or ").find_map(|name| self.variables.0.get(name)).map(String::as_str)
    }
}
