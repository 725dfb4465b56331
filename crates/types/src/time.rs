//! Defines timestamps and durations in their API form.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::{fmt, num::NonZeroU64, time::Duration};

/// A duration in nanoseconds, as in Docker's JSON. A client may send a negative value, which
/// validation rejects.
pub type Nanos = i64;

/// Go's zero time, the text form of an unset [`Timestamp`].
const GO_ZERO: &str = "0001-01-01T00:00:00Z";

/// A point in time: nanoseconds since the Unix epoch, UTC. Zero stands for "not set" and prints as
/// Go's zero time.
///
/// Serialized as RFC 3339 with nanoseconds, trailing zeros cut, which is what Docker clients parse.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(
    /// Counts from `i64::MIN`, so that an `Option` of it needs no tag.
    NonZeroU64,
);

impl Default for Timestamp {
    fn default() -> Self {
        Self::from_nanos(0)
    }
}

impl Timestamp {
    /// `i64::MIN` becomes the nanosecond after it.
    #[must_use]
    pub const fn from_nanos(nanos: i64) -> Self {
        match NonZeroU64::new(nanos.abs_diff(i64::MIN)) {
            Some(count) => Self(count),
            None => Self(NonZeroU64::MIN),
        }
    }

    #[must_use]
    pub const fn as_nanos(self) -> i64 {
        i64::MIN.wrapping_add_unsigned(self.0.get())
    }

    #[must_use]
    pub fn from_system(time: std::time::SystemTime) -> Self {
        let since = time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Self::from_nanos(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
    }

    /// Whether the timestamp is unset.
    #[must_use]
    pub const fn is_zero(&self) -> bool {
        self.as_nanos() == 0
    }

    /// Adds a duration, saturating.
    #[must_use]
    pub fn after(self, span: Duration) -> Self {
        let nanos = i64::try_from(span.as_nanos()).unwrap_or(i64::MAX);
        Self::from_nanos(self.as_nanos().saturating_add(nanos))
    }

    /// Returns the time since `earlier`, or zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        let nanos = self.as_nanos().saturating_sub(earlier.as_nanos());
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(0))
    }

    /// Parses RFC 3339.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text == GO_ZERO || text.is_empty() {
            return Ok(Self::default());
        }

        let time: jiff::Timestamp = text.parse().map_err(|e: jiff::Error| e.to_string())?;
        i64::try_from(time.as_nanosecond()).map(Self::from_nanos).map_err(|e| e.to_string())
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_zero() {
            return f.write_str(GO_ZERO);
        }

        match jiff::Timestamp::from_nanosecond(i128::from(self.as_nanos())) {
            Ok(time) => write!(f, "{time}"),
            Err(_) => f.write_str(GO_ZERO),
        }
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        if s.is_human_readable() { s.collect_str(self) } else { s.serialize_i64(self.as_nanos()) }
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        if d.is_human_readable() {
            let text = std::borrow::Cow::<'de, str>::deserialize(d)?;
            Self::parse(&text).map_err(D::Error::custom)
        } else {
            i64::deserialize(d).map(Self::from_nanos)
        }
    }
}

crate::schema::inline_schema!(Timestamp: {"type": "string", "format": "date-time"});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nanoseconds_keep_their_value_and_order() {
        let nanos = [i64::MIN + 1, -1, 0, 1, i64::MAX];
        assert_eq!(nanos.map(|nanos| Timestamp::from_nanos(nanos).as_nanos()), nanos);
        assert!(nanos.map(Timestamp::from_nanos).is_sorted());
    }

    #[test]
    fn prints_as_go_does() {
        assert_eq!(Timestamp::default().to_string(), GO_ZERO);
        assert_eq!(
            Timestamp::from_nanos(1_700_000_000_120_000_000).to_string(),
            "2023-11-14T22:13:20.12Z"
        );
        assert_eq!(
            Timestamp::parse("2023-11-14T23:13:20.12+01:00"),
            Ok(Timestamp::from_nanos(1_700_000_000_120_000_000))
        );
        assert_eq!(Timestamp::parse(GO_ZERO), Ok(Timestamp::default()));
    }
}
