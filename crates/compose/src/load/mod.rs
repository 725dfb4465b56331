//! Loads compose files into one project: resolves `include` and `extends`, merges the files and
//! applies profiles.

mod discovery;
mod docker_stack;
mod dot_env;
mod interpolate;
mod merge;
mod normalize;
mod parse;
mod rebase;
mod service_variables;
mod tags;
mod variables;
mod warnings;

pub use discovery::find_files;
pub use parse::parse_yaml;
pub use variables::read_variable;

use crate::error::Result;
use crate::node::{Node, scalar};
use crate::project::clean_path;
use crate::value::{Mapping, Value};
use crate::work_budget::{copy_cost, merge_cost};
use crate::{ComposeError, Dialect, LoadOptions, Project};
use docker_stack::{MergeStep, environment_differences};
use merge::MergeRules;
use parse::{Document, VERSION, parse};
use rebase::PathPrefix;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use tags::apply_resets;
use variables::{EnvFiles, VariableScope};
use warnings::LoadWarnings;

const PROFILES_VARIABLE: &str = "COMPOSE_PROFILES";
/// Limits a chain of `include` or of `extends`. Each link recurses.
const CHAIN_MAX: usize = 64;

/// A compose file.
#[derive(Debug, Clone)]
pub struct Source {
    /// The name in error messages.
    pub name: String,
    /// The base of relative paths in the file.
    pub dir: PathBuf,
    pub text: String,
}

#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct LoadError {
    pub error: ComposeError,
    /// The warnings up to the error. An unset variable or an ignored `.env` is often its cause.
    pub warnings: Vec<String>,
}

/// Loads and merges files. Later files override earlier ones. Relative paths resolve against the
/// directory of the first file.
pub fn load(
    sources: &[Source],
    load_options: &LoadOptions<'_>,
) -> std::result::Result<Project, LoadError> {
    load_from(None, None, sources, load_options)
}

/// Like [`load`]. `working_dir` is the folder from which [`find_files`] has found the files. Its
/// `.env` wins over that of the project.
///
/// `entered_dir` is the path by which the shell has reached the folder of the first file. It names
/// a project without a declared name: after `cd app`, with a link `app` to `releases/7`, the project
/// is `app`.
pub fn load_from(
    working_dir: Option<&Path>,
    entered_dir: Option<&Path>,
    sources: &[Source],
    options: &LoadOptions<'_>,
) -> std::result::Result<Project, LoadError> {
    let mut warnings = LoadWarnings {
        needs_compose: options.dialect == Dialect::Compose,
        ..LoadWarnings::default()
    };
    let result = load_project(working_dir, entered_dir, sources, options, &mut warnings);

    let missing_variables = std::mem::take(&mut warnings.missing_variables);
    let unread_variables = find_unread_variables(&warnings);
    let unknown_variable = warnings.unknown_variable.take();
    let (warnings, dialect_differences) = warnings.into_messages();
    match result {
        Ok(project) => Ok(Project {
            warnings,
            dialect_differences,
            missing_variables,
            unread_variables,
            unknown_variable,
            ..project
        }),
        Err(error) => Err(LoadError {
            error,
            warnings: warnings.into_iter().chain(dialect_differences.warning()).collect(),
        }),
    }
}

/// Omits the profiles, which select services and change no value.
fn find_unread_variables(warnings: &LoadWarnings) -> BTreeMap<PathBuf, Vec<String>> {
    let mut unread: BTreeMap<PathBuf, Vec<String>> = BTreeMap::new();
    for (file, names) in &warnings.dot_env_variables {
        for name in names.iter().filter(|name| name.as_str() != PROFILES_VARIABLE) {
            unread.entry(file.clone()).or_default().push(name.clone());
        }
    }
    unread
}

