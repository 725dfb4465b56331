//! Loads compose files into one project: resolves `include` and `extends`, merges the files and applies profiles.

use crate::budget::{copy_cost, merge_cost};
use crate::error::Result;
use crate::merge::{merge, resolve_merge_tags};
use crate::node::{Node, scalar};
use crate::parse::{Document, VERSION, parse};
use crate::project::clean_path;
use crate::short::volume::is_path;
use crate::stack::build::is_remote_context;
use crate::{ComposeError, LoadOptions, Project};
use serde_norway::{Mapping, Value};
use std::path::{Path, PathBuf};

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

/// Loads and merges files. Later files override earlier ones. Relative paths resolve against the directory of the first file.
pub fn load(sources: &[Source], load_options: &LoadOptions<'_>) -> Result<Project> {
    let mut merged: Option<(Document, String)> = None;
    for source in sources {
        let document = load_file(source, load_options, &mut Vec::new())?;
        merged = Some(match merged {
            None => (document, source.name.clone()),
            Some((base, first)) if base.version != document.version => {
                let first = format!("{first}:{}", base.version);
                let second = format!("{}:{}", source.name, document.version);
                return Err(ComposeError::VersionMismatch { first, second });
            }
            Some((mut base, first)) => {
                merge(&[], &mut base.tree, document.tree);
                base.warnings.extend(document.warnings);
                (base, first)
            }
        });
    }
    let (document, dir) = match (merged, sources.first()) {
        (Some((document, _)), Some(first)) => (document, first.dir.clone()),
        _ => (Document { version: VERSION.to_owned(), tree: Mapping::new(), warnings: Vec::new() }, PathBuf::new()),
    };
    let mut tree = resolve_merge_tags(document.tree);
    apply_profiles(&mut tree, load_options.profiles)?;
    Ok(Project { version: document.version, tree, dir, warnings: document.warnings, host_options: Vec::new() })
}

/// Loads one file and resolves its `include` and `extends`. `visited` holds the including files, to detect cycles.
fn load_file(source: &Source, load_options: &LoadOptions<'_>, visited: &mut Vec<PathBuf>) -> Result<Document> {
    let file_path = clean_path(Path::new(&source.name));
    if visited.contains(&file_path) {
        return Err(ComposeError::invalid("include", format!("{}: files include each other", source.name)));
    }
    if visited.len() == CHAIN_MAX {
        return Err(ComposeError::invalid("include", format!("must not nest more than {CHAIN_MAX} files")));
    }
    visited.push(file_path);
    let lookup = load_options.interpolate.then_some(load_options.variables);
    let mut document = parse(&source.name, &source.text, lookup, load_options.budget)?;
    extend_services(source, &mut document.tree, load_options)?;
    if let Some(include) = document.tree.remove("include") {
        let mut base = Mapping::new();
        for path in included(&Node::new("include", &include))? {
            let inner = open(source, &path, load_options)?;
            let Document { tree: mut part, warnings, .. } = load_file(&inner, load_options, visited)?;
            document.warnings.extend(warnings);
            rebase(&mut part, Path::new(&path).parent().unwrap_or(Path::new("")));
            merge_within_budget(&[], &mut base, part, load_options)?;
        }
        merge_within_budget(&[], &mut base, document.tree, load_options)?;
        document.tree = base;
    }
    visited.pop();
    Ok(document)
}

fn merge_within_budget(path: &[&str], base: &mut Mapping, over: Mapping, load_options: &LoadOptions<'_>) -> Result<()> {
    load_options.budget.charge(|| merge_cost(base.values().chain(over.values())))?;
    merge(path, base, over);
    Ok(())
}

fn included(node: &Node<'_>) -> Result<Vec<String>> {
    let mut paths = Vec::new();
    for item in node.items()? {
        if item.value.is_mapping() {
            item.check_keys(&["path"])?;
            paths.extend(item.get("path").map_or_else(|| Err(item.invalid("must have a path")), |path| path.texts())?);
        } else {
            paths.push(item.text()?);
        }
    }
    Ok(paths)
}

/// Reads the file at `path`, relative to `source`.
fn open(source: &Source, path: &str, load_options: &LoadOptions<'_>) -> Result<Source> {
    let full = source.dir.join(path);
    let text = (load_options.read)(&full)
        .and_then(crate::decode::decode_text)
        .map_err(|reason| ComposeError::Unreadable { path: full.clone(), reason })?;
    let dir = full.parent().unwrap_or(Path::new("")).to_owned();
    Ok(Source { name: full.display().to_string(), dir, text })
}

