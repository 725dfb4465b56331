//! A map for random keys that is cheap to clone, and has no order.
//!
//! A large persistent tree misses the processor's cache on each level, and each write copies a path. Here the writes go to a small tree,
//! which is merged into a shared hash table from time to time.

use imbl::OrdMap;
use std::{collections::HashMap, hash::Hash, sync::Arc};

/// A merge copies the table, so it waits for this many writes, and for one write per [`ENTRIES_PER_WRITE`] entries.
const WRITES_MIN: usize = 64;
const ENTRIES_PER_WRITE: usize = 64;

#[derive(Debug, Clone)]
pub(crate) struct LayeredMap<K: Ord, V> {
    merged: Arc<HashMap<K, V>>,
    /// Takes precedence. `None` stands for a removal.
    recent: OrdMap<K, Option<V>>,
}

impl<K: Ord, V> Default for LayeredMap<K, V> {
    fn default() -> Self {
        Self { merged: Arc::default(), recent: OrdMap::new() }
    }
}

impl<K: Ord + Hash + Copy, V: Copy> LayeredMap<K, V> {
    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.recent.get(key).map_or_else(|| self.merged.get(key), Option::as_ref)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.write(key, Some(value));
    }

    pub(crate) fn remove(&mut self, key: &K) {
        self.write(*key, None);
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        let merged = self.merged.keys().filter(|key| !self.recent.contains_key(*key));
        merged.chain(self.recent.iter().filter_map(|(key, value)| value.and(Some(key))))
    }

    fn write(&mut self, key: K, value: Option<V>) {
        self.recent.insert(key, value);
        if self.recent.len() < WRITES_MIN.max(self.merged.len() / ENTRIES_PER_WRITE) {
            return;
        }
        let merged = Arc::make_mut(&mut self.merged);
        for (key, value) in &std::mem::take(&mut self.recent) {
            match value {
                Some(value) => merged.insert(*key, *value),
                None => merged.remove(key),
            };
        }
        merged.shrink_to(2 * merged.len());
    }
}

impl<K: Ord + Hash + Copy, V: Copy + PartialEq> PartialEq for LayeredMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.keys().chain(other.keys()).all(|key| self.get(key) == other.get(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_clone_keeps_its_entries_across_merges() {
        let (mut map, mut model, mut clones) = (LayeredMap::default(), HashMap::new(), Vec::new());
        for step in 0..5000_u32 {
            let key = step.wrapping_mul(2_654_435_761) % 700;
            if step % 3 == 0 || step > 4000 {
                map.remove(&key);
                model.remove(&key);
            } else {
                map.insert(key, step);
                model.insert(key, step);
            }
            clones.extend((step % 97 == 0).then(|| (map.clone(), model.clone())));
        }
        for (map, model) in clones {
            assert!((0..700).all(|key| map.get(&key) == model.get(&key)) && map.keys().count() == model.len());
        }
    }
}
