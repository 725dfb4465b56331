//! Finds the line that an error or a warning is about.

use super::{DIAGNOSTICS_MAX, FILE_NAME};
use crate::decode::{marked_document, split_mark};
use crate::error::{IGNORING_ADDRESS, IGNORING_DEPRECATED, IGNORING_UNSUPPORTED};
use crate::value::Value;
use crate::work_budget::Budget;
use crate::{ComposeError, clean_path};
use std::path::Path;
use swarm_types::deploy::Diagnostic;

/// The keys and strings of a file. What an alias inserts has the line of its anchor.
#[derive(Default)]
pub(super) struct LineIndex {
    entries: Vec<LineEntry>,
}

struct LineEntry {
    path: String,
    /// The path within a service, without the indexes of lists. The warnings name an option in this
    /// way.
    option: String,
    /// Empty for a key.
    text: String,
    line: usize,
}

impl LineIndex {
    /// The index of a malformed file is empty. The error of the parser has its own line.
    pub(super) fn new(text: &str, budget: Budget<'_>) -> Self {
        let mut index = Self::default();
        index.add_value("", &marked_document(text, budget).unwrap_or_default());
        index
    }

    fn add_value(&mut self, path: &str, value: &Value) {
        let join =
            |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
        if let Some((text, line)) = split_mark(value) {
            self.add_entry(path, text, line);
        }

        for (index, item) in value.as_sequence().into_iter().flatten().enumerate() {
            let path = join(&index.to_string());
            if let Some((_, line)) =
                item.as_mapping().and_then(|map| split_mark(map.keys().next()?))
            {
                self.add_entry(&path, "", line);
            }
            self.add_value(&path, item);
        }

        let mut merged = Vec::new();
        for (key, inner) in value.as_mapping().into_iter().flatten() {
            let Some((key, line)) = split_mark(key) else { continue };
            if key == "<<" {
                merged
                    .extend(inner.as_sequence().map_or(std::slice::from_ref(inner), Vec::as_slice));
            } else {
                self.add_entry(&join(key), "", line);
                self.add_value(&join(key), inner);
            }
        }

        // The map's own keys win, so they come first.
        merged.into_iter().for_each(|inner| self.add_value(path, inner));
    }

    fn add_entry(&mut self, path: &str, text: &str, line: usize) {
        let keys = path.strip_prefix("services.").unwrap_or_default().split('.').skip(1);
        let option = Vec::from_iter(keys.filter(|key| key.parse::<usize>().is_err())).join(".");
        self.entries.push(LineEntry { path: path.to_owned(), option, text: text.to_owned(), line });
    }

    pub(super) fn locate_error(&self, error: &ComposeError) -> Vec<Diagnostic> {
        let line = match error {
            ComposeError::Forbidden { keys } => {
                let locate = |text| Diagnostic {
                    message: format!("unsupported option {text}"),
                    is_error: true,
                    line: self.find_subject(text),
                };
                return keys.iter().take(DIAGNOSTICS_MAX).map(String::as_str).map(locate).collect();
            }
            ComposeError::Yaml { file, line, .. } if file == FILE_NAME => *line,
            ComposeError::Yaml { file, .. } => self.find_file(Path::new(file)),
            ComposeError::Unreadable { path, .. } | ComposeError::EnvFile { path, .. } => {
                self.find_file(path)
            }
            ComposeError::Version { .. } | ComposeError::VersionMismatch { .. } => {
                self.find_path("version")
            }
            ComposeError::Interpolation { path, .. }
            | ComposeError::Required { path, .. }
            | ComposeError::Invalid { path, .. } => self.find_path(path),
            ComposeError::UnknownKey { path, key } => {
                self.find_path(format!("{path}.{key}").trim_start_matches("(root)."))
            }
            ComposeError::Image { service, .. } => {
                self.find_path(&format!("services.{service}.image"))
            }
            ComposeError::Circular { service, .. } => {
                self.find_path(&format!("services.{service}.extends"))
            }
            ComposeError::Service { service, .. } => self.find_path(&format!("services.{service}")),
            ComposeError::Undefined { service, kind, name } => {
                self.find_path(&format!("services.{service}.{kind}s.{name}"))
            }
            ComposeError::HostAddress { service, port } => {
                let path = format!("services.{service}.ports");
                let is_port = |text: &str| text == port || port.strip_suffix("/tcp") == Some(text);
                self.find(|entry| entry.path.starts_with(&path) && is_port(&entry.text))
                    .or_else(|| self.find_path(&path))
            }
            ComposeError::UnreadDotEnv { .. }
            | ComposeError::UnreadableDotEnv { .. }
            | ComposeError::TooComplex => None,
        };

        vec![Diagnostic { message: error.to_string(), is_error: true, line }]
    }

