//! Collects the violations of one object.

use crate::{
    StackNames, View,
    grants::{Field, equals_root, normalize_grant},
};
use std::collections::BTreeSet;
use swarm_protocol::restriction::has_stack_prefix;
use swarm_routing::defined_objects;
use swarm_state::State;
use swarm_types::{
    Labels,
    access::{Grant, GrantKind, StackCheck, StackPolicy, Violation, stack_of},
};

/// Further violations of one object appear once these are cured.
const VIOLATIONS_MAX: usize = 100;
/// A longer message is cut off. The client chooses parts of it.
const MESSAGE_CHARS_MAX: usize = 400;
/// Bounds the time of the checks. The budget of the stack bounds the copies of the spec.
const SPEC_BYTES_MAX: usize = 128 << 10;
const TEMPLATE_ACTIONS_MAX: usize = 16;

/// What a violation gives to a process in the task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Risk {
    /// Nothing: the rule only limits what a deployer may ask for.
    Deployment,
    OtherStacks,
    Host,
}

/// The source of a spec.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    Request,
    File(&'a StackFile),
    /// The state. Only violations of at least this risk count.
    Stored(Risk),
}

/// The objects that a stack has once its file is deployed.
pub(super) struct StackFile {
    names: BTreeSet<(GrantKind, String)>,
    pub(super) routing_objects: BTreeSet<String>,
}

impl StackFile {
    pub(super) fn new(
        state: &State,
        stack: &str,
        StackCheck { services, networks, secrets, configs }: &StackCheck,
    ) -> Self {
        let mut names: BTreeSet<_> =
            networks.iter().map(|spec| (GrantKind::Network, spec.name.clone())).collect();
        names.extend(secrets.iter().map(|spec| (GrantKind::Secret, spec.name.clone())));
        names.extend(configs.iter().map(|spec| (GrantKind::Config, spec.name.clone())));

        let stored: Vec<_> = state.stack_objects(stack).collect();
        let specs = stored
            .iter()
            .filter_map(|object| Some(&*object.as_service()?.current.spec))
            .chain(services);

        Self {
            names,
            routing_objects: specs.flat_map(|spec| defined_objects(&spec.labels)).collect(),
        }
    }
}

pub(super) struct Checker<'a> {
    pub(super) view: &'a View,
    pub(super) policy: &'a StackPolicy,
    pub(super) names: &'a StackNames<'a>,
    pub(super) origin: Origin<'a>,
    pub(super) object: String,
    pub(super) violations: Vec<Violation>,
}

