//! Reads the labels of one router, service or middleware, and reports those that no code has read.

use super::report::Report;
use crate::spelling::suggestion;
use std::{fmt::Display, num::NonZeroU16, str::FromStr};
use swarm_types::{DefinitionOption, Labels, ProxySpec};

#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    pub(super) label: &'a str,
    /// The end of `label`, after the name of the object. Its case does not matter.
    pub(super) key: &'a str,
    pub(super) value: &'a str,
}

impl<'a> Field<'a> {
    /// Returns the first part of the key, and the field with the remaining key.
    pub(super) fn descend(self) -> (&'a str, Self) {
        let (first, key) = self.key.split_once('.').unwrap_or((self.key, ""));
        (first, Self { key, ..self })
    }

    fn is_in_section(&self, section: &str) -> bool {
        let split = self.key.split_at_checked(section.len());
        split.is_some_and(|(start, rest)| {
            start.eq_ignore_ascii_case(section) && (rest.is_empty() || rest.starts_with(['.', '[']))
        })
    }
}

pub(super) struct Fields<'a, 'r> {
    /// The common start of the labels.
    prefix: &'a str,
    unread: Vec<Field<'a>>,
    known_keys: Vec<&'static str>,
    /// The first reason why the object cannot be used.
    defect: Option<String>,
    pub(super) report: &'r mut Report,
}

impl<'a, 'r> Fields<'a, 'r> {
    pub(super) fn new(unread: Vec<Field<'a>>, report: &'r mut Report) -> Self {
        let prefix = unread
            .first()
            .and_then(|field| field.label.strip_suffix(field.key))
            .unwrap_or_default()
            .trim_end_matches('.');
        Self { prefix, unread, known_keys: Vec::new(), defect: None, report }
    }

    pub(super) fn has_section(&self, section: &str) -> bool {
        self.unread.iter().any(|field| field.is_in_section(section))
    }

