//! The tree of a YAML document, with its tags and the order of its keys.
//!
//! A tag stays until `load/tags.rs` has applied it. The accessors look through it, and a `match`
//! sees it.

use crate::number::Number;
use indexmap::{Equivalent, IndexMap};
use serde::{Serialize, Serializer};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::ops::{Index, IndexMut};

/// Two maps with the same entries in another order are equal.
pub(crate) type Mapping = IndexMap<Value, Value>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    Number(Number),
    String(String),
    Sequence(Vec<Value>),
    Mapping(Mapping),
    Tagged(Box<TaggedValue>),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TaggedValue {
    /// With its exclamation mark, as in `!reset`.
    pub tag: String,
    pub value: Value,
}

impl Value {
    /// Returns `None` for anything but a map with this key.
    pub fn get(&self, key: &(impl Hash + Equivalent<Self> + ?Sized)) -> Option<&Self> {
        self.as_mapping()?.get(key)
    }

    pub fn get_mut(&mut self, key: &(impl Hash + Equivalent<Self> + ?Sized)) -> Option<&mut Self> {
        self.as_mapping_mut()?.get_mut(key)
    }

    pub fn is_null(&self) -> bool {
        matches!(self.untagged(), Self::Null)
    }

    pub fn is_bool(&self) -> bool {
        matches!(self.untagged(), Self::Bool(_))
    }

    pub fn is_mapping(&self) -> bool {
        self.as_mapping().is_some()
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self.untagged() { Some(text) } else { None }
    }

    pub fn as_sequence(&self) -> Option<&Vec<Self>> {
        if let Self::Sequence(items) = self.untagged() { Some(items) } else { None }
    }

    pub fn as_sequence_mut(&mut self) -> Option<&mut Vec<Self>> {
        if let Self::Sequence(items) = self.untagged_mut() { Some(items) } else { None }
    }

    pub fn as_mapping(&self) -> Option<&Mapping> {
        if let Self::Mapping(map) = self.untagged() { Some(map) } else { None }
    }

    pub fn as_mapping_mut(&mut self) -> Option<&mut Mapping> {
        if let Self::Mapping(map) = self.untagged_mut() { Some(map) } else { None }
    }

    fn untagged(&self) -> &Self {
        if let Self::Tagged(tagged) = self { tagged.value.untagged() } else { self }
    }

    fn untagged_mut(&mut self) -> &mut Self {
        if let Self::Tagged(tagged) = self { tagged.value.untagged_mut() } else { self }
    }
}

/// A missing key is null.
impl<K: Hash + Equivalent<Value> + ?Sized> Index<&K> for Value {
    type Output = Self;

    fn index(&self, key: &K) -> &Self {
        self.get(key).unwrap_or(&Self::Null)
    }
}

/// Adds a missing key, also to null. Panics for a list or a scalar.
impl IndexMut<&str> for Value {
    fn index_mut(&mut self, key: &str) -> &mut Self {
        if *self == Self::Null {
            *self = Mapping::new().into();
        }

        let map = self.as_mapping_mut().expect("the caller has checked that this is a map");
        map.entry(key.into()).or_default()
    }
}

/// A string has the hash of its text, so that a `&str` finds it as a key.
impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Self::Null => {}
            Self::Bool(on) => on.hash(state),
            Self::Number(number) => number.hash(state),
            Self::String(text) => text.hash(state),
            Self::Sequence(items) => items.hash(state),
            Self::Mapping(map) => {
                // A sum does not depend on the order.
                let hasher = BuildHasherDefault::<DefaultHasher>::new();
                let hashes = map.iter().map(|entry| hasher.hash_one(entry));
                hashes.fold(0, u64::wrapping_add).hash(state);
            }
            Self::Tagged(tagged) => tagged.hash(state),
        }
    }
}

impl Equivalent<Value> for str {
    fn equivalent(&self, key: &Value) -> bool {
        matches!(key, Value::String(text) if text == self)
    }
}

impl PartialEq<str> for Value {
    fn eq(&self, text: &str) -> bool {
        self.as_str() == Some(text)
    }
}

impl PartialEq<&str> for Value {
    fn eq(&self, text: &&str) -> bool {
        self == *text
    }
}

/// A tagged value becomes a map with the tag as its only key.
impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(on) => on.serialize(serializer),
            Self::Number(number) => number.serialize(serializer),
            Self::String(text) => text.serialize(serializer),
            Self::Sequence(items) => items.serialize(serializer),
            Self::Mapping(map) => serializer.collect_map(map),
            Self::Tagged(tagged) => serializer.collect_map([(&tagged.tag, &tagged.value)]),
        }
    }
}

impl From<bool> for Value {
    fn from(on: bool) -> Self {
        Self::Bool(on)
    }
}

impl From<u32> for Value {
    fn from(number: u32) -> Self {
        Self::Number(Number::Integer(number.into()))
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::String(text)
    }
}

impl From<Vec<String>> for Value {
    fn from(texts: Vec<String>) -> Self {
        Self::Sequence(texts.into_iter().map(Self::String).collect())
    }
}

impl From<Mapping> for Value {
    fn from(map: Mapping) -> Self {
        Self::Mapping(map)
    }
}