impl Checker<'_> {
    /// Records a violation. It offers no invalid grant, and no wildcard for labels, which would
    /// allow more than the spec asks for.
    pub(super) fn report(
        &mut self,
        risk: Risk,
        field: &str,
        message: impl AsRef<str>,
        grant: Option<Grant>,
    ) {
        let is_ignored = matches!(self.origin, Origin::Stored(lowest) if risk < lowest);
        if is_ignored || self.violations.len() == VIOLATIONS_MAX {
            return;
        }

        let mut message: String = message
            .as_ref()
            .chars()
            .take(MESSAGE_CHARS_MAX)
            .map(|c| if c.is_control() { ' ' } else { c })
            .collect();

        let grant =
            grant.filter(|grant| grant.kind != GrantKind::Label || !grant.value.ends_with('*'));
        let grant = grant.and_then(|grant| normalize_grant(&grant).ok());
        if grant.as_ref().is_some_and(equals_root) {
            message.push_str(" (its grant equals root on the hosts)");
        }

        let violation = Violation {
            object: self.object.chars().take(MESSAGE_CHARS_MAX).collect(),
            field: field.to_owned(),
            message,
            grant,
        };
        if !self.violations.contains(&violation) {
            self.violations.push(violation);
        }
    }

    /// Records a violation unless the stack has exactly this grant.
    pub(super) fn require(&mut self, risk: Risk, field: &str, kind: GrantKind, value: &str) {
        if !self.policy.grants.has(kind, value) {
            self.report(
                risk,
                field,
                format!("{} is not granted", format!("{kind} {value}").trim_end()),
                Some(Grant::new(kind, value)),
            );
        }
    }

    /// Records a violation if `is_valid` is false and no grant lifts the rule.
    pub(super) fn check_field(&mut self, field: Field, is_valid: bool) {
        if !is_valid && !self.policy.grants.has(GrantKind::Field, field.name) {
            let risk = if field.equals_root { Risk::Host } else { Risk::Deployment };
            self.report(
                risk,
                field.name,
                field.rule,
                Some(Grant::new(GrantKind::Field, field.name)),
            );
        }
    }

    /// `labels` are those of the stored object. An object of another stack and a missing one get
    /// the same message.
    pub(super) fn check_reference(
        &mut self,
        field: &str,
        kind: GrantKind,
        name: &str,
        labels: Option<&Labels>,
    ) {
        let stack = self.policy.name.as_str();
        let is_declared = match self.origin {
            Origin::File(file) => file.names.contains(&(kind, name.to_owned())),
            Origin::Request | Origin::Stored(_) => false,
        };
        let is_own = labels.and_then(stack_of) == Some(stack);

        if !is_declared && !is_own && !self.policy.grants.has(kind, name) {
            self.report(
                Risk::OtherStacks,
                field,
                format!("{kind} {name} not found in stack {stack}"),
                Some(Grant::new(kind, name)),
            );
        }
    }

    /// Returns whether the other checks should run. Their time grows with the size.
    pub(super) fn check_size(&mut self, spec: &impl serde::Serialize) -> bool {
        let earlier = self.violations.len();
        self.check_field(
            Field::SIZE,
            serde_json::to_vec(spec).is_ok_and(|json| json.len() <= SPEC_BYTES_MAX),
        );
        self.violations.len() == earlier
    }

    /// `stored` are the labels of the object that has the name. An object of the stack keeps its
    /// name beside a nested stack.
    pub(super) fn check_name(&mut self, name: &str, stored: Option<&Labels>) {
        let stack = self.policy.name.as_str();
        let is_kept = stored.and_then(stack_of) == Some(stack) && has_stack_prefix(stack, name);
        if !is_kept && !self.names.owns(name) {
            let message = format!(
                "the name must start with {stack}_, and not with the name of another stack"
            );
            self.report(Risk::Deployment, "Name", message, None);
        }
    }

    /// Checks a name that needs no prefix, but that counts as the stack's own if it has one.
    pub(super) fn check_alias(&mut self, field: &str, name: &str) {
        if self.names.is_of_nested_stack(name) {
            self.report(
                Risk::Deployment,
                field,
                format!("{name} must not start with the name of another stack"),
                None,
            );
        }
    }

    /// Allows only templates that insert values, because the agent or the engine expands them
    /// outside of the task's limits.
    pub(super) fn check_go_template(&mut self, text: &str) {
        let inserts_value = |action: &str| {
            let is_plain =
                action.chars().all(|c| c.is_ascii_alphanumeric() || " ._-/\"".contains(c));
            let start = action.trim_start_matches(['-', ' ']);
            is_plain
                && action.matches('"').count().is_multiple_of(2)
                && (start.starts_with('.') || start.starts_with("index "))
        };

        // `--compose` writes literal braces in this form. It only shortens the text, and an action
        // around it counts as unclosed.
        let pieces = text.split(r#"{{"{{"}}"#);
        let mut actions = pieces
            .flat_map(|piece| piece.split("{{").skip(1))
            .map(|rest| rest.split_once("}}"))
            .enumerate();
        let is_valid = actions.all(|(index, parts)| {
            index < TEMPLATE_ACTIONS_MAX && parts.is_some_and(|(action, _)| inserts_value(action))
        });
        self.check_field(Field::TEMPLATES, is_valid);
    }
}
