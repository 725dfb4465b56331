//! Encodes a network delta once for all nodes that receive it.

use crate::NetworkDelta;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use std::{
    fmt,
    sync::{Arc, OnceLock},
};

/// Cloning and repeated serialization are cheap.
#[derive(Clone)]
pub struct SharedNetworkDelta(Arc<Content>);

struct Content {
    delta: NetworkDelta,
    /// The MessagePack encoding, computed on first use.
    written: OnceLock<Box<[u8]>>,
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
        Self(Arc::new(Content { delta, written: OnceLock::new() }))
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
        let written = match self.0.written.get() {
            Some(written) => written,
            None => {
                let written = rmp_serde::to_vec_named(&self.0.delta).map_err(ser::Error::custom)?;
                self.0.written.get_or_init(|| written.into())
            }
        };
        serializer.serialize_bytes(written)
    }
}

impl<'de> Deserialize<'de> for SharedNetworkDelta {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(Written)
    }
}

struct Written;

impl de::Visitor<'_> for Written {
    type Value = SharedNetworkDelta;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("network orders as MessagePack")
    }

    fn visit_bytes<E: de::Error>(self, written: &[u8]) -> Result<SharedNetworkDelta, E> {
        rmp_serde::from_slice::<NetworkDelta>(written).map(SharedNetworkDelta::from).map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_once_reads_as_it_was() {
        let shared = SharedNetworkDelta::from(NetworkDelta { data_path_port: 4789, ..NetworkDelta::default() });
        let delta = NetworkDelta { shared: vec![shared.clone(), shared.clone()], ..NetworkDelta::default() };
        let written = rmp_serde::to_vec_named(&delta).expect("encodes");
        let read: NetworkDelta = rmp_serde::from_slice(&written).expect("decodes");
        assert_eq!(read, delta);
        assert_eq!(read.shared[1].delta().data_path_port, 4789);
        assert!(shared.0.written.get().is_some(), "the bytes are kept for the next message");
    }

    #[test]
    fn nonsense_in_them_is_an_error() {
        let broken = rmp_serde::to_vec_named(&std::collections::BTreeMap::from([("shared", vec![7])])).expect("encodes");
        assert!(rmp_serde::from_slice::<NetworkDelta>(&broken).is_err());
    }
}
