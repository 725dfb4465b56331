//! The node's WireGuard private key.

use std::fmt;

use boringtun::x25519::{PublicKey, StaticSecret};

/// A Curve25519 private key. It is zeroed on drop and never printed.
#[derive(Clone)]
pub struct PrivateKey(StaticSecret);

impl PrivateKey {
    #[must_use]
    pub fn random() -> Self {
        let mut bytes = [0; 32];
        rand::fill(&mut bytes[..]);
        Self(StaticSecret::from(bytes))
    }

    #[must_use]
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(StaticSecret::from(bytes))
    }

    #[must_use]
    pub fn to_bytes(&self) -> [u8; 32] {
        self.0.to_bytes()
    }

    #[must_use]
    pub fn public(&self) -> [u8; 32] {
        PublicKey::from(&self.0).to_bytes()
    }

    pub(crate) fn secret(&self) -> StaticSecret {
        self.0.clone()
    }
}

impl PartialEq for PrivateKey {
    /// Compares the public keys, which are not secret.
    fn eq(&self, other: &Self) -> bool {
        self.public() == other.public()
    }
}

impl Eq for PrivateKey {}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_round_trips_and_is_never_printed() {
        let key = PrivateKey::random();
        let again = PrivateKey::from_bytes(key.to_bytes());
        assert_eq!(key, again);
        assert_ne!(key, PrivateKey::random());
        assert_eq!(format!("{key:?}"), "PrivateKey");
    }

    #[test]
    fn the_public_key_matches_a_reference_value() {
        // The expected value for the bytes 1 to 32 comes from an independent implementation.
        let key = PrivateKey::from_bytes(std::array::from_fn(|at| {
            u8::try_from(at + 1).expect("a small number")
        }));
        assert_eq!(
            key.public(),
            [
                7, 163, 124, 188, 20, 32, 147, 200, 183, 85, 220, 27, 16, 232, 108, 180, 38, 55,
                74, 209, 106, 168, 83, 237, 11, 223, 192, 178, 184, 109, 28, 124
            ]
        );
    }
}
