//! Parses placement constraints and spread descriptors, and evaluates them on nodes.
//!
//! A text with `==` or `!=` is read as in Docker. Docker rejects every other text, so `in`,
//! `exists` and the comparisons change the meaning of no valid constraint.

use ipnet::IpNet;
use std::{
    cmp::Ordering::{self, Equal, Greater, Less},
    collections::BTreeSet,
    net::IpAddr,
};
use swarm_state::Node;

const NODE_LABELS: &str = "node.labels.";
const ENGINE_LABELS: &str = "engine.labels.";
/// A sign precedes the signs that it starts with.
const COMPARISONS: [(&str, &[Ordering]); 4] =
    [("<=", &[Less, Equal]), (">=", &[Greater, Equal]), ("<", &[Less]), (">", &[Greater])];

#[derive(Debug, Clone)]
pub struct Constraint {
    subject: Subject,
    condition: Condition,
    is_negated: bool,
}

/// The node attribute that a constraint tests. Fixed keys ignore case; label names do not.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Subject {
    Id,
    Hostname,
    Ip,
    Role,
    Os,
    Arch,
    NodeLabel(String),
    EngineLabel(String),
}

#[derive(Debug, Clone)]
enum Condition {
    /// Sorted and in lower case, because the scheduler searches a list of any length for each node,
    /// and ignores case.
    OneOf(Vec<String>),
    InSubnets(Vec<IpNet>),
    Exists,
    Compares {
        bound: f64,
        accepted: &'static [Ordering],
    },
}

/// A malformed constraint. The messages are Docker's where Docker has one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConstraintError {
    #[error("constraint expected one operator from ==, !=")]
    Operator,
    #[error("key '{0}' is invalid")]
    Key(String),
    #[error("value '{0}' is invalid")]
    Value(String),
    /// Docker accepts such a key and then never places a task.
    #[error(
        "key '{0}' is unknown: expected node.id, node.hostname, node.ip, node.role, \
         node.platform.os, node.platform.arch, node.labels.<label> or engine.labels.<label>"
    )]
    UnknownKey(String),
    #[error(
        "key '{0}' is invalid: exists, <, <=, > and >= need node.labels.<label> or \
         engine.labels.<label>"
    )]
    NoLabel(String),
    #[error("value '{0}' is invalid: expected a number such as 16 or 2.5")]
    Number(String),
    #[error("value '{0}' is invalid: expected a list such as (a, b)")]
    List(String),
}

/// Reads the texts alone. Those of a service go through [`SpecConstraints`](super::SpecConstraints).
pub fn parse_constraints(texts: &[String]) -> Result<Vec<Constraint>, ConstraintError> {
    texts.iter().map(|text| Constraint::parse(text)).collect()
}

impl Constraint {
    pub fn parse(text: &str) -> Result<Self, ConstraintError> {
        let (key, value, is_negated) = match (text.split_once("=="), text.split_once("!=")) {
            (Some((key, value)), _) => (key.trim(), value.trim(), false),
            (None, Some((key, value))) => (key.trim(), value.trim(), true),
            (None, None) => return Self::parse_extended(text.trim()),
        };
        Self::one_of(key, &[value], is_negated)
    }

    /// Replaces the list of a constraint on ids or host names. The `values` are in lower case.
    pub(crate) fn with_values(self, values: &BTreeSet<String>) -> Self {
        Self { condition: Condition::OneOf(Vec::from_iter(values.iter().cloned())), ..self }
    }

    /// Whether the constraint names one node by its id or its hostname.
    pub fn names_one_node(&self) -> bool {
        !self.is_negated
            && matches!(self.subject, Subject::Id | Subject::Hostname)
            && matches!(&self.condition, Condition::OneOf(values) if values.len() == 1)
    }

    /// Returns the host names of which a node must have one, in lower case.
    pub fn required_hostnames(&self) -> Option<&[String]> {
        self.required_values(&Subject::Hostname)
    }

    /// Returns the ids of which a node must have one.
    pub fn required_ids(&self) -> Option<&[String]> {
        self.required_values(&Subject::Id)
    }

    fn required_values(&self, subject: &Subject) -> Option<&[String]> {
        match &self.condition {
            Condition::OneOf(values) if self.subject == *subject && !self.is_negated => {
                Some(values)
            }
            _ => None,
        }
    }

