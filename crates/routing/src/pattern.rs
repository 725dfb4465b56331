//! Defines a regular expression that can be compared and sent.

use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::{
    hash::{Hash, Hasher},
    ops::Deref,
};

/// Matching takes time in proportion to the compiled size and the length of the text. A larger expression is rejected.
const COMPILED_BYTES_MAX: usize = 32 * 1024;
const SOURCE_BYTES_MAX: usize = 2048;

#[derive(Debug, Clone)]
pub struct Pattern(Regex);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPattern {
    #[error("the regular expression is longer than {SOURCE_BYTES_MAX} bytes")]
    TooLong,
    #[error("invalid regular expression: {0}")]
    Syntax(regex_lite::Error),
}

impl Pattern {
    pub fn new(source: &str) -> Result<Self, InvalidPattern> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(InvalidPattern::TooLong);
        }
        RegexBuilder::new(source).size_limit(COMPILED_BYTES_MAX).build().map(Self).map_err(InvalidPattern::Syntax)
    }
}

impl Deref for Pattern {
    type Target = Regex;

    fn deref(&self) -> &Regex {
        &self.0
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Pattern {}

impl Hash for Pattern {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl Serialize for Pattern {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// The limits do not apply, because the manager has checked them and its release may measure the size differently.
impl<'de> Deserialize<'de> for Pattern {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Regex::new(&String::deserialize(deserializer)?).map(Self).map_err(D::Error::custom)
    }
}
