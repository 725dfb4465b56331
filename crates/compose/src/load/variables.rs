//! Applies variables to a file, and reports the unset ones. Without `--compose`, it also reports
//! those that Compose would add.

use super::dot_env::{DotEnv, copy_value};
use super::interpolate::Expansion;
use super::warnings::LoadWarnings;
use crate::error::Result;
use crate::node::scalar;
use crate::project::UnknownVariable;
use crate::value::{Mapping, Value};
use crate::work_budget::VALUE_COST;
use crate::{ComposeError, Dialect, LoadOptions};
use std::cell::OnceCell;
use std::path::{Path, PathBuf};

pub(super) const PROJECT_NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";

/// Returns a variable of the shell or, for [`Dialect::Compose`], of the `.env` in `dir`.
pub fn read_variable(name: &str, dir: &Path, options: &LoadOptions<'_>) -> Result<Option<String>> {
    Ok(VariableScope::root(dir, options, &mut LoadWarnings::default())?.lookup(name))
}

/// The variables of a project, or of a project that it includes. The shell wins, and then the
/// outermost scope.
pub(super) struct VariableScope<'a> {
    pub(super) options: &'a LoadOptions<'a>,
    pub(super) project_name: Option<String>,
    parent: Option<&'a VariableScope<'a>>,
    files: EnvFiles,
    dot_env: OnceCell<DotEnv>,
}

pub(super) enum EnvFiles {
    /// The path of a `.env`, which may be missing.
    Default(PathBuf),
    Named(Vec<PathBuf>),
}

impl EnvFiles {
    /// Follows the settings of Compose in the shell.
    pub(super) fn of_project(dir: &Path, options: &LoadOptions<'_>) -> Self {
        let setting = |name: &str| (options.variables)(name).filter(|value| !value.is_empty());
        match (setting("COMPOSE_ENV_FILES"), setting("COMPOSE_DISABLE_ENV_FILE")) {
            (Some(list), _) => Self::Named(list.split(',').map(PathBuf::from).collect()),
            (None, Some(switch)) if switch == "1" || switch.eq_ignore_ascii_case("true") => {
                Self::Named(Vec::new())
            }
            _ => Self::Default(dir.join(".env")),
        }
    }

    fn paths(&self) -> &[PathBuf] {
        match self {
            Self::Default(path) => std::slice::from_ref(path),
            Self::Named(paths) => paths,
        }
    }
}

impl<'a> VariableScope<'a> {
    pub(super) fn root(
        dir: &Path,
        options: &'a LoadOptions<'a>,
        warnings: &mut LoadWarnings,
    ) -> Result<Self> {
        Self::new(EnvFiles::of_project(dir, options), None, options, warnings)
    }

    pub(super) fn new(
        files: EnvFiles,
        parent: Option<&'a Self>,
        options: &'a LoadOptions<'a>,
        warnings: &mut LoadWarnings,
    ) -> Result<Self> {
        let project_name =
            parent.and_then(|parent| copy_value(parent.project_name.as_ref()?, options.budget));
        let mut scope = Self { options, project_name, parent, files, dot_env: OnceCell::new() };

        if scope.is_compose() {
            let (mut dot_env, result) = scope.read_files();
            result?;
            warnings.unset_variables.extend(std::mem::take(&mut dot_env.unset_variables));
            scope.dot_env = dot_env.into();
        }
        Ok(scope)
    }

    /// Returns the valid entries also after an error.
    fn read_files(&self) -> (DotEnv, Result<()>) {
        let lookup = |name: &str| match self.parent {
            Some(parent) => parent.lookup_as_compose(name),
            None => (self.options.variables)(name),
        };

        let mut dot_env = DotEnv::default();
        let result =
            self.files.paths().iter().try_for_each(|path| match (self.options.read)(path) {
                Ok(bytes) => dot_env.add_file(path, &bytes, &lookup, self.options.budget),
                Err(error) if matches!(self.files, EnvFiles::Default(_)) && error.is_missing() => {
                    Ok(())
                }
                Err(error) => {
                    if !error.is_missing() {
                        dot_env.read_failure = Some((path.clone(), error.reason.clone()));
                    }
                    Err(ComposeError::Unreadable { path: path.clone(), reason: error.reason })
                }
            });
        (dot_env, result)
    }

    pub(super) fn is_compose(&self) -> bool {
        self.options.dialect == Dialect::Compose
    }

    pub(super) fn lookup(&self, name: &str) -> Option<String> {
        if self.is_compose() {
            self.lookup_as_compose(name)
        } else {
            (self.options.variables)(name)
        }
    }

    pub(super) fn lookup_as_compose(&self, name: &str) -> Option<String> {
        match &self.project_name {
            Some(project_name) if name == PROJECT_NAME_VARIABLE => {
                copy_value(project_name, self.options.budget)
            }
            _ => (self.options.variables)(name)
                .or_else(|| copy_value(self.find_in_dot_env(name)?.1, self.options.budget)),
        }
    }

