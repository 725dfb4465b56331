//! Typed access to YAML values. Each value carries its path for error messages.

use crate::ComposeError;
use crate::error::Result;
use crate::number::Number;
use crate::value::{Mapping, Value};
use std::collections::BTreeMap;

#[derive(Debug, Clone)]
pub(crate) struct Node<'a> {
    /// The keys from the root, joined by dots.
    pub(crate) path: String,
    pub(crate) value: &'a Value,
}

impl<'a> Node<'a> {
    pub(crate) fn new(path: impl Into<String>, value: &'a Value) -> Self {
        Self { path: path.into(), value }
    }

    pub(crate) fn invalid(&self, reason: impl Into<String>) -> ComposeError {
        ComposeError::invalid(&self.path, reason)
    }

    fn must_be(&self, what: &str) -> ComposeError {
        self.invalid(format!("must be {what}"))
    }

    pub(crate) fn is_null(&self) -> bool {
        self.value.is_null()
    }

    /// Returns `None` if `key` is absent or null.
    pub(crate) fn get(&self, key: &str) -> Option<Node<'a>> {
        let value = self.value.as_mapping()?.get(key)?;
        if value.is_null() {
            return None;
        }
        Some(Node::new(format!("{}.{key}", self.path), value))
    }

    /// Returns the entries of a map. Null counts as an empty map.
    pub(crate) fn entries(&self) -> Result<BTreeMap<String, Node<'a>>> {
        let map: &Mapping = match self.value {
            Value::Null => return Ok(BTreeMap::new()),
            Value::Mapping(map) => map,
            _ => return Err(self.must_be("a mapping")),
        };

        map.iter()
            .map(|(key, value)| {
                let key =
                    scalar(key).ok_or_else(|| self.invalid("must have keys that are strings"))?;
                let node = Node::new(format!("{}.{key}", self.path), value);
                Ok((key, node))
            })
            .collect()
    }

    /// Checks that this is a map whose keys are in `known` or start with `x-`.
    pub(crate) fn check_keys(&self, known: &[&str]) -> Result<()> {
        let is_unknown = |key: &String| !known.contains(&key.as_str()) && !key.starts_with("x-");
        match self.entries()?.into_keys().find(is_unknown) {
            Some(key) => Err(ComposeError::UnknownKey { path: self.path.clone(), key }),
            None => Ok(()),
        }
    }

    /// Returns those of `keys` that are set in this map, as `prefix.key`.
    pub(crate) fn present_keys(&self, prefix: &str, keys: &[&str]) -> Vec<String> {
        keys.iter()
            .filter(|key| self.get(key).is_some())
            .map(|key| format!("{prefix}.{key}"))
            .collect()
    }

    /// Returns the items of a list. Null counts as an empty list.
    pub(crate) fn items(&self) -> Result<Vec<Node<'a>>> {
        match self.value {
            Value::Null => Ok(Vec::new()),
            Value::Sequence(items) => Ok(items
                .iter()
                .enumerate()
                .map(|(at, item)| Node::new(format!("{}.{at}", self.path), item))
                .collect()),
            _ => Err(self.must_be("a list")),
        }
    }

    /// Returns a scalar as a string.
    pub(crate) fn text(&self) -> Result<String> {
        scalar(self.value).ok_or_else(|| self.must_be("a string"))
    }

    /// Returns a list of strings. A scalar counts as a list of one.
    pub(crate) fn texts(&self) -> Result<Vec<String>> {
        match self.value {
            Value::Sequence(_) | Value::Null => self.items()?.iter().map(Node::text).collect(),
            _ => Ok(vec![self.text()?]),
        }
    }

    /// Also accepts a numeric string.
    pub(crate) fn integer<T: TryFrom<i128>>(&self) -> Result<T> {
        let number = match self.value {
            Value::Number(Number::Integer(number)) => Some(*number),
            Value::String(text) => text.trim().parse().ok(),
            _ => None,
        };
        number.and_then(|number| T::try_from(number).ok()).ok_or_else(|| self.must_be("an integer"))
    }

    /// Also accepts a numeric string.
    pub(crate) fn float(&self) -> Result<f64> {
        let number = match self.value {
            Value::Number(number) => Some(number.to_float()),
            Value::String(text) => text.trim().parse().ok(),
            _ => None,
        };
        number.filter(|number| number.is_finite()).ok_or_else(|| self.must_be("a number"))
    }

    /// Also accepts strings such as `yes` and `off`.
    pub(crate) fn boolean(&self) -> Result<bool> {
        let on = match self.value {
            Value::Bool(on) => Some(*on),
            Value::String(text) => match text.trim().to_ascii_lowercase().as_str() {
                "true" | "yes" | "y" | "on" | "1" => Some(true),
                "false" | "no" | "n" | "off" | "0" => Some(false),
                _ => None,
            },
            _ => None,
        };
        on.ok_or_else(|| self.must_be("a boolean"))
    }

    /// Parses a non-negative duration into nanoseconds.
    pub(crate) fn duration(&self) -> Result<i64> {
        let text = self.text()?;
        match swarm_template::duration::parse(&text) {
            Ok(nanos) if nanos < 0 => Err(self.invalid("duration cannot be negative")),
            Ok(nanos) => Ok(nanos),
            Err(error) => Err(self.invalid(error.to_string())),
        }
    }

    /// Parses a size, such as `64m` or `1024`.
    pub(crate) fn bytes(&self) -> Result<i64> {
        swarm_template::size::memory_bytes(&self.text()?)
            .map_err(|error| self.invalid(error.to_string()))
    }

    /// Parses a file mode. `0440` and every string are octal. The number `440` is decimal, as in
    /// Docker.
    pub(crate) fn mode(&self) -> Result<u32> {
        match self.value {
            Value::String(text) => {
                let text = text.trim();
                u32::from_str_radix(text.strip_prefix("0o").unwrap_or(text), 8)
                    .map_err(|_| self.must_be("an octal file mode"))
            }
            _ => self.integer(),
        }
    }

    /// Accepts a map or a list of `KEY=VALUE`. A bare key maps to `None`.
    pub(crate) fn pairs(&self) -> Result<BTreeMap<String, Option<String>>> {
        if let Value::Sequence(_) = self.value {
            let split = |text: String| match text.split_once('=') {
                Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
                None => (text, None),
            };
            return Ok(self.texts()?.into_iter().map(split).collect());
        }

        self.entries()?
            .into_iter()
            .map(|(key, node)| Ok((key, if node.is_null() { None } else { Some(node.text()?) })))
            .collect()
    }

    /// Like [`Node::pairs`], but a bare key maps to an empty string.
    pub(crate) fn labels(&self) -> Result<BTreeMap<String, String>> {
        Ok(self.pairs()?.into_iter().map(|(key, value)| (key, value.unwrap_or_default())).collect())
    }
}