fn extend_services(source: &Source, tree: &mut Mapping, load_options: &LoadOptions<'_>) -> Result<()> {
    let names: Vec<String> = services(tree).map(|services| services.keys().filter_map(scalar).collect()).unwrap_or_default();
    for name in names {
        let extended = resolve_extends(source, tree, &name, load_options, &mut Vec::new())?;
        if let Some(Value::Mapping(services)) = tree.get_mut("services") {
            services.insert(name.into(), extended.into());
        }
    }
    Ok(())
}

fn services(tree: &Mapping) -> Option<&Mapping> {
    tree.get("services").and_then(Value::as_mapping)
}

/// Merges the service `name` over the service that it extends. `visited` holds the services visited, to detect cycles.
fn resolve_extends(
    source: &Source,
    tree: &Mapping,
    name: &str,
    load_options: &LoadOptions<'_>,
    visited: &mut Vec<(String, String)>,
) -> Result<Mapping> {
    let step = (source.name.clone(), name.to_owned());
    if visited.contains(&step) {
        return Err(ComposeError::Circular { service: visited[0].1.clone(), through: name.to_owned() });
    }
    if visited.len() == CHAIN_MAX {
        return Err(ComposeError::service(&visited[0].1, format!("extends a chain of more than {CHAIN_MAX} services")));
    }
    visited.push(step);
    let found = services(tree).and_then(|services| services.get(name)).and_then(Value::as_mapping);
    let Some(service) = found else {
        return Err(ComposeError::service(&visited[0].1, format!("cannot extend service {name:?} in {}: service not found", source.name)));
    };
    if visited.len() > 1 {
        load_options.budget.charge(|| service.keys().chain(service.values()).map(copy_cost).sum())?;
    }
    let mut service = service.clone();
    let Some(extends) = service.remove("extends").filter(|extends| !extends.is_null()) else { return Ok(service) };
    let node = Node::new(format!("services.{name}.extends"), &extends);
    let (file, other) = if extends.is_mapping() {
        node.check_keys(&["file", "service"])?;
        let other = node.get("service").map_or_else(|| Err(node.invalid("must have a service")), |other| other.text())?;
        (node.get("file").map(|file| file.text()).transpose()?, other)
    } else {
        (None, node.text()?)
    };
    let mut base = match file {
        None => resolve_extends(source, tree, &other, load_options, visited)?,
        Some(file) => {
            let inner = open(source, &file, load_options)?;
            let document =
                parse(&inner.name, &inner.text, load_options.interpolate.then_some(load_options.variables), load_options.budget)?;
            let mut base = resolve_extends(&inner, &document.tree, &other, load_options, visited)?;
            rebase_service(&mut base, Path::new(&file).parent().unwrap_or(Path::new("")));
            base
        }
    };
    merge_within_budget(&["services", name], &mut base, service, load_options)?;
    Ok(base)
}

/// Rewrites the relative paths of a file in `dir`, so that they resolve from the including file.
fn rebase(tree: &mut Mapping, dir: &Path) {
    if let Some(Value::Mapping(services)) = tree.get_mut("services") {
        services.values_mut().filter_map(Value::as_mapping_mut).for_each(|service| rebase_service(service, dir));
    }
    for section in ["secrets", "configs"] {
        let Some(Value::Mapping(objects)) = tree.get_mut(section) else { continue };
        objects.values_mut().for_each(|object| join(object, "file", dir));
    }
}

fn rebase_service(service: &mut Mapping, dir: &Path) {
    let list = |service: &mut Mapping, section: &str, change: &dyn Fn(&mut Value)| {
        if let Some(Value::Sequence(items)) = service.get_mut(section) {
            items.iter_mut().for_each(change);
        }
    };
    if let Some(build) = service.get_mut("build").filter(|build| build.is_mapping()) {
        let context = build["context"].as_str().unwrap_or(".").to_owned();
        if !is_remote_context(&context) {
            build["context"] = context.into();
            join(build, "context", dir);
        }
    }
    list(service, "env_file", &|file| join(file, "path", dir));
    list(service, "volumes", &|volume| {
        let bind = volume.get("type").and_then(Value::as_str) == Some("bind");
        let relative = volume.get("source").and_then(Value::as_str).is_some_and(|source| is_path(source) && source.starts_with('.'));
        if bind && relative {
            join(volume, "source", dir);
        }
    });
}

