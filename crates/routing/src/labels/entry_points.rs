//! Decides on which of the proxy's two ports a router of Traefik serves.

use super::fields::{Field, Fields, split_list};
use crate::{route::RouteKind, spelling::similar_word};
use swarm_types::{DefaultEntryPoints, EntryPoints, HttpsRedirect};

/// The usual names of Traefik's entry points for the ports 80 and 443, without `-` and `_`.
/// Messages suggest the first two.
const HTTP_NAMES: &[&str] = &["web", "http", "insecure", "webinsecure", "unsecure", "webhttp"];
const HTTPS_NAMES: &[&str] =
    &["websecure", "https", "secure", "websecured", "webhttps", "webssl", "ssl", "tls"];

/// Returns the port that has this name. The names in the settings of a port replace its usual ones.
#[must_use]
pub fn find_entry_point(name: &str, settings: &EntryPoints) -> Option<RouteKind> {
    let plain_name = name.to_ascii_lowercase().replace(['-', '_'], "");
    let ports = list_ports(settings);

    let configured =
        ports.iter().find(|(_, names, _)| names.iter().any(|own| own.eq_ignore_ascii_case(name)));
    let usual = ports
        .iter()
        .find(|(_, names, usual)| names.is_empty() && usual.contains(&plain_name.as_str()));
    configured.or(usual).map(|(kind, ..)| *kind)
}

fn list_ports(settings: &EntryPoints) -> [(RouteKind, &[String], &[&str]); 2] {
    [
        (RouteKind::Http, &settings.http.names[..], HTTP_NAMES),
        (RouteKind::Https, &settings.https.names[..], HTTPS_NAMES),
    ]
}

pub(super) fn default_kind(has_tls: bool) -> RouteKind {
    if has_tls { RouteKind::Https } else { RouteKind::Http }
}

/// Returns no kinds and closes the router if all its entry points are unknown, because they may be
/// private ports.
pub(super) fn read_entry_points(
    fields: &mut Fields<'_, '_>,
    named: Option<Field<'_>>,
    has_tls: bool,
    settings: &EntryPoints,
) -> Vec<RouteKind> {
    let Some(field) = named else {
        return vec![default_kind(has_tls || settings.default == Some(DefaultEntryPoints::Https))];
    };

    let known = list_ports(settings).map(|(_, names, usual)| {
        if names.is_empty() {
            usual[..2].to_vec()
        } else {
            names.iter().map(String::as_str).collect()
        }
    });
    let known = known.concat();

    // Traefik's static configuration usually turns TLS on for the entry point of port 443.
    let find_kind = |name: &str| {
        find_entry_point(name, settings)
            .map(|kind| default_kind(has_tls || kind == RouteKind::Https))
    };

    let mut kinds = Vec::new();
    let mut unknown = Vec::new();
    for name in split_list(field.value) {
        let is_numbered = name.ends_with(|last: char| last.is_ascii_digit());
        if let Some(kind) = find_kind(name) {
            kinds.push(kind);
        } else if !is_numbered && let Some(similar) = similar_word(name, known.iter().copied()) {
            fields
                .reject(field, format_args!("unknown entry point {name}; did you mean {similar}?"));
            kinds.extend(find_kind(similar));
        } else {
            unknown.push(name);
        }
    }

    let advice = format!(
        " for {}; the entry points are {}, and `swarm route import` reads other names",
        unknown.join(", "),
        known.join(", ")
    );
    if kinds.is_empty() {
        fields.close(field, &advice);
    } else if !unknown.is_empty() {
        fields.report.warn(format!("the label {} has no effect{advice}", field.label));
    }

    [RouteKind::Https, RouteKind::Http].into_iter().filter(|kind| kinds.contains(kind)).collect()
}

/// Returns the route that the settings add to those of the labels.
pub(super) fn find_implied_kind(
    kinds: &[RouteKind],
    names_entry_point: bool,
    settings: &EntryPoints,
) -> Option<RouteKind> {
    let redirects = settings.redirect != HttpsRedirect::Off;
    // Without a default, a redirect would otherwise lead to a 404.
    let serves_both =
        settings.default.map_or(redirects, |default| default == DefaultEntryPoints::Both);

    match kinds {
        [RouteKind::Http] if serves_both && !names_entry_point => Some(RouteKind::Https),
        [RouteKind::Https] if redirects => Some(RouteKind::RedirectTwin),
        _ => None,
    }
}
