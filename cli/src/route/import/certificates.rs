//! Imports the resolvers, the certificates in `acme.json`, and those in files.

use super::{container::TraefikContainer, options::Options, sources::TraefikConfig};
use crate::{error::CliResult, route::zone::read_variables};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};
use swarm_types::{AcmeSpec, DnsProvider, DnsZoneSpec, Payload};

const RESOLVERS: &str = "certificatesresolvers";
/// Part of the URLs of Let's Encrypt's test server, whose certificates no browser accepts.
const STAGING: &str = "acme-staging";
/// Below a country's domain, these labels usually belong to the registry, as in `co.uk`.
const REGISTRY_LABELS: [&str; 7] = ["ac", "co", "com", "edu", "gov", "net", "org"];

/// The cluster has one ACME server. A resolver for production precedes one for tests.
pub(super) fn import_account(config: &mut TraefikConfig, acme: &mut AcmeSpec) -> CliResult {
    let options = &mut config.static_options;
    let mut names = Vec::from_iter(options.list_children(RESOLVERS));
    names.sort_by_key(|name| {
        options.get(&format!("{RESOLVERS}.{name}.acme.caserver")).contains(STAGING)
    });

    let mut has_account = false;
    for name in names {
        let key = |option: &str| format!("{RESOLVERS}.{name}.acme.{option}");
        let email = options.take(&key("email")).unwrap_or_default();
        let directory = options.take(&key("caserver")).unwrap_or_default();
        for challenge in ["httpchallenge", "tlschallenge"] {
            options.take_section(&key(challenge));
        }

        let has_binding = !options.take_section(&key("eab")).0.is_empty();
        let reason = if has_binding {
            "the proxy has no external account binding"
        } else if email.is_empty() {
            "it has no email; run `swarm update --acme-email ADDRESS`"
        } else if !has_account {
            // The first usable resolver supplies the account of the cluster.
            has_account = true;
            let roots = options
                .take_list(&key("cacertificates"))
                .into_iter()
                .chain(config.container.variable("LEGO_CA_CERTIFICATES"));
            let roots = roots
                .map(|path| config.container.read_file(&path))
                .collect::<Result<Vec<_>, _>>()?
                .join("\n");

            let ca_cert = if roots.is_empty() && directory == acme.directory {
                acme.ca_cert.clone()
            } else {
                roots
            };
            *acme = AcmeSpec { email, directory, ca_cert };
            continue;
        } else if email == acme.email && directory == acme.directory {
            // This resolver shares the imported account.
            continue;
        } else {
            "the cluster has one ACME account for all routes"
        };
        config.omissions.push(format!("the account of the resolver {name}: {reason}"));
    }
    Ok(())
}

/// Traefik asks DNS for the zone of a name. Here it is one of `named_zones`, or else the registered
/// domain.
pub(super) fn import_zones(
    config: &mut TraefikConfig,
    named_zones: &[String],
) -> BTreeMap<String, DnsZoneSpec> {
    let mut requested = take_requested_domains(config);
    let mut zones = BTreeMap::<String, DnsZoneSpec>::new();

    for resolver in config.static_options.list_children(RESOLVERS) {
        let mut challenge = config
            .static_options
            .take_section(&format!("{RESOLVERS}.{resolver}.acme.dnschallenge"));
        let Some(provider) = challenge.take("provider") else { continue };

        let stores = config
            .acme_stores
            .iter()
            .filter(|(name, _)| *name == resolver)
            .flat_map(|(_, store)| &store.0);
        let issued = stores
            .filter(|(key, _)| key.contains("].domain."))
            .flat_map(|(_, names)| split_domains(names));
        let domains = BTreeSet::from_iter(
            requested
                .extract_if(.., |(own, _)| own.is_empty() || *own == resolver)
                .map(|(_, name)| name),
        );
        let mut names = Vec::from_iter(issued.chain(domains.iter().cloned()));
        if names.is_empty() {
            names.extend_from_slice(named_zones);
        }

        match read_provider(&provider, &mut challenge, &config.container) {
            Err(reason) => config
                .omissions
                .push(format!("the DNS challenge of the resolver {resolver}: {reason}")),
            Ok(_) if names.is_empty() => config.omissions.push(format!(
                "the DNS challenge of the resolver {resolver}: name its zone with --zone"
            )),
            Ok(spec) => {
                for name in names {
                    let zone =
                        zones.entry(find_zone(&name, named_zones)).or_insert_with(|| spec.clone());
                    if name.starts_with('*') || domains.contains(&name) {
                        zone.domains.insert(name);
                    }
                }
            }
        }
    }

    config.omissions.extend(requested.into_iter().map(|(_, name)| {
        format!("the domain {name}: without a DNS challenge, only a route orders a certificate")
    }));
    zones
}