    fn parse_extended(text: &str) -> Result<Self, ConstraintError> {
        let key_end = text
            .find(|c: char| c.is_whitespace() || "<>=".contains(c))
            .ok_or(ConstraintError::Operator)?;
        let (key, rest) = text.split_at(key_end);
        let rest = rest.trim_start();

        let comparison = COMPARISONS
            .iter()
            .find_map(|(sign, accepted)| Some((rest.strip_prefix(sign)?.trim(), *accepted)));
        if let Some((number, accepted)) = comparison {
            let subject = Subject::parse_label(key)?;
            let bound =
                parse_number(number).ok_or_else(|| ConstraintError::Number(number.to_owned()))?;
            return Ok(Self {
                subject,
                condition: Condition::Compares { bound, accepted },
                is_negated: false,
            });
        }

        let after_not = strip_word(rest, "not");
        let is_negated = after_not.is_some();
        let rest = after_not.unwrap_or(rest);
        if strip_word(rest, "exists") == Some("") {
            return Ok(Self {
                subject: Subject::parse_label(key)?,
                condition: Condition::Exists,
                is_negated,
            });
        }

        let list = strip_word(rest, "in").ok_or(ConstraintError::Operator)?;
        let values = list
            .strip_prefix('(')
            .and_then(|list| list.strip_suffix(')'))
            .ok_or_else(|| ConstraintError::List(list.to_owned()))?;
        Self::one_of(key, &values.split(',').map(str::trim).collect::<Vec<_>>(), is_negated)
    }

    fn one_of(key: &str, values: &[&str], is_negated: bool) -> Result<Self, ConstraintError> {
        let invalid = |value: &str| ConstraintError::Value(value.to_owned());
        if !is_key(key) {
            return Err(ConstraintError::Key(key.to_owned()));
        }
        if let Some(value) = values.iter().find(|value| !is_value(value)) {
            return Err(invalid(value));
        }

        let subject = Subject::parse(key)?;
        let condition = if subject == Subject::Ip {
            let subnets =
                values.iter().map(|value| parse_subnet(value).ok_or_else(|| invalid(value)));
            Condition::InSubnets(subnets.collect::<Result<_, _>>()?)
        } else {
            let sorted = BTreeSet::from_iter(values.iter().map(|value| value.to_lowercase()));
            Condition::OneOf(Vec::from_iter(sorted))
        };

        Ok(Self { subject, condition, is_negated })
    }

    /// Whether the node satisfies the constraint. An absent label satisfies only `!=`, `not in` and
    /// `not exists`.
    #[must_use]
    pub fn matches(&self, node: &Node) -> bool {
        let holds = self.subject.value(node).is_some_and(|actual| match &self.condition {
            Condition::OneOf(values) => contains_ignoring_case(values, actual),
            Condition::InSubnets(subnets) => actual
                .parse()
                .is_ok_and(|node: IpAddr| subnets.iter().any(|subnet| subnet.contains(&node))),
            Condition::Exists => true,
            Condition::Compares { bound, accepted } => parse_number(actual)
                .and_then(|number| number.partial_cmp(bound))
                .is_some_and(|order| accepted.contains(&order)),
        });

        holds != self.is_negated
    }
}

impl Subject {
    fn value<'a>(&self, node: &'a Node) -> Option<&'a str> {
        let description = &node.api.description;
        Some(match self {
            Self::Id => node.api.id.as_str(),
            Self::Hostname => &description.hostname,
            Self::Ip => &node.api.status.addr,
            Self::Role => node.role.as_str(),
            Self::Os => &description.platform.os,
            Self::Arch => &description.platform.architecture,
            Self::NodeLabel(label) => node.api.spec.labels.get(label)?,
            Self::EngineLabel(label) => description.engine.labels.get(label)?,
        })
    }

    fn parse_label(key: &str) -> Result<Self, ConstraintError> {
        match Self::parse(key) {
            Ok(subject @ (Self::NodeLabel(_) | Self::EngineLabel(_))) if is_key(key) => Ok(subject),
            _ => Err(ConstraintError::NoLabel(key.to_owned())),
        }
    }

    fn parse(key: &str) -> Result<Self, ConstraintError> {
        let label = |prefix: &str| {
            let (head, label) = key.split_at_checked(prefix.len())?;
            let is_label = head.eq_ignore_ascii_case(prefix) && !label.is_empty();
            if is_label { Some(label.to_owned()) } else { None }
        };

        Ok(match key.to_ascii_lowercase().as_str() {
            "node.id" => Self::Id,
            "node.hostname" => Self::Hostname,
            "node.ip" => Self::Ip,
            "node.role" => Self::Role,
            "node.platform.os" => Self::Os,
            "node.platform.arch" => Self::Arch,
            _ => match (label(NODE_LABELS), label(ENGINE_LABELS)) {
                (Some(label), _) => Self::NodeLabel(label),
                (None, Some(label)) => Self::EngineLabel(label),
                (None, None) => return Err(ConstraintError::UnknownKey(key.to_owned())),
            },
        })
    }
}

