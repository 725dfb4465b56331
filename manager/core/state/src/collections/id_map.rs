//! Provides a map with a cheap hasher for ids, which are random already.

use std::{
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
};

/// No decision may depend on the iteration order of this map.
pub type IdMap<K, V> = HashMap<K, V, IdHashBuilder>;
pub(crate) type IdHashBuilder = BuildHasherDefault<IdHasher>;

#[derive(Debug, Default, Clone, Copy)]
pub struct IdHasher(u64);

impl Hasher for IdHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.write_u64(u64::from_le_bytes(word));
        }
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn write_usize(&mut self, _: usize) {
        // All ids have the same length.
    }

    fn finish(&self) -> u64 {
        // The table uses both the high and the low bits, and multiplication mixes only upwards.
        self.0 ^ self.0 >> 32
    }
}
