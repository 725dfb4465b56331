//! Selects and orders nodes, and protects the quorum.

use crate::destination::SSH_LABEL;
use swarm_types::{Availability, Labels, Node, NodeId, NodeState, Reachability, Role};

/// The facts of a node that maintenance needs.
#[derive(Debug, Clone)]
pub struct Member {
    pub id: NodeId,
    /// The node chooses its host name, so the name never becomes a destination.
    pub name: String,
    pub labels: Labels,
    pub availability: Availability,
    pub state: NodeState,
    /// The desired role.
    pub role: Role,
    /// `None` outside the Raft membership.
    pub reachability: Option<Reachability>,
    pub is_leader: bool,
}

impl From<Node> for Member {
    fn from(node: Node) -> Self {
        Self {
            id: node.id,
            name: if node.description.hostname.is_empty() {
                node.id.to_string()
            } else {
                node.description.hostname
            },
            labels: node.spec.labels,
            availability: node.spec.availability,
            state: node.status.state,
            role: node.spec.role,
            reachability: node.manager_status.as_ref().map(|status| status.reachability),
            is_leader: node.manager_status.is_some_and(|status| status.leader),
        }
    }
}

impl Member {
    #[must_use]
    pub fn destination(&self) -> Option<&str> {
        self.labels.get(SSH_LABEL).map(String::as_str)
    }

    #[must_use]
    pub fn is_manager(&self) -> bool {
        self.reachability.is_some()
    }

    /// Whether the node counts towards the quorum, and no demotion is pending.
    #[must_use]
    pub fn supports_quorum(&self) -> bool {
        self.role == Role::Manager && self.reachability == Some(Reachability::Reachable)
    }

    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.state == NodeState::Ready && (self.role == Role::Worker || self.supports_quorum())
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    #[error("{0} is not a host of this swarm; see `swarm host ls`")]
    Unknown(String),
    #[error("several nodes match {0}; use the id from `swarm node ls`")]
    Ambiguous(String),
    #[error(
        "the quorum needs {needed} of the other managers, but has {reachable}; start or remove \
         the unreachable ones first"
    )]
    Quorum { reachable: usize, needed: usize },
    #[error(
        "the last manager cannot be removed; promote another node, or end the swarm with `swarm \
         leave --force` on that host"
    )]
    LastManager,
    #[error(
        "the reboot of manager {0} is unfinished; wait for it, or continue it with `swarm host \
         reboot {0}`"
    )]
    Rebooting(String),
}

/// Finds nodes by id, host name or SSH destination. No name selects all nodes.
pub fn select_members(members: &[Member], names: &[String]) -> Result<Vec<Member>, MemberError> {
    let ids = names.iter().map(|name| find_member(members, name)).collect::<Result<Vec<_>, _>>()?;

    let selected = members.iter().filter(|member| names.is_empty() || ids.contains(&member.id));
    Ok(selected.cloned().collect())
}