    /// Splits a warning that lists several options. Each points to the first use of its option.
    pub(super) fn locate_warning<'a>(
        &'a self,
        warning: &'a str,
    ) -> impl Iterator<Item = Diagnostic> + 'a {
        let (prefix, items): (_, Vec<_>) = match warning.split_once(':') {
            Some((head, list)) if head.starts_with(IGNORING_UNSUPPORTED) => {
                ("Ignoring unsupported option ", list.trim().split(", ").collect())
            }
            Some((IGNORING_DEPRECATED, list)) => {
                ("Ignoring deprecated option ", list.trim().lines().collect())
            }
            _ => ("", vec![warning]),
        };

        items.into_iter().map(move |item| Diagnostic {
            message: format!("{prefix}{item}"),
            is_error: false,
            line: self.find_subject(item),
        })
    }

    /// Finds what a text names before its first colon.
    fn find_subject(&self, text: &str) -> Option<usize> {
        let subject = text.split(':').next()?.trim_start_matches("Ignoring ");
        if let Some(address) = subject.strip_prefix(&format!("{IGNORING_ADDRESS} (")) {
            return self.find(|entry| {
                entry.option.starts_with("ports") && entry.text.starts_with(address)
            });
        }

        // "network front" is the key `networks.front`.
        let subject = subject.replacen(' ', "s.", 1);
        self.find(|entry| entry.path == subject)
            .or_else(|| self.find(|entry| entry.option == subject))
            .or_else(|| self.find_path(&subject))
    }

    /// Finds the key, the list item that is its short form, or else its nearest parent.
    fn find_path(&self, path: &str) -> Option<usize> {
        const KEYS_MAX: usize = 12;
        let ends = Vec::from_iter(
            path.match_indices('.').map(|(at, _)| at).take(KEYS_MAX).chain([path.len()]),
        );

        ends.into_iter().rev().map(|end| &path[..end]).find_map(|path| {
            self.find(|entry| entry.path == path).or_else(|| self.find_short_form(path))
        })
    }

    /// Finds the item `A=1` for the path `services.web.environment.A`.
    fn find_short_form(&self, path: &str) -> Option<usize> {
        let (parent, key) = path.rsplit_once('.').filter(|(parent, _)| parent.contains('.'))?;
        let is_named = |text: &str| {
            text.strip_prefix(key)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '=']))
        };
        self.find(|entry| {
            is_named(&entry.text)
                && entry.path.strip_prefix(parent).is_some_and(|rest| rest.starts_with('.'))
        })
    }

    fn find_file(&self, path: &Path) -> Option<usize> {
        let path = clean_path(path);
        self.find(|entry| {
            (entry.path.contains("file") || entry.path.starts_with("include"))
                && clean_path(Path::new(&entry.text)) == path
        })
    }

    fn find(&self, is_match: impl Fn(&LineEntry) -> bool) -> Option<usize> {
        self.entries.iter().find(|entry| is_match(entry)).map(|entry| entry.line)
    }
}
