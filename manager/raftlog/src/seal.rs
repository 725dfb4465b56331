//! Encrypts and authenticates single records with XChaCha20-Poly1305.
//!
//! Each record gets a random 192-bit nonce. A counter would have to be durable before its first
//! use. The 96-bit nonce of plain ChaCha20-Poly1305 is too short to be random for the number of
//! records that a busy log writes in a year.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use sha2::{Digest, Sha256};
use swarm_aead::{Cipher, NONCE_BYTES};

/// First byte of every sealed record, so that the construction can change later.
const SEAL_VERSION: u8 = 1;
/// The difference in length between a sealed record and its plaintext.
pub(crate) const SEAL_OVERHEAD_BYTES: usize = 1 + swarm_aead::OVERHEAD_BYTES;

/// Part of the authenticated label, so that a record cannot replace one of another kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum RecordKind {
    Entry = 1,
    Vote = 2,
    Purged = 3,
    Committed = 4,
    SnapshotHead = 5,
    SnapshotChunk = 6,
    SnapshotLastChunk = 7,
    DataKey = 8,
}

/// The associated data of a record. A record opens only with the label that it was sealed with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Label<'a> {
    pub(crate) kind: RecordKind,
    /// Log index or chunk number; zero where there is only one record of the kind.
    pub(crate) number: u64,
    /// The id of the record's snapshot file; empty for other records.
    pub(crate) owner: &'a [u8],
}

impl Label<'static> {
    pub(crate) fn entry(index: u64) -> Self {
        Label { kind: RecordKind::Entry, number: index, owner: &[] }
    }

    /// The label of the only record of its kind.
    pub(crate) fn single(kind: RecordKind) -> Self {
        Label { kind, number: 0, owner: &[] }
    }
}

impl Label<'_> {
    fn associated_data(self) -> Vec<u8> {
        let mut data = Vec::with_capacity(32 + self.owner.len());
        data.extend_from_slice(b"swarm-raftlog");
        data.push(self.kind as u8);
        data.extend_from_slice(&self.number.to_be_bytes());
        data.extend_from_slice(self.owner);
        data
    }
}

/// The record was altered, moved, or sealed with another key.
#[derive(Debug, thiserror::Error)]
#[error("record fails authentication")]
pub(crate) struct AuthenticationError;

/// Identifies a key without revealing it. Distinguishes a wrong key from a damaged record.
pub(crate) type KeyId = [u8; 16];

struct Key {
    cipher: Cipher,
    id: KeyId,
}

impl Key {
    fn new(key: &[u8; 32]) -> Self {
        let digest = Sha256::new_with_prefix(b"swarm-raftlog key id").chain_update(key).finalize();
        let mut id = KeyId::default();
        id.copy_from_slice(&digest[..16]);
        Key { cipher: Cipher::new(key), id }
    }
}

/// Seals records with its newest key, and opens them with any of its keys. Clones share the keys,
/// and the last clone wipes them.
#[derive(Clone)]
pub(crate) struct Sealer {
    /// Newest first; never empty.
    keys: Arc<RwLock<Vec<Key>>>,
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sealer(..)")
    }
}

impl Sealer {
    pub(crate) fn new(key: &[u8; 32]) -> Self {
        Sealer { keys: Arc::new(RwLock::new(vec![Key::new(key)])) }
    }

    /// Makes `key` the sealing key of this sealer and all its clones.
    pub(crate) fn rotate(&self, key: &[u8; 32]) {
        self.keys.write().unwrap_or_else(PoisonError::into_inner).insert(0, Key::new(key));
    }

    /// Adds a key that only opens records.
    pub(crate) fn add_old_key(&self, key: &[u8; 32]) {
        self.keys.write().unwrap_or_else(PoisonError::into_inner).push(Key::new(key));
    }

    fn keys(&self) -> RwLockReadGuard<'_, Vec<Key>> {
        // No critical section can leave the keys inconsistent.
        self.keys.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn key_id(&self) -> KeyId {
        self.keys()[0].id
    }

    pub(crate) fn has_key(&self, key_id: &[u8]) -> bool {
        self.keys().iter().any(|key| key.id == key_id)
    }

    /// Returns `version | nonce | ciphertext | tag`.
    pub(crate) fn seal(&self, label: Label<'_>, plain: &[u8]) -> Vec<u8> {
        let mut nonce = [0_u8; NONCE_BYTES];
        rand::fill(&mut nonce[..]);

        let mut sealed = Vec::with_capacity(SEAL_OVERHEAD_BYTES + plain.len());
        sealed.push(SEAL_VERSION);
        self.keys()[0].cipher.seal(nonce, &label.associated_data(), plain, &mut sealed);
        sealed
    }

    /// Returns the plaintext, and only if the whole record is authentic.
    pub(crate) fn open(
        &self,
        label: Label<'_>,
        sealed: &[u8],
    ) -> Result<Vec<u8>, AuthenticationError> {
        let Some((&SEAL_VERSION, rest)) = sealed.split_first() else {
            return Err(AuthenticationError);
        };

        let data = label.associated_data();
        self.keys().iter().find_map(|key| key.cipher.open(&data, rest)).ok_or(AuthenticationError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_opens_only_under_the_label_and_key_it_was_sealed_with() {
        let sealer = Sealer::new(&[7; 32]);
        let sealed = sealer.seal(Label::entry(5), b"five");
        assert_eq!(sealer.open(Label::entry(5), &sealed).unwrap(), b"five");
        assert!(sealer.open(Label::entry(6), &sealed).is_err());
        assert!(sealer.open(Label::single(RecordKind::Vote), &sealed).is_err());
        let owned = Label { owner: b"file", ..Label::entry(5) };
        assert!(sealer.open(owned, &sealed).is_err());
        let other = Sealer::new(&[8; 32]);
        assert!(other.open(Label::entry(5), &sealed).is_err());
        assert_ne!(sealer.key_id(), other.key_id());
    }

    #[test]
    fn a_new_key_seals_from_then_on_and_older_ones_still_open() {
        let sealer = Sealer::new(&[7; 32]);
        let clone = sealer.clone();
        let old = sealer.seal(Label::entry(1), b"old");
        sealer.rotate(&[8; 32]);
        let new = clone.seal(Label::entry(2), b"new");
        assert_eq!(clone.open(Label::entry(1), &old).unwrap(), b"old");
        assert_eq!(Sealer::new(&[8; 32]).open(Label::entry(2), &new).unwrap(), b"new");
        assert!(Sealer::new(&[7; 32]).open(Label::entry(2), &new).is_err());
        assert!(clone.has_key(&Sealer::new(&[7; 32]).key_id()) && clone.has_key(&clone.key_id()));
    }

    #[test]
    fn every_flipped_bit_and_truncation_is_detected() {
        let sealer = Sealer::new(&[7; 32]);
        let sealed = sealer.seal(Label::entry(1), b"some text");
        for bit in 0..sealed.len() * 8 {
            let mut altered = sealed.clone();
            altered[bit / 8] ^= 1 << (bit % 8);
            assert!(sealer.open(Label::entry(1), &altered).is_err(), "bit {bit}");
        }
        for len in 0..sealed.len() {
            assert!(sealer.open(Label::entry(1), &sealed[..len]).is_err());
        }
    }

    #[test]
    fn the_same_text_is_never_sealed_to_the_same_bytes() {
        let sealer = Sealer::new(&[7; 32]);
        let once = sealer.seal(Label::entry(1), b"text");
        let twice = sealer.seal(Label::entry(1), b"text");
        assert_ne!(once, twice);
        assert!(!once.windows(4).any(|window| window == b"text"));
    }
}
