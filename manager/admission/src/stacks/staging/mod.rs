//! Admits the objects of one stack on a copy of the state, so that each sees the earlier ones, and
//! collects the changes for one batch.

mod objects;
mod services;

pub use services::ServiceStep;
pub use services::fill_ids;

use crate::{
    ApiError, Committer,
    commit::{WritePlan, hide_other_stacks},
    status::ApiResult,
};
use http::StatusCode;
use std::{collections::BTreeMap, sync::Arc};
use swarm_access::{Admission, Denial, View};
use swarm_state::{Batch, Change, Guard, Key, Object, State};
use swarm_types::{Actor, Labels, STACK_LABEL, access::stack_of, validate::NAME_CHARS_MAX};

/// After an error the batch is incomplete, and must not be stored.
/// [`commit`](crate::commit::commit) checks the quota.
#[derive(Clone)]
pub struct Staging<'a> {
    committer: &'a Committer,
    stack: String,
    /// The state that the batch will apply to.
    base: State,
    /// Includes the staged changes.
    view: View,
    guards: Vec<Guard>,
    changes: Vec<Change>,
    /// The index in `changes`. A batch changes an object once, because a second change could not
    /// name the version of the first.
    positions: BTreeMap<Key, usize>,
    pub warnings: Vec<String>,
}

impl<'a> Staging<'a> {
    pub fn new(committer: &'a Committer, view: &View, stack: &str) -> Self {
        Self {
            committer,
            stack: stack.to_owned(),
            base: view.state.clone(),
            view: view.clone(),
            guards: Vec::new(),
            changes: Vec::new(),
            positions: BTreeMap::new(),
            warnings: Vec::new(),
        }
    }

    pub fn view(&self) -> &View {
        &self.view
    }

    pub fn state(&self) -> &State {
        &self.view.state
    }

    /// Stages changes that were planned on [`Self::state`], without admission.
    pub fn add(&mut self, guards: Vec<Guard>, changes: Vec<Change>) -> ApiResult<()> {
        let batch = Batch { by: Actor::Operator, guards: Vec::new(), changes: changes.clone() };
        if let Some(Err(conflict)) =
            self.view.state.apply(self.base.applied() + 1, vec![batch]).results.pop()
        {
            return Err(ApiError::Stack {
                status: StatusCode::CONFLICT,
                message: conflict.to_string(),
            });
        }

        // Guards are checked before the first change, so they must describe the base.
        for guard in guards {
            let guard = match guard {
                Guard::At(key, _) => self.base.version(key).map(|version| Guard::At(key, version)),
                Guard::Unchanged(table, _) => {
                    Some(Guard::Unchanged(table, self.base.changed(table)))
                }
            };
            if let Some(guard) = guard
                && !self.guards.contains(&guard)
            {
                self.guards.push(guard);
            }
        }

        for mut change in changes {
            let key = change.key();
            let (Change::Put { replaces, .. } | Change::Delete { replaces, .. }) = &mut change;
            *replaces = self.base.version(key).unwrap_or_default();
            self.restore_spec_mark(&mut change);

            match self.positions.get(&key) {
                // All audit records have the same key, and none replaces another.
                Some(position) if key != Key::AuditRecord => self.changes[*position] = change,
                _ => {
                    self.positions.insert(key, self.changes.len());
                    self.changes.push(change);
                }
            }
        }
        Ok(())
    }

    /// A service that was read from the copy has the index of the copy, where the batch needs the
    /// zero that marks a new spec.
    fn restore_spec_mark(&self, change: &mut Change) {
        if let Change::Put { object: Object::Service(service), .. } = change
            && service.spec_version.index > self.base.applied()
        {
            Arc::make_mut(service).spec_version.index = 0;
        }
    }

    pub fn finish<T>(mut self, output: T) -> WritePlan<T> {
        // An object that was staged and removed again needs no change.
        self.changes.retain(|change| {
            matches!(change, Change::Put { .. }) || self.base.version(change.key()).is_some()
        });

        // The second change of a service takes the position of the first, and its template must
        // precede it.
        self.changes.sort_by_key(|change| {
            !matches!((change, change.key()), (Change::Put { .. }, Key::Spec(_)))
        });

        WritePlan { guards: self.guards, ..WritePlan::new(self.changes, output) }
    }

    fn add_plan<T>(&mut self, plan: WritePlan<T>) -> ApiResult<T> {
        self.add(plan.guards, plan.changes).map(|()| plan.output)
    }

    fn owns(&self, labels: &Labels) -> bool {
        stack_of(labels) == Some(&self.stack)
    }

    /// `stored` are the labels of the object that has the name now.
    fn check_owner(&self, labels: &Labels, stored: Option<&Labels>) -> ApiResult<()> {
        let stack = &self.stack;
        if !self.owns(labels) {
            return Err(ApiError::invalid_stack(format!(
                "the label {STACK_LABEL} must be {stack}"
            )));
        }

        if stored.is_some_and(|stored| !self.owns(stored)) {
            let message = format!("it already exists and does not belong to stack {stack}");
            return Err(ApiError::Stack { status: StatusCode::CONFLICT, message });
        }
        Ok(())
    }

    fn name_object(&self, kind: &str, name: &str, error: ApiError) -> ApiError {
        match hide_other_stacks(&self.view, error) {
            ApiError::Denied(Denial(reason)) => Denial(format!("{kind} {name}: {reason}")).into(),
            error => ApiError::Stack {
                status: error.status(),
                message: format!("{kind} {name}: {error}"),
            },
        }
    }
}

/// Checks that the stack is one of the client. The error does not depend on whether the stack
/// exists.
pub fn require_stack(view: &View, stack: &str) -> ApiResult<()> {
    if stack.len() > NAME_CHARS_MAX {
        return Err(ApiError::invalid_stack(format!(
            "the name of a stack has at most {NAME_CHARS_MAX} characters"
        )));
    }

    Admission::of(view, &Labels::from([(STACK_LABEL.to_owned(), stack.to_owned())]), None)?;
    Ok(())
}