    /// Interpolates all strings in `value`.
    pub(super) fn interpolate(
        &self,
        path: &str,
        value: &mut Value,
        warnings: &mut LoadWarnings,
    ) -> Result<()> {
        match value {
            Value::String(text) if text.contains('$') && self.options.interpolate => {
                *text = self.expand(path, text, warnings)?;
                Ok(())
            }
            Value::Sequence(items) => items.iter_mut().enumerate().try_for_each(|(at, item)| {
                self.interpolate(&format!("{path}.{at}"), item, warnings)
            }),
            Value::Mapping(map) => map.iter_mut().try_for_each(|(key, item)| {
                let item_path = format!("{path}.{}", scalar(key).unwrap_or_default());
                self.interpolate(&item_path, item, warnings)
            }),
            _ => Ok(()),
        }
    }

    pub(super) fn expand(
        &self,
        path: &str,
        text: &str,
        warnings: &mut LoadWarnings,
    ) -> Result<String> {
        let budget = self.options.budget;
        let lookup = |name: &str| self.lookup(name);
        let mut expansion = Expansion::new(path, text, &lookup, self.options.dialect);
        let result = expansion.run();

        for name in expansion.unset_without_default {
            budget.charge(|| VALUE_COST + path.len())?;
            warnings.unset_variables.entry(name.to_owned()).or_insert_with(|| path.to_owned());
        }
        if self.is_compose() {
            budget.charge(|| VALUE_COST * expansion.unset.len())?;
            warnings.missing_variables.extend(expansion.unset.into_iter().map(str::to_owned));
            return result;
        }

        let is_file_mode = matches!(
            path.rsplit('.').take(3).collect::<Vec<_>>()[..],
            ["mode", _, "secrets" | "configs"]
        );
        if let Some(reason) = expansion.difference {
            warnings.differences.insert(path.to_owned(), reason);
        } else if is_file_mode {
            let reason = "it reads a mode from a variable as decimal, not as octal";
            warnings.differences.insert(path.to_owned(), reason);
        }

        // The rest reports what `--compose` would change.
        if expansion.unset.contains(PROJECT_NAME_VARIABLE)
            && self.find_in_dot_env(PROJECT_NAME_VARIABLE).is_none()
        {
            warnings.dialect_differences.add(PROJECT_NAME_VARIABLE);
        }
        let differs = |lookup: crate::Lookup<'_>| {
            Expansion::new(path, text, lookup, Dialect::Compose).run().as_ref().ok()
                != result.as_ref().ok()
        };
        if differs(&lookup) {
            warnings.dialect_differences.add(format!("the `$` in {path}"));
        }
        if expansion.unset.iter().any(|name| self.find_in_dot_env(name).is_some())
            && differs(&|name| self.lookup_as_compose(name))
        {
            expansion.unset.iter().for_each(|name| self.report_if_unset(name, warnings));
        }
        if let Some(name) = expansion.unset.first() {
            self.report_if_unreadable(name, warnings);
        }

        result
    }

    /// Checks the variables that a normalized file reads without a `$`.
    pub(super) fn report_inherited(&self, tree: &Mapping, warnings: &mut LoadWarnings) {
        let objects = |section: &str| {
            tree.get(section).and_then(Value::as_mapping).into_iter().flat_map(Mapping::values)
        };
        let maps = objects("services")
            .flat_map(|service| [&service["environment"], &service["build"]["args"]]);
        let bare_keys = maps
            .filter_map(Value::as_mapping)
            .flatten()
            .filter(|(_, value)| value.is_null())
            .map(|(key, _)| key);
        let sources =
            objects("secrets").chain(objects("configs")).map(|object| &object["environment"]);

        bare_keys
            .chain(sources)
            .filter_map(Value::as_str)
            .for_each(|name| self.report_if_unset(name, warnings));
    }

    pub(super) fn report_if_unset(&self, name: &str, warnings: &mut LoadWarnings) {
        if !self.options.interpolate || self.lookup(name).is_some() {
            return;
        }

        if self.is_compose() {
            warnings.missing_variables.insert(name.to_owned());
        } else if let Some((file, _)) = self.find_in_dot_env(name) {
            warnings.dot_env_variables.entry(file.to_owned()).or_default().insert(name.to_owned());
        } else {
            self.report_if_unreadable(name, warnings);
        }
    }

    /// Takes the name of an unset variable.
    fn report_if_unreadable(&self, name: &str, warnings: &mut LoadWarnings) {
        if let Some(parent) = self.parent {
            parent.report_if_unreadable(name, warnings);
        }

        if warnings.unknown_variable.is_none()
            && let Some((path, reason)) = self.dot_env().read_failure.clone()
        {
            warnings.unknown_variable =
                Some(UnknownVariable { name: name.to_owned(), path, reason });
        }
    }

    /// Returns the file and the value.
    fn find_in_dot_env(&self, name: &str) -> Option<(&Path, &str)> {
        let values = || &self.dot_env().values;
        let own = || Some((self.files.paths().last()?.as_path(), values().get(name)?.as_str()));
        self.parent.and_then(|parent| parent.find_in_dot_env(name)).or_else(own)
    }

    /// Only a project without `--compose` reads the file here. It does not use the values, so an
    /// invalid line does not matter.
    fn dot_env(&self) -> &DotEnv {
        self.dot_env.get_or_init(|| self.read_files().0)
    }
}
