//! Applies the caller's variables to a file. Reports the unset ones, and those that Compose would take from a `.env`.

use super::interpolate::Expansion;
use super::warnings::LoadWarnings;
use crate::LoadOptions;
use crate::budget::{VALUE_COST, text_cost};
use crate::error::Result;
use crate::node::scalar;
use serde_norway::{Mapping, Value};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The variables of a project, or of a project that it includes.
pub(super) struct VariableScope<'a> {
    pub(super) options: &'a LoadOptions<'a>,
    /// The including project, whose `.env` wins.
    parent: Option<&'a VariableScope<'a>>,
    dot_env_path: PathBuf,
    dot_env: OnceCell<BTreeMap<String, String>>,
}

impl<'a> VariableScope<'a> {
    pub(super) fn new(dir: &Path, parent: Option<&'a Self>, options: &'a LoadOptions<'a>) -> Self {
        Self { options, parent, dot_env_path: dir.join(".env"), dot_env: OnceCell::new() }
    }

    /// Interpolates all strings in `value`.
    pub(super) fn interpolate(&self, path: &str, value: &mut Value, warnings: &mut LoadWarnings) -> Result<()> {
        match value {
            Value::String(text) if text.contains('$') && self.options.interpolate => {
                *text = self.expand(path, text, warnings)?;
                Ok(())
            }
            Value::Sequence(items) => {
                items.iter_mut().enumerate().try_for_each(|(at, item)| self.interpolate(&format!("{path}.{at}"), item, warnings))
            }
            Value::Mapping(map) => map
                .iter_mut()
                .try_for_each(|(key, item)| self.interpolate(&format!("{path}.{}", scalar(key).unwrap_or_default()), item, warnings)),
            _ => Ok(()),
        }
    }

    fn expand(&self, path: &str, text: &str, warnings: &mut LoadWarnings) -> Result<String> {
        let budget = self.options.budget;
        let mut expansion = Expansion::new(path, text, self.options.variables);
        let result = expansion.run();
        for name in expansion.unset_without_default {
            budget.charge(|| VALUE_COST + path.len())?;
            warnings.unset_variables.entry(name.to_owned()).or_insert_with(|| path.to_owned());
        }
        let is_file_mode = matches!(path.rsplit('.').take(3).collect::<Vec<_>>()[..], ["mode", _, "secrets" | "configs"]);
        let difference = expansion.difference.or(is_file_mode.then_some("it reads a mode from a variable as decimal, not as octal"));
        warnings.differences.extend(difference.map(|reason| (path.to_owned(), reason)));
        if expansion.unset.iter().any(|name| self.find_in_dot_env(name).is_some()) {
            let from_file = |name: &str| Some(self.find_in_dot_env(name)?.1).filter(|value| budget.charge(|| text_cost(value)).is_ok());
            let lookup = |name: &str| (self.options.variables)(name).or_else(|| from_file(name).map(str::to_owned));
            if Expansion::new(path, text, &lookup).run().as_ref().ok() != result.as_ref().ok() {
                expansion.unset.iter().for_each(|name| self.report_if_only_in_dot_env(name, warnings));
            }
        }
        result
    }

    /// Checks the variables that a normalized file reads without a `$`.
    pub(super) fn report_inherited(&self, tree: &Mapping, warnings: &mut LoadWarnings) {
        let objects = |section: &str| tree.get(section).and_then(Value::as_mapping).into_iter().flat_map(Mapping::values);
        let maps = objects("services").flat_map(|service| [&service["environment"], &service["build"]["args"]]);
        let bare_keys = maps.filter_map(Value::as_mapping).flatten().filter(|(_, value)| value.is_null()).map(|(key, _)| key);
        let sources = objects("secrets").chain(objects("configs")).map(|object| &object["environment"]);
        bare_keys.chain(sources).filter_map(Value::as_str).for_each(|name| self.report_if_only_in_dot_env(name, warnings));
    }

    pub(super) fn report_if_only_in_dot_env(&self, name: &str, warnings: &mut LoadWarnings) {
        if self.options.interpolate
            && (self.options.variables)(name).is_none()
            && let Some((file, _)) = self.find_in_dot_env(name)
        {
            warnings.dot_env_variables.entry(file.to_owned()).or_default().insert(name.to_owned());
        }
    }

    /// Returns the file and the value.
    pub(super) fn find_in_dot_env(&self, name: &str) -> Option<(&Path, &str)> {
        // Most projects have no such file, and in some `.env` is a folder of Python.
        let read = || parse_dot_env(&String::from_utf8_lossy(&(self.options.read)(&self.dot_env_path).unwrap_or_default()));
        let own = || Some((self.dot_env_path.as_path(), self.dot_env.get_or_init(read).get(name)?.as_str()));
        self.parent.and_then(|parent| parent.find_in_dot_env(name)).or_else(own)
    }
}

/// The values only decide about a warning, so their escapes and variables stay unexpanded.
fn parse_dot_env(text: &str) -> BTreeMap<String, String> {
    let parse_line = |line: &str| {
        let (name, value) = line.trim().trim_start_matches("export ").split_once(['=', ':'])?;
        let unquoted = ['"', '\''].into_iter().find_map(|quote| Some(value.trim_start().strip_prefix(quote)?.split_once(quote)?.0));
        Some((name.trim().to_owned(), unquoted.or_else(|| value.split(" #").next().map(str::trim))?.to_owned()))
    };
    text.trim_start_matches('\u{feff}').lines().filter_map(parse_line).collect()
}
