//! Lists the names that need a certificate, and the secrets that provide one.

use crate::secret_budget::SecretSizes;
use rustls_pki_types::ServerName;
use std::collections::{BTreeMap, BTreeSet};
use swarm_acme::dns::zones::list_domains;
use swarm_pki::ServerCertificate;
use swarm_routing::{Route, is_host_granted};
use swarm_state::State;
use swarm_types::{CERTIFICATE_LABEL, SecretId, Timestamp, Version};

/// The names of the routes and the domains of the DNS zones, each with the newest spec version of
/// the cluster and of the name's services.
pub(crate) type RoutedNames = BTreeMap<String, Version>;

pub(crate) fn routed_names(state: &State, routes: &[Route]) -> RoutedNames {
    let of_cluster = state.cluster().map(|cluster| cluster.spec_version).unwrap_or_default();
    let mut names = RoutedNames::from([(String::new(), of_cluster)]);
    names.extend(list_domains(state).map(|name| (name.clone(), of_cluster)));

    for route in routes {
        let of_service =
            state.service(route.service).map(|service| service.spec_version).unwrap_or_default();
        for name in route.certificate_names().into_iter().filter(|name| is_certifiable(name)) {
            let version = names.entry(name).or_insert(of_cluster);
            *version = of_service.max(*version);
        }
    }
    names
}

pub(crate) fn is_certifiable(name: &str) -> bool {
    ServerName::try_from(name.strip_prefix("*.").unwrap_or(name)).is_ok()
        && !name.contains(char::is_uppercase)
}

/// The order of the fields is the order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SecretCertificate {
    pub(crate) expires_at: Timestamp,
    created_at: Timestamp,
    pub(crate) id: SecretId,
    pub(crate) starts_at: Timestamp,
    is_restricted: bool,
}

/// The secrets with the label [`CERTIFICATE_LABEL`], by the names in their certificates.
#[derive(Default)]
pub(crate) struct SecretIndex {
    by_name: BTreeMap<String, Vec<SecretCertificate>>,
    /// A restricted stack must not have the key for this name.
    ui_host: Option<String>,
    /// These secrets do not fit the proxies' table, and serve no name.
    pub(crate) excluded: BTreeSet<SecretId>,
    /// These secrets exceed the limit of their stack.
    pub(crate) excessive: BTreeSet<SecretId>,
}

impl SecretIndex {
    pub(crate) fn new(state: &State) -> Self {
        let mut index = Self { ui_host: state.ui_host().map(str::to_owned), ..Self::default() };
        let mut counts = Vec::new();
        for secret in
            state.secrets().filter(|secret| secret.spec.labels.contains_key(CERTIFICATE_LABEL))
        {
            // Admission rejects a secret that does not parse.
            let Ok(parsed) = ServerCertificate::from_pem(secret.spec.data.bytes()) else {
                continue;
            };

            let restriction = state.access().restriction(&secret.spec.labels);
            let certificate = SecretCertificate {
                expires_at: Timestamp::from_system(parsed.not_after),
                created_at: secret.created_at,
                id: secret.id,
                starts_at: Timestamp::from_system(parsed.not_before),
                is_restricted: restriction.is_some(),
            };
            let is_granted =
                |name: &str| restriction.is_none_or(|policy| is_host_granted(&policy.grants, name));
            let names = Vec::from_iter(
                parsed.names.into_iter().filter(|name| is_certifiable(name) && is_granted(name)),
            );

            counts.push((&**secret, names.len()));
            for name in names {
                index.by_name.entry(name).or_default().push(certificate);
            }
        }

        let sizes = SecretSizes::new(counts);
        Self { excluded: sizes.list_excluded(), excessive: sizes.list_excessive(), ..index }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.by_name.keys()
    }

    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.by_name.contains_key(name)
    }

    /// Includes the secrets that are not valid now. A wildcard covers one label.
    pub(crate) fn covering(
        &self,
        name: &str,
    ) -> impl Iterator<Item = &SecretCertificate> + use<'_> {
        let by_wildcard =
            name.split_once('.').and_then(|(_, parent)| self.by_name.get(&format!("*.{parent}")));
        let is_ui_host = self.ui_host.as_deref() == Some(name);

        self.by_name
            .get(name)
            .into_iter()
            .chain(by_wildcard)
            .flatten()
            .filter(move |secret| !(is_ui_host && secret.is_restricted))
    }

    pub(crate) fn best(&self, name: &str, now: Timestamp) -> Option<&SecretCertificate> {
        self.covering(name)
            .filter(|secret| {
                let is_valid = (secret.starts_at..secret.expires_at).contains(&now);
                is_valid && !self.excluded.contains(&secret.id)
            })
            .max()
    }
}