/// Prefixes the path under `key` with `dir`, unless it starts with `/` or `~`.
fn join(value: &mut Value, key: &str, dir: &Path) {
    let Some(Value::String(path)) = value.get_mut(key) else { return };
    if !path.starts_with(['/', '~']) && dir != Path::new("") {
        *path = format!("./{}", dir.join(path.as_str()).display()).replace("/./", "/");
        if dir.is_absolute() {
            *path = path.trim_start_matches('.').to_owned();
        }
    }
}

/// Removes the services whose profiles are all disabled.
fn apply_profiles(tree: &mut Mapping, enabled: &[String]) -> Result<()> {
    let Some(Value::Mapping(services)) = tree.get_mut("services") else { return Ok(()) };
    let mut disabled = Vec::new();
    for (name, service) in services.iter() {
        let node = Node::new(format!("services.{}", scalar(name).unwrap_or_default()), service);
        let Some(profiles) = node.get("profiles") else { continue };
        let profiles = profiles.texts()?;
        if !profiles.is_empty() && !profiles.iter().any(|profile| enabled.iter().any(|enabled| enabled == profile || enabled == "*")) {
            disabled.push(name.clone());
        }
    }
    services.retain(|name, _| !disabled.contains(name));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loaded(files: &[(&str, &str)], take: usize, profiles: &[&str]) -> std::result::Result<String, String> {
        let read = |path: &Path| {
            let path = clean_path(path);
            let file = files.iter().find(|(file, _)| Path::new(file) == path).ok_or("no such file or directory")?;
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
        let load_options =
            LoadOptions { variables: &|_| None, read: &read, interpolate: true, profiles: &profiles, budget: crate::Budget::default() };
        let project = load(&sources, &load_options).map_err(|error| error.to_string())?;
        Ok(serde_norway::to_string(&project.tree["services"]).expect("writing succeeds"))
    }

    #[test]
    fn extends_works_across_files() {
        let files = [
            ("a/main.yml", "services: {w: {extends: {file: sub/base.yml, service: b}, tty: true}, v: {extends: w, image: y}}"),
            ("a/sub/base.yml", "services: {b: {image: x, env_file: e.env, volumes: ['./d:/d', 'n:/n']}}"),
        ];
        let text = loaded(&files, 1, &[]).expect("the files load");
        assert!(text.contains("path: ./sub/e.env"), "{text}");
        assert!(text.contains("source: ./sub/d") && text.contains("source: n"), "{text}");
        assert!(text.contains("image: y") && text.matches("tty: true").count() == 2, "{text}");
    }

    #[test]
    fn cycles_and_missing_references_are_reported() {
        let circle = [("a.yml", "services: {a: {extends: b}, b: {extends: a}}")];
        assert_eq!(loaded(&circle, 1, &[]), Err("service a extends itself through a".into()));
        let gap = [("a.yml", "services: {a: {extends: b}}")];
        assert_eq!(loaded(&gap, 1, &[]), Err("service a: cannot extend service \"b\" in a.yml: service not found".into()));
        let file = [("a.yml", "include: [b.yml]")];
        assert_eq!(loaded(&file, 1, &[]), Err("open b.yml: no such file or directory".into()));
        let roundabout = [("x/a.yml", "include: [./b.yml, ../x/b.yml]"), ("x/b.yml", "include: [../x/./a.yml]")];
        assert!(loaded(&roundabout, 1, &[]).is_err_and(|error| error.contains("include each other")));
        let itself = [("a.yml", "include: [a.yml]")];
        assert_eq!(loaded(&itself, 1, &[]), Err("include a.yml: files include each other".into()));
    }

    #[test]
    fn profiles_choose_services() {
        let file = [("a.yml", "services: {a: {image: x}, b: {image: y, profiles: [debug]}}")];
        assert!(!loaded(&file, 1, &[]).expect("the files load").contains("image: y"));
        assert!(loaded(&file, 1, &["debug"]).expect("the files load").contains("image: y"));
        assert!(loaded(&file, 1, &["*"]).expect("the files load").contains("image: y"));
    }

    #[test]
    fn versions_must_agree() {
        let files = [("a.yml", "version: '3.1'"), ("b.yml", "version: '3.2'")];
        assert_eq!(loaded(&files, 2, &[]), Err("version mismatched between two composefiles : a.yml:3.1 and b.yml:3.2".into()));
    }
}
