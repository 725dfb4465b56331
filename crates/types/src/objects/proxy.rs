//! Defines the cluster's settings for the built-in reverse proxy. Docker has no such settings.

use crate::{Labels, text_enum::text_enum};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A secret with this label holds a certificate chain and its private key in PEM, which the proxy
/// serves.
pub const CERTIFICATE_LABEL: &str = "swarm.certificate";

/// The label with a service's routes. The options of the routes are labels with this name, a dot
/// and a suffix.
pub const ROUTE_LABEL: &str = "swarm.route";

/// Accompanies a change of the routes while a node is down. A proxy needs no agent to serve.
pub const STALE_PROXY_WARNING: &str = "a node is down: if its host still runs the proxy, that \
    serves the former routes, without a new or changed guard; see `swarm node ls`";

/// Whether the label decides on the requests of a task, in our form or in Traefik's.
#[must_use]
pub fn is_request_label(name: &str) -> bool {
    [ROUTE_LABEL, "traefik.http.", "traefik.tcp."].iter().any(|start| name.starts_with(start))
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxySpec {
    pub enabled: bool,
    #[serde(rename = "HTTPPort")]
    pub http_port: u16,
    #[serde(rename = "HTTPSPort")]
    pub https_port: u16,
    /// Placement constraints, as for a service. The proxy runs on the nodes that satisfy all of
    /// them.
    pub constraints: Vec<String>,
    /// The load balancers in front of the proxy. The proxy believes their `X-Forwarded-*` headers
    /// and no others.
    pub trusted_proxies: Vec<IpNet>,
    /// Whether a connection from one of `trusted_proxies` may start with a header of the PROXY
    /// protocol.
    pub proxy_protocol: bool,
    pub access_log: bool,
    /// The open connections per node.
    pub max_connections: u32,
    /// The open connections per node from one IPv4 address or one IPv6 /64.
    pub max_connections_per_client: u32,
    #[serde(rename = "ACME")]
    pub acme: AcmeSpec,
    /// An update without this field keeps the stored value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entry_points: Option<EntryPoints>,
    /// The options of the middlewares that belong to no service, as `NAME@file.TYPE.OPTION` or
    /// `NAME@swarm.TYPE.OPTION`. An update without this field keeps the stored value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub middlewares: Option<Labels>,
    /// The same for Traefik's `serversTransports`, as `NAME@file.OPTION`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transports: Option<Labels>,
    /// Whether `swarm route import` has compared the proxy with Traefik's static configuration. No
    /// update clears it.
    #[serde(skip_serializing_if = "crate::is_default")]
    pub traefik_imported: bool,
}

/// One option of a middleware or a transport in the settings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct DefinitionOption<'a> {
    pub label: &'a str,
    /// The end of `label`, after the name.
    pub key: &'a str,
    pub value: &'a str,
}

impl ProxySpec {
    /// The name in `transports` for the load balancers that name none.
    pub const DEFAULT_TRANSPORT: &str = "default@internal";

    /// Keeps the `stored` settings that the client omits. The first settings of a swarm get the
    /// defaults.
    pub fn inherit(&mut self, stored: Option<&Self>) {
        if let Some(stored) = stored {
            self.entry_points = self.entry_points.take().or_else(|| stored.entry_points.clone());
            self.middlewares = self.middlewares.take().or_else(|| stored.middlewares.clone());
            self.transports = self.transports.take().or_else(|| stored.transports.clone());
            self.traefik_imported |= stored.traefik_imported;
        } else {
            let entry_points = self.entry_points.get_or_insert_default();
            entry_points.default.get_or_insert(DefaultEntryPoints::Both);
        }
    }

    #[must_use]
    pub fn entry_points(&self) -> &EntryPoints {
        static UNSET: std::sync::LazyLock<EntryPoints> =
            std::sync::LazyLock::new(EntryPoints::default);
        self.entry_points.as_ref().unwrap_or(&UNSET)
    }

