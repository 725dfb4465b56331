//! Resolves the paths in the sources of a crate to the files that define their items. Tests are
//! left out.

use crate::source::{RustFile, is_test};
use std::collections::{BTreeMap, BTreeSet};

/// The segments of a Rust path.
type ItemPath<'a> = Vec<&'a str>;
/// Modules by their file path without `.rs` and `/mod.rs`. The root of a crate is its `src`
/// directory.
pub(crate) type Modules<'a> = BTreeMap<&'a str, Module<'a>>;

#[derive(Default)]
pub(crate) struct Module<'a> {
    definitions: BTreeSet<&'a str>,
    /// The names that `use` binds, with their targets. A glob has the name `*`.
    aliases: Vec<(&'a str, ItemPath<'a>)>,
    pub(crate) references: BTreeSet<ItemPath<'a>>,
}

pub(crate) fn parse_modules(files: &[RustFile]) -> Modules<'_> {
    let sources = files.iter().filter(|file| file.path.contains("/src/") && !is_test(&file.path));
    sources.map(|file| (module_name(&file.path), parse_module(file.without_tests()))).collect()
}

fn module_name(path: &str) -> &str {
    ["/mod.rs", "/lib.rs", ".rs"]
        .iter()
        .find_map(|suffix| path.strip_suffix(suffix))
        .unwrap_or(path)
}

fn parse_module(tokens: &[String]) -> Module<'_> {
    let tokens: Vec<_> = tokens.iter().map(String::as_str).collect();
    let mut module = Module::default();
    let mut rest = &tokens[..];
    while let [first, tail @ ..] = rest {
        // Most tokens are punctuation or literals, which start no path.
        if !first.starts_with(|c: char| c.is_alphabetic() || c == '_') {
            rest = tail;
            continue;
        }
        let before = &tokens[..tokens.len() - rest.len()];
        let paths = take_paths(&mut rest, Vec::new());
        if before.ends_with(&["use"]) {
            module.aliases.extend(paths.clone());
        }
        match before {
            [.., "struct" | "enum" | "trait" | "type" | "fn" | "const" | "static"] => {
                module.definitions.extend(paths.iter().map(|p| p.0))
            }
            [.., "pub" | ")", "use"] | [.., "."] => {}
            _ => module.references.extend(paths.into_iter().map(|(_, path)| path)),
        }
    }
    // A bare name can come from another file only through `use`. Most are local, and resolving them
    // would take seconds.
    let bound: BTreeSet<_> = module.aliases.iter().map(|(name, _)| *name).collect();
    module
        .references
        .retain(|path| path.len() > 1 || bound.contains("*") || bound.contains(path[0]));
    module
}

/// Consumes one path or `use` tree, and returns each leaf with the name that it binds.
fn take_paths<'a>(rest: &mut &[&'a str], mut path: ItemPath<'a>) -> Vec<(&'a str, ItemPath<'a>)> {
    let Some(&first) = rest.split_off_first() else { return Vec::new() };
    if first == "{" && !path.is_empty() {
        let mut leaves = Vec::new();
        while rest.first().is_some_and(|token| *token != "}") {
            leaves.extend(take_paths(rest, path.clone()));
            *rest = rest.strip_prefix(&[","]).unwrap_or(rest);
        }
        rest.split_off_first();
        return leaves;
    }
    if first != "self" || path.is_empty() {
        path.push(first);
    }
    if let Some(tail) = rest.strip_prefix(&[":", ":"]) {
        *rest = tail;
        return take_paths(rest, path);
    }
    let mut name = path[path.len() - 1];
    if let ["as", alias, tail @ ..] = rest {
        (name, *rest) = (alias, tail);
    }
    vec![(name, path)]
}

/// Returns the module that defines the item at `path`. Modules themselves and the items of other
/// crates yield `None`.
pub(crate) fn defining_module<'a>(
    modules: &Modules<'a>,
    from: &str,
    path: &[&str],
) -> Option<&'a str> {
    resolve(modules, from, path, 0)
}

fn resolve<'a>(
    modules: &Modules<'a>,
    from: &str,
    path: &[&str],
    aliases_followed: usize,
) -> Option<&'a str> {
    let (&first, rest) = path.split_first()?;
    let child = format!("{from}/{first}");
    let next = match first {
        "crate" => Some(&from[..from.find("/src")? + "/src".len()]),
        "super" => Some(from.rsplit_once('/')?.0),
        "self" => Some(from),
        _ => (!rest.is_empty() && modules.contains_key(&*child)).then_some(&*child),
    };
    if let Some(next) = next {
        return resolve(modules, next, rest, aliases_followed);
    }
    let (name, module) =
        modules.get_key_value(from).or_else(|| modules.get_key_value(&*format!("{from}/main")))?;
    // Glob imports can lead in a circle.
    let aliases = module
        .aliases
        .iter()
        .filter(|(alias, _)| (*alias == first || *alias == "*") && aliases_followed < 4);
    let mut targets = aliases.map(|(alias, target)| {
        if *alias == "*" {
            [&target[..target.len() - 1], path].concat()
        } else {
            [target, rest].concat()
        }
    });
    let imported = targets.find_map(|target| resolve(modules, from, &target, aliases_followed + 1));
    imported.or(module.definitions.contains(first).then_some(name))
}
