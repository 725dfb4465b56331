//! Resolves the constraints of a service through the stored homes.
//!
//! For example, `db` has the tie `node.id==n1`, and a restore has brought its data to n4. The spec
//! keeps its text, and a [`Home`] says that it stands for n4. Everything that asks where a service
//! may run reads its constraints here.
//!
//! Invariant: a constraint that the policy of a stack requires has no home. So a home leads a
//! service only to a node that its deployer could name.

use super::constraint::{Constraint, ConstraintError};
use crate::predicates::is_node_gone;
use std::collections::BTreeMap;
use swarm_state::{Home, State};
use swarm_types::{
    Labels, NodeId, ServiceSpec, SharedSpec, TaskSpec, access::stack_of, deploy::NODE_CONSTRAINT,
};

/// The constraints of one revision of a service, as its spec has them.
#[derive(Debug, Clone, Copy)]
pub struct SpecConstraints<'a> {
    pub service: &'a str,
    pub labels: &'a Labels,
    pub texts: &'a [String],
}

impl<'a> SpecConstraints<'a> {
    #[must_use]
    pub fn of(spec: &'a ServiceSpec) -> Self {
        Self::new(&spec.name, &spec.labels, &spec.task_template)
    }

    #[must_use]
    pub fn of_template(template: &'a SharedSpec) -> Self {
        Self::new(&template.service_name, &template.service_labels, &template.template)
    }

    fn new(service: &'a str, labels: &'a Labels, template: &'a TaskSpec) -> Self {
        let texts = template.placement.as_ref().map_or(&[][..], |own| &own.constraints);
        Self { service, labels, texts }
    }

    /// Returns the constraints that a node must satisfy now.
    pub fn resolve(self, state: &State) -> Result<Vec<Constraint>, ConstraintError> {
        self.texts.iter().map(|text| self.resolve_one(state, text)).collect()
    }

    /// Reads the constraints of a Compose file. Its author means a node that is still there, and
    /// otherwise the node that has taken its place. Leaves out the malformed ones.
    #[must_use]
    pub fn resolve_in_file(self, state: &State) -> Vec<Constraint> {
        let resolve = |text: &String| {
            let named = Constraint::parse(text).ok()?;
            let is_present =
                state.nodes().any(|node| named.matches(node) && !is_node_gone(state, node.id()));
            if is_present { Some(named) } else { self.resolve_one(state, text).ok() }
        };
        self.texts.iter().filter_map(resolve).collect()
    }

    pub fn resolve_one(self, state: &State, text: &str) -> Result<Constraint, ConstraintError> {
        let named = Constraint::parse(text)?;
        match self.find_home(state, text) {
            Some(home) => Ok(named.with_values(&home.nodes)),
            None => Ok(named),
        }
    }

    /// Returns the node that the constraints require by its id.
    #[must_use]
    pub fn tied_node(self, state: &State) -> Option<NodeId> {
        self.node_of(state, self.node_tie()?)
    }

    /// Returns the first constraint with the form that `--compose` writes.
    pub fn node_tie(self) -> Option<&'a str> {
        self.texts.iter().map(String::as_str).find(|text| read_named_node(text).is_some())
    }

    /// Returns `None` if the constraint has another form than the tie of `--compose`.
    pub(crate) fn node_of(self, state: &State, text: &str) -> Option<NodeId> {
        let named = read_named_node(text)?;
        match self.find_home(state, text) {
            Some(home) => home.nodes.first()?.parse().ok(),
            None => Some(named),
        }
    }

    /// Returns each constraint that has a home, with the host names of that home.
    #[must_use]
    pub fn describe_homes(self, state: &State) -> BTreeMap<String, Vec<String>> {
        let mut homes = BTreeMap::new();
        for text in self.texts {
            let Some(home) = self.find_home(state, text) else { continue };
            let hosts = match self.node_of(state, text) {
                Some(node) => vec![state.hostname(node)],
                None => Vec::from_iter(home.nodes.iter().cloned()),
            };
            homes.insert(text.clone(), hosts);
        }
        homes
    }

    pub fn find_home<'s>(self, state: &'s State, text: &str) -> Option<&'s Home> {
        let home = state.cluster()?.homes.iter().find(|home| {
            home.tie == text && home.stack == self.stack() && home.services.contains(self.service)
        })?;
        if self.is_required(state, text) { None } else { Some(home) }
    }

    /// Whether an admin has set this constraint for the whole stack. It is then no tie, whatever
    /// the labels of a deployer say.
    pub fn is_required(self, state: &State, text: &str) -> bool {
        let policy = stack_of(self.labels).and_then(|stack| state.access().policy(stack));
        let mut required = policy.into_iter().flat_map(|policy| &policy.constraints);

        // Admission accepts `a == b` for `a==b`.
        required.any(|own| own.replace(' ', "") == text.replace(' ', ""))
    }

    pub fn stack(self) -> &'a str {
        stack_of(self.labels).unwrap_or_default()
    }
}

fn read_named_node(text: &str) -> Option<NodeId> {
    text.strip_prefix(NODE_CONSTRAINT)?.trim_end().parse().ok()
}