    /// Takes the field `section` and all fields below it.
    pub(super) fn take_section(&mut self, section: &'static str) -> Vec<Field<'a>> {
        self.known_keys.push(section);
        self.unread.extract_if(.., |field| field.is_in_section(section)).collect()
    }

    pub(super) fn take(&mut self, key: &'static str) -> Option<Field<'a>> {
        self.known_keys.push(key);
        let spellings: Vec<_> =
            self.unread.extract_if(.., |field| field.key.eq_ignore_ascii_case(key)).collect();

        let first = *spellings.first()?;
        if let Some(other) = spellings.iter().find(|other| other.value != first.value) {
            self.reject(first, format_args!("the label {} has another value", other.label));
        }
        Some(first)
    }

    /// Returns `None` if the field is absent or invalid. An invalid field is an error.
    pub(super) fn optional<T, E: Display>(
        &mut self,
        key: &'static str,
        parse: impl FnOnce(&'a str) -> Result<T, E>,
    ) -> Option<T> {
        let field = self.take(key)?;
        parse(field.value).map_err(|reason| self.reject(field, reason)).ok()
    }

    pub(super) fn required<T, E: Display>(
        &mut self,
        key: &'static str,
        parse: impl FnOnce(&'a str) -> Result<T, E>,
    ) -> Option<T> {
        let value = self.optional(key, parse);
        if value.is_none() && self.defect.is_none() {
            let misspelled =
                self.unread.iter().position(|field| !suggestion(field.key, [key]).is_empty());
            match misspelled.map(|position| self.unread.remove(position)) {
                Some(field) => self.reject_unknown(field),
                None => self.fail(format!("the label {}.{key} is missing", self.prefix)),
            }
        }

        value
    }

    pub(super) fn flag(&mut self, key: &'static str) -> bool {
        self.optional(key, parse_bool).unwrap_or(false)
    }

    pub(super) fn list<T, E: Display>(
        &mut self,
        key: &'static str,
        parse: impl Fn(&'a str) -> Result<T, E>,
    ) -> Vec<T> {
        self.optional(key, |value| split_list(value).map(parse).collect()).unwrap_or_default()
    }

    pub(super) fn required_list<T, E: Display>(
        &mut self,
        key: &'static str,
        parse: impl Fn(&'a str) -> Result<T, E>,
    ) -> Vec<T> {
        let parse_all = |value| match split_list(value).map(parse).collect::<Result<Vec<T>, E>>() {
            Ok(items) if items.is_empty() => Err("the list is empty".to_owned()),
            result => result.map_err(|reason| reason.to_string()),
        };
        self.required(key, parse_all).unwrap_or_default()
    }

    pub(super) fn words(&mut self, key: &'static str) -> Vec<&'a str> {
        self.take(key).into_iter().flat_map(|field| split_list(field.value)).collect()
    }

    /// Warns about unsupported sections that the object can work without. `advice` is empty or
    /// starts with a semicolon.
    pub(super) fn ignore(&mut self, sections: &[&'static str], advice: &str) {
        for section in sections {
            for field in self.take_section(section) {
                self.report.warn(format!(
                    "the label {} is not supported and has no effect{advice}",
                    field.label
                ));
            }
        }
    }

    /// Closes the object if it has an unsupported section that it cannot safely work without.
    pub(super) fn close_on(&mut self, sections: &[&'static str], advice: &str) {
        for section in sections {
            for field in self.take_section(section) {
                let is_turned_off = parse_bool(field.value) == Ok(false);
                if !is_turned_off {
                    self.close(field, advice);
                }
            }
        }
    }

    pub(super) fn close(&mut self, field: Field<'_>, advice: &str) {
        self.defect
            .get_or_insert_with(|| format!("the label {} is not supported{advice}", field.label));
    }

    pub(super) fn close_because(&mut self, reason: String) {
        self.defect.get_or_insert(reason);
    }

    pub(super) fn reject(&mut self, field: Field<'_>, reason: impl Display) {
        self.fail(format!("invalid label {}: {reason}", field.label));
    }

    fn reject_unknown(&mut self, field: Field<'_>) {
        let advice = suggestion(field.key, self.known_keys.iter().copied());
        self.fail(format!("unknown label {}{advice}", field.label));
    }

    fn fail(&mut self, message: String) {
        self.defect.get_or_insert_with(|| message.clone());
        self.report.error(message);
    }

    /// Rejects the unread fields. Returns the reason why the object cannot be used, if there is
    /// one.
    pub(super) fn finish(mut self) -> Option<String> {
        for field in std::mem::take(&mut self.unread) {
            self.reject_unknown(field);
        }
        self.defect
    }
}

/// Returns the fields of each middleware or transport in the proxy's settings.
pub(super) fn group_fields(
    options: Option<&Labels>,
) -> impl Iterator<Item = (&str, Vec<Field<'_>>)> {
    ProxySpec::group_definitions(options).into_iter().map(|(name, options)| {
        let fields = options.into_iter().map(|DefinitionOption { label, key, value }| Field {
            label,
            key,
            value: value.trim(),
        });
        (name, fields.collect())
    })
}

pub(super) fn split_list(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}

pub(super) fn parse_bool(value: &str) -> Result<bool, &'static str> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Ok(true),
        "false" | "f" | "0" => Ok(false),
        _ => Err("expected true or false"),
    }
}

/// Parses the label that turns a section on, which may be empty.
pub(super) fn parse_switch(value: &str) -> Result<bool, &'static str> {
    if value.is_empty() { Ok(true) } else { parse_bool(value) }
}

pub(super) fn parse_number<T: FromStr>(value: &str) -> Result<T, &'static str> {
    value.parse().map_err(|_| "expected a whole number")
}

pub(super) fn parse_port(value: &str) -> Result<u16, &'static str> {
    value.parse().map(NonZeroU16::get).map_err(|_| "expected a port from 1 to 65535")
}

pub(super) fn parse_status(value: &str) -> Result<u16, &'static str> {
    value.parse().ok().filter(|status| (200..600).contains(status)).ok_or("expected a status code")
}

/// Returns the name in lower case.
pub(super) fn parse_header_name(name: &str) -> Result<String, String> {
    http::HeaderName::try_from(name)
        .map(|name| name.to_string())
        .map_err(|_| format!("{name:?} is not a header name"))
}

/// Line breaks become spaces, because long values in YAML have them.
pub(super) fn parse_header_value(value: &str) -> Result<String, &'static str> {
    let value = value.replace(['\r', '\n'], " ");
    http::HeaderValue::try_from(&value)
        .map(|_| value)
        .map_err(|_| "the value has a control character")
}
