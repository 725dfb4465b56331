//! Reads the options of the middleware `headers`.

use super::fields::{Fields, parse_header_name, parse_header_value, parse_number};
use crate::{
    middleware::{Cors, Headers, Middleware},
    pattern::Pattern,
};

/// The option, and the name and value of the response header that it turns on.
const FLAG_OPTIONS: &[(&str, &str, &str)] = &[
    ("framedeny", "x-frame-options", "DENY"),
    ("contenttypenosniff", "x-content-type-options", "nosniff"),
    ("browserxssfilter", "x-xss-protection", "1; mode=block"),
];

/// The option, and the response header that gets its value.
const TEXT_OPTIONS: &[(&str, &str)] = &[
    ("customframeoptionsvalue", "x-frame-options"),
    ("custombrowserxssvalue", "x-xss-protection"),
    ("contentsecuritypolicy", "content-security-policy"),
    ("contentsecuritypolicyreportonly", "content-security-policy-report-only"),
    ("referrerpolicy", "referrer-policy"),
    ("permissionspolicy", "permissions-policy"),
    ("featurepolicy", "feature-policy"),
];

/// These headers delimit messages and manage connections, so only the proxy sets them.
const CONNECTION_HEADERS: &[&str] =
    &["content-length", "transfer-encoding", "connection", "upgrade"];

pub(super) fn read_headers(fields: &mut Fields<'_, '_>) -> Vec<Middleware> {
    fields.close_on(&["allowedhosts"], "; name the hosts in the rule");
    fields.ignore(
        &["hostsproxyheaders", "sslhost", "sslforcehost", "publickey", "isdevelopment"],
        "",
    );

    let mut headers = Headers {
        request: read_custom_headers(fields, "customrequestheaders"),
        response: Vec::new(),
        https_response: Vec::new(),
        https_markers: read_https_markers(fields),
    };

    for &(option, name, value) in FLAG_OPTIONS {
        if fields.flag(option) {
            headers.response.push((name.to_owned(), value.to_owned()));
        }
    }
    for &(option, name) in TEXT_OPTIONS {
        headers.response.extend(
            fields.optional(option, parse_header_value).and_then(|value| header(name, value)),
        );
    }

    let subdomains = if fields.flag("stsincludesubdomains") { "; includeSubDomains" } else { "" };
    let preload = if fields.flag("stspreload") { "; preload" } else { "" };
    let seconds = fields.optional("stsseconds", parse_number::<u64>).filter(|seconds| *seconds > 0);
    let hsts = seconds.and_then(|seconds| {
        header("strict-transport-security", format!("max-age={seconds}{subdomains}{preload}"))
    });
    if fields.flag("forcestsheader") {
        headers.response.extend(hsts);
    } else {
        headers.https_response.extend(hsts);
    }

    // A later header replaces an earlier one.
    headers.response.extend(read_custom_headers(fields, "customresponseheaders"));

    let cors = read_cors(fields).map(Middleware::Cors);
    cors.into_iter().chain([Middleware::Headers(headers)]).collect()
}

fn header(name: &str, value: String) -> Option<(String, String)> {
    if value.is_empty() { None } else { Some((name.to_owned(), value)) }
}

fn read_custom_headers(
    fields: &mut Fields<'_, '_>,
    section: &'static str,
) -> Vec<(String, String)> {
    let mut headers = Vec::new();
    for field in fields.take_section(section) {
        let (_, entry) = field.descend();
        let parsed = parse_header_name(entry.key)
            .and_then(|name| Ok((name, parse_header_value(field.value)?)));
        match parsed {
            Ok((name, _)) if CONNECTION_HEADERS.contains(&name.as_str()) => {
                fields.report.warn(format!(
                    "the label {} has no effect, because the proxy sets this header",
                    field.label
                ));
            }
            Ok(header) => headers.push(header),
            Err(reason) => fields.reject(field, reason),
        }
    }

    headers.sort();
    headers
}

fn read_https_markers(fields: &mut Fields<'_, '_>) -> Vec<(String, String)> {
    let mut markers = Vec::new();
    for field in fields.take_section("sslproxyheaders") {
        match parse_header_name(field.descend().1.key) {
            Ok(name) => markers.push((name, field.value.to_owned())),
            Err(reason) => {
                fields.report.warn(format!("the label {} has no effect: {reason}", field.label))
            }
        }
    }

    markers
}

fn read_cors(fields: &mut Fields<'_, '_>) -> Option<Cors> {
    let mut list_header =
        |option, name| header(name, fields.list(option, parse_header_value).join(","));
    let methods = list_header("accesscontrolallowmethods", "access-control-allow-methods");
    let allowed = list_header("accesscontrolallowheaders", "access-control-allow-headers");
    let exposed = list_header("accesscontrolexposeheaders", "access-control-expose-headers");

    let credentials = if fields.flag("accesscontrolallowcredentials") {
        header("access-control-allow-credentials", "true".to_owned())
    } else {
        None
    };
    let age = fields
        .optional("accesscontrolmaxage", parse_number::<i64>)
        .and_then(|age| header("access-control-max-age", age.to_string()));
    let has_age = age.is_some();

    let mut cors = Cors {
        origins: ["accesscontrolalloworiginlist", "accesscontrolalloworigin"]
            .map(|option| fields.list(option, parse_header_value))
            .concat(),
        origin_patterns: fields.list("accesscontrolalloworiginlistregex", Pattern::new),
        preflight: [credentials.clone(), methods, allowed, age].into_iter().flatten().collect(),
        response: [credentials, exposed].into_iter().flatten().collect(),
        adds_vary: fields.flag("addvaryheader"),
    };

    let is_empty = cors.origins.is_empty()
        && cors.origin_patterns.is_empty()
        && cors.preflight.is_empty()
        && cors.response.is_empty();
    if is_empty && !cors.adds_vary {
        return None;
    }

    if !has_age {
        cors.preflight.extend(header("access-control-max-age", "0".to_owned()));
    }
    Some(cors)
}
