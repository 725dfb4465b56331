//! Parses query parameters like dockerd.

use crate::percent::{decode_query_component, percent_encode};
use swarm_types::Version;

/// Returns the decoded names and values of a query, which may begin with its question mark.
#[must_use]
pub fn query_pairs(query: &str) -> Vec<(String, String)> {
    let pairs = encoded_pairs(query).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs
        .map(|(name, value)| (decode_query_component(name), decode_query_component(value)))
        .collect()
}

/// Returns `query` with a question mark, and with one parameter added or replaced. The others keep
/// their encoding.
#[must_use]
pub fn with_parameter(query: &str, name: &str, value: &str) -> String {
    let others =
        encoded_pairs(query).filter(|pair| query_pairs(pair).iter().any(|(key, _)| key != name));
    others.fold(format!("?{name}={}", percent_encode(value)), |query, pair| query + "&" + pair)
}

fn encoded_pairs(query: &str) -> impl Iterator<Item = &str> {
    query.trim_start_matches('?').split('&').filter(|pair| !pair.is_empty())
}

/// An invalid parameter. The messages are Docker's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    #[error("invalid {kind} version '{text}': strconv.ParseUint: parsing {text:?}: {reason}")]
    Version { kind: &'static str, text: String, reason: &'static str },
    #[error("invalid value for {name}: {text:?}: expected seconds since the Unix epoch")]
    Time { name: &'static str, text: String },
    #[error("invalid value for {name}: {text}")]
    Bool { name: &'static str, text: String },
    /// For reads, Docker appends Go's parse error.
    #[error(
        "invalid value for {name}: {text}: strconv.ParseBool: parsing {text:?}: invalid syntax"
    )]
    StrictBool { name: &'static str, text: String },
}

/// The decoded parameters of a request.
#[derive(Debug, Clone, Default)]
pub struct Query(Vec<(String, String)>);

impl Query {
    pub fn parse(text: &str) -> Self {
        Self(query_pairs(text))
    }

    /// Returns the first value of a parameter, or an empty string.
    pub fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(n, _)| n == name).map_or("", |(_, value)| value.as_str())
    }

    /// Parses a boolean like Go's `strconv.ParseBool`. Returns `None` if it is absent.
    pub fn flag(&self, name: &'static str) -> Result<Option<bool>, QueryError> {
        match self.get(name) {
            "" => Ok(None),
            "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(Some(true)),
            "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(Some(false)),
            text => Err(QueryError::Bool { name, text: text.to_owned() }),
        }
    }

    /// Like [`Self::flag`], with the error message of reads and the default `false`.
    pub fn strict_flag(&self, name: &'static str) -> Result<bool, QueryError> {
        self.flag(name)
            .map(Option::unwrap_or_default)
            .map_err(|_| QueryError::StrictBool { name, text: self.get(name).to_owned() })
    }

    /// Treats every value as true, except a few words for false.
    pub fn lenient_flag(&self, name: &str) -> bool {
        !matches!(self.get(name).trim().to_lowercase().as_str(), "" | "0" | "no" | "false" | "none")
    }

    /// Parses the object version that an update is based on.
    pub fn version(&self, kind: &'static str) -> Result<Version, QueryError> {
        let text = self.get("version");
        let invalid =
            |reason: &'static str| QueryError::Version { kind, text: text.to_owned(), reason };
        if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
            return Err(invalid("invalid syntax"));
        }

        let index = text.parse::<u64>().map_err(|_| invalid("value out of range"))?;
        Ok(Version { index })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str) -> Query {
        Query::parse(text)
    }

    #[test]
    fn queries_are_read_as_forms() {
        let pairs = query_pairs("?a=b+c%2Bd&%66orce=1&x&y=%zz&");
        let pairs: Vec<_> =
            pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        assert_eq!(pairs, [("a", "b c+d"), ("force", "1"), ("x", ""), ("y", "%zz")]);
        assert_eq!(query_pairs(""), []);
    }

    #[test]
    fn a_parameter_replaces_each_spelling_of_its_name() {
        for (query, expected) in
            [("", "?a=x%20y"), ("?b=c+d", "?a=x%20y&b=c+d"), ("?a=1&b&%61=2&", "?a=x%20y&b")]
        {
            assert_eq!(with_parameter(query, "a", "x y"), expected);
        }
    }

    #[test]
    fn versions_are_numbers() {
        assert_eq!(
            query("version=18446744073709551615").version("service"),
            Ok(Version { index: u64::MAX })
        );
        let cases = [
            ("", "invalid service version '': strconv.ParseUint: parsing \"\": invalid syntax"),
            (
                "version=%2B1",
                "invalid service version '+1': strconv.ParseUint: parsing \"+1\": invalid syntax",
            ),
            (
                "version=-1",
                "invalid service version '-1': strconv.ParseUint: parsing \"-1\": invalid syntax",
            ),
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
