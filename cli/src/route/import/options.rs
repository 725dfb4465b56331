//! Gives Traefik's flags, variables and files one form: the keys and values of its labels.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The keys are in lower case. A list has commas, and an empty section has an empty value. A reader
/// removes the options that it applies.
#[derive(Clone, Default)]
pub(super) struct Options(pub(super) BTreeMap<String, String>);

impl Options {
    pub(super) fn from_flags(words: &[String]) -> Self {
        let mut options = Self::default();
        let mut words = words.iter().map(|word| word.trim()).peekable();

        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--") else { continue };
            let (key, value) = flag.split_once('=').unwrap_or_else(|| {
                (flag, words.next_if(|next| !next.starts_with('-')).unwrap_or("true"))
            });
            let key = key.to_ascii_lowercase();

            // A repeated flag extends a list, and replaces any other value.
            let is_list = [".middlewares", ".trustedips", ".sans", ".resolvers", ".rootcas"]
                .iter()
                .any(|end| key.ends_with(end));
            let value = match options.take(&key) {
                Some(earlier) if is_list => format!("{earlier},{value}"),
                _ => value.to_owned(),
            };
            options.0.insert(key, value);
        }
        options
    }

    pub(super) fn from_variables(variables: &BTreeMap<String, String>) -> Self {
        let to_part = |part: &str| {
            if part.parse::<u8>().is_ok() {
                format!("[{part}]")
            } else {
                format!(".{}", part.to_ascii_lowercase())
            }
        };
        let to_key = |name: &str| {
            name.split('_').map(to_part).collect::<String>().trim_start_matches('.').to_owned()
        };

        let options = variables.iter().filter_map(|(name, value)| {
            let key = to_key(name.strip_prefix("TRAEFIK_")?);
            Some((key, value.clone()))
        });
        Self(options.collect())
    }

    pub(super) fn from_document(document: &Value) -> Self {
        let mut options = Self::default();
        for (key, value) in document.as_object().into_iter().flatten() {
            options.insert(key.to_ascii_lowercase(), value);
        }
        options
    }

    fn insert(&mut self, key: String, value: &Value) {
        // Joining would split an expression with a comma. Its middleware then has an unknown
        // option, and closes its routes.
        let needs_index = |item: &Value| {
            item.is_object() || (key.ends_with("regex") && to_text(item).contains(','))
        };

        match value {
            Value::Object(fields) if !fields.is_empty() => {
                for (name, value) in fields {
                    self.insert(format!("{key}.{}", name.to_ascii_lowercase()), value);
                }
            }
            Value::Array(items) if items.iter().any(needs_index) => {
                for (index, item) in items.iter().enumerate() {
                    self.insert(format!("{key}[{index}]"), item);
                }
            }
            _ => drop(self.0.insert(key, to_text(value))),
        }
    }

    pub(super) fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        self.0.remove(key).filter(|value| !value.is_empty())
    }

    pub(super) fn take_list(&mut self, key: &str) -> Vec<String> {
        self.take(key)
            .iter()
            .flat_map(|list| list.split(','))
            .map(|item| item.trim().to_owned())
            .filter(|item| !item.is_empty())
            .collect()
    }

    /// Removes a key and all keys below it. The result has the remaining parts of the keys.
    pub(super) fn take_section(&mut self, section: &str) -> Self {
        let taken = self
            .0
            .iter()
            .filter_map(|(key, value)| {
                Some((strip_section(key, section)?.to_owned(), value.clone()))
            })
            .collect();

        self.0.retain(|key, _| strip_section(key, section).is_none());
        Self(taken)
    }

    /// Removes the named sections or the items below a key.
    pub(super) fn take_children(&mut self, section: &str) -> Vec<(String, Self)> {
        let names = self.list_children(section);
        let mut parent = self.take_section(section);
        names.into_iter().map(|name| (name.clone(), parent.take_section(&name))).collect()
    }

    pub(super) fn list_children(&self, section: &str) -> BTreeSet<String> {
        let names = self.0.keys().filter_map(|key| strip_section(key, section)?.split('.').next());
        names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
    }

    /// Whether a switch is on, or a section exists.
    pub(super) fn is_on(&self, section: &str) -> bool {
        let is_off = ["false", "f", "0"].contains(&self.get(section).to_ascii_lowercase().as_str());
        !is_off && self.0.keys().any(|key| strip_section(key, section).is_some())
    }

    /// Like [`Self::is_on`], and removes the key itself.
    pub(super) fn take_switch(&mut self, section: &str) -> bool {
        let is_on = self.is_on(section);
        self.0.remove(section);
        is_on
    }
}

/// The empty section has all keys.
fn strip_section<'a>(key: &'a str, section: &str) -> Option<&'a str> {
    let rest = key.strip_prefix(section)?;
    match rest.strip_prefix('.') {
        Some(below) => Some(below),
        None if section.is_empty() || rest.is_empty() || rest.starts_with('[') => Some(rest),
        // The key only starts with the same letters, as `logger` does for `log`.
        None => None,
    }
}

pub(super) fn to_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().map(to_text)).join(","),
        Value::Null | Value::Object(_) => String::new(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

pub(super) fn parse_yaml(text: &str) -> Result<Value, String> {
    serde_json::to_value(swarm_compose::parse_yaml(text)?).map_err(|error| error.to_string())
}