/// Returns the resolver and the name of each `tls.domains` that disappears with Traefik.
fn take_requested_domains(config: &mut TraefikConfig) -> Vec<(String, String)> {
    let mut requested = Vec::new();
    let sources = config
        .dynamic_files
        .iter_mut()
        .chain([&mut config.static_options, &mut config.container.labels]);

    for options in sources {
        for (section, resolver_key, domains_key) in [
            ("entrypoints", "http.tls.certresolver", "http.tls.domains"),
            ("http.routers", "tls.certresolver", "tls.domains"),
            ("tls.stores", "defaultgeneratedcert.resolver", "defaultgeneratedcert.domain"),
        ] {
            for name in options.list_children(section) {
                let resolver = options
                    .take(&format!("{section}.{name}.{resolver_key}"))
                    .unwrap_or_default()
                    .to_ascii_lowercase();
                let domains = options.take_section(&format!("{section}.{name}.{domains_key}"));
                for domain in domains.0.values().flat_map(|names| split_domains(names)) {
                    requested.push((resolver.clone(), domain));
                }
            }
        }
    }
    requested
}

fn split_domains(names: &str) -> impl Iterator<Item = String> {
    names.split(',').map(|name| name.trim().to_ascii_lowercase()).filter(|name| !name.is_empty())
}

fn read_provider(
    name: &str,
    challenge: &mut Options,
    container: &TraefikContainer,
) -> Result<DnsZoneSpec, String> {
    let provider = DnsProvider::from_traefik(name)
        .ok_or_else(|| format!("the provider {name} is not supported"))?;
    let variables = read_variables(
        provider,
        &|name| container.variable(name).filter(|value| !value.is_empty()),
        &|path| container.read_file(path),
    )?;
    let mut spec = DnsZoneSpec { provider, variables, ..DnsZoneSpec::default() };

    for text in challenge.take_list("resolvers") {
        let address = text
            .parse::<IpAddr>()
            .map(|address| SocketAddr::new(address, 53))
            .or_else(|_| text.parse());
        spec.resolvers
            .push(address.map_err(|_| format!("its DNS server {text} must be an IP address"))?);
    }

    // The manager checks the real names.
    spec.check("example.com").map_err(|error| error.to_string())?;
    Ok(spec)
}

fn find_zone(name: &str, named_zones: &[String]) -> String {
    let named = named_zones
        .iter()
        .filter(|zone| format!(".{name}").ends_with(&format!(".{zone}")))
        .max_by_key(|zone| zone.len());
    if let Some(zone) = named {
        return zone.clone();
    }

    let labels = Vec::from_iter(name.trim_start_matches("*.").split('.'));
    let count = match labels[..] {
        [.., second, top] if top.len() == 2 && REGISTRY_LABELS.contains(&second) => 3,
        _ => 2,
    };
    labels[labels.len().saturating_sub(count)..].join(".")
}

pub(super) fn import_acme_certificates(
    config: &mut TraefikConfig,
    acme: &AcmeSpec,
) -> CliResult<BTreeMap<String, Payload>> {
    let mut certificates = BTreeMap::new();
    for (resolver, store) in &mut config.acme_stores {
        let is_from_test_server = store.get("account.registration.uri").contains(STAGING);
        if is_from_test_server && !acme.directory.contains(STAGING) {
            config.omissions.push(format!(
                "the certificates of the resolver {resolver}: a test server has issued them"
            ));
            continue;
        }

        for (index, entry) in store.take_children("certificates") {
            let name = format!("{} ({resolver}{index})", entry.get("domain.main"));
            let decode = |key: &str| {
                serde_json::from_value::<Payload>(entry.get(key).into())
                    .map_err(|error| format!("invalid {key} of {name}: {error}"))
            };
            let pem = [decode("certificate")?.bytes(), decode("key")?.bytes()].join(&b'\n');
            certificates.insert(name, pem.into());
        }
    }
    Ok(certificates)
}

/// The name of a secret derives from the path, so a later import renews it.
pub(super) fn import_certificate_files(config: &mut TraefikConfig) -> BTreeMap<String, Payload> {
    let mut secrets = BTreeMap::new();
    for file in &mut config.dynamic_files {
        let listed = file.take_children("tls.certificates").into_iter().map(|(_, pair)| pair);
        let default = file.take_section("tls.stores.default.defaultcertificate");

        for pair in listed.chain([default]).filter(|pair| pair.is_on("certfile")) {
            let path = pair.get("certfile");
            let stem = if path.contains("-----BEGIN") {
                secrets.len().to_string()
            } else {
                path.replace(|c: char| !c.is_ascii_alphanumeric(), "-")
            };
            // The name of a secret has at most 64 characters.
            let name =
                format!("traefik-{}", stem[stem.len().saturating_sub(56)..].trim_matches('-'));

            let chain = config.container.read_file(path);
            let key = config.container.read_file(pair.get("keyfile"));
            match (chain, key) {
                (Ok(chain), Ok(key)) => {
                    // One file may hold both the chain and the key.
                    let pem = if chain == key { chain } else { format!("{chain}\n{key}") };
                    secrets.insert(name, pem.into_bytes().into());
                }
                (Err(reason), _) | (_, Err(reason)) => {
                    config.omissions.push(format!("a certificate: {reason}"))
                }
            }
        }
    }
    secrets
}
