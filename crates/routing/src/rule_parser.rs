//! Parses the rule of a Traefik router. It accepts the forms of Traefik 2 and 3 side by side.

use crate::{
    normalize::{comparable_path, parse_host},
    pattern::{InvalidPattern, Pattern},
    rule::{Rule, TextMatcher},
    spelling::suggestion,
};
use ipnet::IpNet;
use std::net::IpAddr;

/// Enough for some hundred hosts.
const RULE_BYTES_MAX: usize = 16 * 1024;
/// Bounds the recursion of everything that reads a rule.
const DEPTH_MAX: usize = 12;

const MATCHERS: &str = "Host HostHeader HostRegexp Path PathPrefix PathRegexp Method ClientIP \
    Header Headers HeaderRegexp HeadersRegexp Query QueryRegexp";

#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidRule {
    #[error("the rule is longer than {RULE_BYTES_MAX} bytes")]
    TooLong,
    #[error("the rule has more than {DEPTH_MAX} levels")]
    TooDeep,
    #[error("expected {expected} after {offset} bytes of the rule")]
    Syntax { expected: &'static str, offset: usize },
    #[error("unknown matcher {name}{}", suggestion(name, MATCHERS.split(' ')))]
    UnknownMatcher { name: String },
    #[error("{0} takes a name and a value")]
    ArgumentCount(String),
    #[error("{value:?} is not {expected}")]
    Argument { value: String, expected: &'static str },
    #[error(transparent)]
    Pattern(#[from] InvalidPattern),
}

pub(crate) fn parse_rule(text: &str) -> Result<Rule, InvalidRule> {
    if text.len() > RULE_BYTES_MAX {
        return Err(InvalidRule::TooLong);
    }

    let mut parser = Parser { text, rest: text };
    let rule = parser.parse_alternatives(0)?;
    if parser.rest.trim().is_empty() { Ok(rule) } else { Err(parser.syntax_error("&& or ||")) }
}

/// Whether two rules in Traefik's syntax may match the same host. It is `true` if either is invalid,
/// or if neither names all of its hosts exactly.
#[must_use]
pub fn may_share_host(one: &str, other: &str) -> bool {
    let (Ok(one), Ok(other)) = (parse_rule(one), parse_rule(other)) else { return true };

    !one.excludes_hosts_of(&other) && !other.excludes_hosts_of(&one)
}

/// Returns a rule for the hosts that an invalid rule appears to name.
pub(crate) fn salvage_hosts(text: &str) -> Rule {
    let words =
        text.split(['`', '"', '\'', '(', ')', ',', ' ', ':']).filter(|word| word.contains('.'));
    Rule::Any(words.filter_map(parse_host).map(Rule::Host).collect())
}

pub(crate) fn parse_ip_range(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

impl Parser<'_> {
    fn parse_alternatives(&mut self, depth: usize) -> Result<Rule, InvalidRule> {
        let conjunction = |parser: &mut Self| {
            let operands = parser.parse_list("&&", |parser| parser.parse_operand(depth))?;
            Ok(combine(operands, Rule::All))
        };
        Ok(combine(self.parse_list("||", conjunction)?, Rule::Any))
    }

    fn parse_list<T>(
        &mut self,
        separator: &str,
        parse: impl Fn(&mut Self) -> Result<T, InvalidRule>,
    ) -> Result<Vec<T>, InvalidRule> {
        let mut items = vec![parse(self)?];
        while self.skip(separator) {
            items.push(parse(self)?);
        }
        Ok(items)
    }

    fn parse_operand(&mut self, depth: usize) -> Result<Rule, InvalidRule> {
        if depth > DEPTH_MAX {
            return Err(InvalidRule::TooDeep);
        }

        if self.skip("!") {
            return Ok(Rule::Not(Box::new(self.parse_operand(depth + 1)?)));
        }
        if self.skip("(") {
            let rule = self.parse_alternatives(depth + 1)?;
            return self.require(")").map(|()| rule);
        }

        let name_bytes = self.rest.bytes().take_while(u8::is_ascii_alphabetic).count();
        let (name, rest) = self.rest.split_at(name_bytes);
        if name.is_empty() {
            return Err(self.syntax_error("a matcher such as Host(`example.com`)"));
        }
        self.rest = rest;

        self.require("(")?;
        let arguments = self.parse_list(",", Self::parse_string)?;
        self.require(")")?;
        build_matcher(name, &arguments)
    }

    fn parse_string(&mut self) -> Result<String, InvalidRule> {
        if self.skip("`") {
            let (value, rest) = self
                .rest
                .split_once('`')
                .ok_or_else(|| self.syntax_error("a value that ends with a backtick"))?;
            self.rest = rest;
            return Ok(value.to_owned());
        }

        if self.skip("\"") {
            let mut value = String::new();
            let mut characters = self.rest.chars();
            while let Some(character) = characters.next() {
                match character {
                    '"' => {
                        self.rest = characters.as_str();
                        return Ok(value);
                    }
                    '\\' if characters.as_str().starts_with(['\\', '"']) => {
                        value.extend(characters.next())
                    }
                    other => value.push(other),
                }
            }
        }

        Err(self.syntax_error("a value in backticks"))
    }

    fn skip(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        let Some(rest) = self.rest.strip_prefix(token) else { return false };

        self.rest = rest;
        true
    }

    fn require(&mut self, token: &'static str) -> Result<(), InvalidRule> {
        if self.skip(token) { Ok(()) } else { Err(self.syntax_error(token)) }
    }

    fn syntax_error(&self, expected: &'static str) -> InvalidRule {
        InvalidRule::Syntax { expected, offset: self.text.len() - self.rest.len() }
    }
}

fn combine(rules: Vec<Rule>, operator: fn(Vec<Rule>) -> Rule) -> Rule {
    match <[Rule; 1]>::try_from(rules) {
        Ok([only]) => only,
        Err(rules) => operator(rules),
    }
}

fn build_matcher(name: &str, arguments: &[String]) -> Result<Rule, InvalidRule> {
    let each = |build: fn(&str) -> Result<Rule, InvalidRule>| {
        arguments.iter().map(|value| build(value)).collect::<Result<Vec<_>, _>>()
    };
    let any = |build| each(build).map(|rules| combine(rules, Rule::Any));
    let header = |name: &str| {
        http::HeaderName::try_from(name)
            .map(|name| name.to_string())
            .map_err(|_| invalid(name, "a header name"))
    };

    match (name.to_ascii_lowercase().as_str(), arguments) {
        ("host" | "hostheader", _) => {
            any(|host| parse_host(host).map(Rule::Host).ok_or_else(|| invalid(host, "a host name")))
        }
        ("hostregexp", _) => any(|source| {
            let source = expand_template(source, "[^.]+")
                .map_or_else(|| source.to_owned(), |expanded| format!("^{expanded}$"));
            Ok(Rule::HostRegexp(Pattern::new(&format!("(?i){source}"))?))
        }),
        ("path", _) => {
            any(|path| build_path(path, "$", |path| Rule::Path(TextMatcher::Exact(path))))
        }
        ("pathprefix", _) => any(|path| build_path(path, "", Rule::PathPrefix)),
        ("pathregexp", _) => any(|source| Ok(Rule::Path(regexp(source)?))),
        ("method", _) => any(|method| {
            http::Method::try_from(method)
                .map(|_| Rule::Method(method.to_ascii_uppercase()))
                .map_err(|_| invalid(method, "a method"))
        }),
        ("clientip", _) => any(|range| {
            parse_ip_range(range)
                .map(Rule::ClientIp)
                .ok_or_else(|| invalid(range, "an IP address or range"))
        }),
        ("header" | "headers", [name, value]) => {
            Ok(Rule::Header(header(name)?, TextMatcher::Exact(value.clone())))
        }
        ("headerregexp" | "headersregexp", [name, source]) => {
            Ok(Rule::Header(header(name)?, regexp(source)?))
        }
        ("query", [first, ..]) if first.contains('=') => {
            Ok(combine(each(build_query_pair)?, Rule::All))
        }
        ("query" | "queryregexp", [name]) => {
            Ok(Rule::Query(name.clone(), TextMatcher::Exact(String::new())))
        }
        ("query", [name, value]) => {
            Ok(Rule::Query(name.clone(), TextMatcher::Exact(value.clone())))
        }
        ("queryregexp", [name, source]) => Ok(Rule::Query(name.clone(), regexp(source)?)),
        _ if MATCHERS.split(' ').any(|known| known.eq_ignore_ascii_case(name)) => {
            Err(InvalidRule::ArgumentCount(name.to_owned()))
        }
        _ => Err(InvalidRule::UnknownMatcher { name: name.to_owned() }),
    }
}

fn invalid(value: &str, expected: &'static str) -> InvalidRule {
    InvalidRule::Argument { value: value.to_owned(), expected }
}

fn regexp(source: &str) -> Result<TextMatcher, InvalidPattern> {
    Pattern::new(source).map(TextMatcher::Regexp)
}

fn build_path(path: &str, anchor: &str, literal: fn(String) -> Rule) -> Result<Rule, InvalidRule> {
    if !path.starts_with('/') {
        return Err(invalid(path, "a path that starts with /"));
    }

    Ok(match expand_template(path, "[^/]+") {
        Some(expanded) => Rule::Path(regexp(&format!("(?s)^{expanded}{anchor}"))?),
        None => literal(comparable_path(path).into_owned()),
    })
}

/// Reads `name=value` of Traefik 2, where an empty value matches all values.
fn build_query_pair(pair: &str) -> Result<Rule, InvalidRule> {
    let (name, value) =
        pair.split_once('=').ok_or_else(|| invalid(pair, "of the form name=value"))?;
    let matcher = match expand_template(value, ".*") {
        Some(expanded) => regexp(&format!("^{expanded}$"))?,
        None if value.is_empty() => regexp("")?,
        None => TextMatcher::Exact(value.to_owned()),
    };
    Ok(Rule::Query(name.to_owned(), matcher))
}

/// Turns a text with the `{name}` or `{name:regexp}` of Traefik 2 into a regular expression.
/// Returns `None` for other texts.
fn expand_template(mut template: &str, default: &str) -> Option<String> {
    let mut expanded = String::new();
    while let Some((literal, rest)) = template.split_once('{') {
        let is_variable =
            rest.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
        if literal.contains('\\') || !is_variable {
            return None;
        }

        // The expression of a variable may have braces of its own, as in `{id:[0-9]{4}}`.
        let mut depth = 1;
        let (variable, rest) = rest.split_once(|character| {
            depth += i32::from(character == '{') - i32::from(character == '}');
            depth == 0
        })?;

        let source = variable.split_once(':').map_or(default, |(_, source)| source);
        expanded.extend([regex_lite::escape(literal).as_str(), "(?:", source, ")"]);
        template = rest;
    }

    if expanded.is_empty() {
        return None;
    }
    Some(expanded + &regex_lite::escape(template))
}
