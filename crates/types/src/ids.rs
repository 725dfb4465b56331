//! Defines typed identifiers. Text becomes an id only through `parse`. The caller supplies the
//! random bytes of a new id.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::{cmp::Ordering, fmt, str::FromStr};

/// The number of characters in an id, as Docker clients print and accept it.
pub const ID_LEN: usize = 25;

/// The text is not an id: wrong length or a character outside `0-9a-z`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid id {0:?}")]
pub struct InvalidId(pub String);

/// 25 base-36 characters holding 128 random bits, most significant first, padded with zeros.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Base36([u8; ID_LEN]);

/// The order of the texts. One integer comparison nearly always decides it, which is much faster
/// than a call of `memcmp`.
impl Ord for Base36 {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let head = |id: &Self| id.0.first_chunk().copied().map(u64::from_be_bytes);
        head(self).cmp(&head(other)).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for Base36 {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Base36 {
    #[must_use]
    pub fn from_random(random: [u8; 16]) -> Self {
        /// Twelve digits fit into a `u64`, which avoids most 128-bit divisions.
        const WORD: u128 = 36_u128.pow(12);

        let mut rest = u128::from_be_bytes(random);
        let mut text = [b'0'; ID_LEN];
        for digits in text.rchunks_mut(12) {
            let mut word = (rest % WORD) as u64;
            rest /= WORD;
            for digit in digits.iter_mut().rev() {
                *digit = b"0123456789abcdefghijklmnopqrstuvwxyz"[(word % 36) as usize];
                word /= 36;
            }
        }
        Self(text)
    }

    /// Parses exactly 25 lower-case base-36 characters.
    pub fn parse(text: &str) -> Result<Self, InvalidId> {
        let bytes = text.as_bytes();
        match <[u8; ID_LEN]>::try_from(bytes) {
            Ok(id) if id.iter().all(|b| b.is_ascii_digit() || b.is_ascii_lowercase()) => {
                Ok(Self(id))
            }
            _ => Err(InvalidId(text.to_owned())),
        }
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("only ASCII is ever stored")
    }
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Base36);

        impl $name {
            #[must_use]
            pub fn from_random(random: [u8; 16]) -> Self { Self(Base36::from_random(random)) }
            pub fn parse(text: &str) -> Result<Self, InvalidId> { Base36::parse(text).map(Self) }
            #[must_use]
            pub fn as_str(&self) -> &str { self.0.as_str() }
            /// The first 12 characters, as tables show it.
            #[must_use]
            pub fn short(&self) -> &str { &self.0.as_str()[..12] }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { f.pad(self.as_str()) }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { f.write_str(self.as_str()) }
        }
        impl FromStr for $name {
            type Err = InvalidId;
            fn from_str(text: &str) -> Result<Self, InvalidId> { Self::parse(text) }
        }
        crate::schema::inline_schema!($name: {"type": "string"});
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> { s.serialize_str(self.as_str()) }
        }
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                crate::parse_text::deserialize(d, Self::parse)
            }
        }
    };
}

id!(
    /// A cluster: O of every certificate.
    ClusterId
);
id!(
    /// A host in the cluster: CN of its certificate.
    NodeId
);
id!(
    /// A service.
    ServiceId
);
id!(
    /// A Swarm task: one attempt to run one container.
    TaskId
);
id!(
    /// A cluster network.
    NetworkId
);
id!(
    /// A secret.
    SecretId
);
id!(
    /// A config.
    ConfigId
);
id!(
    /// A secret or a config.
    PayloadId
);
id!(
    /// The certificates of one name of the reverse proxy.
    CertificateId
);
id!(
    /// A user of the API port.
    UserId
);
id!(
    /// One certificate or token of a user.
    CredentialId
);
id!(
    /// The login of the cluster or of one stack to one registry.
    RegistryLoginId
);
id!(
    /// A provider of single sign-on.
    SsoProviderId
);
id!(
    /// One rule of such a provider.
    SsoRuleId
);
id!(
    /// The token with which a job has logged in.
    SpentTokenId
);
id!(
    /// A login link, and the session of a browser that it becomes.
    BrowserSessionId
);
id!(
    /// The grants and the quota of one stack name.
    StackPolicyId
);
id!(
    /// A stack that the leader deploys.
    StackId
);
id!(
    /// The specs of one revision of a stack.
    StackRevisionId
);
id!(
    /// The record of the local volumes with one name.
    VolumeId
);
id!(
    /// One move of volumes between two nodes.
    VolumeMoveId
);
id!(
    /// Something that has a repository of backups.
    BackupSourceId
);
id!(
    /// The backup or the verification of some sources.
    BackupRunId
);
id!(
    /// A receiver of alerts.
    AlertChannelId
);
id!(
    /// A task template, which the tasks of one service version share.
    SpecId
);
id!(
    /// One connection between an agent and a manager.
    SessionId
);
id!(
    /// One client's request for the logs of tasks.
    SubscriptionId
);
id!(
    /// One byte stream from a manager to a node.
    StreamId
);

/// Supplies the bytes of new ids: random in a daemon, seeded in tests and in the simulation.
pub trait IdSource {
    fn random(&mut self) -> [u8; 16];
}

impl<F: FnMut() -> [u8; 16]> IdSource for F {
    fn random(&mut self) -> [u8; 16] {
        self()
    }
}

impl From<SecretId> for PayloadId {
    fn from(id: SecretId) -> Self {
        Self(id.0)
    }
}

impl From<ConfigId> for PayloadId {
    fn from(id: ConfigId) -> Self {
        Self(id.0)
    }
}

impl From<PayloadId> for SecretId {
    fn from(id: PayloadId) -> Self {
        Self(id.0)
    }
}

impl From<PayloadId> for ConfigId {
    fn from(id: PayloadId) -> Self {
        Self(id.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_25_base36_characters_and_read_back() {
        let id = TaskId::from_random([0xff; 16]);
        assert_eq!(id.as_str(), "f5lxx1zz5pnorynqglhzmsp33");
        assert_eq!(TaskId::parse(id.as_str()).as_ref(), Ok(&id));
        assert_eq!(NodeId::from_random([0; 16]).as_str(), "0".repeat(25));
        assert!(TaskId::parse("short").is_err());
        assert!(TaskId::parse(&"A".repeat(25)).is_err());
        let json = serde_json::to_string(&id).expect("serializes");
        assert_eq!(serde_json::from_str::<TaskId>(&json).expect("reads"), id);
    }

    #[test]
    fn ids_have_the_order_of_their_texts() {
        let with_z_at = |at: usize| {
            TaskId::parse(&format!("{}z{}", "1".repeat(at), "0".repeat(ID_LEN - 1 - at)))
                .expect("is an id")
        };
        for (a, b) in
            (0..ID_LEN).flat_map(|a| (0..ID_LEN).map(move |b| (with_z_at(a), with_z_at(b))))
        {
            assert_eq!(a.cmp(&b), a.as_str().cmp(b.as_str()), "{a} and {b}");
        }
    }
}
