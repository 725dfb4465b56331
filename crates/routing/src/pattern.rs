//! Defines a regular expression that can be compared and sent, and that runs only under a
//! [`WorkMeter`].

use crate::{go_syntax::translate_go_syntax, meter::WorkMeter};
use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::{
    hash::{Hash, Hasher},
    ops::Range,
    sync::{Arc, OnceLock},
};

/// Matching takes time in proportion to the compiled size and the length of the text. A larger
/// expression is rejected.
const COMPILED_BYTES_MAX: usize = 32 * 1024;
/// An expression with such a count may be this many times larger. `[\w.-]{1,1000}` then fits, and
/// Go allows no higher count.
const LARGE_COUNT_MIN: u32 = 200;
const LARGE_COUNT_WEIGHT: usize = 4;
const SOURCE_BYTES_MAX: usize = 2048;
const COMPILED_BYTES_MIN: usize = 512;
const STATE_BYTES: usize = 32;
/// Each replacement searches the rest of the text. Further matches stay unchanged.
const REPLACEMENTS_MAX: usize = 32;
/// The longest URI.
const REPLACED_BYTES_MAX: usize = 64 << 10;
/// Bounds the worst case of one replacement, in which each group is the whole match.
const EXPANSION_BYTES_MAX: usize = 1 << 20;

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct Pattern(Arc<Expression>);

#[derive(Debug)]
struct Expression {
    source: String,
    groups: usize,
    compiled_bytes: OnceLock<usize>,
    /// It can be thousands of times larger than the source, so only a proxy that uses it keeps it.
    regex: OnceLock<Regex>,
}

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

        let bytes_max = COMPILED_BYTES_MAX * weigh_counts(source).max().unwrap_or(1);
        let build = |source: &str| RegexBuilder::new(source).size_limit(bytes_max).build();
        // The pattern keeps the translated source, so a proxy of any release can compile it.
        let build_translated = |error| match translate_go_syntax(source) {
            translated if translated == source => Err(error),
            translated => build(&translated),
        };

        build(source)
            .or_else(build_translated)
            .map(Self::from_regex)
            .map_err(InvalidPattern::Syntax)
    }

    fn from_regex(regex: Regex) -> Self {
        let source = regex.as_str().to_owned();
        Self(Arc::new(Expression {
            source,
            groups: regex.captures_len(),
            compiled_bytes: OnceLock::new(),
            regex: OnceLock::new(),
        }))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0.source
    }

    #[must_use]
    pub fn is_match(&self, text: &str, meter: &WorkMeter) -> bool {
        self.charge_search(text.len(), meter).is_some_and(|regex| regex.is_match(text))
    }

    #[must_use]
    pub fn find(&self, text: &str, meter: &WorkMeter) -> Option<Range<usize>> {
        Some(self.charge_search(text.len(), meter)?.find(text)?.range())
    }

    /// Returns `None` without a match. A result that is too long for a URI exhausts the meter.
    #[must_use]
    pub fn replace(&self, text: &str, replacement: &str, meter: &WorkMeter) -> Option<String> {
        let regex = self.charge_search(text.len(), meter)?;

        let mut replaced = String::new();
        let mut end = None;
        for groups in regex.captures_iter(text).take(REPLACEMENTS_MAX) {
            let found = groups.get(0)?;
            let expansion_bytes =
                replacement.len() + replacement.matches('$').count() * found.len();
            if expansion_bytes > EXPANSION_BYTES_MAX
                || !meter.charge(replacement.len() + expansion_bytes / 4)
            {
                meter.exhaust();
                return None;
            }

            replaced.push_str(&text[end.unwrap_or(0)..found.start()]);
            groups.expand(replacement, &mut replaced);
            end = Some(found.end());
            if replaced.len() > REPLACED_BYTES_MAX {
                meter.exhaust();
            }

            // This pays for the search of the next match.
            self.charge_search(text.len() - found.end(), meter)?;
        }

        Some(replaced + &text[end?..])
    }

    /// Includes the tables of one search, which have the positions of all groups for each state.
    pub(crate) fn memory_bytes(&self) -> usize {
        2 * self.as_str().len() + self.compiled_bytes() * (2 + self.0.groups)
    }

    fn charge_search(&self, text_bytes: usize, meter: &WorkMeter) -> Option<&Regex> {
        if meter.is_exhausted() {
            return None;
        }

        let steps_per_byte = self.compiled_bytes() / STATE_BYTES * (1 + self.0.groups / 8);
        if !meter.charge((text_bytes + 1).saturating_mul(steps_per_byte)) {
            return None;
        }

        let compile = || Regex::new(self.as_str()).expect("the source has compiled before");
        Some(self.0.regex.get_or_init(compile))
    }

    /// Rounds up to a power of two, because the library only tells whether an expression fits a
    /// size.
    fn compiled_bytes(&self) -> usize {
        *self.0.compiled_bytes.get_or_init(|| {
            let mut bytes = COMPILED_BYTES_MIN;
            while bytes < LARGE_COUNT_WEIGHT * COMPILED_BYTES_MAX
                && RegexBuilder::new(self.as_str()).size_limit(bytes).build().is_err()
            {
                bytes *= 2;
            }
            bytes
        })
    }
}

/// Estimates the compiled size of all expressions in a list or a rule, valid or not. It compiles
/// none of them.
pub(crate) fn estimate_compiled_bytes(text: &str) -> usize {
    let counts: usize = weigh_counts(text).sum();
    text.split([',', '(']).count() * 2 * COMPILED_BYTES_MIN
        + text.len() * 2 * STATE_BYTES
        + counts * COMPILED_BYTES_MAX
}

/// Returns for each count such as `{1,500}` how many times it can fill the usual size. `{name}` is
/// a variable of Traefik 2.
pub(crate) fn weigh_counts(text: &str) -> impl Iterator<Item = usize> {
    text.split('{').skip(1).filter(|rest| !rest.starts_with(char::is_alphabetic)).map(|rest| {
        let is_large = rest
            .split([',', '}'])
            .take(2)
            .any(|bound| bound.parse().is_ok_and(|count: u32| count >= LARGE_COUNT_MIN));
        if is_large { LARGE_COUNT_WEIGHT } else { 1 }
    })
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

/// The limits do not apply, because the manager has checked them and its release may measure the
/// size differently.
impl<'de> Deserialize<'de> for Pattern {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Regex::new(&String::deserialize(deserializer)?)
            .map(Self::from_regex)
            .map_err(D::Error::custom)
    }
}
