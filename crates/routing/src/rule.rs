//! Defines the condition under which a request takes a route.

use crate::{meter::WorkMeter, pattern::Pattern};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, net::IpAddr};

const COMPARED_BYTES_PER_STEP: usize = 64;

/// The parts of a request that rules read. `host` and the path of the URI are normalized.
#[derive(Debug, Clone, Copy)]
pub struct RequestHead<'a> {
    pub is_tls: bool,
    pub host: &'a str,
    pub client: IpAddr,
    pub parts: &'a http::request::Parts,
    pub meter: &'a WorkMeter,
}

/// The path and the query that an application may read in a request.
#[derive(Debug, Clone, Copy)]
pub struct Reading<'a> {
    pub path: &'a str,
    pub query: &'a str,
}

impl RequestHead<'_> {
    /// Returns the query without its `?`, or an empty text.
    #[must_use]
    pub fn query(&self) -> &str {
        self.parts.uri.query().unwrap_or_default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Rule {
    /// A normalized host. A leading `*` stands for one DNS label.
    Host(String),
    HostRegexp(Pattern),
    Path(TextMatcher),
    /// `/api` matches `/apiary`.
    PathPrefix(String),
    /// `/api` matches `/api` and `/api/users`, but not `/apiary`.
    PathSegments(String),
    Method(String),
    Header(String, TextMatcher),
    Query(String, TextMatcher),
    ClientIp(IpNet),
    Not(Box<Rule>),
    All(Vec<Rule>),
    Any(Vec<Rule>),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TextMatcher {
    Exact(String),
    Regexp(Pattern),
}

impl TextMatcher {
    fn matches(&self, text: &str, meter: &WorkMeter) -> bool {
        match self {
            Self::Exact(expected) => {
                meter.charge(expected.len() / COMPARED_BYTES_PER_STEP) && expected == text
            }
            Self::Regexp(pattern) => pattern.is_match(text, meter),
        }
    }
}

impl Rule {
    /// `reading` stands in for the path and the query of the request.
    #[must_use]
    pub fn matches(&self, request: &RequestHead<'_>, reading: Reading<'_>) -> bool {
        let Reading { path, query } = reading;
        let meter = request.meter;
        let compared_bytes = request.host.len() + path.len();
        if !meter.charge(1 + compared_bytes / (4 * COMPARED_BYTES_PER_STEP)) {
            return false;
        }

        match self {
            Self::Host(host) => match host.strip_prefix("*.") {
                Some(domain) => parent_domain(request.host) == Some(domain),
                None => host == request.host,
            },
            Self::HostRegexp(pattern) => pattern.is_match(request.host, meter),
            Self::Path(matcher) => matcher.matches(path, meter),
            Self::PathPrefix(prefix) => path.starts_with(prefix),
            Self::PathSegments(prefix) => path
                .strip_prefix(prefix)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            Self::Method(method) => request.parts.method.as_str().eq_ignore_ascii_case(method),
            Self::Header(name, matcher) => {
                let mut values = request
                    .parts
                    .headers
                    .get_all(name)
                    .into_iter()
                    .take_while(|value| meter.charge(1 + value.len() / 4));
                meter.charge(2 + name.len() / 4)
                    && values.any(|value| {
                        matcher.matches(&String::from_utf8_lossy(value.as_bytes()), meter)
                    })
            }
            Self::Query(name, matcher) => {
                let decode = |text: &str| {
                    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
                };
                query
                    .split('&')
                    .take_while(|pair| meter.charge(8 + pair.len() / 2))
                    .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
                    .any(|(key, value)| {
                        decode(key) == *name && matcher.matches(&decode(value), meter)
                    })
            }
            Self::ClientIp(range) => range.contains(&request.client.to_canonical()),
            Self::Not(rule) => !rule.matches(request, reading),
            Self::All(rules) => rules.iter().all(|rule| rule.matches(request, reading)),
            Self::Any(rules) => rules.iter().any(|rule| rule.matches(request, reading)),
        }
    }

    /// Returns the hosts that the rule names outside of negations.
    pub(crate) fn hosts(&self) -> BTreeSet<&str> {
        match self {
            Self::Host(host) => BTreeSet::from([host.as_str()]),
            Self::All(rules) | Self::Any(rules) => rules.iter().flat_map(Self::hosts).collect(),
            _ => BTreeSet::new(),
        }
    }

    /// Whether the rule matches only requests for one of [`Self::hosts`].
    pub(crate) fn requires_host(&self) -> bool {
        match self {
            Self::Host(_) => true,
            Self::All(rules) => rules.iter().any(Self::requires_host),
            Self::Any(rules) => rules.iter().all(Self::requires_host),
            _ => false,
        }
    }

    /// Whether `other` names all of its hosts exactly, and this rule matches none of them.
    pub(crate) fn excludes_hosts_of(&self, other: &Self) -> bool {
        let is_excluded = |host: &str| !host.starts_with("*.") && !self.may_match_host(host);
        other.requires_host() && other.hosts().into_iter().all(is_excluded)
    }

    fn may_match_host(&self, host: &str) -> bool {
        match self {
            Self::Host(own) => match own.strip_prefix("*.") {
                Some(domain) => parent_domain(host) == Some(domain),
                None => own == host,
            },
            Self::HostRegexp(pattern) => pattern.is_match(host, &WorkMeter::new(usize::MAX)),
            Self::All(rules) => rules.iter().all(|rule| rule.may_match_host(host)),
            Self::Any(rules) => rules.iter().any(|rule| rule.may_match_host(host)),
            _ => true,
        }
    }

    pub(crate) fn reads_path(&self) -> bool {
        match self {
            Self::Path(_) | Self::PathPrefix(_) | Self::PathSegments(_) => true,
            Self::Not(rule) => rule.reads_path(),
            Self::All(rules) | Self::Any(rules) => rules.iter().any(Self::reads_path),
            Self::Host(_)
            | Self::HostRegexp(_)
            | Self::Method(_)
            | Self::Header(..)
            | Self::Query(..)
            | Self::ClientIp(_) => false,
        }
    }

    /// Returns `host/path` if the rule is that simple.
    pub(crate) fn host_and_path(&self) -> Option<String> {
        match self {
            Self::Host(host) => Some(host.clone()),
            Self::All(rules) => match rules.as_slice() {
                [rule] => rule.host_and_path(),
                [Self::Host(host), Self::PathPrefix(path) | Self::PathSegments(path)] => {
                    Some(format!("{host}{path}"))
                }
                _ => None,
            },
            _ => None,
        }
    }
}

pub(crate) fn parent_domain(host: &str) -> Option<&str> {
    host.split_once('.').filter(|(label, _)| !label.is_empty()).map(|(_, domain)| domain)
}
