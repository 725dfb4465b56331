//! Tells from the content of a file whether it is Traefik's.
//!
//! A folder that Traefik mounts also holds `docker-compose.yml` or Grafana's `dashboards.yml`, and
//! the latter has the key `providers` too. A file that does not parse counts as Traefik's if it has
//! one of Traefik's headings, because skipping it could drop a guard.

use super::options::{Options, parse_yaml, to_text};
use regex_lite::Regex;
use serde_json::Value;
use std::collections::BTreeSet;
use swarm_routing::is_traefik_image;

pub(super) const DYNAMIC_SECTIONS: [&str; 4] = ["http", "tcp", "udp", "tls"];
const STATIC_SECTIONS: [&str; 6] =
    ["entrypoints", "providers", "certificatesresolvers", "serverstransport", "accesslog", "api"];
/// These alone make no static file, because many programs have them.
const MINOR_SECTIONS: [&str; 12] = [
    "core",
    "experimental",
    "global",
    "hostresolver",
    "log",
    "metrics",
    "ocsp",
    "pilot",
    "ping",
    "spiffe",
    "tcpserverstransport",
    "tracing",
];
/// One of these keys identifies a file, whatever other keys it has.
const STATIC_MARKS: [&str; 5] = [
    "entrypoints",
    "certificatesresolvers",
    "providers.docker",
    "providers.file",
    "providers.swarm",
];
const DYNAMIC_MARKS: [&str; 12] = [
    "http.middlewares",
    "http.routers",
    "http.serverstransports",
    "http.services",
    "tcp.middlewares",
    "tcp.routers",
    "tcp.services",
    "udp.routers",
    "udp.services",
    "tls.certificates",
    "tls.options",
    "tls.stores",
];
const VERSION_1_MARKS: [&str; 2] = ["frontends", "account.registration"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileKind {
    AcmeStore,
    /// It may have dynamic sections too.
    Static,
    /// It may be empty.
    Dynamic,
    Version1,
    /// Its routers or middlewares lie outside of `http`, as after a wrong indentation.
    Misplaced,
    Foreign,
}

impl FileKind {
    pub(super) fn of(document: &Value, text: &str) -> Self {
        // A missing colon can turn a whole file into one string.
        if document.is_string() && has_traefik_heading(text) {
            return Self::Misplaced;
        }
        if !document.is_object() && !document.is_null() {
            return Self::Foreign;
        }

        let options = Options::from_document(document);
        let sections = options.list_children("");
        let has_any = |keys: &[&str]| keys.iter().any(|key| options.is_on(key));
        let has_only = |known: &[&[&str]]| {
            sections.iter().all(|section| known.concat().contains(&section.as_str()))
        };

        let is_resolver = |name: &String| {
            let has = |key: &str| options.is_on(&format!("{name}.{key}"));
            has("account.privatekey") || (has("account") && has("certificates"))
        };
        let has_known_sections = has_only(&[&STATIC_SECTIONS, &MINOR_SECTIONS, &DYNAMIC_SECTIONS]);

        if sections.iter().any(is_resolver) {
            Self::AcmeStore
        } else if has_any(&STATIC_MARKS) || (has_known_sections && has_any(&STATIC_SECTIONS)) {
            Self::Static
        } else if has_any(&DYNAMIC_MARKS) || has_only(&[&DYNAMIC_SECTIONS]) {
            Self::Dynamic
        } else if has_any(&VERSION_1_MARKS) {
            Self::Version1
        } else if options.0.keys().any(|key| is_misplaced(key)) {
            Self::Misplaced
        } else {
            Self::Foreign
        }
    }
}

/// An object of Kubernetes has its middlewares further down.
fn is_misplaced(key: &str) -> bool {
    key.split('.').take(2).any(|part| part.ends_with("routers") || part.ends_with("middlewares"))
}

/// Judges a text that need not parse.
pub(super) fn has_traefik_heading(text: &str) -> bool {
    let sections = "http|tcp|udp|tls|entrypoints|certificatesresolvers";
    let subsections = "routers|middlewares|serverstransports|clientauth";

    // The patterns cover YAML, JSON and TOML.
    let top = format!(r#"^[\[{{"']*({sections})["']?[ \t]*([:.\]=]|\r?$)"#);
    let nested = format!(r#"(^|[{{,.])[ \t]*["']?({subsections})["']?[ \t]*[:.\]]"#);
    matches(text, &format!("{top}|{nested}"))
}

/// A dynamic file with a wrong indentation has `services` at the top too.
pub(super) fn is_stack_file(text: &str) -> bool {
    matches(text, r#"^["']?(services|include)["']?[ \t]*:"#)
        && !matches(text, "^(http|tcp|udp|tls|routers|middlewares):")
}

/// Returns the names of the services of a stack file.
pub(super) fn list_services(text: &str) -> BTreeSet<String> {
    parse_services(text).into_iter().map(|(name, _)| name).collect()
}

/// Returns the services that seem to run Traefik, also from an image with another name.
pub(super) fn list_traefik_services(text: &str) -> BTreeSet<String> {
    let runs_traefik = |name: &str, service: &Value| {
        // The image may be the default of a variable.
        let image = to_text(&service["image"]);
        let has_image = image.split(":-").any(|part| is_traefik_image(part.trim_end_matches('}')));
        let has_option = matches(
            &service.to_string(),
            r"--(entrypoints|providers)\.|\btraefik_(entrypoints|providers)_|/etc/traefik",
        );
        name == "traefik" || has_image || has_option
    };

    let services = parse_services(text).into_iter();
    services.filter(|(name, service)| runs_traefik(name, service)).map(|(name, _)| name).collect()
}

/// Whether a stack file defines only other services than Traefik's, and nothing that may hold its
/// configuration. A file that does not parse may be an override, and so counts as related.
pub(super) fn is_unrelated_stack(text: &str, traefik_services: &BTreeSet<String>) -> bool {
    let services = list_services(text);
    if services.is_empty() || traefik_services.is_empty() {
        return false;
    }

    let may_hold_files = matches(text, r#"^["']?(include|configs|secrets)["']?[ \t]*:"#);
    services.is_disjoint(traefik_services) && !may_hold_files
}

/// Whether a stack file that does not parse names Traefik's image.
pub(super) fn is_broken_traefik_stack(text: &str) -> bool {
    parse_yaml(text).is_err() && matches(text, r"image:.*\btraefik([^/\w]|$)")
}

/// A file that does not parse has none.
fn parse_services(text: &str) -> serde_json::Map<String, Value> {
    match parse_yaml(text) {
        Ok(stack) => stack["services"].as_object().cloned().unwrap_or_default(),
        Err(_) => serde_json::Map::new(),
    }
}

/// Ignores the case. `^` and `$` match at each line.
fn matches(text: &str, pattern: &str) -> bool {
    let regex = Regex::new(&format!("(?im){pattern}")).expect("the expression is valid");
    regex.is_match(text)
}
