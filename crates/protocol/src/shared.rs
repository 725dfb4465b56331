//! Orders that many nodes get alike: they are written once, and each node's message takes the bytes as they are.

use crate::NetworkOrders;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use std::{
    fmt,
    sync::{Arc, OnceLock},
};

/// What changed on networks, for every node that carries them. Cloning is cheap, and so is writing it again.
#[derive(Clone)]
pub struct SharedOrders(Arc<Content>);

struct Content {
    orders: NetworkOrders,
    /// As MessagePack, made when the first message needs it.
    written: OnceLock<Box<[u8]>>,
}

impl SharedOrders {
    /// What is in them.
    #[must_use]
    pub fn orders(&self) -> &NetworkOrders {
        &self.0.orders
    }

    /// What is in them, without a copy for the last who has them.
    pub(crate) fn into_orders(self) -> NetworkOrders {
        Arc::try_unwrap(self.0).map_or_else(|shared| shared.orders.clone(), |content| content.orders)
    }
}

impl From<NetworkOrders> for SharedOrders {
    fn from(orders: NetworkOrders) -> Self {
        Self(Arc::new(Content { orders, written: OnceLock::new() }))
    }
}

impl fmt::Debug for SharedOrders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.orders.fmt(f)
    }
}

impl PartialEq for SharedOrders {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.orders == other.0.orders
    }
}

impl Serialize for SharedOrders {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let written = match self.0.written.get() {
            Some(written) => written,
            None => {
                let written = rmp_serde::to_vec_named(&self.0.orders).map_err(ser::Error::custom)?;
                self.0.written.get_or_init(|| written.into())
            }
        };
        serializer.serialize_bytes(written)
    }
}

impl<'de> Deserialize<'de> for SharedOrders {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(Written)
    }
}

/// Reads what was written, where it lies.
struct Written;

impl de::Visitor<'_> for Written {
    type Value = SharedOrders;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("network orders as MessagePack")
    }

    fn visit_bytes<E: de::Error>(self, written: &[u8]) -> Result<SharedOrders, E> {
        rmp_serde::from_slice::<NetworkOrders>(written).map(SharedOrders::from).map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_once_reads_as_it_was() {
        let shared = SharedOrders::from(NetworkOrders { data_path_port: 4789, ..NetworkOrders::default() });
        let orders = NetworkOrders { shared: vec![shared.clone(), shared.clone()], ..NetworkOrders::default() };
        let written = rmp_serde::to_vec_named(&orders).expect("encodes");
        let read: NetworkOrders = rmp_serde::from_slice(&written).expect("decodes");
        assert_eq!(read, orders);
        assert_eq!(read.shared[1].orders().data_path_port, 4789);
        assert!(shared.0.written.get().is_some(), "the bytes are kept for the next message");
    }

    #[test]
    fn nonsense_in_them_is_an_error() {
        let broken = rmp_serde::to_vec_named(&std::collections::BTreeMap::from([("shared", vec![7])])).expect("encodes");
        assert!(rmp_serde::from_slice::<NetworkOrders>(&broken).is_err());
    }
}
