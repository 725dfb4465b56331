//! Stores the objects of one kind in id order, and finds them by name. It is the table for a new
//! kind of object.

use super::name::NameKey;
use imbl::OrdMap;
use std::sync::Arc;

/// An object with an id and a unique name.
pub(crate) trait Named {
    type Id: Ord + Copy;

    fn id(&self) -> Self::Id;

    /// Returns `None` if the object has released its name.
    fn name(&self) -> Option<&str>;
}

/// Invariant: `by_name` matches `by_id`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NamedTable<T: Named> {
    by_id: OrdMap<T::Id, Arc<T>>,
    by_name: OrdMap<NameKey, T::Id>,
}

impl<T: Named> Default for NamedTable<T> {
    fn default() -> Self {
        Self { by_id: OrdMap::new(), by_name: OrdMap::new() }
    }
}

impl<T: Named> NamedTable<T> {
    pub(crate) fn get(&self, id: &T::Id) -> Option<&Arc<T>> {
        self.by_id.get(id)
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Arc<T>> {
        self.get(self.by_name.get(&NameKey::of(name))?)
    }

    /// Returns the other object that has the name of `object`.
    pub(crate) fn name_holder(&self, object: &T) -> Option<T::Id> {
        self.by_name
            .get(&NameKey::of(object.name()?))
            .copied()
            .filter(|holder| *holder != object.id())
    }

    pub(crate) fn values(&self) -> impl DoubleEndedIterator<Item = &Arc<T>> {
        self.by_id.values()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Stores an object whose name has no other holder, and returns the object that it replaces.
    pub(crate) fn insert(&mut self, new: Arc<T>) -> Option<Arc<T>> {
        let old = self.by_id.insert(new.id(), Arc::clone(&new));
        self.release_name(old.as_deref());
        self.by_name.extend(new.name().map(|name| (NameKey::of(name), new.id())));
        old
    }

    pub(crate) fn remove(&mut self, id: &T::Id) -> Option<Arc<T>> {
        let old = self.by_id.remove(id);
        self.release_name(old.as_deref());
        old
    }

    fn release_name(&mut self, old: Option<&T>) {
        if let Some(name) = old.and_then(T::name) {
            self.by_name.remove(&NameKey::of(name));
        }
    }
}
