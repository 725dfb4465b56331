//! Stores objects in the order of their creation, and finds them by id.
//!
//! A write to a persistent map copies a page, and updates the reference count of every object in
//! that page. Objects that were created together usually change together, so this order lets one
//! log entry copy few pages. In the order of the random ids, each object of the entry would copy a
//! page of its own.

use crate::Task;
use crate::row_index::RowIndex;
use imbl::OrdMap;
use std::{
    hash::{BuildHasher, Hash},
    sync::Arc,
};
use swarm_types::{PayloadObject, TaskId};

/// The position of an object. It is never reused, is not stored, and differs between managers.
pub(crate) type Row = u64;

/// An object with an id.
pub(crate) trait Identified {
    type Id: Hash + Eq + Copy;

    fn id(&self) -> Self::Id;
}

impl Identified for Task {
    type Id = TaskId;

    fn id(&self) -> TaskId {
        self.id
    }
}

impl<Id: Hash + Eq + Copy> Identified for PayloadObject<Id> {
    type Id = Id;

    fn id(&self) -> Id {
        self.id
    }
}

const PAGE_ROWS: usize = 16;
const CHUNK_PAGES: usize = 32;

type Page<T> = [Option<Arc<T>>; PAGE_ROWS];
type Chunk<T> = [Option<Arc<Page<T>>>; CHUNK_PAGES];

#[derive(Debug, Clone)]
pub(crate) struct Rows<T> {
    /// No chunk and no page is empty. This tree is small enough for the processor's cache.
    chunks: OrdMap<u64, Arc<Chunk<T>>>,
    by_id: RowIndex,
    last_row: Row,
    len: usize,
}

impl<T> Default for Rows<T> {
    fn default() -> Self {
        Self { chunks: OrdMap::new(), by_id: RowIndex::default(), last_row: 0, len: 0 }
    }
}

impl<T: Identified> Rows<T> {
    pub(crate) fn get(&self, id: &T::Id) -> Option<&Arc<T>> {
        self.find(id).map(|(_, object)| object)
    }

    pub(crate) fn at(&self, row: Row) -> Option<&Arc<T>> {
        let (chunk, page, index) = position(row);
        self.chunks.get(&chunk)?[page].as_ref()?[index].as_ref()
    }

    pub(crate) fn values(&self) -> impl DoubleEndedIterator<Item = &Arc<T>> {
        self.chunks
            .values()
            .flat_map(|chunk| chunk.iter().flatten())
            .flat_map(|page| page.iter().flatten())
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Stores an object. Returns its row, and the object that it replaces.
    pub(crate) fn insert(&mut self, new: Arc<T>) -> (Row, Option<Arc<T>>) {
        let row = self.find(&new.id()).map(|(row, _)| row).unwrap_or_else(|| {
            self.last_row += 1;
            self.len += 1;
            self.by_id.insert(hash(&new.id()), self.last_row);
            self.last_row
        });

        let (chunk, page, index) = position(row);
        let pages = Arc::make_mut(self.chunks.entry(chunk).or_default());
        let old = Arc::make_mut(pages[page].get_or_insert_default())[index].replace(new);
        (row, old)
    }

    pub(crate) fn remove(&mut self, id: &T::Id) -> Option<(Row, Arc<T>)> {
        let (row, _) = self.find(id)?;
        let (chunk, page, index) = position(row);
        let pages = Arc::make_mut(self.chunks.get_mut(&chunk)?);
        let old = Arc::make_mut(pages[page].as_mut()?)[index].take()?;

        let is_page_dropped =
            pages[page].take_if(|page| page.iter().all(Option::is_none)).is_some();
        if is_page_dropped && pages.iter().all(Option::is_none) {
            self.chunks.remove(&chunk);
        }

        self.len -= 1;
        let mut by_id = self.by_id.clone();
        self.trim(&mut by_id);
        self.by_id = by_id;
        Some((row, old))
    }

    /// Bounds the entries of removed rows in an index over these rows.
    pub(crate) fn trim(&self, index: &mut RowIndex) {
        index.trim(self.len, |row| self.at(row).is_some());
    }

    fn find(&self, id: &T::Id) -> Option<(Row, &Arc<T>)> {
        self.by_id
            .candidates(hash(id))
            .find_map(|row| Some((row, self.at(row).filter(|object| object.id() == *id)?)))
    }
}

/// Ignores the rows.
impl<T: Identified + PartialEq> PartialEq for Rows<T> {
    fn eq(&self, other: &Self) -> bool {
        let is_within =
            |a: &Self, b: &Self| a.values().all(|object| b.get(&object.id()) == Some(object));
        self.len == other.len && is_within(self, other) && is_within(other, self)
    }
}

/// Returns the chunk, the page in the chunk, and the index in the page.
fn position(row: Row) -> (u64, usize, usize) {
    let page = row / PAGE_ROWS as u64;
    (
        page / CHUNK_PAGES as u64,
        (page % CHUNK_PAGES as u64) as usize,
        (row % PAGE_ROWS as u64) as usize,
    )
}

fn hash(id: &impl Hash) -> u64 {
    crate::collections::id_map::IdHashBuilder::default().hash_one(id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    /// An id and a value.
    impl Identified for (u32, u32) {
        type Id = u32;

        fn id(&self) -> u32 {
            self.0
        }
    }

    #[test]
    fn each_clone_keeps_its_objects_while_others_change() {
        let mut rows = Rows::<(u32, u32)>::default();
        let mut model = BTreeMap::new();
        let mut clones = Vec::new();
        for step in 0..20_000_u32 {
            let id = step.wrapping_mul(7919) % 2003;
            if step % 3 == 0 || step > 17_000 {
                assert_eq!(rows.remove(&id).map(|(_, old)| old.1), model.remove(&id));
            } else {
                assert_eq!(
                    rows.insert(Arc::new((id, step))).1.map(|old| old.1),
                    model.insert(id, step)
                );
            }
            clones.extend((step % 499 == 0).then(|| (rows.clone(), model.clone())));
        }
        assert!(rows.chunks.is_empty());
        for (rows, model) in clones {
            assert!((0..2003).all(|id| rows.get(&id).map(|object| &object.1) == model.get(&id)));
            assert_eq!((rows.len(), rows.values().count()), (model.len(), model.len()));
        }
    }
}