fn find_member(members: &[Member], name: &str) -> Result<NodeId, MemberError> {
    if let Some(member) = members.iter().find(|member| member.id.as_str() == name) {
        return Ok(member.id);
    }

    let mut matches =
        members.iter().filter(|member| member.name == name || member.destination() == Some(name));
    match (matches.next(), matches.next()) {
        (Some(member), None) => Ok(member.id),
        (Some(_), Some(_)) => Err(MemberError::Ambiguous(name.to_owned())),
        (None, _) => Err(MemberError::Unknown(name.to_owned())),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoleOrder {
    ManagersFirst,
    WorkersFirst,
}

/// Unhealthy nodes come first in their role, so that a repeated command stops at the same fault and
/// does not spread it. The leader is the last manager, which costs only one election.
pub fn sort_members(members: &mut [Member], order: RoleOrder) {
    let is_late = |member: &Member| member.is_manager() == (order == RoleOrder::WorkersFirst);
    members.sort_by_cached_key(|member| {
        (is_late(member), member.is_healthy(), member.is_leader, member.name.clone())
    });
}

/// Checks that the other managers keep the quorum. One or two managers lose it in any restart, so
/// they only all have to be up.
pub fn check_restart(members: &[Member], id: NodeId) -> Result<(), MemberError> {
    if !members.iter().any(|member| member.id == id && member.is_manager()) {
        return Ok(());
    }

    let others: Vec<_> =
        members.iter().filter(|member| member.is_manager() && member.id != id).collect();
    let quorum = others.len().div_ceil(2) + 1;
    require_reachable(&others, quorum.min(others.len()))
}

/// Checks a series of restarts. Each manager is reachable after its turn, because the series stops
/// otherwise.
pub fn check_restarts(members: &[Member], series: &[Member]) -> Result<(), MemberError> {
    let mut members = members.to_vec();
    for manager in series.iter().filter(|member| member.is_manager()) {
        check_restart(&members, manager.id)?;
        for member in members.iter_mut().filter(|member| member.id == manager.id) {
            member.reachability = Some(Reachability::Reachable);
        }
    }

    Ok(())
}

/// Checks that the remaining managers have a quorum of their own.
pub fn check_removal(members: &[Member], removed: &[NodeId]) -> Result<(), MemberError> {
    let stays = |member: &&Member| {
        member.is_manager() && member.role == Role::Manager && !removed.contains(&member.id)
    };
    let others: Vec<_> = members.iter().filter(stays).collect();

    if others.is_empty() {
        Err(MemberError::LastManager)
    } else {
        require_reachable(&others, others.len() / 2 + 1)
    }
}

fn require_reachable(managers: &[&Member], needed: usize) -> Result<(), MemberError> {
    let reachable = managers.iter().filter(|member| member.supports_quorum()).count();
    if reachable < needed { Err(MemberError::Quorum { reachable, needed }) } else { Ok(()) }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// `L` is the leader, `M` a manager, `D` a manager with a pending demotion, and `W` a worker. A
    /// node in lower case is down.
    pub(crate) fn members(letters: &str) -> Vec<Member> {
        let member = |(index, letter): (usize, char)| Member {
            id: NodeId::parse(&index.to_string().repeat(25)).unwrap(),
            name: format!("h{index}"),
            labels: [(SSH_LABEL.to_owned(), format!("ops@h{index}"))].into(),
            availability: Availability::Active,
            state: if letter.is_uppercase() { NodeState::Ready } else { NodeState::Down },
            role: if "LMm".contains(letter) { Role::Manager } else { Role::Worker },
            reachability: "LMmD".contains(letter).then_some(if letter == 'm' {
                Reachability::Unreachable
            } else {
                Reachability::Reachable
            }),
            is_leader: letter == 'L',
        };
        letters.chars().enumerate().map(member).collect()
    }

    fn names(members: &[Member]) -> String {
        Vec::from_iter(members.iter().map(|member| member.name.as_str())).join(" ")
    }

    #[test]
    fn the_first_node_restarts_or_leaves_only_with_a_quorum() {
        for (letters, may_restart, may_leave) in [
            ("LW", true, false),
            ("LM", true, true),
            ("LMM", true, true),
            ("LMm", false, false),
            ("LMD", false, true),
            ("mLM", true, true),
            ("WLMm", true, true),
            ("LMMm", false, true),
            ("LMMMm", true, true),
            ("LMMmm", false, false),
        ] {
            let members = members(letters);
            assert_eq!(check_restart(&members, members[0].id).is_ok(), may_restart, "{letters}");
            assert_eq!(check_removal(&members, &[members[0].id]).is_ok(), may_leave, "{letters}");
        }
        let members = members("LMW");
        assert_eq!(
            check_removal(&members, &[members[0].id, members[1].id]),
            Err(MemberError::LastManager)
        );
    }

    #[test]
    fn unhealthy_nodes_come_first_and_the_leader_last() {
        let mut members = members("LWMmw");
        sort_members(&mut members, RoleOrder::ManagersFirst);
        assert_eq!(names(&members), "h3 h2 h0 h4 h1");
        assert_eq!(check_restarts(&members, &members), Ok(()));
        assert_eq!(
            check_restarts(&members, &members[1..]),
            Err(MemberError::Quorum { reachable: 1, needed: 2 })
        );
        sort_members(&mut members, RoleOrder::WorkersFirst);
        assert_eq!(names(&members), "h4 h1 h3 h2 h0");
    }

    #[test]
    fn a_host_name_cannot_take_the_place_of_another_node() {
        let mut members = members("LWWW");
        members[2].name = "ops@h0".to_owned();
        members[3].name = members[0].id.to_string();
        let select = |text: &str| {
            select_members(&members, &Vec::from_iter(text.split(' ').map(str::to_owned)))
                .map(|found| names(&found))
        };
        assert_eq!(select("h1 ops@h1").unwrap(), "h1");
        assert_eq!(select(members[0].id.as_str()).unwrap(), "h0");
        assert_eq!(select("ops@h0"), Err(MemberError::Ambiguous("ops@h0".to_owned())));
        assert_eq!(select("h1 h9"), Err(MemberError::Unknown("h9".to_owned())));
    }
}
