//! Seals a node's private key, so that a stolen disk cannot be used to impersonate the node.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use sha2::{Digest, Sha256};
use swarm_aead::Cipher;
use zeroize::Zeroizing;

use crate::crypto::{RandomError, random_bytes};

/// The first line of a sealed key. The second line is the name of the wrapping key. The third is
/// nonce, ciphertext and tag in base64.
pub(crate) const BEGIN: &str = "-----BEGIN SEALED PRIVATE KEY-----";
const END: &str = "-----END SEALED PRIVATE KEY-----";
/// The associated data. It prevents other data sealed with the same key from passing as a node key.
const LABEL: &[u8] = b"swarm node key";

/// A key that seals node keys. `Debug` shows only its name.
#[derive(Clone, PartialEq, Eq)]
pub struct WrappingKey(Zeroizing<[u8; 32]>);

impl WrappingKey {
    /// `bytes` must be secret and uniformly random.
    #[must_use]
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(Zeroizing::new(bytes))
    }

    /// Returns a fingerprint that identifies the key without revealing it.
    #[must_use]
    pub fn name(&self) -> String {
        let digest =
            Sha256::new_with_prefix(b"swarm node key seal").chain_update(&self.0[..]).finalize();
        hex::encode(&digest[..8])
    }

    pub(crate) fn seal(&self, key: &str) -> Result<String, RandomError> {
        let mut sealed = Vec::new();
        Cipher::new(&self.0).seal(random_bytes()?, LABEL, key.as_bytes(), &mut sealed);
        Ok(format!("{BEGIN}\n{}\n{}\n{END}\n", self.name(), BASE64.encode(sealed)))
    }

    /// Decrypts a sealed key. Returns `None` if it was altered or sealed with another wrapping key.
    pub(crate) fn open(&self, text: &str) -> Option<Zeroizing<String>> {
        let body = text.trim().strip_prefix(BEGIN)?.strip_suffix(END)?;
        let sealed = BASE64.decode(body.lines().nth(2)?).ok()?;

        let plain = Zeroizing::new(Cipher::new(&self.0).open(LABEL, &sealed)?);
        std::str::from_utf8(&plain).ok().map(|key| Zeroizing::new(key.to_owned()))
    }
}

impl fmt::Debug for WrappingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Seal({})", self.name())
    }
}

/// Returns the name of the wrapping key, or `None` if `key` is not sealed.
pub(crate) fn wrapping_key_name(key: &str) -> Option<&str> {
    let sealed = key.split_once(BEGIN)?.1;
    sealed.lines().nth(1)
}

/// The wrapping keys that a host holds until it reboots.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyRing {
    /// Whether new node keys are sealed with the first key in `all`.
    pub(crate) is_sealing: bool,
    pub(crate) all: Vec<WrappingKey>,
}

/// The two possible first lines of the key ring file.
const SEALING: &str = "sealing";
const UNSEALING: &str = "unsealing";

impl KeyRing {
    /// Returns the key that seals new node keys.
    pub(crate) fn active_key(&self) -> Option<&WrappingKey> {
        if self.is_sealing { self.all.first() } else { None }
    }

    /// Serializes the key ring: a line with the mode, then one line per key.
    pub(crate) fn text(&self) -> Zeroizing<String> {
        let mode = if self.is_sealing { SEALING } else { UNSEALING };
        let mut text = Zeroizing::new(format!("{mode}\n"));
        for wrapping_key in &self.all {
            text.push_str(&Zeroizing::new(BASE64.encode(&wrapping_key.0[..])));
            text.push('\n');
        }
        text
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let is_sealing = match lines.next()? {
            SEALING => true,
            UNSEALING => false,
            _ => return None,
        };

        let wrapping_key = |line: &str| {
            let bytes = Zeroizing::new(BASE64.decode(line).ok()?);
            Some(WrappingKey::from_bytes(bytes.as_slice().try_into().ok()?))
        };
        Some(Self { is_sealing, all: lines.map(wrapping_key).collect::<Option<_>>()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsealing_needs_the_right_key_and_intact_data() {
        let wrapping_key = WrappingKey::from_bytes([7; 32]);
        let other = WrappingKey::from_bytes([8; 32]);
        let sealed = wrapping_key.seal("the key").unwrap();
        assert!(!sealed.contains("the key") && !sealed.contains(&BASE64.encode("the key")));
        assert_eq!(
            wrapping_key_name(&format!("chain\n{sealed}")),
            Some(wrapping_key.name().as_str())
        );
        assert_eq!(wrapping_key_name("-----BEGIN PRIVATE KEY-----"), None);
        assert_eq!(wrapping_key.open(&sealed).unwrap().as_str(), "the key");
        assert!(other.open(&sealed).is_none());
        assert_ne!(wrapping_key.seal("the key").unwrap(), sealed);
        let content = sealed.lines().nth(2).unwrap();
        let mut altered = BASE64.decode(content).unwrap();
        altered[30] ^= 1;
        assert!(wrapping_key.open(&sealed.replace(content, &BASE64.encode(altered))).is_none());
        for end in 0..sealed.trim_end().len() {
            assert!(wrapping_key.open(&sealed[..end]).is_none());
        }
    }

    #[test]
    fn the_key_ring_round_trips() {
        for is_sealing in [true, false] {
            let wrapping_keys = KeyRing {
                is_sealing,
                all: vec![WrappingKey::from_bytes([1; 32]), WrappingKey::from_bytes([2; 32])],
            };
            assert_eq!(KeyRing::parse(&wrapping_keys.text()), Some(wrapping_keys.clone()));
            assert_eq!(
                wrapping_keys.active_key(),
                if is_sealing { wrapping_keys.all.first() } else { None }
            );
        }
        for text in ["", "sealing\nx", "other\n"] {
            assert_eq!(KeyRing::parse(text), None);
        }
    }
}
