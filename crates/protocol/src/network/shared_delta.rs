//! Encodes a network delta once for all nodes that receive it.

use crate::NetworkDelta;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use std::{
    fmt,
    sync::{Arc, OnceLock},
};

/// Cloning and repeated serialization are cheap.
#[derive(Clone)]
pub struct SharedNetworkDelta(Arc<CachedDelta>);

struct CachedDelta {
    delta: NetworkDelta,
    /// The MessagePack encoding, computed on first use.
    encoded: OnceLock<Box<[u8]>>,
}

impl SharedNetworkDelta {
    #[must_use]
    pub fn delta(&self) -> &NetworkDelta {
        &self.0.delta
    }

    /// Copies the delta only if it has other owners.
    pub(crate) fn into_delta(self) -> NetworkDelta {
        Arc::try_unwrap(self.0).map_or_else(|shared| shared.delta.clone(), |content| content.delta)
    }
}

impl From<NetworkDelta> for SharedNetworkDelta {
    fn from(delta: NetworkDelta) -> Self {
        Self(Arc::new(CachedDelta { delta, encoded: OnceLock::new() }))
    }
}

impl fmt::Debug for SharedNetworkDelta {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.delta.fmt(f)
    }
}

impl PartialEq for SharedNetworkDelta {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.delta == other.0.delta
    }
}

impl Serialize for SharedNetworkDelta {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let encoded = match self.0.encoded.get() {
            Some(encoded) => encoded,
            None => {
                let encoded =
                    swarm_types::msgpack::to_vec(&self.0.delta).map_err(ser::Error::custom)?;
                self.0.encoded.get_or_init(|| encoded.into())
            }
        };
        serializer.serialize_bytes(encoded)
    }
}

impl<'de> Deserialize<'de> for SharedNetworkDelta {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(DeltaVisitor)
    }
}

struct DeltaVisitor;

impl de::Visitor<'_> for DeltaVisitor {
    type Value = SharedNetworkDelta;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a network delta as MessagePack")
    }

    fn visit_bytes<E: de::Error>(self, encoded: &[u8]) -> Result<SharedNetworkDelta, E> {
        rmp_serde::from_slice::<NetworkDelta>(encoded)
            .map(SharedNetworkDelta::from)
            .map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_delta_round_trips_and_caches_its_encoding() {
        let shared = SharedNetworkDelta::from(NetworkDelta {
            data_path_port: 4789,
            ..NetworkDelta::default()
        });
        let delta = NetworkDelta {
            shared: vec![shared.clone(), shared.clone()],
            ..NetworkDelta::default()
        };
        let encoded = rmp_serde::to_vec_named(&delta).expect("encodes");
        let read: NetworkDelta = rmp_serde::from_slice(&encoded).expect("decodes");
        assert_eq!(read, delta);
        assert_eq!(read.shared[1].delta().data_path_port, 4789);
        assert!(shared.0.encoded.get().is_some(), "the bytes are kept for the next message");
    }

    #[test]
    fn an_invalid_shared_delta_is_an_error() {
        let broken =
            rmp_serde::to_vec_named(&std::collections::BTreeMap::from([("shared", vec![7])]))
                .expect("encodes");
        assert!(rmp_serde::from_slice::<NetworkDelta>(&broken).is_err());
    }
}
