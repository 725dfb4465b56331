//! Reads the middlewares that decide which clients may use a route.

use super::fields::{Fields, parse_header_name, parse_header_value, parse_status};
use crate::{
    middleware::{BasicAuth, ForwardAuth, Middleware, PasswordHash},
    pattern::Pattern,
    rule_parser::parse_ip_range,
};
use std::ops::RangeInclusive;

pub(super) const TRUSTED_IPS_ADVICE: &str =
    "; name the load balancers with swarm update --proxy-trusted-ips";

/// The costs that `htpasswd` offers. The highest takes seconds for one password.
const BCRYPT_COSTS: RangeInclusive<u8> = 4..=17;

pub(super) fn read_basic_auth(fields: &mut Fields<'_, '_>) -> Vec<Middleware> {
    fields.close_on(&["usersfile"], "; list the users in basicauth.users");

    vec![Middleware::BasicAuth(BasicAuth {
        users: fields.required_list("users", parse_user).into_iter().collect(),
        // Password managers store the realm, so the default is that of Traefik.
        realm: fields.optional("realm", parse_header_value).unwrap_or_else(|| "traefik".to_owned()),
        user_header: fields.optional("headerfield", parse_header_name),
        removes_authorization: fields.flag("removeheader"),
    })]
}

/// The error omits the text, which may be a password.
fn parse_user(text: &str) -> Result<(String, PasswordHash), &'static str> {
    let user = text.split_once(':').filter(|(name, _)| !name.contains(char::is_control));
    user.and_then(|(name, hash)| Some((name.to_owned(), parse_hash(hash)?))).ok_or(
        "expected USER:HASH as htpasswd prints it (bcrypt, MD5 or SHA-1); in a stack file write \
         each $ as $$",
    )
}

fn parse_hash(hash: &str) -> Option<PasswordHash> {
    let is_encoded = |text: &str, length| {
        text.len() == length
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./+=".contains(&byte))
    };

    if let Some(digest) = hash.strip_prefix("{SHA}") {
        if !is_encoded(digest, 28) {
            return None;
        }
        return Some(PasswordHash::Sha1(digest.to_owned()));
    }

    match hash.split('$').collect::<Vec<_>>()[..] {
        ["", "2a" | "2b" | "2x" | "2y", cost, digest]
            if cost.len() == 2 && is_encoded(digest, 53) =>
        {
            let cost: u8 = cost.parse().ok()?;
            if !BCRYPT_COSTS.contains(&cost) {
                return None;
            }
            Some(PasswordHash::Bcrypt(hash.to_owned()))
        }
        ["", id @ ("apr1" | "1"), salt, digest] if salt.len() <= 8 && is_encoded(digest, 22) => {
            Some(PasswordHash::Md5Crypt {
                magic: format!("${id}$"),
                salt: salt.to_owned(),
                digest: digest.to_owned(),
            })
        }
        _ => None,
    }
}

pub(super) fn read_forward_auth(fields: &mut Fields<'_, '_>) -> Vec<Middleware> {
    fields.close_on(&["forwardbody", "tls.ca", "tls.cert", "tls.key"], "");
    fields.ignore(&["tls.insecureskipverify", "tls.caoptional", "headerfield", "maxbodysize"], "");
    // The cluster's settings name the trusted proxies, and the response of the server is streamed.
    fields.flag("trustforwardheader");
    fields.take("maxresponsebodysize");

    vec![Middleware::ForwardAuth(ForwardAuth {
        address: fields.required("address", parse_address).unwrap_or_default(),
        backend: None,
        request_headers: fields.list("authrequestheaders", parse_header_name),
        response_headers: fields.list("authresponseheaders", parse_header_name),
        response_header_pattern: fields
            .optional("authresponseheadersregex", |source| match source {
                "" => Ok(None),
                _ => Pattern::new(&format!("(?i){source}")).map(Some),
            })
            .flatten(),
        response_cookies: fields.list("addauthcookiestoresponse", parse_header_value),
        preserves_method: fields.flag("preserverequestmethod"),
        preserves_location: fields.flag("preservelocationheader"),
        sign_in_url: fields
            .optional("authsigninurl", parse_header_value)
            .filter(|url| !url.is_empty()),
    })]
}

/// Returns the address of a `forwardauth` middleware in its normal form.
pub fn parse_address(value: &str) -> Result<String, &'static str> {
    match value.parse::<http::Uri>() {
        Ok(uri) if is_server_url(&uri) => Ok(uri.to_string()),
        _ => Err("expected a URL such as http://auth:9091/verify"),
    }
}

fn is_server_url(uri: &http::Uri) -> bool {
    let Some(authority) = uri.authority() else { return false };
    let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
    let has_user = authority.as_str().contains('@');
    if !is_http || has_user {
        return false;
    }

    let is_only_host = authority.as_str() == authority.host();
    is_only_host || authority.port_u16().is_some_and(|port| port != 0)
}

pub(super) fn read_ip_allow_list(fields: &mut Fields<'_, '_>) -> Vec<Middleware> {
    fields.close_on(&["ipstrategy"], TRUSTED_IPS_ADVICE);

    vec![Middleware::IpAllowList {
        ranges: fields.required_list("sourcerange", |range| {
            parse_ip_range(range).ok_or_else(|| format!("{range:?} is not an IP address or range"))
        }),
        reject_status: fields.optional("rejectstatuscode", parse_status).unwrap_or(403),
    }]
}
