//! Imports the objects that routers refer to: middlewares, transports and TLS options.

use super::{container::TraefikContainer, options::Options, sources::TraefikConfig};
use crate::error::CliResult;
use std::collections::BTreeMap;
use swarm_types::{Labels, ProxySpec};

/// An unusable middleware is stored too, so that it closes its routes and no label stands in for
/// it.
pub(super) fn import_middlewares(config: &mut TraefikConfig, proxy: &mut ProxySpec) -> CliResult {
    let mut middlewares = take_definitions(config, "http.middlewares");
    // The labels of Traefik's own service disappear with it.
    for (name, options) in config.container.labels.take_children("http.middlewares") {
        middlewares.insert(format!("{name}@swarm"), options);
    }

    for (name, mut options) in middlewares {
        let has_template = options.0.values().any(|value| value.contains("{{"));
        if has_template && !options.is_on("plugin") {
            return Err(format!(
                "the middleware {name} has a template, and the only supported action is env"
            )
            .into());
        }

        // A middleware with only empty options must still exist.
        let has_value = options.0.values().any(|value| !value.is_empty());
        options.0.retain(|key, value| !has_value || !value.is_empty() || accepts_empty_value(key));
        if let Some(plugin) = options.list_children("plugin").pop_first() {
            // Its options have no use, and often hold a key.
            options = Options([(format!("plugin.{plugin}"), String::new())].into());
        }

        if name.ends_with("@file") && options.is_on("chain.middlewares") {
            let members = options
                .take_list("chain.middlewares")
                .into_iter()
                .map(|member| if member.contains('@') { member } else { member + "@file" });
            options.0.insert("chain.middlewares".to_owned(), Vec::from_iter(members).join(","));
        }

        if let Err(reason) = embed_users(&mut options, &config.container) {
            config.omissions.push(format!("a file of the middleware {name}: {reason}"));
        }
        replace_definition(&mut proxy.middlewares, &name, options);
    }
    Ok(())
}

/// Any other empty option has its default in Traefik.
fn accepts_empty_value(key: &str) -> bool {
    let parts = Vec::from_iter(key.split('.'));
    matches!(
        parts[..],
        [_] | [_, "replacement"]
            | ["plugin", ..]
            | ["headers", "customrequestheaders" | "customresponseheaders", _, ..]
    )
}

fn embed_users(options: &mut Options, container: &TraefikContainer) -> Result<(), String> {
    if let Some(path) = options.0.get("basicauth.usersfile") {
        let text = container.read_file(path)?;
        let of_file = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(str::to_owned);
        let users = Vec::from_iter(of_file.chain(options.take_list("basicauth.users")));

        options.0.remove("basicauth.usersfile");
        options.0.insert("basicauth.users".to_owned(), users.join(","));
    }
    Ok(())
}

fn embed_roots(options: &mut Options, container: &TraefikContainer) -> Result<(), String> {
    if let Some(paths) = options.0.get_mut("rootcas") {
        *paths = paths
            .split(',')
            .map(|path| container.read_file(path.trim()))
            .collect::<Result<Vec<_>, _>>()?
            .join("\n");
    }
    Ok(())
}

pub(super) fn import_transports(config: &mut TraefikConfig, proxy: &mut ProxySpec) {
    let mut transports = take_definitions(config, "http.serverstransports");
    let default = config.static_options.take_section("serverstransport");
    if !default.0.is_empty() {
        transports.insert(ProxySpec::DEFAULT_TRANSPORT.to_owned(), default);
    }

    for (name, mut options) in transports {
        options.0.retain(|_, value| !value.is_empty());
        if let Err(reason) = embed_roots(&mut options, &config.container) {
            config.omissions.push(format!("a file of the transport {name}: {reason}"));
        }
        replace_definition(&mut proxy.transports, &name, options);
    }
}

pub(super) fn import_tls_options(config: &mut TraefikConfig, proxy: &mut ProxySpec) -> CliResult {
    for (name, options) in take_definitions(config, "tls.options") {
        let checks_clients = options.is_on("clientauth")
            && options.get("clientauth.clientauthtype") != "NoClientCert";
        if checks_clients && name == "default@file" {
            return Err(
                "the default TLS options require client certificates, which the proxy cannot check"
                    .into(),
            );
        }

        let accepted = &mut proxy.entry_points.get_or_insert_default().tls_options;
        if checks_clients {
            config.omissions.push(format!(
                "the TLS options {name}: the proxy checks no client certificates, so their \
                 routes answer 503"
            ));
            accepted.remove(&name);
        } else {
            config.omissions.push(format!(
                "the values of the TLS options {name}: their routes get TLS 1.2 and 1.3 with the \
                 proxy's ciphers"
            ));
            accepted.insert(name);
        }
    }
    Ok(())
}

/// Returns the objects of a section by `NAME@file`. The first file with a name wins, as in Traefik.
fn take_definitions(config: &mut TraefikConfig, section: &str) -> BTreeMap<String, Options> {
    let definitions =
        config.dynamic_files.iter_mut().rev().flat_map(|file| file.take_children(section));
    definitions.map(|(name, options)| (format!("{name}@file"), options)).collect()
}

fn replace_definition(definitions: &mut Option<Labels>, name: &str, options: Options) {
    let definitions = definitions.get_or_insert_default();
    let start = format!("{name}.");
    definitions.retain(|key, _| !key.starts_with(&start));
    definitions.extend(options.0.into_iter().map(|(key, value)| (format!("{start}{key}"), value)));
}