/// Whether the scheduler can spread tasks over this descriptor.
#[must_use]
pub fn is_spread_descriptor(descriptor: &str) -> bool {
    SpreadKey::parse(descriptor).is_some()
}

/// The label that a spread preference names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SpreadKey {
    NodeLabel(String),
    EngineLabel(String),
}

impl SpreadKey {
    /// Parses a spread descriptor. Returns `None` unless it names a label.
    pub fn parse(descriptor: &str) -> Option<Self> {
        match Subject::parse(descriptor) {
            Ok(Subject::NodeLabel(label)) => Some(Self::NodeLabel(label)),
            Ok(Subject::EngineLabel(label)) => Some(Self::EngineLabel(label)),
            _ => None,
        }
    }

    /// Returns the node's value. An absent label counts as the empty value and forms its own
    /// branch.
    pub fn value<'a>(&self, node: &'a Node) -> &'a str {
        match self {
            Self::NodeLabel(label) => node.api.spec.labels.get(label),
            Self::EngineLabel(label) => node.api.description.engine.labels.get(label),
        }
        .map_or("", String::as_str)
    }
}

fn is_key(key: &str) -> bool {
    let mut bytes = key.bytes();
    key.len() >= 2
        && bytes.next().is_some_and(|first| first.is_ascii_alphabetic() || first == b'_')
        && bytes.all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
}

fn is_value(value: &str) -> bool {
    !value.is_empty()
        && value.bytes().all(|b| {
            b.is_ascii_alphanumeric()
                || b.is_ascii_whitespace()
                || b":-_.*()?+[]\\^$|/".contains(&b)
        })
}

fn contains_ignoring_case(sorted: &[String], actual: &str) -> bool {
    let contains = |text: &str| {
        sorted
            .binary_search_by(|value| {
                value.bytes().cmp(text.bytes().map(|b| b.to_ascii_lowercase()))
            })
            .is_ok()
    };
    contains(actual) || !actual.is_ascii() && contains(&actual.to_lowercase())
}

/// Returns the text after a whole word, regardless of its case.
fn strip_word<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    let (head, rest) = text.split_at_checked(word.len())?;
    let is_word = head.eq_ignore_ascii_case(word) && !rest.starts_with(char::is_alphanumeric);
    if is_word { Some(rest.trim_start()) } else { None }
}

/// Accepts only decimal notation, so that a label such as `inf` or `1e5` is no number.
fn parse_number(text: &str) -> Option<f64> {
    let is_decimal = text.bytes().all(|b| b.is_ascii_digit() || b"+-.".contains(&b));
    if is_decimal { text.parse().ok() } else { None }
}