    /// Groups `middlewares` or `transports` by `NAME@PROVIDER`.
    #[must_use]
    pub fn group_definitions(
        options: Option<&Labels>,
    ) -> BTreeMap<&str, Vec<DefinitionOption<'_>>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (label, value) in options.into_iter().flatten() {
            if let Some((name, key)) = Self::split_label(label) {
                groups.entry(name).or_default().push(DefinitionOption { label, key, value });
            }
        }
        groups
    }

    /// Returns `NAME@PROVIDER` and the key of the option.
    pub(crate) fn split_label(label: &str) -> Option<(&str, &str)> {
        let (name, rest) = label.split_once('@')?;
        let (provider, key) = rest.split_once('.')?;
        let is_name = !name.is_empty() && !name.contains(char::is_uppercase);
        if !is_name || !matches!(provider, "file" | "swarm" | "internal") {
            return None;
        }

        Some((&label[..=name.len() + provider.len()], key))
    }

    /// Returns the options of all middlewares and transports.
    pub(crate) fn definition_options(&self) -> impl Iterator<Item = (&String, &String)> {
        self.middlewares.iter().chain(&self.transports).flatten()
    }

    /// Removes the middleware, the transport and the TLS options with the name `NAME@PROVIDER`.
    /// Returns whether one existed.
    pub fn remove_definition(&mut self, name: &str) -> bool {
        let count = self.definition_options().count();
        for options in self.middlewares.iter_mut().chain(&mut self.transports) {
            options.retain(|label, _| Self::split_label(label).is_none_or(|(own, _)| own != name));
        }

        let had_tls_options =
            self.entry_points.as_mut().is_some_and(|settings| settings.tls_options.remove(name));
        had_tls_options || self.definition_options().count() < count
    }

    /// A manager that drops only the default `both` serves fewer requests, so that does not count.
    pub(crate) fn has_guard_or_redirect(&self) -> bool {
        let entry_points = self.entry_points();
        let default = entry_points.default.filter(|default| *default != DefaultEntryPoints::Https);
        *entry_points != EntryPoints { default, ..EntryPoints::default() }
            || self.definition_options().next().is_some()
    }

    /// Returns both ports in the type of published ports.
    #[must_use]
    pub fn ports(&self) -> [u32; 2] {
        [self.http_port.into(), self.https_port.into()]
    }
}

impl Default for ProxySpec {
    fn default() -> Self {
        Self {
            enabled: false,
            http_port: 80,
            https_port: 443,
            constraints: Vec::new(),
            trusted_proxies: Vec::new(),
            proxy_protocol: false,
            access_log: false,
            max_connections: 16_384,
            max_connections_per_client: 512,
            acme: AcmeSpec::default(),
            entry_points: None,
            middlewares: None,
            transports: None,
            traefik_imported: false,
        }
    }
}

/// The settings that Traefik keeps in its static configuration. The proxy has one entry point for
/// each of its two ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EntryPoints {
    /// Serves the routers that name neither an entry point nor TLS. `None` is `http` with a
    /// warning.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default: Option<DefaultEntryPoints>,
    pub redirect: HttpsRedirect,
    #[serde(rename = "HTTP")]
    pub http: EntryPoint,
    #[serde(rename = "HTTPS")]
    pub https: EntryPoint,
    /// The values of `tls.options` that require no client certificate, in lower case. Other values
    /// close a route.
    #[serde(rename = "TLSOptions")]
    pub tls_options: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EntryPoint {
    /// The names by which routers select it. Empty accepts the usual ones, such as `web` or
    /// `websecure`.
    pub names: Vec<String>,
    /// These precede the middlewares of each route.
    pub middlewares: Vec<String>,
}

text_enum! {
    #[derive(Default)]
    DefaultEntryPoints as "default entry point" {
        #[default] Both = "both",
        Http = "http",
        Https = "https",
    }
}

text_enum! {
    /// Whether plain HTTP redirects to HTTPS for Traefik's routers. It always does for
    /// `swarm.route`.
    #[derive(Default)]
    HttpsRedirect as "redirect" {
        #[default] Off = "off",
        Permanent = "permanent",
        Temporary = "temporary",
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AcmeSpec {
    /// The contact of the account. While it is empty, the cluster's own CA issues all certificates.
    pub email: String,
    /// The URL of the ACME directory. Empty is Let's Encrypt.
    pub directory: String,
    /// The roots that verify the directory's server, PEM. Empty uses the public roots.
    #[serde(rename = "CACert")]
    pub ca_cert: String,
}
