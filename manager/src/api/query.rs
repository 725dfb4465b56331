//! Parses query parameters like dockerd.

use swarm_types::Version;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    #[error("invalid {kind} version '{text}': strconv.ParseUint: parsing {text:?}: {reason}")]
    Version { kind: &'static str, text: String, reason: &'static str },
    #[error("invalid value for {name}: {text:?}: expected seconds since the Unix epoch")]
    Time { name: &'static str, text: String },
    #[error("invalid value for {name}: {text}")]
    Bool { name: &'static str, text: String },
    /// For reads, Docker appends Go's parse error.
    #[error("invalid value for {name}: {text}: strconv.ParseBool: parsing {text:?}: invalid syntax")]
    StrictBool { name: &'static str, text: String },
}

#[derive(Debug, Clone, Default)]
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    pub(super) fn parse(text: &str) -> Self {
        Self(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    /// Returns the first value of a parameter, or an empty string.
    pub(super) fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(n, _)| n == name).map_or("", |(_, value)| value.as_str())
    }

    /// Parses a boolean like Go's `strconv.ParseBool`. Returns `None` if it is absent.
    pub(super) fn flag(&self, name: &'static str) -> Result<Option<bool>, QueryError> {
        match self.get(name) {
            "" => Ok(None),
            "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(Some(true)),
            "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(Some(false)),
            text => Err(QueryError::Bool { name, text: text.to_owned() }),
        }
    }

    /// Like [`Self::flag`], with the error message of reads and the default `false`.
    pub(super) fn strict_flag(&self, name: &'static str) -> Result<bool, QueryError> {
        self.flag(name).map(Option::unwrap_or_default).map_err(|_| QueryError::StrictBool { name, text: self.get(name).to_owned() })
    }

    /// Treats every value as true, except a few words for false.
    pub(super) fn lenient_flag(&self, name: &str) -> bool {
        !matches!(self.get(name).trim().to_lowercase().as_str(), "" | "0" | "no" | "false" | "none")
    }

    /// Parses the object version that an update is based on.
    pub(super) fn version(&self, kind: &'static str) -> Result<Version, QueryError> {
        let text = self.get("version");
        let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        let reason = if digits { "value out of range" } else { "invalid syntax" };
        let index = text.parse().ok().filter(|_| digits);
        index.map(|index| Version { index }).ok_or_else(|| QueryError::Version { kind, text: text.to_owned(), reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str) -> Query {
        Query::parse(text)
    }

    #[test]
    fn versions_are_numbers() {
        assert_eq!(query("version=18446744073709551615").version("service"), Ok(Version { index: u64::MAX }));
        let cases = [
            ("", "invalid service version '': strconv.ParseUint: parsing \"\": invalid syntax"),
            ("version=%2B1", "invalid service version '+1': strconv.ParseUint: parsing \"+1\": invalid syntax"),
            ("version=-1", "invalid service version '-1': strconv.ParseUint: parsing \"-1\": invalid syntax"),
            (
                "version=18446744073709551616",
                "invalid service version '18446744073709551616': strconv.ParseUint: parsing \"18446744073709551616\": value out of range",
            ),
        ];
        for (text, error) in cases {
            assert_eq!(query(text).version("service").unwrap_err().to_string(), error);
        }
    }

    #[test]
    fn booleans_are_parsed_strictly_or_leniently() {
        assert_eq!(query("a=T").flag("a"), Ok(Some(true)));
        assert_eq!(query("b=0").flag("b"), Ok(Some(false)));
        assert_eq!(query("").flag("a"), Ok(None));
        assert!(query("a=yes").flag("a").is_err());
        assert!(query("force=yes").lenient_flag("force"));
        assert!(!query("force=None").lenient_flag("force"));
        assert!(!query("").lenient_flag("force"));
    }
}
