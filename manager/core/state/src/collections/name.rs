//! Defines the key of the name indexes.

use sha2::{Digest, Sha256};

/// A 128-bit digest of the lower-case name, because names are unique regardless of case.
///
/// A write to a persistent map copies the neighbouring keys. Integers are cheap to copy, whereas
/// each shared string needs an update of its reference count. Two names share a key only through a
/// 128-bit hash collision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NameKey(u128);

impl NameKey {
    pub(crate) fn of(name: &str) -> Self {
        let is_lower = name.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase());
        let digest =
            if is_lower { Sha256::digest(name) } else { Sha256::digest(name.to_lowercase()) };
        let (half, _) = digest.split_first_chunk().expect("a digest has 32 bytes");
        Self(u128::from_be_bytes(*half))
    }

    pub(crate) fn hash(self) -> u64 {
        self.0 as u64
    }
}

#[cfg(test)]
mod tests {
    use super::NameKey;

    #[test]
    fn keys_ignore_case() {
        assert_eq!(NameKey::of("Web-1"), NameKey::of("web-1"));
        assert_eq!(NameKey::of("ÄRGER"), NameKey::of("ärger"));
        assert_ne!(NameKey::of("web-1"), NameKey::of("web-2"));
    }
}
