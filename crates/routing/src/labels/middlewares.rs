//! Reads the labels `traefik.http.middlewares.NAME.TYPE.*`.

use super::{
    error_pages::read_error_pages,
    fields::{
        Field, Fields, parse_header_name, parse_header_value, parse_number, parse_port,
        parse_switch,
    },
    guards::{TRUSTED_IPS_ADVICE, read_basic_auth, read_forward_auth, read_ip_allow_list},
    headers::read_headers,
    report::Report,
};
use crate::{
    middleware::{
        Compress, Middleware, PathRewrite, RateLimit, RateSource, RedirectPort, RedirectScheme,
    },
    pattern::Pattern,
    spelling::suggestion,
};
use std::{convert::Infallible, time::Duration};
use swarm_types::ProxySpec;

type Reader = fn(&mut Fields<'_, '_>, &ProxySpec) -> Vec<Middleware>;

const READERS: &[(&str, Reader)] = &[
    ("basicauth", |fields, _| read_basic_auth(fields)),
    ("forwardauth", |fields, _| read_forward_auth(fields)),
    ("ipallowlist", |fields, _| read_ip_allow_list(fields)),
    ("ipwhitelist", |fields, _| read_ip_allow_list(fields)),
    ("ratelimit", |fields, _| read_rate_limit(fields)),
    ("compress", |fields, _| read_compress(fields)),
    ("errors", |fields, _| read_error_pages(fields)),
    ("buffering", |fields, _| read_buffering(fields)),
    ("headers", |fields, proxy| {
        read_ssl_redirect(fields, proxy).into_iter().chain(read_headers(fields)).collect()
    }),
    ("redirectscheme", read_redirect_scheme),
    ("redirectregex", |fields, _| {
        let is_permanent = fields.flag("permanent");
        Vec::from_iter(read_replacement(fields).map(|(pattern, replacement)| {
            Middleware::RedirectRegex { pattern, replacement, is_permanent }
        }))
    }),
    ("addprefix", |fields, _| {
        rewrite(fields.required("prefix", parse_header_value).map(PathRewrite::AddPrefix))
    }),
    ("stripprefix", |fields, _| {
        // A path always starts with a slash.
        fields.flag("forceslash");
        rewrite(Some(PathRewrite::StripPrefix(
            fields.required_list("prefixes", parse_header_value),
        )))
    }),
    ("stripprefixregex", |fields, _| {
        rewrite(Some(PathRewrite::StripPrefixRegex(fields.required_list("regex", Pattern::new))))
    }),
    ("replacepath", |fields, _| {
        rewrite(fields.required("path", parse_header_value).map(PathRewrite::Replace))
    }),
    ("replacepathregex", |fields, _| {
        rewrite(
            read_replacement(fields)
                .map(|(pattern, replacement)| PathRewrite::ReplaceRegex { pattern, replacement }),
        )
    }),
];

/// Unsupported types that a route can work without.
const SKIPPED_TYPES: &[&str] =
    &["retry", "circuitbreaker", "inflightreq", "contenttype", "grpcweb"];
/// A route can work without these types, so a mistake in them does not close it.
const OPTIONAL_TYPES: &[&str] = &["errors", "buffering"];
/// Unsupported types that may guard a route.
const CLOSING_TYPES: &[&str] = &["digestauth", "plugin", "passtlsclientcert", "encodedcharacters"];

/// Traefik's default.
const COMPRESSED_BYTES_MIN: u64 = 1024;

#[derive(PartialEq)]
pub(crate) enum MiddlewareDefinition<'a> {
    Steps(Vec<Middleware>),
    /// The names of other middlewares.
    Chain(Vec<&'a str>),
    /// The reason why the routes with this middleware are closed.
    Unusable(String),
}

pub(super) fn read_middleware<'a>(
    name: &str,
    labels: &[Field<'a>],
    proxy: &ProxySpec,
    report: &mut Report,
) -> MiddlewareDefinition<'a> {
    let kind = match read_type(name, labels) {
        Ok(kind) => kind,
        Err(message) => {
            report.error(message.clone());
            return MiddlewareDefinition::Unusable(message);
        }
    };

    if CLOSING_TYPES.contains(&kind) {
        return MiddlewareDefinition::Unusable(format!(
            "the type {kind} of the middleware {name} is not supported"
        ));
    }
    if SKIPPED_TYPES.contains(&kind) {
        report.warn(format!(
            "the type {kind} of the middleware {name} is not supported and has no effect"
        ));
        return MiddlewareDefinition::Steps(Vec::new());
    }
    if !OPTIONAL_TYPES.contains(&kind) {
        return read_options(kind, labels, proxy, report);
    }

    match report.demote_errors(|report| read_options(kind, labels, proxy, report)) {
        MiddlewareDefinition::Unusable(_) => {
            report.warn(format!(
                "the middleware {name} has no effect, because its labels are invalid"
            ));
            MiddlewareDefinition::Steps(Vec::new())
        }
        definition => definition,
    }
}

fn read_options<'a>(
    kind: &str,
    labels: &[Field<'a>],
    proxy: &ProxySpec,
    report: &mut Report,
) -> MiddlewareDefinition<'a> {
    let mut fields = Fields::new(labels.iter().map(|field| field.descend().1).collect(), report);
    let definition = match READERS.iter().find(|(known, _)| *known == kind) {
        Some((_, read)) => MiddlewareDefinition::Steps(read(&mut fields, proxy)),
        None => {
            MiddlewareDefinition::Chain(fields.required_list("middlewares", Ok::<_, Infallible>))
        }
    };

    fields.finish().map_or(definition, MiddlewareDefinition::Unusable)
}

