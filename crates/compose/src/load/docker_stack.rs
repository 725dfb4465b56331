//! Finds the keys for which `docker stack` gets another result from the same files. In each case it
//! loses something that a file says.

use crate::LoadOptions;
use crate::node::{Node, scalar};
use crate::stack::environment;
use crate::value::{Mapping, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The values of one key in a merge.
pub(super) struct MergeStep<'a> {
    pub(super) base: &'a Value,
    pub(super) over: &'a Value,
    pub(super) resets: &'a Value,
    pub(super) merged: &'a Value,
}

impl MergeStep<'_> {
    /// Adds a reason for each key path.
    pub(super) fn find_differences(
        &self,
        path: &[&str],
        differences: &mut BTreeMap<String, &'static str>,
    ) {
        if let Some(reason) = self.explain_difference(path) {
            differences.insert(path.join("."), reason);
        }

        for (key, base) in self.base.as_mapping().into_iter().flatten() {
            let name = scalar(key).unwrap_or_default();
            let is_merged =
                path.len() > 1 || self.over.get(key).is_some() || self.resets.get(key).is_some();
            let is_compared = !name.starts_with("x-")
                && !matches!((path, name.as_str()), (["services", _], "build"));
            if is_merged && is_compared && !self.resets.is_bool() {
                let step = MergeStep {
                    base,
                    over: &self.over[key],
                    resets: &self.resets[key],
                    merged: &self.merged[key],
                };
                step.find_differences(&[path, &[name.as_str()]].concat(), differences);
            }
        }
    }

    fn explain_difference(&self, path: &[&str]) -> Option<&'static str> {
        let items = || self.merged.as_sequence().into_iter().flatten();
        let repeats = |key: &str| {
            BTreeSet::from_iter(items().map(|item| scalar(&item[key]))).len() < items().count()
        };
        let is_empty = self.over == ""
            || *self.over == Value::Bool(false)
            || *self.over == Value::from(0_u32)
            || self.over.as_sequence().is_some_and(Vec::is_empty);

        let (differs, reason) = match path {
            _ if self.resets.is_bool() => {
                (scalar(self.over).is_none() || is_empty, "it ignores `!reset` and `!override`")
            }
            ["networks" | "volumes" | "secrets" | "configs", _] => (
                self.merged != self.over && self.base != &Value::from(Mapping::new()),
                "it takes this object only from the last file",
            ),
            ["services", _, "ports"] => {
                (repeats("published"), "its merge keeps one port for each published number")
            }
            ["services", _, "secrets" | "configs"] => {
                (repeats("source"), "its merge keeps one entry for each source")
            }
            ["services", _, "healthcheck", "test"] => {
                (!self.over.is_null(), "it joins the tests of both files")
            }
            ["services", _, "networks", _] => (
                self.over.is_mapping() && self.merged["aliases"] != self.over["aliases"],
                "it takes the aliases only from the last file",
            ),
            [
                "services",
                _,
                ..,
                "environment" | "labels" | "sysctls" | "options" | "ulimits",
                _,
            ]
            | [
                "services",
                _,
                ..,
                "replicas" | "parallelism" | "retries" | "max_attempts" | "aliases",
            ] => return None,
            ["services", ..] => (
                is_empty && self.merged != self.base,
                "it ignores `false` and empty values in a later file",
            ),
            _ => return None,
        };
        differs.then_some(reason)
    }
}

/// `docker stack` completes the environment of each file before it merges the files. Returns key
/// paths with their reasons.
pub(super) fn environment_differences(
    files: &[Mapping],
    merged: &Mapping,
    dir: &Path,
    options: &LoadOptions<'_>,
) -> Vec<(String, &'static str)> {
    let mut differences = Vec::new();
    let names = merged["services"].as_mapping().into_iter().flat_map(Mapping::keys);
    for name in names.filter_map(Value::as_str) {
        let read = |tree: &Mapping| {
            environment::variables(dir, options, &Node::new("", &tree["services"][name]))
        };
        // The conversion reports an unreadable file, if the result needs it.
        let (Ok(own), Ok(by_file)) =
            (read(merged), files.iter().map(read).collect::<Result<Vec<_>, _>>())
        else {
            continue;
        };

        let is_empty = |value: &Option<String>| value.as_deref().is_none_or(str::is_empty);
        let mut of_docker = BTreeMap::new();
        for (key, value) in by_file.into_iter().flatten() {
            let value = if is_empty(&value) { (options.variables)(&key).or(value) } else { value };
            let earlier = of_docker.entry(key).or_insert(None);
            if is_empty(earlier) || !is_empty(&value) {
                *earlier = value;
            }
        }

        for (key, value) in own.iter().filter(|(key, value)| of_docker.get(*key) != Some(value)) {
            let reason = match (options.variables)(key) {
                Some(shell) if is_empty(value) && !shell.is_empty() => {
                    "it replaces an empty value with that of the shell"
                }
                _ if is_empty(value) => "it ignores an empty value in a later file",
                _ => "it applies the `env_file` of each file before the merge",
            };
            differences.push((format!("services.{name}.environment.{key}"), reason));
        }
    }

    differences
}