fn load_project(
    working_dir: Option<&Path>,
    entered_dir: Option<&Path>,
    sources: &[Source],
    options: &LoadOptions<'_>,
    warnings: &mut LoadWarnings,
) -> Result<Project> {
    let dir = sources.first().map(|first| first.dir.clone()).unwrap_or_default();
    let outer = match working_dir {
        Some(outer) if outer != dir => Some(VariableScope::root(outer, options, warnings)?),
        _ => None,
    };
    let mut scope =
        VariableScope::new(EnvFiles::of_project(&dir, options), outer.as_ref(), options, warnings)?;

    let mut project = Project { dir, ..Project::default() };
    if scope.is_compose() {
        let declared = discovery::declared_name(sources, &scope, warnings)?;
        project.is_name_declared = declared.is_some();
        let named_dir = entered_dir.unwrap_or(&project.dir);
        project.name = declared.or_else(|| discovery::folder_name(named_dir));
        scope.project_name.clone_from(&project.name);
    }

    let mut loader = ProjectLoader {
        scope: &scope,
        warnings,
        payload_variables: &mut project.payload_variables,
    };
    (project.version, project.tree, project.disabled_services) = loader.load_sources(sources)?;
    loader.inherit_variables(&mut project.tree)?;
    service_variables::inline_env_files(&mut project.tree, &project.dir, &scope, warnings)?;

    for (key, value) in &project.payload_variables {
        let (_, name) = key;
        let own = read_variable(name, &project.dir, options);
        let is_own = own.is_ok_and(|own| own.as_ref() == Some(value));
        if !is_own {
            project.foreign_variables.insert(key.clone());
        }
    }

    Ok(project)
}

/// Loads the files of the command line, or those of one entry of `include`.
struct ProjectLoader<'a> {
    scope: &'a VariableScope<'a>,
    warnings: &'a mut LoadWarnings,
    payload_variables: &'a mut BTreeMap<(String, String), String>,
}

