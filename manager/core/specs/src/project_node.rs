//! Writes the tie of `--compose`, and tells it from a constraint that a person has chosen.
//!
//! For example, `db` binds `./data`, so its project has the constraint `node.id==n1`. A restore may
//! move that home, and only a deployment lifts the constraint for a move.

use super::homes::SpecConstraints;
use swarm_state::{Service, State};
use swarm_types::{
    NodeId, ServiceSpec,
    access::stack_of,
    deploy::{COMPOSE_LABEL, NODE_CONSTRAINT},
};

/// Returns the node to which `--compose` has tied the service.
pub fn find_project_node(state: &State, service: &Service) -> Option<NodeId> {
    read_project_node(state, SpecConstraints::of(&service.current.spec))
}

/// Like [`find_project_node`], for any revision of a service.
pub fn read_project_node(state: &State, own: SpecConstraints<'_>) -> Option<NodeId> {
    // The constraint of any other service is the choice of its author.
    if !own.labels.contains_key(COMPOSE_LABEL) || stack_of(own.labels).is_none() {
        return None;
    }

    let tie = own.node_tie()?;
    if own.is_required(state, tie) { None } else { own.node_of(state, tie) }
}

/// Ties the service of a Compose file to a node that the constraints of the file allow. It keeps
/// the tie of the `deployed` spec if that leads there, so an unchanged file changes no spec.
pub fn add_tie(
    state: &State,
    spec: &mut ServiceSpec,
    deployed: Option<&ServiceSpec>,
    node: NodeId,
) {
    let own = SpecConstraints::of(spec);

    // The file itself may name the node from which a restore has taken the service.
    let mut texts = own.texts.to_vec();
    for text in &mut texts {
        let leads_away = own.resolve_one(state, text).is_ok_and(|constraint| {
            state.node(node).is_some_and(|chosen| !constraint.matches(chosen))
        });
        if leads_away {
            *text = spell_without_home(state, own, text);
        }
    }

    if !texts.iter().any(|text| own.node_of(state, text) == Some(node)) {
        let tie = match deployed.map(SpecConstraints::of) {
            Some(old) if old.tied_node(state) == Some(node) => old.node_tie().map(str::to_owned),
            _ => None,
        };
        let new_tie = || spell_without_home(state, own, &format!("{NODE_CONSTRAINT}{node}"));
        texts.push(tie.unwrap_or_else(new_tie));
    }

    spec.task_template.placement.get_or_insert_default().constraints = texts;
}

/// A home belongs to the exact text of a tie, and trailing spaces do not change a constraint. So
/// the new revision gets the former node, and a rollback still returns to the home.
fn spell_without_home(state: &State, own: SpecConstraints<'_>, text: &str) -> String {
    let mut spelling = text.to_owned();
    while own.find_home(state, &spelling).is_some() {
        spelling.push(' ');
    }
    spelling
}