fn read_type(name: &str, labels: &[Field<'_>]) -> Result<&'static str, String> {
    let known = || {
        READERS
            .iter()
            .map(|(kind, _)| kind)
            .chain(SKIPPED_TYPES)
            .chain(CLOSING_TYPES)
            .copied()
            .chain(["chain"])
    };
    let type_of = |field: &Field<'_>| {
        let (text, _) = field.descend();
        known()
            .find(|kind| kind.eq_ignore_ascii_case(text))
            .ok_or_else(|| format!("unknown label {}{}", field.label, suggestion(text, known())))
    };

    let mut kinds = labels.iter().map(type_of).collect::<Result<Vec<_>, _>>()?;
    kinds.dedup();
    match kinds[..] {
        [kind] => Ok(kind),
        _ => Err(format!(
            "the middleware {name} has the types {}; give each type a name of its own",
            kinds.join(" and ")
        )),
    }
}

fn rewrite(rewrite: Option<PathRewrite>) -> Vec<Middleware> {
    Vec::from_iter(rewrite.map(Middleware::RewritePath))
}

fn read_replacement(fields: &mut Fields<'_, '_>) -> Option<(Pattern, String)> {
    // Both are read first, because an unread label is an error.
    let pattern = fields.required("regex", Pattern::new);
    let replacement = fields.required("replacement", parse_header_value);
    Some((pattern?, replacement?))
}

pub(crate) fn redirect_to_https(proxy: &ProxySpec, is_permanent: bool) -> Middleware {
    let port = RedirectPort::Proxy { http: proxy.http_port, https: proxy.https_port };
    Middleware::RedirectScheme(RedirectScheme { to_https: true, port, is_permanent })
}

/// Reads the options of `headers` that redirect in Traefik 2.
fn read_ssl_redirect(fields: &mut Fields<'_, '_>, proxy: &ProxySpec) -> Option<Middleware> {
    let is_temporary = fields.flag("ssltemporaryredirect");
    if fields.flag("sslredirect") { Some(redirect_to_https(proxy, !is_temporary)) } else { None }
}

fn read_redirect_scheme(fields: &mut Fields<'_, '_>, proxy: &ProxySpec) -> Vec<Middleware> {
    let parse_scheme = |value: &str| {
        ["http", "https"]
            .into_iter()
            .find(|scheme| scheme.eq_ignore_ascii_case(value))
            .ok_or("expected http or https")
    };
    let to_https = fields.required("scheme", parse_scheme) == Some("https");
    let is_permanent = fields.flag("permanent");
    let port = fields.optional("port", |port| match port {
        "" => Ok(None),
        _ => parse_port(port).map(Some),
    });

    vec![match port.flatten() {
        None if to_https => redirect_to_https(proxy, is_permanent),
        port => Middleware::RedirectScheme(RedirectScheme {
            to_https,
            port: RedirectPort::Fixed(port.unwrap_or(80)),
            is_permanent,
        }),
    }]
}

fn read_rate_limit(fields: &mut Fields<'_, '_>) -> Vec<Middleware> {
    fields.ignore(&["sourcecriterion.ipstrategy"], TRUSTED_IPS_ADVICE);
    fields.ignore(&["redis"], "; each node counts by itself");

    let period = fields.optional("period", parse_period).unwrap_or(Duration::from_secs(1));
    let burst = fields.optional("burst", parse_number::<u32>).unwrap_or(1).max(1);
    let default_source = if fields.flag("sourcecriterion.requesthost") {
        RateSource::Host
    } else {
        RateSource::Client
    };
    let source = fields
        .optional("sourcecriterion.requestheadername", parse_header_name)
        .map_or(default_source, RateSource::Header);

    // An average of zero sets no limit.
    let interval =
        fields.optional("average", parse_number).and_then(|average| period.checked_div(average));
    Vec::from_iter(
        interval.map(|interval| Middleware::RateLimit(RateLimit { interval, burst, source })),
    )
}

fn parse_period(value: &str) -> Result<Duration, &'static str> {
    let period = value
        .parse()
        .ok()
        .map(Duration::from_secs)
        .or_else(|| value.parse::<jiff::SignedDuration>().ok()?.try_into().ok());
    period.filter(|period| !period.is_zero()).ok_or("expected a duration such as 10s or 1m")
}

fn read_buffering(fields: &mut Fields<'_, '_>) -> Vec<Middleware> {
    fields.ignore(&["maxresponsebodybytes", "retryexpression"], "; the proxy streams all bodies");
    // The proxy keeps no body in memory.
    fields.take("memrequestbodybytes");
    fields.take("memresponsebodybytes");

    let bytes_max =
        fields.optional("maxrequestbodybytes", parse_number::<u64>).filter(|bytes| *bytes > 0);
    Vec::from_iter(bytes_max.map(|bytes_max| Middleware::BodyLimit { bytes_max }))
}

fn read_compress(fields: &mut Fields<'_, '_>) -> Vec<Middleware> {
    fields.ignore(&["encodings", "defaultencoding"], "; the proxy uses gzip");

    let compress = Compress {
        included_types: fields
            .words("includedcontenttypes")
            .into_iter()
            .map(str::to_ascii_lowercase)
            .collect(),
        excluded_types: fields
            .words("excludedcontenttypes")
            .into_iter()
            .map(str::to_ascii_lowercase)
            .collect(),
        body_bytes_min: fields
            .optional("minresponsebodybytes", parse_number)
            .unwrap_or(COMPRESSED_BYTES_MIN),
    };

    let is_enabled = fields.optional("", parse_switch).unwrap_or(true);
    if is_enabled { vec![Middleware::Compress(compress)] } else { Vec::new() }
}
