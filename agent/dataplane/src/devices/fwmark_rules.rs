//! The policy routing rules that send marked replies back to the node at which their connection
//! entered the routing mesh.
//!
//! The kernel evaluates rules linearly for each packet, and a cluster may have a thousand nodes.
//! Unmarked packets therefore match the first rule, and marked packets jump to a group of 32 nodes.

use std::fmt;

use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};

use crate::desired::Family;
use crate::devices::kernel::address_family;
use crate::devices::routes::MAIN;

/// A node's mark and routing table number are this base plus its index.
pub(crate) const NODE_MARKS: u32 = 0x1_0000;

/// The mark bits that distinguish the nodes within a group.
const IN_GROUP: u32 = 0x1f;

/// The kernel evaluates lower priorities first. Its default rules start at 32766.
const PRIORITY_UNMARKED: u32 = 100;
const PRIORITY_GROUPS: u32 = 200;
const PRIORITY_NODES: u32 = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MarkRule {
    family: Family,
    priority: u32,
    mark: u32,
    mask: u32,
    target: Target,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Table(u32),
    /// Jumps to the first rule with this priority.
    Priority(u32),
}

/// Returns the rules for replies to `node`, including those shared with other nodes.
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
    /// Returns `None` if the rule does not match on the mark.
    pub(crate) fn read(family: Family, message: &RuleMessage) -> Option<Self> {
        let mut priority = 0;
        let mut mark = 0;
        let mut mask = None;
        let mut table = u32::from(message.header.table);
        let mut target = None;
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

        Some(Self {
            family,
            priority,
            mark,
            mask: mask?,
            target: target.map_or(Target::Table(table), Target::Priority),
        })
    }

    pub(crate) fn message(self) -> RuleMessage {
        let mut message = RuleMessage::default();
        message.header.family = address_family(self.family);

        let (action, to) = match self.target {
            Target::Table(table) => (RuleAction::ToTable, RuleAttribute::Table(table)),
            Target::Priority(priority) => (RuleAction::Goto, RuleAttribute::Goto(priority)),
        };
        message.header.action = action;

        let Self { priority, mark, mask, .. } = self;
        message.attributes = vec![
            RuleAttribute::Priority(priority),
            RuleAttribute::FwMark(mark),
            RuleAttribute::FwMask(mask),
            to,
        ];
        message
    }
}

impl fmt::Display for MarkRule {
    /// Uses the format of `ip rule`.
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

    /// Returns the table that a mark selects and the number of rules evaluated.
    fn walk(rules: &BTreeSet<(u32, MarkRule)>, mark: u32) -> (Option<u32>, usize) {
        let mut from = 0;
        let mut tried = 0;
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
        let rules = (1..=1000)
            .flat_map(|node| rules_of(node, Family::V4))
            .map(|rule| (rule.priority, rule))
            .collect();
        assert_eq!(walk(&rules, 0), (Some(MAIN), 1));
        for node in 1..=1000 {
            let mark = NODE_MARKS + node;
            let (table, tried) = walk(&rules, mark);
            assert!(
                table == Some(mark) && tried <= 65,
                "node {node}: {table:?} after {tried} rules"
            );
        }
        assert_eq!(walk(&rules, NODE_MARKS + 2000).0, None, "an unknown node has no return route");
    }
}