/// Converts a string, boolean or number to a string.
pub(crate) fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(on) => Some(on.to_string()),
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Sequence(_) | Value::Mapping(_) | Value::Tagged(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(text: &str) -> Value {
        crate::parse_yaml(text).expect("the YAML is valid")
    }

    #[test]
    fn scalars_convert_to_typed_values() {
        let read = |text: &str| Node::new("a", &value(text)).mode().map_err(|e| e.to_string());
        assert_eq!(read("0440"), Ok(0o440));
        assert_eq!(read("\"0440\""), Ok(0o440));
        assert_eq!(read("0o440"), Ok(0o440));
        assert_eq!(read("288"), Ok(0o440));
        assert_eq!(read("rw"), Err("a must be an octal file mode".into()));
        assert!(Node::new("a", &value("yes")).boolean().expect("a boolean"));
        assert_eq!(Node::new("a", &value("\"3\"")).integer::<u64>().expect("a number"), 3);
        assert_eq!(
            Node::new("a", &value("-3")).integer::<u64>().expect_err("below zero").to_string(),
            "a must be an integer"
        );
        assert_eq!(Node::new("a", &value("1m30s")).duration().expect("a time"), 90_000_000_000);
        assert_eq!(Node::new("a", &value("64m")).bytes().expect("a size"), 64 << 20);
    }

    #[test]
    fn unknown_keys_are_named() {
        let map = value("{a: 1, x-b: 2, c: 3}");
        let error = Node::new("services.web", &map).check_keys(&["a"]).expect_err("c is not known");
        assert_eq!(error.to_string(), "services.web Additional property c is not allowed");
    }
}
