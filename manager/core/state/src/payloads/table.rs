//! Stores the secrets or the configs, and finds them by name.

use crate::{collections::name::NameKey, row_index::RowIndex, rows::Rows};
use std::{hash::Hash, sync::Arc};
use swarm_types::PayloadObject;

#[derive(Debug, Clone)]
pub(crate) struct PayloadTable<Id> {
    pub(crate) rows: Rows<PayloadObject<Id>>,
    by_name: RowIndex,
}

impl<Id> Default for PayloadTable<Id> {
    fn default() -> Self {
        Self { rows: Rows::default(), by_name: RowIndex::default() }
    }
}

impl<Id: Hash + Eq + Copy> PayloadTable<Id> {
    pub(crate) fn named(&self, name: &str) -> Option<&Arc<PayloadObject<Id>>> {
        let key = NameKey::of(name);
        self.by_name
            .candidates(key.hash())
            .filter_map(|row| self.rows.at(row))
            .find(|object| NameKey::of(&object.spec.name) == key)
    }

    /// Returns the other object that has the name of `object`.
    pub(crate) fn name_holder(&self, object: &PayloadObject<Id>) -> Option<Id> {
        self.named(&object.spec.name).map(|holder| holder.id).filter(|holder| *holder != object.id)
    }

    /// Stores an object and returns the one that it replaces.
    pub(crate) fn insert(&mut self, new: Arc<PayloadObject<Id>>) -> Option<Arc<PayloadObject<Id>>> {
        let hash = NameKey::of(&new.spec.name).hash();
        let (row, old) = self.rows.insert(new);
        if !self.by_name.candidates(hash).any(|indexed| indexed == row) {
            self.by_name.insert(hash, row);
        }
        old
    }

    pub(crate) fn remove(&mut self, id: Id) -> Option<Arc<PayloadObject<Id>>> {
        let (_, old) = self.rows.remove(&id)?;
        self.rows.trim(&mut self.by_name);
        Some(old)
    }
}

impl<Id: Hash + Eq + Copy> PartialEq for PayloadTable<Id> {
    fn eq(&self, other: &Self) -> bool {
        self.rows == other.rows
            && self
                .rows
                .values()
                .all(|object| self.named(&object.spec.name) == other.named(&object.spec.name))
    }
}
