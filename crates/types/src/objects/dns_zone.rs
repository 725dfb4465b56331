//! Defines the DNS zones in which the leader answers the ACME challenge DNS-01. Docker has no such
//! objects.
//!
//! A zone is no part of the cluster's spec, because every client and every proxy can read that.

use crate::objects::{
    dns_provider::{DnsProvider, DnsValueForm, DnsVariable},
    swarm::is_api_host,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
};

/// Each domain adds a certificate to the table of every proxy.
const DOMAINS_MAX: usize = 16;
const RESOLVERS_MAX: usize = 4;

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
    #[error("the variable {name} must have {}", form.describe())]
    Value { name: String, form: DnsValueForm },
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

        for variable in self.provider.profile().variables {
            if variable.is_required && self.first_value(variable).is_none() {
                return Err(InvalidDnsZone::MissingVariable(self.provider, variable.names));
            }
        }

        for (name, value) in &self.variables.0 {
            let Some(DnsVariable { form, .. }) = self.find_variable(name) else {
                return Err(InvalidDnsZone::UnknownVariable { provider: self.provider });
            };
            if !form.accepts(value) {
                return Err(InvalidDnsZone::Value { name: name.clone(), form });
            }
        }
        Ok(())
    }

    /// Returns the value of a variable under any of its names.
    #[must_use]
    pub fn variable(&self, name: &str) -> Option<&str> {
        self.first_value(self.find_variable(name)?)
    }

    /// Returns the values that no message may show.
    pub fn credentials(&self) -> impl Iterator<Item = &str> {
        self.variables.0.iter().filter_map(|(name, value)| match self.find_variable(name) {
            Some(DnsVariable { form: DnsValueForm::Setting, .. }) => None,
            _ => Some(value.as_str()),
        })
    }

    fn find_variable(&self, name: &str) -> Option<DnsVariable> {
        let mut variables = self.provider.profile().variables.into_iter();
        variables.find(|variable| variable.list_names().any(|known| known == name))
    }

    fn first_value(&self, variable: DnsVariable) -> Option<&str> {
        variable.list_names().find_map(|name| self.variables.0.get(name)).map(String::as_str)
    }
}
