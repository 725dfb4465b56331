//! Parses and prints the key with which an operator unlocks a manager.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use zeroize::Zeroizing;

const PREFIX: &str = "SWMKEY-1-";

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid key string")]
pub struct InvalidUnlockKey;

/// `SWMKEY-1-<base64 of 32 bytes, without padding>`, Docker's form. `Display` shows the key,
/// `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct UnlockKey(Zeroizing<[u8; 32]>);

impl UnlockKey {
    #[must_use]
    pub fn new(entropy: [u8; 32]) -> Self {
        Self(Zeroizing::new(entropy))
    }

    #[must_use]
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl FromStr for UnlockKey {
    type Err = InvalidUnlockKey;

    fn from_str(text: &str) -> Result<Self, InvalidUnlockKey> {
        let encoded = text.strip_prefix(PREFIX).ok_or(InvalidUnlockKey)?;
        let bytes = Zeroizing::new(BASE64.decode(encoded).map_err(|_| InvalidUnlockKey)?);
        let bytes = <[u8; 32]>::try_from(bytes.as_slice()).map_err(|_| InvalidUnlockKey)?;
        Ok(Self(Zeroizing::new(bytes)))
    }
}

impl fmt::Display for UnlockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let encoded = Zeroizing::new(BASE64.encode(&self.0[..]));
        write!(f, "{PREFIX}{}", encoded.as_str())
    }
}

impl fmt::Debug for UnlockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UnlockKey(<secret>)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_in_dockers_format() {
        let key = UnlockKey::new([7; 32]);
        let text = key.to_string();
        assert_eq!((text.len(), &text[..9]), (52, "SWMKEY-1-"));
        assert_eq!(text.parse(), Ok(key.clone()));
        assert_eq!(format!("{key:?}"), "UnlockKey(<secret>)");
        for wrong in [
            "",
            "SWMKEY-1-",
            "SWMKEY-2-AAAA",
            "SWMKEY-1-AAAA",
            &text[1..],
            &format!("{text}="),
            &format!("{text}AAAA"),
        ] {
            assert_eq!(wrong.parse::<UnlockKey>(), Err(InvalidUnlockKey), "{wrong}");
        }
    }
}