fn parse_subnet(text: &str) -> Option<IpNet> {
    match text.split_once('/') {
        Some((address, bits)) => IpNet::new(address.parse().ok()?, bits.parse().ok()?).ok(),
        None => text.parse::<IpAddr>().ok().map(IpNet::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::{NodeId, Role, Timestamp};

    fn node() -> Node {
        let mut node =
            swarm_fixtures::ready_node(NodeId::from_random([7; 16]), "Alpha", Timestamp::default());
        node.role = Role::Manager;
        node.api.spec.labels.insert("zone".into(), "East 1".into());
        node.api.description.engine.labels.insert("disk".into(), "ssd".into());
        for (name, value) in
            [("cores", "16"), ("empty", ""), ("limit", "inf"), ("note", "not in (a)")]
        {
            node.api.spec.labels.insert(name.into(), value.into());
        }
        node.api.status.addr = "10.1.2.3".into();
        node
    }

    #[track_caller]
    fn matches(text: &str) -> bool {
        Constraint::parse(text).expect("parses").matches(&node())
    }

    #[test]
    fn every_key_is_compared_whole_and_ignoring_case() {
        assert!(matches(&format!("node.id == {}", NodeId::from_random([7; 16]))));
        assert!(matches("node.hostname==ALPHA"));
        assert!(!matches("node.hostname==alph"));
        assert!(matches("node.role == manager"));
        assert!(matches("NODE.ROLE != worker"));
        assert!(matches("node.platform.os==linux"));
        assert!(matches("node.platform.arch==x86_64"));
        assert!(!matches("node.platform.arch==amd64"));
        assert!(matches("node.labels.zone==east 1"));
        assert!(matches("engine.labels.disk != hdd"));
    }

    #[test]
    fn an_absent_label_is_empty() {
        assert!(matches("node.labels.missing!=x"));
        assert!(!matches("node.labels.missing==x"));
        assert!(!matches("node.labels.Zone==east 1"), "label names keep their case");
    }

    #[test]
    fn addresses_match_themselves_and_their_subnets() {
        assert!(matches("node.ip==10.1.2.3"));
        assert!(matches("node.ip==10.1.0.0/16"));
        assert!(!matches("node.ip==10.2.0.0/16"));
        assert!(matches("node.ip!=10.2.0.0/16"));
        assert!(matches("node.ip==0.0.0.0/0"));
        assert!(!matches("node.ip==fe80::/64"));
    }

    #[test]
    fn a_list_and_exists_have_exact_negations() {
        for (key, condition, expected) in [
            ("node.labels.zone", "in (west, EAST 1)", true),
            ("node.labels.zone", "IN(east,west)", false),
            ("node.labels.missing", "in (a)", false),
            ("node.hostname", "in (Zeta, beta, Gamma, beta, alpha)", true),
            ("node.ip", "in (10.9.9.9, 10.1.0.0/16)", true),
            ("node.labels.empty", "exists", true),
            ("engine.labels.disk", "exists", true),
            ("node.labels.disk", "exists", false),
        ] {
            assert_eq!(matches(&format!("{key} {condition}")), expected, "{key} {condition}");
            assert_eq!(
                matches(&format!(" {key}  not {condition} ")),
                !expected,
                "{key} not {condition}"
            );
        }
    }

    #[test]
    fn only_numbers_compare() {
        for (comparison, expected) in [
            (">9", true),
            (">16", false),
            (" >= 16.0", true),
            ("<=16", true),
            ("<16", false),
            ("> -0.5", true),
        ] {
            assert_eq!(
                matches(&format!("node.labels.cores{comparison}")),
                expected,
                "{comparison}"
            );
        }
        for label in ["missing", "empty", "zone", "limit"] {
            assert!(
                !matches(&format!("node.labels.{label} < 1"))
                    && !matches(&format!("node.labels.{label} >= 1")),
                "{label}"
            );
        }
    }

    #[test]
    fn the_value_of_a_docker_constraint_stays_text() {
        assert!(matches("node.labels.note == not in (a)"));
        assert!(!matches("node.labels.zone == exists"));
        assert!(!matches("node.labels.cores == 16.0"));
    }

    #[test]
    fn malformed_constraints_name_their_error() {
        let error = |text: &str| Constraint::parse(text).expect_err("must fail").to_string();
        assert_eq!(error("node.role"), "constraint expected one operator from ==, !=");
        assert_eq!(error("node.role=manager"), "constraint expected one operator from ==, !=");
        assert_eq!(error("no de==x"), "key 'no de' is invalid");
        assert_eq!(error("node.role=="), "value '' is invalid");
        assert_eq!(error("node.labels.a==ä"), "value 'ä' is invalid");
        assert_eq!(error("node.ip==10.1"), "value '10.1' is invalid");
        for text in [
            "node.role = manager",
            "node.labels.a=>1",
            "node.labels.a inside (b)",
            "node.labels.a exists b",
            "a not",
            "a ää",
        ] {
            assert_eq!(error(text), "constraint expected one operator from ==, !=");
        }
        assert_eq!(error("node.labels.a in (b,)"), "value '' is invalid");
        assert_eq!(
            error("node.labels.a in b, c"),
            "value 'b, c' is invalid: expected a list such as (a, b)"
        );
        assert_eq!(
            error("node.labels.a > 8G"),
            "value '8G' is invalid: expected a number such as 16 or 2.5"
        );
        assert!(
            error("node.hostname > 1").starts_with("key 'node.hostname' is invalid: exists, <")
        );
        assert!(error("node.rack==1").starts_with("key 'node.rack' is unknown"));
        assert!(error("node.labels.==1").starts_with("key 'node.labels.' is unknown"));
    }
}
