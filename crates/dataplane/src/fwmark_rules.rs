//! The rules that lead marked packets back to the node that their connection came from.
//!
//! The kernel tries rules one by one for each packet, and a cluster may have a thousand nodes. So unmarked packets, which are
//! most, pass all of them by, and marked ones are led to the few rules of their group first.

use std::fmt;

use netlink_packet_route::AddressFamily;
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};

use crate::desired::Family;
use crate::routes::MAIN;

/// Marks and tables of the way back to a node are this plus the node's index.
pub(crate) const NODE_MARKS: u32 = 0x1_0000;

/// The bits of a mark that tell nodes of one group apart.
const IN_GROUP: u32 = 0x1f;

/// Priorities, of which the kernel tries the smallest first. They are all before those that it begins with (32766).
const PRIORITY_UNMARKED: u32 = 100;
const PRIORITY_GROUPS: u32 = 200;
const PRIORITY_NODES: u32 = 1000;

/// A rule that looks at the mark of packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MarkRule {
    family: Family,
    priority: u32,
    mark: u32,
    /// The bits of the mark that count.
    mask: u32,
    target: Target,
}

/// Where a rule leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Table(u32),
    /// The first rule of this priority, and on from there.
    Priority(u32),
}

/// The rules that a way back to this node needs, together with those that it shares with other nodes.
pub(crate) fn rules_of(node: u16, family: Family) -> [MarkRule; 3] {
    let mark = NODE_MARKS + u32::from(node);
    let group = PRIORITY_NODES + u32::from(node) / (IN_GROUP + 1);
    let rule = |priority, mark, mask, target| MarkRule { family, priority, mark, mask, target };
    [
        rule(PRIORITY_UNMARKED, 0, u32::MAX, Target::Table(MAIN)),
        rule(PRIORITY_GROUPS, mark & !IN_GROUP, !IN_GROUP, Target::Priority(group)),
        rule(group, mark, u32::MAX, Target::Table(mark)),
    ]
}

impl MarkRule {
    /// A rule as the kernel tells of it, if it looks at marks.
    pub(crate) fn read(family: Family, message: &RuleMessage) -> Option<Self> {
        let (mut priority, mut mark, mut mask, mut table, mut target) = (0, 0, None, u32::from(message.header.table), None);
        for attribute in &message.attributes {
            match attribute {
                RuleAttribute::Priority(value) => priority = *value,
                RuleAttribute::FwMark(value) => mark = *value,
                RuleAttribute::FwMask(value) => mask = Some(*value),
                RuleAttribute::Table(value) => table = *value,
                RuleAttribute::Goto(value) => target = Some(*value),
                _ => {}
            }
        }
        Some(Self { family, priority, mark, mask: mask?, target: target.map_or(Target::Table(table), Target::Priority) })
    }

    /// The rule as the kernel is told of it.
    pub(crate) fn message(self) -> RuleMessage {
        let mut message = RuleMessage::default();
        message.header.family = match self.family {
            Family::V4 => AddressFamily::Inet,
            Family::V6 => AddressFamily::Inet6,
        };
        let (action, to) = match self.target {
            Target::Table(table) => (RuleAction::ToTable, RuleAttribute::Table(table)),
            Target::Priority(priority) => (RuleAction::Goto, RuleAttribute::Goto(priority)),
        };
        message.header.action = action;
        let Self { priority, mark, mask, .. } = self;
        message.attributes = vec![RuleAttribute::Priority(priority), RuleAttribute::FwMark(mark), RuleAttribute::FwMask(mask), to];
        message
    }
}

impl fmt::Display for MarkRule {
    /// As `ip rule` shows it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { priority, mark, mask, .. } = self;
        write!(f, "{priority}: fwmark {mark:#x}")?;
        if *mask != u32::MAX || *mark == 0 {
            write!(f, "/{mask:#x}")?;
        }
        match self.target {
            Target::Table(MAIN) => write!(f, " lookup main"),
            Target::Table(table) => write!(f, " lookup {table}"),
            Target::Priority(priority) => write!(f, " goto {priority}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Which table a packet's way is looked up in, and how many rules the kernel tries for that.
    fn walk(rules: &BTreeSet<(u32, MarkRule)>, mark: u32) -> (Option<u32>, usize) {
        let (mut from, mut tried) = (0, 0);
        for (priority, rule) in rules {
            if *priority < from {
                continue;
            }
            tried += 1;
            if (rule.mark ^ mark) & rule.mask == 0 {
                match rule.target {
                    Target::Table(table) => return (Some(table), tried),
                    Target::Priority(target) => from = target,
                }
            }
        }
        (None, tried)
    }

    #[test]
    fn few_rules_are_tried_however_many_nodes_there_are() {
        let rules = (1..=1000).flat_map(|node| rules_of(node, Family::V4)).map(|rule| (rule.priority, rule)).collect();
        assert_eq!(walk(&rules, 0), (Some(MAIN), 1));
        for node in 1..=1000 {
            let mark = NODE_MARKS + node;
            let (table, tried) = walk(&rules, mark);
            assert!(table == Some(mark) && tried <= 65, "node {node}: {table:?} after {tried} rules");
        }
        assert_eq!(walk(&rules, NODE_MARKS + 2000).0, None, "a node that is gone has no way back");
    }
}
