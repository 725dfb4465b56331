//! Maps Traefik's entry points to the two ports of the proxy.

use super::{
    container::is_any_address,
    exposure::{HttpsRouters, REDIRECT_REMEDY},
    sources::TraefikConfig,
};
use crate::{error::CliResult, swarm_cmd::parse_subnet};
use std::collections::BTreeSet;
use swarm_routing::{RouteKind, find_entry_point};
use swarm_types::{DefaultEntryPoints, EntryPoints, HttpsRedirect, ProxySpec};

/// Keeps each setting that the configuration does not mention. The TLS options of `proxy` must be
/// complete.
pub(super) fn import_entry_points(config: &mut TraefikConfig, proxy: &mut ProxySpec) -> CliResult {
    let names = config.static_options.list_children("entrypoints");
    if names.is_empty() {
        config
            .omissions
            .push("entry points: the input has no static configuration with any".to_owned());
        return Ok(());
    }

    let http = choose_entry_point(config, &names, RouteKind::Http, None);
    let https = choose_entry_point(config, &names, RouteKind::Https, http);
    let mut settings = proxy.entry_points().clone();

    let is_default =
        |name: &String| config.static_options.is_on(&format!("entrypoints.{name}.asdefault"));
    let has_tls = https
        .is_some_and(|name| config.static_options.is_on(&format!("entrypoints.{name}.http.tls")));
    settings.default = Some(match (http.is_some_and(is_default), https.is_some_and(is_default)) {
        (true, false) => DefaultEntryPoints::Http,
        (false, true) => DefaultEntryPoints::Https,
        (false, false) if names.iter().any(is_default) => {
            return Err("a private entry point has asDefault, and the proxy would publish its \
                        routers; name it in their labels, and remove asDefault"
                .into());
        }
        _ if has_tls => DefaultEntryPoints::Both,
        _ => settings.default.unwrap_or(DefaultEntryPoints::Http),
    });

    config.https_routers = match (https, has_tls) {
        (None, _) => HttpsRouters::None,
        (Some(_), false) => HttpsRouters::WithTls,
        (Some(_), true) => HttpsRouters::All,
    };

    for (kind, chosen, entry_point) in [
        (RouteKind::Http, http, &mut settings.http),
        (RouteKind::Https, https, &mut settings.https),
    ] {
        let Some(name) = chosen else { continue };
        let is_only_usual_name = names.iter().filter(|name| has_usual_name(name, kind)).eq([name]);
        if !is_only_usual_name {
            entry_point.names = vec![name.clone()];
        }

        let middlewares =
            config.static_options.take_list(&format!("entrypoints.{name}.http.middlewares"));
        if !middlewares.is_empty() {
            entry_point.middlewares = middlewares;
        }
        import_listener(config, name, proxy)?;
    }

    if let Some(name) = http
        && let Some(redirect) = read_redirect(config, name, https)
    {
        settings.redirect = redirect;
    }

    // The options of a redirect remain if the proxy has none with that target.
    let serves_http = http.is_some_and(|name| {
        !config.static_options.is_on(&format!("entrypoints.{name}.http.redirections"))
    });
    if !serves_http && settings.redirect == HttpsRedirect::Off {
        config.exposures.push(format!(
            "Traefik serves no router over public HTTP, and the proxy would; \
             {REDIRECT_REMEDY}"
        ));
    }

    for name in names.iter().filter(|name| ![http, https].contains(&Some(*name))) {
        config.static_options.take_section(&format!("entrypoints.{name}"));
        config.omissions.push(format!(
            "the entry point {name}: the proxy has only the ports for HTTP and HTTPS; publish a \
             port instead"
        ));
    }

    proxy.entry_points = Some(settings);
    Ok(())
}

fn has_usual_name(name: &str, kind: RouteKind) -> bool {
    find_entry_point(name, &EntryPoints::default()) == Some(kind)
}

/// Takes the entry point on the public port, or else the one whose routers the proxy serves by its
/// usual name.
fn choose_entry_point<'a>(
    config: &mut TraefikConfig,
    names: &'a BTreeSet<String>,
    kind: RouteKind,
    taken: Option<&String>,
) -> Option<&'a String> {
    let port = if kind == RouteKind::Https { "443" } else { "80" };
    let find_public_port = |name: &str| {
        let (address, port) = config
            .static_options
            .get(&format!("entrypoints.{name}.address"))
            .trim_end_matches("/tcp")
            .rsplit_once(':')?;
        if !is_any_address(address) {
            return None;
        }

        let ports = &config.container.ports;
        if ports.is_empty() { Some(port) } else { ports.get(port)?.as_deref() }
    };

    let mut free = names.iter().filter(|name| Some(*name) != taken);
    if let Some(name) = free.clone().find(|name| find_public_port(name) == Some(port)) {
        return Some(name);
    }

    let name = free.find(|name| {
        has_usual_name(name, kind) && !matches!(find_public_port(name), Some("80" | "443"))
    })?;
    let difference = format!(
        "the address of the entry point {name}: the proxy serves its routers on all addresses, \
         by default on port {port}"
    );

    // Traefik listens on one address, or its port is not published.
    let is_private = find_public_port(name).is_none();
    if is_private {
        config.exposures.push(difference);
    } else {
        config.omissions.push(difference);
    }
    Some(name)
}

fn import_listener(config: &mut TraefikConfig, name: &str, proxy: &mut ProxySpec) -> CliResult {
    let options = &mut config.static_options;
    let key = |option: &str| format!("entrypoints.{name}.{option}");
    for option in ["address", "asdefault", "http.tls"] {
        options.take(&key(option));
    }

    if let Some(tls) = options.take(&key("http.tls.options")).map(|tls| tls.to_ascii_lowercase())
        && !matches!(tls.as_str(), "default" | "default@file")
        && !proxy.entry_points().tls_options.contains(&tls)
    {
        return Err(format!(
            "the TLS options {tls} of the entry point {name} are in no file, or require client \
             certificates, which the proxy cannot check"
        )
        .into());
    }

    let senders = options.take_list(&key("proxyprotocol.trustedips"));
    proxy.proxy_protocol |= !senders.is_empty();
    for text in senders.iter().chain(&options.take_list(&key("forwardedheaders.trustedips"))) {
        let subnet = parse_subnet(text)
            .map_err(|reason| format!("invalid trustedIPs of the entry point {name}: {reason}"))?;
        if !proxy.trusted_proxies.contains(&subnet) {
            proxy.trusted_proxies.push(subnet);
        }
    }
    Ok(())
}

/// Leaves a redirect to any other target unread.
fn read_redirect(
    config: &mut TraefikConfig,
    name: &str,
    https: Option<&String>,
) -> Option<HttpsRedirect> {
    let options = &mut config.static_options;
    let key = |option: &str| format!("entrypoints.{name}.http.redirections.entrypoint.{option}");
    let target = options.get(&key("to")).to_ascii_lowercase();
    let leads_to_https = target == ":443" || Some(&target) == https;
    if !leads_to_https || !matches!(options.get(&key("scheme")), "" | "https") {
        return None;
    }

    let is_permanent =
        options.get(&key("permanent")).is_empty() || options.is_on(&key("permanent"));
    for option in ["to", "scheme", "permanent"] {
        options.take(&key(option));
    }
    if options.take(&key("priority")).is_some() {
        config.omissions.push("the priority of the redirect: no router precedes it".to_owned());
    }

    Some(if is_permanent { HttpsRedirect::Permanent } else { HttpsRedirect::Temporary })
}
