//! Finds import cycles between the files of a crate.
//!
//! A file imports the file that defines an item, however many re-exports lie between them. `mod` and `pub use` alone import nothing.

use crate::source::RustFile;
use std::collections::{BTreeMap, BTreeSet};

/// A type and its one or two helpers may refer to each other. A reader cannot follow a larger cycle.
const CYCLE_FILES_MAX: usize = 3;

/// The segments of a Rust path.
type ItemPath<'a> = Vec<&'a str>;
/// Modules by their file path without `.rs` and `/mod.rs`. The root of a crate is its `src` directory.
type Modules<'a> = BTreeMap<&'a str, Module<'a>>;

#[derive(Default)]
struct Module<'a> {
    definitions: BTreeSet<&'a str>,
    /// The names that `use` binds, with their targets. A glob has the name `*`.
    aliases: Vec<(&'a str, ItemPath<'a>)>,
    references: BTreeSet<ItemPath<'a>>,
}

pub(crate) fn check(files: &[RustFile]) -> Vec<String> {
    let sources = files.iter().filter(|file| file.path.contains("/src/"));
    let modules: Modules = sources.map(|file| (module_name(&file.path), parse_module(file.without_tests()))).collect();
    let imports_of = |name, module: &Module| module.references.iter().filter_map(|path| resolve(&modules, name, path, 0)).collect();
    let imports: BTreeMap<_, BTreeSet<_>> = modules.iter().map(|(name, module)| (*name, imports_of(*name, module))).collect();
    let reachable: BTreeMap<_, _> = imports.keys().map(|name| (*name, reachable_from(&imports, name))).collect();
    let cycle_of = |name: &&str| reachable[name].iter().copied().filter(|other| reachable[other].contains(name)).collect();
    let cycles: BTreeSet<BTreeSet<&str>> = imports.keys().map(cycle_of).collect();
    let describe = |cycle: &BTreeSet<&str>| {
        let targets = |name: &str| imports[name].intersection(cycle).copied().filter(|other| *other != name).collect::<Vec<_>>().join(" ");
        let edges: String = cycle.iter().map(|name| format!("\n  {name} -> {}", targets(name))).collect();
        format!("import cycle of {} files, at most {CYCLE_FILES_MAX}:{edges}", cycle.len())
    };
    cycles.iter().filter(|cycle| cycle.len() > CYCLE_FILES_MAX).map(describe).collect()
}

fn module_name(path: &str) -> &str {
    ["/mod.rs", "/lib.rs", ".rs"].iter().find_map(|suffix| path.strip_suffix(suffix)).unwrap_or(path)
}

fn parse_module(tokens: &[String]) -> Module<'_> {
    let tokens: Vec<_> = tokens.iter().map(String::as_str).collect();
    let mut module = Module::default();
    let mut rest = &tokens[..];
    while !rest.is_empty() {
        let before = &tokens[..tokens.len() - rest.len()];
        let paths = take_paths(&mut rest, Vec::new());
        if before.ends_with(&["use"]) {
            module.aliases.extend(paths.clone());
        }
        match before {
            [.., "struct" | "enum" | "trait" | "type" | "fn" | "const" | "static"] => module.definitions.extend(paths.iter().map(|p| p.0)),
            [.., "pub" | ")", "use"] | [.., "."] => {}
            _ => module.references.extend(paths.into_iter().map(|(_, path)| path)),
        }
    }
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

/// Returns the module that defines the item at `path`. Modules themselves and the items of other crates yield `None`.
fn resolve<'a>(modules: &Modules<'a>, from: &str, path: &[&str], aliases_followed: usize) -> Option<&'a str> {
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
    let (name, module) = modules.get_key_value(from).or_else(|| modules.get_key_value(&*format!("{from}/main")))?;
    // Glob imports can lead in a circle.
    let aliases = module.aliases.iter().filter(|(alias, _)| (*alias == first || *alias == "*") && aliases_followed < 4);
    let mut targets =
        aliases.map(|(alias, target)| if *alias == "*" { [&target[..target.len() - 1], path].concat() } else { [target, rest].concat() });
    let imported = targets.find_map(|target| resolve(modules, from, &target, aliases_followed + 1));
    imported.or(module.definitions.contains(first).then_some(name))
}

fn reachable_from<'a>(imports: &BTreeMap<&'a str, BTreeSet<&'a str>>, start: &'a str) -> BTreeSet<&'a str> {
    let (mut reachable, mut stack) = (BTreeSet::new(), vec![start]);
    while let Some(name) = stack.pop() {
        stack.extend(imports[name].iter().filter(|import| reachable.insert(**import)));
    }
    reachable
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(last: &str) -> usize {
        let files = [
            ("x/src/lib.rs", "mod a; mod b; mod c; pub use a::*; pub use b::B as Renamed;"),
            ("x/src/a.rs", "use crate::Renamed; struct A;"),
            ("x/src/b.rs", "use crate::{c::{self}}; struct B(c::C);"),
            ("x/src/c/mod.rs", "mod d; struct C(d::D);"),
            ("x/src/c/d.rs", last),
        ];
        check(&files.map(|(path, text)| RustFile::parse(path, text).unwrap())).len()
    }

    #[test]
    fn a_cycle_of_four_files_is_found_through_re_exports() {
        assert_eq!(count("struct D(super::super::A);"), 1);
    }

    #[test]
    fn a_cycle_of_three_files_and_imports_of_tests_are_allowed() {
        assert_eq!(count("struct D(crate::b::B); mod tests { use crate::A; }"), 0);
    }
}
