//! Parses placement constraints (`key==value`, `key!=value`) and spread descriptors, and evaluates them on nodes.

use ipnet::IpNet;
use std::net::IpAddr;
use swarm_state::Node;

const NODE_LABELS: &str = "node.labels.";
const ENGINE_LABELS: &str = "engine.labels.";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Constraint {
    subject: Subject,
    equal: bool,
    value: Value,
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

#[derive(Debug, Clone, PartialEq, Eq)]
enum Value {
    /// Stored in lower case, because the comparison ignores case.
    Text(String),
    Subnet(IpNet),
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
        "key '{0}' is unknown: expected node.id, node.hostname, node.ip, node.role, node.platform.os, node.platform.arch, \
         node.labels.<label> or engine.labels.<label>"
    )]
    UnknownKey(String),
}

pub fn parse_constraints(texts: &[String]) -> Result<Vec<Constraint>, ConstraintError> {
    texts.iter().map(|text| Constraint::parse(text)).collect()
}

impl Constraint {
    pub fn parse(text: &str) -> Result<Self, ConstraintError> {
        let (key, value, equal) = match (text.split_once("=="), text.split_once("!=")) {
            (Some((key, value)), _) => (key.trim(), value.trim(), true),
            (None, Some((key, value))) => (key.trim(), value.trim(), false),
            (None, None) => return Err(ConstraintError::Operator),
        };
        if !is_key(key) {
            return Err(ConstraintError::Key(key.to_owned()));
        }
        if !is_value(value) {
            return Err(ConstraintError::Value(value.to_owned()));
        }
        let subject = Subject::parse(key)?;
        let value = match subject {
            Subject::Ip => Value::Subnet(parse_subnet(value).ok_or_else(|| ConstraintError::Value(value.to_owned()))?),
            _ => Value::Text(value.to_lowercase()),
        };
        Ok(Self { subject, equal, value })
    }

    /// Whether the node satisfies the constraint. An absent label counts as empty.
    #[must_use]
    pub fn matches(&self, node: &Node) -> bool {
        let description = &node.api.description;
        let actual = match &self.subject {
            Subject::Id => node.api.id.as_str(),
            Subject::Hostname => &description.hostname,
            Subject::Ip => &node.api.status.addr,
            Subject::Role => node.role.as_str(),
            Subject::Os => &description.platform.os,
            Subject::Arch => &description.platform.architecture,
            Subject::NodeLabel(label) => node.api.spec.labels.get(label).map_or("", String::as_str),
            Subject::EngineLabel(label) => description.engine.labels.get(label).map_or("", String::as_str),
        };
        let same = match &self.value {
            Value::Text(value) => equal_ignoring_case(actual, value),
            Value::Subnet(subnet) => actual.parse().is_ok_and(|node: IpAddr| subnet.contains(&node)),
        };
        same == self.equal
    }
}

impl Subject {
    fn parse(key: &str) -> Result<Self, ConstraintError> {
        let label = |prefix: &str| {
            let (head, label) = key.split_at_checked(prefix.len())?;
            (head.eq_ignore_ascii_case(prefix) && !label.is_empty()).then(|| label.to_owned())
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
pub(crate) enum SpreadKey {
    NodeLabel(String),
    EngineLabel(String),
}

impl SpreadKey {
    /// Parses a spread descriptor. Returns `None` unless it names a label.
    pub(crate) fn parse(descriptor: &str) -> Option<Self> {
        match Subject::parse(descriptor) {
            Ok(Subject::NodeLabel(label)) => Some(Self::NodeLabel(label)),
            Ok(Subject::EngineLabel(label)) => Some(Self::EngineLabel(label)),
            _ => None,
        }
    }

    /// Returns the node's value. An absent label counts as the empty value and forms its own branch.
    pub(crate) fn value<'a>(&self, node: &'a Node) -> &'a str {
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
    !value.is_empty() && value.bytes().all(|b| b.is_ascii_alphanumeric() || b.is_ascii_whitespace() || b":-_.*()?+[]\\^$|/".contains(&b))
}

fn equal_ignoring_case(actual: &str, lower: &str) -> bool {
    actual.eq_ignore_ascii_case(lower) || !actual.is_ascii() && actual.to_lowercase() == lower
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
        let mut node = swarm_fixtures::ready_node(NodeId::from_random([7; 16]), "Alpha", Timestamp::default());
        node.role = Role::Manager;
        node.api.spec.labels.insert("zone".into(), "East 1".into());
        node.api.description.engine.labels.insert("disk".into(), "ssd".into());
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
    fn malformed_constraints_name_their_error() {
        let error = |text: &str| Constraint::parse(text).expect_err("must fail").to_string();
        assert_eq!(error("node.role"), "constraint expected one operator from ==, !=");
        assert_eq!(error("node.role=manager"), "constraint expected one operator from ==, !=");
        assert_eq!(error("no de==x"), "key 'no de' is invalid");
        assert_eq!(error("node.role=="), "value '' is invalid");
        assert_eq!(error("node.labels.a==ä"), "value 'ä' is invalid");
        assert_eq!(error("node.ip==10.1"), "value '10.1' is invalid");
        assert!(error("node.rack==1").starts_with("key 'node.rack' is unknown"));
        assert!(error("node.labels.==1").starts_with("key 'node.labels.' is unknown"));
    }
}