impl ProjectLoader<'_> {
    /// Returns the version, the sections, and the keys of the services in disabled profiles.
    fn load_sources(&mut self, sources: &[Source]) -> Result<(String, Mapping, BTreeSet<String>)> {
        let options = self.scope.options;
        let Some((first, others)) = sources.split_first() else {
            return Ok((VERSION.to_owned(), Mapping::new(), BTreeSet::new()));
        };
        let Document { version, mut tree, .. } = self.load_file(first, &mut Vec::new())?;

        // An upload has one file and no shell, and its budget does not cover this comparison.
        let compares_environment =
            options.interpolate && options.budget.spend.is_none() && !self.scope.is_compose();
        let mut files = if compares_environment { vec![tree.clone()] } else { Vec::new() };

        for source in others {
            let over = self
                .load_file(&Source { dir: first.dir.clone(), ..source.clone() }, &mut Vec::new())?;
            let of_compose = self.merge(&[], tree.clone(), over.tree.clone(), &over.resets)?;
            if self.scope.is_compose() {
                tree = of_compose;
                continue;
            }

            if over.version != version {
                self.warnings.dialect_differences.add("version");
                let first = format!("{}:{version}", first.name);
                return Err(ComposeError::VersionMismatch {
                    first,
                    second: format!("{}:{}", source.name, over.version),
                });
            }

            let base = Value::from(tree.clone());
            apply_resets(&mut tree, &over.resets);
            MergeRules::DockerStack { variables: options.variables }.merge(
                &[],
                &mut tree,
                over.tree.clone(),
                &mut Vec::new(),
            );

            let step = MergeStep {
                base: &base,
                over: &over.tree.clone().into(),
                resets: &over.resets,
                merged: &tree.clone().into(),
            };
            step.find_differences(&[], &mut self.warnings.differences);
            if tree != of_compose {
                self.warnings.dialect_differences.add(format!("the merge of {}", source.name));
            }
            files.push(over.tree);
        }

        let disabled = self.apply_profiles(&mut tree)?;
        if compares_environment {
            let differences = environment_differences(&files, &tree, &first.dir, options);
            self.warnings.differences.extend(differences);
        }

        Ok((version, tree, disabled))
    }

    /// Loads one file and resolves its `include` and `extends`. `visited` holds the including
    /// files, to detect cycles.
    fn load_file(&mut self, source: &Source, visited: &mut Vec<PathBuf>) -> Result<Document> {
        let file_path = clean_path(Path::new(&source.name));
        if visited.contains(&file_path) {
            return Err(ComposeError::invalid(
                "include",
                format!("{}: files include each other", source.name),
            ));
        }
        if visited.len() == CHAIN_MAX {
            return Err(ComposeError::invalid(
                "include",
                format!("must not nest more than {CHAIN_MAX} files"),
            ));
        }

        visited.push(file_path);
        let mut document = parse(&source.name, &source.text, self.scope, self.warnings)?;

        // The including file wins, and then the earlier entry.
        let include = document.tree.swap_remove("include").unwrap_or_default();
        for entry in Node::new("include", &include).items()? {
            self.warnings.needs_compose = true;
            let included = self.load_included(source, &entry, visited)?;
            document.tree = self.merge(&[], included, document.tree, &document.resets)?;
        }

        let mut services = Mapping::new();
        let names = document.tree["services"].as_mapping().into_iter().flat_map(Mapping::keys);
        for name in names.filter_map(Value::as_str) {
            let service = self.resolve_extends(source, &document, name, &mut Vec::new())?;
            services.insert(name.into(), service.into());
        }
        document.tree.insert("services".into(), services.into());

        visited.pop();
        Ok(document)
    }

    /// The files of one entry form a project, by default in the directory of the first one.
    fn load_included(
        &mut self,
        source: &Source,
        entry: &Node<'_>,
        visited: &mut Vec<PathBuf>,
    ) -> Result<Mapping> {
        let options = self.scope.options;
        let paths = included_paths(entry)?;
        if !self.scope.is_compose() && entry.value.is_mapping() {
            entry
                .check_keys(&["path"])
                .inspect_err(|_| self.warnings.dialect_differences.add("the options of include"))?;
        }
        let Some((first_path, other_paths)) = paths.split_first() else {
            return Ok(Mapping::new());
        };

        let project_dir = entry.get("project_directory").map(|dir| dir.text()).transpose()?;
        let dir = match &project_dir {
            Some(dir) => Path::new(dir),
            None => Path::new(first_path).parent().unwrap_or(Path::new("")),
        };
        let first = Source { dir: source.dir.join(dir), ..open(source, first_path, options)? };

        let env_files = match entry.get("env_file") {
            Some(files) => {
                EnvFiles::Named(files.texts()?.iter().map(|file| source.dir.join(file)).collect())
            }
            None => EnvFiles::Default(first.dir.join(".env")),
        };
        let scope = VariableScope::new(env_files, Some(self.scope), options, self.warnings)?;

        let mut loader = ProjectLoader {
            scope: &scope,
            warnings: self.warnings,
            payload_variables: self.payload_variables,
        };
        let mut tree = loader.load_file(&first, visited)?.tree;
        for path in other_paths {
            let file = Source { dir: first.dir.clone(), ..open(source, path, options)? };
            let over = loader.load_file(&file, visited)?;
            tree = loader.merge(&[], tree, over.tree, &over.resets)?;
        }

        let messages = service_variables::describe_included_values(&mut tree, &scope, self.scope);
        loader.warnings.messages.extend(messages);
        loader.inherit_variables(&mut tree)?;
        PathPrefix::of_dir(dir, options.interpolate).rebase_project(&mut tree);
        Ok(tree)
    }

    /// Reads the variables that the files name without a `$`, while their scope exists.
    fn inherit_variables(&mut self, tree: &mut Mapping) -> Result<()> {
        service_variables::fill_bare_keys(tree, self.scope);
        if !self.scope.is_compose() {
            return Ok(());
        }

        for section in ["secrets", "configs"] {
            let objects =
                Node::new(section, tree.get(section).unwrap_or(&Value::Null)).entries()?;
            for variable in objects.values().filter_map(|object| object.get("environment")) {
                let name = variable.text()?;
                if let Some(value) = self.scope.lookup(&name) {
                    self.payload_variables.entry((variable.path, name)).or_insert(value);
                }
            }
        }
        Ok(())
    }

    /// Merges the service `name` over the service that it extends. `visited` holds the services
    /// visited, to detect cycles.
    fn resolve_extends(
        &mut self,
        source: &Source,
        document: &Document,
        name: &str,
        visited: &mut Vec<(String, String)>,
    ) -> Result<Mapping> {
        let options = self.scope.options;
        let step = (source.name.clone(), name.to_owned());
        if visited.contains(&step) {
            return Err(ComposeError::Circular {
                service: visited[0].1.clone(),
                through: name.to_owned(),
            });
        }
        if visited.len() == CHAIN_MAX {
            return Err(ComposeError::service(
                &visited[0].1,
                format!("extends a chain of more than {CHAIN_MAX} services"),
            ));
        }
        visited.push(step);

        let Some(service) = document.tree["services"][name].as_mapping() else {
            let reason =
                format!("cannot extend service {name:?} in {}: service not found", source.name);
            return Err(ComposeError::service(&visited[0].1, reason));
        };
        if visited.len() > 1 {
            options
                .budget
                .charge(|| service.keys().chain(service.values()).map(copy_cost).sum())?;
        }

        let mut service = service.clone();
        let Some(extends) = service.swap_remove("extends").filter(|extends| !extends.is_null())
        else {
            return Ok(service);
        };
        self.warnings.needs_compose = true;

        let node = Node::new(format!("services.{name}.extends"), &extends);
        let (file, other) = if extends.is_mapping() {
            node.check_keys(&["file", "service"])?;
            let other = node
                .get("service")
                .map_or_else(|| Err(node.invalid("must have a service")), |other| other.text())?;
            (node.get("file").map(|file| file.text()).transpose()?, other)
        } else {
            (None, node.text()?)
        };

        let base = match file {
            None => self.resolve_extends(source, document, &other, visited)?,
            Some(file) => {
                let inner = open(source, &file, options)?;
                let document = parse(&inner.name, &inner.text, self.scope, self.warnings)?;
                let mut base = self.resolve_extends(&inner, &document, &other, visited)?;
                PathPrefix::of_file(&file, options.interpolate).rebase_service(&mut base);
                base
            }
        };

        self.merge(&["services", name], base, service, &document.resets["services"][name])
    }

    fn merge(
        &mut self,
        path: &[&str],
        mut base: Mapping,
        over: Mapping,
        resets: &Value,
    ) -> Result<Mapping> {
        self.scope.options.budget.charge(|| merge_cost(base.values().chain(over.values())))?;

        apply_resets(&mut base, resets);
        let mut differences = Vec::new();
        MergeRules::Compose.merge(path, &mut base, over, &mut differences);
        if self.scope.is_compose() {
            self.warnings.messages.extend(differences);
        }
        Ok(base)
    }

    /// Returns the keys of the services that it has removed.
    fn apply_profiles(&mut self, tree: &mut Mapping) -> Result<BTreeSet<String>> {
        let enabled = BTreeSet::from_iter(self.scope.options.profiles.iter().map(String::as_str));
        let mut disabled = disabled_services(tree, &enabled)?;
        if enabled.is_empty()
            && !disabled.is_empty()
            && let Some(list) = self.scope.lookup_as_compose(PROFILES_VARIABLE)
        {
            let of_compose = disabled_services(tree, &list.split(',').map(str::trim).collect())?;
            if self.scope.is_compose() {
                disabled = of_compose;
            } else if of_compose != disabled {
                self.scope.report_if_unset(PROFILES_VARIABLE, self.warnings);
            }
        }

        if let Some(Value::Mapping(services)) = tree.get_mut("services") {
            services.retain(|name, _| scalar(name).is_none_or(|name| !disabled.contains(&name)));
        }
        Ok(disabled)
    }
}

