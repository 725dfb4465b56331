//! Formats the entries of a namespace for diagnoses and for the log.

use std::collections::BTreeMap;
use std::fmt;

use crate::desired::Family;
use crate::devices::kernel::Link;
use crate::devices::routes::{Key, MAIN, Value};

pub(crate) const ADDRESSES: &str = "addresses";

/// The devices of a namespace, and the name of the VXLAN device that the entries refer to.
pub(crate) type DeviceContext<'a> = (&'a BTreeMap<String, Link>, &'a str);

pub(crate) fn kind(key: Key) -> &'static str {
    match key {
        Key::Address(_) | Key::Router(..) => ADDRESSES,
        Key::Neighbour(_) => "neighbours",
        Key::Forwarding(_) => "forwarding",
        Key::Rule(..) => "marks",
        Key::Route(..) => "routes",
    }
}

/// Formats an entry after its kind.
pub(crate) fn describe_entry(context: DeviceContext<'_>, key: Key, value: Value) -> String {
    let entry = format_entry(context, key, value);
    let list = if kind(key) == "forwarding" { "FDB" } else { kind(key) };
    format!("the entry `{entry}` of the {list}")
}

/// Formats an entry like `ip` and `bridge` do.
pub(crate) fn format_entry((links, vxlan): DeviceContext<'_>, key: Key, value: Value) -> String {
    let device = |index: u32| {
        links
            .iter()
            .find(|(_, link)| link.index == index)
            .map_or_else(|| format!("if{index}"), |(name, _)| name.clone())
    };

    let subject = match key {
        Key::Address(address) => format!("{address}/{} dev lo", Family::of(address).bits()),
        Key::Router(link, address) => {
            format!("{address}/{} dev {}", Family::of(address).bits(), device(link))
        }
        Key::Neighbour(hop) => format!("{hop} dev {vxlan}"),
        Key::Forwarding(mac) => format!("{} dev {vxlan}", Mac(&mac)),
        Key::Rule(rule) => rule.to_string(),
        Key::Route(_, destination, 0) if destination.is_unspecified() => "default".to_owned(),
        Key::Route(_, destination, bits) => format!("{destination}/{bits}"),
    };

    let suffix = match value {
        Value::Present => String::new(),
        Value::Mac(mac) => format!(" lladdr {}", Mac(&mac)),
        Value::Vtep(vtep, None) => format!(" dst {vtep}"),
        Value::Vtep(vtep, Some(vni)) => format!(" dst {vtep} vni {vni}"),
        Value::Unreachable => return format!("unreachable {subject}"),
        Value::Link(index) => format!(" dev {}", device(index)),
        Value::Via(hop, index) => format!(" via {hop} dev {}", device(index)),
    };

    let table = match key {
        Key::Route(table, ..) if table != MAIN => format!(" table {table}"),
        _ => String::new(),
    };
    format!("{subject}{suffix}{table}")
}

pub(crate) struct Mac<'a>(pub(crate) &'a [u8]);

impl fmt::Display for Mac<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, byte) in self.0.iter().enumerate() {
            write!(f, "{}{byte:02x}", if position == 0 { "" } else { ":" })?;
        }
        Ok(())
    }
}
