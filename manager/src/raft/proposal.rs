//! What a log entry holds, encoded once.
//!
//! An entry is written to the leader's log, sent to each follower and written to their logs, always with the same bytes. So its
//! batches are encoded by whoever proposes them, and everything after that copies bytes. Applying takes the batches
//! themselves: from then on an entry that is kept for slow followers is its bytes and nothing more.

use crate::{
    disk_space::Purpose,
    store::{ProposeError, TooLarge},
};
use bytes::Bytes;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error as _, SeqAccess, Visitor, value::SeqAccessDeserializer},
};
use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};
use swarm_state::Batch;
use swarm_types::{
    Actor,
    limits::{BATCH_BYTES_MAX, OPERATOR_BATCH_BYTES_MAX},
};

/// First byte of a MessagePack array whose length follows in four bytes.
const ARRAY_32: u8 = 0xdd;

/// A batch and its bytes, no more than a batch may have.
pub(crate) struct EncodedBatch {
    batch: Batch,
    bytes: Vec<u8>,
}

impl EncodedBatch {
    /// # Errors
    /// [`ProposeError::TooLarge`]. A log entry that no manager takes would end consensus.
    pub(crate) fn new(batch: Batch) -> Result<Self, ProposeError> {
        let bytes = rmp_serde::to_vec_named(&batch);
        let bytes = bytes.map_err(|error| ProposeError::Closed(format!("the batch cannot be written: {error}")))?;
        let bytes_max = match batch.by {
            Actor::Operator => OPERATOR_BATCH_BYTES_MAX,
            Actor::Planner | Actor::Agent => BATCH_BYTES_MAX,
        };
        if bytes.len() > bytes_max {
            return Err(Box::new(TooLarge { bytes: bytes.len(), bytes_max, batch }).into());
        }
        Ok(Self { batch, bytes })
    }

    /// The batch alone.
    pub(crate) fn into_batch(self) -> Batch {
        self.batch
    }

    /// How many changes there are in it.
    pub(super) fn change_count(&self) -> usize {
        self.batch.changes.len()
    }

    /// What its room on the disk is needed for.
    pub(super) fn purpose(&self) -> Purpose {
        Purpose::of(&self.batch)
    }

    /// What it takes in an entry.
    pub(super) fn byte_count(&self) -> usize {
        self.bytes.len()
    }
}

/// One log entry's content: the batches of several proposers. Cheap to clone.
#[derive(Clone)]
pub struct Proposal {
    /// A MessagePack array of the batches.
    encoded: Bytes,
    /// The batches until they are applied. Shared by all clones.
    batches: Arc<Mutex<Option<Vec<Batch>>>>,
}

impl Proposal {
    /// Joins batches.
    pub(super) fn new(batches: Vec<EncodedBatch>) -> Self {
        let count = u32::try_from(batches.len()).expect("an entry has a bounded number of batches");
        let mut encoded = Vec::with_capacity(5 + batches.iter().map(EncodedBatch::byte_count).sum::<usize>());
        encoded.push(ARRAY_32);
        encoded.extend_from_slice(&count.to_be_bytes());
        batches.iter().for_each(|batch| encoded.extend_from_slice(&batch.bytes));
        Self::of(encoded.into(), batches.into_iter().map(|batch| batch.batch).collect())
    }

    fn of(encoded: Bytes, batches: Vec<Batch>) -> Self {
        Self { encoded, batches: Arc::new(Mutex::new(Some(batches))) }
    }

    /// The batches, to be applied. Whoever asks again gets them from the bytes.
    ///
    /// # Errors
    /// When the bytes are not understood, which is known already when an entry comes from elsewhere.
    pub fn take(&self) -> Result<Vec<Batch>, rmp_serde::decode::Error> {
        let taken = self.batches.lock().unwrap_or_else(PoisonError::into_inner).take();
        taken.map_or_else(|| rmp_serde::from_slice(&self.encoded), Ok)
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} bytes)", self.encoded.len())
    }
}

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.encoded)
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Read)
    }
}

struct Read;

impl<'de> Visitor<'de> for Read {
    type Value = Proposal;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("encoded batches")
    }

    fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<Proposal, E> {
        let batches = rmp_serde::from_slice(bytes).map_err(E::custom)?;
        Ok(Proposal::of(Bytes::copy_from_slice(bytes), batches))
    }

    /// Logs of earlier versions have the batches as they are.
    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Proposal, A::Error> {
        let batches = Vec::<Batch>::deserialize(SeqAccessDeserializer::new(items))?;
        let encoded = rmp_serde::to_vec_named(&batches).map_err(A::Error::custom)?;
        Ok(Proposal::of(encoded.into(), batches))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_state::{Change, Key};
    use swarm_types::{Actor, SpecId, Version};

    fn batch(number: u8) -> Batch {
        let key = Key::Spec(SpecId::from_random([number; 16]));
        Batch { by: Actor::Planner, guards: vec![], changes: vec![Change::Delete { replaces: Version { index: 7 }, key }] }
    }

    #[test]
    fn batches_survive_the_way_through_logs_and_messages() {
        let batches = vec![batch(1), batch(2)];
        let encoded = batches.iter().cloned().map(|b| EncodedBatch::new(b).expect("has a form"));
        let proposal = Proposal::new(encoded.collect());
        let sent = rmp_serde::to_vec_named(&proposal).expect("is bytes");
        let received: Proposal = rmp_serde::from_slice(&sent).expect("is read");
        for one in [&proposal, &received] {
            assert_eq!(one.take().expect("is there"), batches);
            assert_eq!(one.clone().take().expect("is read again"), batches);
        }
        assert_eq!(rmp_serde::to_vec_named(&received).expect("is bytes"), sent);
    }

    #[test]
    fn entries_of_earlier_versions_are_read_and_others_refused() {
        let old = rmp_serde::to_vec_named(&vec![batch(3)]).expect("has a form");
        let read: Proposal = rmp_serde::from_slice(&old).expect("is read");
        assert_eq!(read.take().expect("is there"), [batch(3)]);
        let garbage = rmp_serde::to_vec_named(&raw(b"\xc1")).expect("is bytes");
        assert!(rmp_serde::from_slice::<Proposal>(&garbage).is_err());
    }

    fn raw(bytes: &'static [u8]) -> Proposal {
        Proposal::of(Bytes::from_static(bytes), Vec::new())
    }
}
