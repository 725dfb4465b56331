//! Encodes the payload of a log entry once.
//!
//! The leader's log, the messages and the followers' logs all hold the same bytes. So the proposing caller encodes its batch, and all later
//! steps copy bytes. Applying consumes the decoded batches, so an entry that is kept for slow followers holds only its bytes.
//!
//! Deserializing decodes no batches, because the log also reads entries only to verify them or to send them. A follower calls
//! [`Proposal::decode`] before it accepts an entry.

use crate::{
    disk_space::WriteClass,
    store::{BatchTooLarge, ProposeError},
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

/// A batch with its encoding, which is within the size limit.
pub(crate) struct EncodedBatch {
    batch: Batch,
    bytes: Vec<u8>,
}

impl EncodedBatch {
    /// Rejects an oversized batch, because a log entry that cannot be stored would stop Raft.
    pub(crate) fn new(batch: Batch) -> Result<Self, ProposeError> {
        let bytes = rmp_serde::to_vec_named(&batch);
        let bytes = bytes.map_err(|error| ProposeError::Closed(format!("the batch cannot be written: {error}")))?;
        let bytes_max = match batch.by {
            Actor::Operator => OPERATOR_BATCH_BYTES_MAX,
            Actor::Planner | Actor::Agent => BATCH_BYTES_MAX,
        };
        if bytes.len() > bytes_max {
            return Err(Box::new(BatchTooLarge { bytes: bytes.len(), bytes_max, batch }).into());
        }
        Ok(Self { batch, bytes })
    }

    pub(crate) fn into_batch(self) -> Batch {
        self.batch
    }

    pub(super) fn change_count(&self) -> usize {
        self.batch.changes.len()
    }

    pub(super) fn write_class(&self) -> WriteClass {
        WriteClass::of(&self.batch)
    }

    pub(super) fn byte_count(&self) -> usize {
        self.bytes.len()
    }
}

/// One log entry's content: the batches of several proposers. Cheap to clone.
#[derive(Clone)]
pub struct Proposal {
    /// A MessagePack array of the batches.
    encoded: Bytes,
    /// The batches from decoding until they are applied. Shared by all clones.
    batches: Arc<Mutex<Option<Vec<Batch>>>>,
}

impl Proposal {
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

    /// Checks that the entry can be applied, and keeps the batches for that.
    pub(super) fn decode(&self) -> Result<(), rmp_serde::decode::Error> {
        let batches = self.take()?;
        *self.batches.lock().unwrap_or_else(PoisonError::into_inner) = Some(batches);
        Ok(())
    }

    /// Takes the batches for applying, or decodes them from the bytes.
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
        deserializer.deserialize_any(ProposalVisitor)
    }
}

struct ProposalVisitor;

impl<'de> Visitor<'de> for ProposalVisitor {
    type Value = Proposal;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("encoded batches")
    }

    fn visit_bytes<E: serde::de::Error>(self, bytes: &[u8]) -> Result<Proposal, E> {
        Ok(Proposal { encoded: Bytes::copy_from_slice(bytes), batches: Arc::default() })
    }

    /// Earlier versions stored the batches as a plain sequence.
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
    fn batches_round_trip_through_serialization() {
        let batches = vec![batch(1), batch(2)];
        let encoded = batches.iter().cloned().map(|b| EncodedBatch::new(b).expect("encodes"));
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
        let old = rmp_serde::to_vec_named(&vec![batch(3)]).expect("encodes");
        let read: Proposal = rmp_serde::from_slice(&old).expect("is read");
        assert_eq!(read.take().expect("is there"), [batch(3)]);
        let garbage = rmp_serde::to_vec_named(&raw(b"\xc1")).expect("is bytes");
        assert!(rmp_serde::from_slice::<Proposal>(&garbage).expect("is bytes").decode().is_err());
    }

    fn raw(bytes: &'static [u8]) -> Proposal {
        Proposal::of(Bytes::from_static(bytes), Vec::new())
    }
}
