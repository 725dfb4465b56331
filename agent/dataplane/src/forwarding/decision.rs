//! Decides who answers for the forwarding of one address family. It reads nothing from the host.

use serde::{Deserialize, Serialize};

/// Who answers for the packets that the host forwards between other machines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Owner {
    /// The agent has not needed forwarding, and has no opinion.
    #[default]
    Unclaimed,
    /// The agent drops them. This lasts until a reboot, or until the host's configuration declares
    /// a router.
    Agent,
    /// The policy of `FORWARD` drops them, usually because dockerd has turned forwarding on.
    Firewall,
    /// The host forwarded before the agent needed it. It is a router, so they pass.
    Operator,
    /// The host's configuration declares a router, so they pass.
    Declaration,
    /// They pass, and nothing tells whether they should. The doctor asks.
    Unexplained,
}

/// The facts about one address family.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facts {
    /// The agent's networks or its bridges need forwarding.
    pub(super) is_needed: bool,
    pub(super) is_on: bool,
    /// The configuration of the kernel or of dockerd says that the host is a router.
    pub(super) is_declared_router: bool,
    /// The agent's drop chain exists. The operator answers the doctor by creating it.
    pub(super) has_drop_chain: bool,
    /// The policy of `FORWARD` is `DROP`.
    pub(super) has_drop_policy: bool,
    /// `FORWARD` has rules of dockerd.
    pub(super) has_engine_rules: bool,
}

/// Returns the new owner. The first row that applies decides.
pub(super) fn decide_owner(previous: Owner, facts: Facts) -> Owner {
    match (previous, facts) {
        (_, Facts { is_declared_router: true, .. }) => Owner::Declaration,

        // The chain outlasts the agent's need, because containers may have come to rely on
        // forwarding.
        (Owner::Agent, _) | (_, Facts { has_drop_chain: true, .. }) => Owner::Agent,

        // The agent is about to turn forwarding on.
        (_, Facts { is_on: false, is_needed: true, .. }) => Owner::Agent,
        (_, Facts { is_on: false, .. }) => Owner::Unclaimed,

        (_, Facts { has_drop_policy: true, .. }) => Owner::Firewall,

        // A flush has taken the policy together with dockerd's rules, and dockerd never sets the
        // policy again.
        (Owner::Firewall, Facts { has_engine_rules: false, .. }) => Owner::Agent,
        // Only the policy or the declaration is gone. That may be the operator's intent, or a side
        // effect of `ufw disable` or of a tool.
        (Owner::Firewall | Owner::Declaration | Owner::Unexplained, _) => Owner::Unexplained,

        // The host forwarded before the agent needed it.
        (Owner::Unclaimed | Owner::Operator, _) => Owner::Operator,
    }
}

#[cfg(test)]
mod tests {
    use super::Owner::{Agent, Declaration, Firewall, Operator, Unclaimed, Unexplained};
    use super::*;

    fn parse_facts(words: &str) -> Facts {
        let has = |fact| words.split(' ').any(|word| word == fact);
        Facts {
            is_needed: has("needed"),
            is_on: has("on"),
            is_declared_router: has("declared"),
            has_drop_chain: has("chain"),
            has_drop_policy: has("policy"),
            has_engine_rules: has("engine"),
        }
    }

    #[test]
    fn each_situation_has_its_owner() {
        let situations = [
            ("the agent starts before dockerd", Unclaimed, "needed", Agent),
            ("the agent starts after ufw", Unclaimed, "needed policy", Agent),
            ("dockerd starts first", Unclaimed, "needed on policy engine", Firewall),
            ("the host is a router already", Unclaimed, "needed on engine", Operator),
            ("a router restarts its firewall", Operator, "needed on", Operator),
            ("a router stops forwarding", Operator, "needed", Agent),
            (
                "the operator declares a router later",
                Agent,
                "needed on chain declared",
                Declaration,
            ),
            ("the operator deletes the declaration", Declaration, "needed on engine", Unexplained),
            ("a flush takes the agent's chain", Agent, "needed on", Agent),
            ("a flush follows a leave", Agent, "on", Agent),
            (
                "dockerd adds its policy to the agent's chain",
                Agent,
                "needed on chain policy engine",
                Agent,
            ),
            ("the agent has lost its record", Unclaimed, "needed on chain", Agent),
            ("a flush takes dockerd's policy", Firewall, "needed on", Agent),
            ("only dockerd's policy is gone", Firewall, "needed on engine", Unexplained),
            ("the question is open", Unexplained, "needed on engine", Unexplained),
            ("the answer is a policy", Unexplained, "needed on policy engine", Firewall),
            ("the answer is a router", Unexplained, "on declared", Declaration),
            ("the answer is no router", Unexplained, "on chain", Agent),
            ("the operator turns forwarding off after a leave", Unexplained, "", Unclaimed),
        ];

        for (situation, previous, facts, expected) in situations {
            assert_eq!(decide_owner(previous, parse_facts(facts)), expected, "{situation}");
        }
    }

    #[test]
    fn the_agent_turns_forwarding_on_without_its_chain_only_for_a_declared_router() {
        for previous in [Unclaimed, Agent, Firewall, Operator, Declaration, Unexplained] {
            for facts in
                ["needed", "needed chain", "needed policy", "needed engine", "needed policy engine"]
            {
                assert_eq!(
                    decide_owner(previous, parse_facts(facts)),
                    Agent,
                    "{previous:?} with {facts}"
                );
            }
        }
    }
}