fn included_paths(entry: &Node<'_>) -> Result<Vec<String>> {
    if !entry.value.is_mapping() {
        return Ok(vec![entry.text()?]);
    }

    entry.check_keys(&["path", "env_file", "project_directory"])?;
    entry.get("path").map_or_else(|| Err(entry.invalid("must have a path")), |path| path.texts())
}

/// Reads the file at `path`, relative to `source`.
fn open(source: &Source, path: &str, load_options: &LoadOptions<'_>) -> Result<Source> {
    let full = source.dir.join(path);
    let text = (load_options.read)(&full)
        .map_err(|error| error.reason)
        .and_then(|bytes| swarm_text::decode(&bytes).map_err(|error| error.to_string()))
        .map_err(|reason| ComposeError::Unreadable { path: full.clone(), reason })?;
    let dir = full.parent().unwrap_or(Path::new("")).to_owned();
    Ok(Source { name: full.display().to_string(), dir, text })
}

/// Returns the services whose profiles are all disabled.
fn disabled_services(tree: &Mapping, enabled: &BTreeSet<&str>) -> Result<BTreeSet<String>> {
    let mut disabled = BTreeSet::new();
    for (name, service) in Node::new("services", &tree["services"]).entries()? {
        let profiles =
            service.get("profiles").map_or_else(|| Ok(Vec::new()), |profiles| profiles.texts())?;
        let has_enabled_profile = profiles
            .iter()
            .any(|profile| enabled.contains(profile.as_str()) || enabled.contains("*"));
        if !profiles.is_empty() && !has_enabled_profile {
            disabled.insert(name);
        }
    }
    Ok(disabled)
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn load_texts(texts: &[&str]) -> std::result::Result<Project, LoadError> {
        let sources = texts.iter().map(|text| Source {
            name: "a.yml".into(),
            dir: PathBuf::new(),
            text: (*text).into(),
        });
        let variables = &|name: &str| (name == "TAG").then(|| "2".to_owned());
        let options = LoadOptions {
            dialect: Default::default(),
            variables,
            read: &|_| {
                Err(crate::ReadError { kind: std::io::ErrorKind::Other, reason: String::new() })
            },
            interpolate: true,
            profiles: &[],
            budget: Default::default(),
        };
        load(&Vec::from_iter(sources), &options)
    }

    fn loaded(
        files: &[(&str, &str)],
        take: usize,
        profiles: &[&str],
    ) -> std::result::Result<String, String> {
        let read = |path: &Path| {
            let path = clean_path(path);
            let file = files
                .iter()
                .find(|(file, _)| Path::new(file) == path)
                .ok_or_else(|| crate::ReadError::not_found("no such file or directory"))?;
            Ok(file.1.as_bytes().to_vec())
        };

        let sources: Vec<Source> = files[..take]
            .iter()
            .map(|(name, text)| {
                let dir = Path::new(name).parent().unwrap_or(Path::new("")).to_owned();
                Source { name: (*name).into(), dir, text: (*text).into() }
            })
            .collect();
        let profiles: Vec<String> = profiles.iter().map(|profile| (*profile).to_owned()).collect();
        let load_options = LoadOptions {
            dialect: Default::default(),
            variables: &|_| None,
            read: &read,
            interpolate: true,
            profiles: &profiles,
            budget: crate::Budget::default(),
        };

        let project = load(&sources, &load_options).map_err(|error| error.to_string())?;
        Ok(crate::yaml::text(&project.tree))
    }

    #[test]
    fn extends_works_across_files() {
        let files = [
            (
                "a/main.yml",
                "services: {w: {extends: {file: sub/base.yml, service: b}, tty: true}, v: {extends: w, image: z}}",
            ),
            (
                "a/sub/base.yml",
                "services: {b: {image: x, env_file: e.env, volumes: ['./d:/d', 'n:/n']}}",
            ),
            ("a/sub/e.env", ""),
        ];
        let text = loaded(&files, 1, &[]).expect("the files load");
        assert!(text.contains("path: ./sub/e.env"), "{text}");
        assert!(text.contains("source: ./sub/d") && text.contains(r#"source: "n""#), "{text}");
        assert!(text.contains("image: z") && text.matches("tty: true").count() == 2, "{text}");
    }

    #[test]
    fn cycles_and_missing_references_are_reported() {
        let circle = [("a.yml", "services: {a: {extends: b}, b: {extends: a}}")];
        assert_eq!(loaded(&circle, 1, &[]), Err("service a extends itself through a".into()));
        let gap = [("a.yml", "services: {a: {extends: b}}")];
        assert_eq!(
            loaded(&gap, 1, &[]),
            Err("service a: cannot extend service \"b\" in a.yml: service not found".into())
        );
        let file = [("a.yml", "include: [b.yml]")];
        assert_eq!(loaded(&file, 1, &[]), Err("open b.yml: no such file or directory".into()));
        let roundabout =
            [("x/a.yml", "include: [./b.yml, ../x/b.yml]"), ("x/b.yml", "include: [../x/./a.yml]")];
        assert!(
            loaded(&roundabout, 1, &[]).is_err_and(|error| error.contains("include each other"))
        );
        let itself = [("a.yml", "include: [a.yml]")];
        assert_eq!(loaded(&itself, 1, &[]), Err("include a.yml: files include each other".into()));
    }

    #[test]
    fn profiles_choose_services() {
        let file = [("a.yml", "services: {a: {image: x}, b: {image: z, profiles: [debug]}}")];
        assert!(!loaded(&file, 1, &[]).expect("the files load").contains("image: z"));
        assert!(loaded(&file, 1, &["debug"]).expect("the files load").contains("image: z"));
        assert!(loaded(&file, 1, &["*"]).expect("the files load").contains("image: z"));
    }

    #[test]
    fn versions_must_agree() {
        let files = [("a.yml", "version: '3.1'"), ("b.yml", "version: '3.2'")];
        assert_eq!(
            loaded(&files, 2, &[]),
            Err("version mismatched between two composefiles : a.yml:3.1 and b.yml:3.2".into())
        );
    }
}
