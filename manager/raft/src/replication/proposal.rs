//! Encodes the payload of a log entry once.
//!
//! The leader's log, the messages and the followers' logs all hold the same bytes. So the proposing
//! caller encodes its batch, and all later steps copy bytes. Applying consumes the decoded batches,
//! so an entry that is kept for slow followers holds only its bytes.
//!
//! A large entry of the planner or the agents is compressed. Its tasks are nearly equal, and the
//! disk costs more per byte than zstd does.
//!
//! Deserializing decodes no batches, because the log also reads entries only to verify them or to
//! send them. A follower calls `Proposal::decode` before it accepts an entry.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Visitor};
use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};
use swarm_state::{Batch, change::decode_batches};
use swarm_store::EncodedBatch;
use swarm_types::{Actor, limits::ENTRY_BYTES_MAX};

/// First byte of a MessagePack array whose length follows in four bytes.
const ARRAY_32: u8 = 0xdd;
/// First byte of a zstd frame.
const ZSTD_FRAME: u8 = 0x28;
const ZSTD_LEVEL: i32 = 1;
/// About 80 tasks.
const COMPRESSED_FROM_BYTES: usize = 32 << 10;

/// One log entry's content: the batches of several proposers. Cheap to clone.
#[derive(Clone)]
pub struct Proposal {
    /// A MessagePack array of the batches, or a zstd frame that holds it.
    encoded: Bytes,
    /// The batches from decoding until they are applied. Shared by all clones.
    batches: Arc<Mutex<Option<Vec<Batch>>>>,
}

impl Proposal {
    pub(crate) fn new(batches: Vec<EncodedBatch>) -> Self {
        let count = u32::try_from(batches.len()).expect("an entry has a bounded number of batches");
        let batch_bytes: usize = batches.iter().map(|encoded| encoded.bytes.len()).sum();
        let mut encoded = Vec::with_capacity(5 + batch_bytes);
        encoded.push(ARRAY_32);
        encoded.extend_from_slice(&count.to_be_bytes());
        batches.iter().for_each(|batch| encoded.extend_from_slice(&batch.bytes));

        // Operators write secrets, and a compressed size would reveal something about them.
        if encoded.len() >= COMPRESSED_FROM_BYTES
            && batches.iter().all(|batch| batch.batch.by != Actor::Operator)
        {
            encoded = zstd::bulk::compress(&encoded, ZSTD_LEVEL)
                .expect("the level is valid, and the output buffer has the maximal size");
            encoded.shrink_to_fit();
        }

        Self::of(encoded.into(), batches.into_iter().map(|batch| batch.batch).collect())
    }

    fn of(encoded: Bytes, batches: Vec<Batch>) -> Self {
        Self { encoded, batches: Arc::new(Mutex::new(Some(batches))) }
    }

    pub(crate) fn byte_count(&self) -> usize {
        self.encoded.len()
    }

    pub fn is_compressed(&self) -> bool {
        self.encoded.first() == Some(&ZSTD_FRAME)
    }

    /// Checks that the entry can be applied, and keeps the batches for that.
    pub(crate) fn decode(&self) -> Result<(), rmp_serde::decode::Error> {
        let batches = self.take()?;
        *self.batches.lock().unwrap_or_else(PoisonError::into_inner) = Some(batches);
        Ok(())
    }

    /// Takes the batches for applying, or decodes them from the bytes.
    pub fn take(&self) -> Result<Vec<Batch>, rmp_serde::decode::Error> {
        let taken = self.batches.lock().unwrap_or_else(PoisonError::into_inner).take();
        match taken {
            Some(batches) => Ok(batches),
            None if self.is_compressed() => {
                let size = zstd::zstd_safe::get_frame_content_size(&self.encoded)
                    .ok()
                    .flatten()
                    .and_then(|size| size.try_into().ok());
                let plain =
                    zstd::bulk::decompress(&self.encoded, size.unwrap_or(0).min(ENTRY_BYTES_MAX));
                decode_batches(&plain.map_err(rmp_serde::decode::Error::InvalidDataRead)?)
            }
            None => decode_batches(&self.encoded),
        }
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} bytes)", self.encoded.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_state::{Change, Key};
    use swarm_types::{Actor, SpecId, Version};

    fn batch(number: u8) -> Batch {
        let key = Key::Spec(SpecId::from_random([number; 16]));
        Batch {
            by: Actor::Planner,
            guards: vec![],
            changes: vec![Change::Delete { replaces: Version { index: 7 }, key }],
        }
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
    fn only_large_entries_without_an_operator_are_compressed() {
        for (by, count, is_compressed) in [
            (Actor::Planner, 1000, true),
            (Actor::Planner, 10, false),
            (Actor::Operator, 1000, false),
        ] {
            let batches = vec![Batch { by, ..batch(1) }; count];
            let proposal = Proposal::new(
                batches
                    .iter()
                    .cloned()
                    .map(|batch| EncodedBatch::new(batch).expect("encodes"))
                    .collect(),
            );
            assert_eq!(proposal.encoded.len() < 10 * count, is_compressed, "{count} by {by:?}");
            let received = |encoded| Proposal { encoded, batches: Arc::default() };
            assert_eq!(received(proposal.encoded.clone()).take().expect("decodes"), batches);
            assert!(
                received(proposal.encoded.slice(..proposal.encoded.len() - 1)).decode().is_err()
            );
        }
    }

    #[test]
    fn an_entry_without_batches_is_refused() {
        let garbage = rmp_serde::to_vec_named(&raw(b"\xc1")).expect("is bytes");
        assert!(rmp_serde::from_slice::<Proposal>(&garbage).expect("is bytes").decode().is_err());
    }

    fn raw(bytes: &'static [u8]) -> Proposal {
        Proposal::of(Bytes::from_static(bytes), Vec::new())
    }
}
