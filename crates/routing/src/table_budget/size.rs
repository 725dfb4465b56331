//! Measures the parts of a route. A size is at least the encoded size, and about the memory of one
//! copy.

use crate::{
    middleware::{Middleware, PasswordHash, PathRewrite, RateSource},
    pattern::Pattern,
    route::TaskTls,
    rule::{Rule, TextMatcher},
};
use std::ops::Add;

/// The overhead of a text, an address range or a backend.
pub(crate) const ITEM_BYTES: usize = 48;
/// Includes the names of the fields in the encoding.
const MIDDLEWARE_BYTES: usize = 256;
const HASH_BYTES: usize = 128;
/// The smallest tables of a rate limit.
const RATE_LIMIT_BYTES: usize = 2048;

/// The demands of a part of a route.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Footprint {
    pub(crate) bytes: usize,
    pub(crate) header_bytes: usize,
    pub(crate) expressions: usize,
    pub(crate) group_references: usize,
    pub(crate) bcrypt_cost: usize,
}

impl Add for Footprint {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            bytes: self.bytes + other.bytes,
            header_bytes: self.header_bytes + other.header_bytes,
            expressions: self.expressions + other.expressions,
            group_references: self.group_references.max(other.group_references),
            bcrypt_cost: self.bcrypt_cost.max(other.bcrypt_cost),
        }
    }
}

impl std::iter::Sum for Footprint {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), Self::add)
    }
}

impl Footprint {
    pub(crate) fn of_bytes(bytes: usize) -> Self {
        Self { bytes, ..Self::default() }
    }

    pub(crate) fn of_texts<'a>(texts: impl IntoIterator<Item = &'a String>) -> Self {
        Self::of_bytes(texts.into_iter().map(|text| ITEM_BYTES + text.len()).sum())
    }

    pub(crate) fn of_header_texts<'a>(texts: impl IntoIterator<Item = &'a String>) -> Self {
        let texts = Self::of_texts(texts);
        Self { header_bytes: texts.bytes, ..texts }
    }

    pub(crate) fn of_pool(backend_count: usize, tls: Option<&TaskTls>) -> Self {
        let of_tls = |tls: &TaskTls| {
            Self::of_bytes(MIDDLEWARE_BYTES)
                + Self::of_texts(tls.server_name.iter().chain(&tls.roots))
        };
        Self::of_bytes(backend_count * ITEM_BYTES) + tls.map(of_tls).unwrap_or_default()
    }

    pub(crate) fn of_rule(rule: &Rule) -> Self {
        let of_matcher = |matcher: &TextMatcher| match matcher {
            TextMatcher::Exact(text) => Self::of_texts([text]),
            TextMatcher::Regexp(pattern) => Self::of_patterns([pattern]),
        };

        match rule {
            Rule::Host(text)
            | Rule::PathPrefix(text)
            | Rule::PathSegments(text)
            | Rule::Method(text) => Self::of_texts([text]),
            Rule::HostRegexp(pattern) => Self::of_patterns([pattern]),
            Rule::Path(matcher) => of_matcher(matcher),
            Rule::Header(name, matcher) | Rule::Query(name, matcher) => {
                Self::of_texts([name]) + of_matcher(matcher)
            }
            Rule::ClientIp(_) => Self::of_bytes(2 * ITEM_BYTES),
            Rule::Not(rule) => Self::of_bytes(ITEM_BYTES) + Self::of_rule(rule),
            Rule::All(rules) | Rule::Any(rules) => {
                Self::of_bytes(ITEM_BYTES) + rules.iter().map(Self::of_rule).sum()
            }
        }
    }

    pub(crate) fn of_middleware(middleware: &Middleware) -> Self {
        let settings = match middleware {
            Middleware::BasicAuth(auth) => {
                Self::of_texts(auth.users.keys())
                    + Self::of_header_texts(auth.user_header.iter().chain([&auth.realm]))
                    + auth.users.values().map(Self::of_hash).sum()
            }
            Middleware::ForwardAuth(auth) => {
                let names = auth
                    .request_headers
                    .iter()
                    .chain(&auth.response_headers)
                    .chain(&auth.response_cookies);
                Self::of_header_texts(auth.sign_in_url.iter().chain([&auth.address]))
                    + Self::of_texts(names)
                    + Self::of_patterns(&auth.response_header_pattern)
            }
            Middleware::IpAllowList { ranges, .. } => Self::of_bytes(ranges.len() * ITEM_BYTES),
            Middleware::RateLimit(limit) => match &limit.source {
                RateSource::Header(name) => Self::of_bytes(RATE_LIMIT_BYTES + name.len()),
                RateSource::Client | RateSource::Host => Self::of_bytes(RATE_LIMIT_BYTES),
            },
            Middleware::Headers(headers) => Self::of_headers(&[
                &headers.request,
                &headers.response,
                &headers.https_response,
                &headers.https_markers,
            ]),
            Middleware::Cors(cors) => {
                Self::of_texts(&cors.origins)
                    + Self::of_patterns(&cors.origin_patterns)
                    + Self::of_headers(&[&cors.preflight, &cors.response])
            }
            Middleware::ErrorPages(pages) => {
                let range_count = pages.statuses.len() + pages.status_rewrites.len();
                let header_names = pages.request_headers.iter().flatten();
                Self::of_bytes(range_count * ITEM_BYTES)
                    + Self::of_texts(header_names.chain([&pages.target, &pages.service]))
            }
            Middleware::RedirectScheme(_) | Middleware::BodyLimit { .. } => Self::default(),
            Middleware::RedirectRegex { pattern, replacement, .. }
            | Middleware::RewritePath(PathRewrite::ReplaceRegex { pattern, replacement }) => {
                let group_references = replacement.matches('$').count();
                let of_replacement = Self { group_references, ..Self::of_texts([replacement]) };
                of_replacement + Self::of_patterns([pattern])
            }
            Middleware::RewritePath(PathRewrite::AddPrefix(text) | PathRewrite::Replace(text)) => {
                Self::of_texts([text])
            }
            Middleware::RewritePath(PathRewrite::StripPrefix(prefixes)) => Self::of_texts(prefixes),
            Middleware::RewritePath(PathRewrite::StripPrefixRegex(patterns)) => {
                Self::of_patterns(patterns)
            }
            Middleware::Compress(compress) => {
                Self::of_texts(compress.included_types.iter().chain(&compress.excluded_types))
            }
        };

        Self::of_bytes(MIDDLEWARE_BYTES) + settings
    }

    fn of_headers(lists: &[&[(String, String)]]) -> Self {
        Self::of_header_texts(
            lists.iter().copied().flatten().flat_map(|(name, value)| [name, value]),
        )
    }

    fn of_patterns<'a>(patterns: impl IntoIterator<Item = &'a Pattern>) -> Self {
        patterns
            .into_iter()
            .map(|pattern| Self { expressions: 1, ..Self::of_bytes(pattern.memory_bytes()) })
            .sum()
    }

    fn of_hash(hash: &PasswordHash) -> Self {
        let cost = if let PasswordHash::Bcrypt(text) = hash {
            text.split('$').nth(2).and_then(|cost| cost.parse().ok())
        } else {
            None
        };
        Self { bcrypt_cost: cost.unwrap_or(0), ..Self::of_bytes(HASH_BYTES) }
    }
}

/// Returns the size that one copy of a middleware adds to the table.
#[must_use]
pub fn measure_middleware(middleware: &Middleware) -> usize {
    Footprint::of_middleware(middleware).bytes
}
