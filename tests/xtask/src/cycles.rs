//! Finds import cycles between the files of a crate, and between its top-level modules.
//!
//! A file imports the file that defines an item, however many re-exports lie between them. `mod`
//! and `pub use` alone import nothing.

use crate::modules::{Module, Modules, defining_module};
use std::collections::{BTreeMap, BTreeSet};

/// A type and its one or two helpers may refer to each other. A reader cannot follow a larger
/// cycle.
const CYCLE_FILES_MAX: usize = 3;

/// For each module, the other modules that it imports.
type Imports<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

pub(crate) fn check(modules: &Modules<'_>) -> Vec<String> {
    let imports_of = |name, module: &Module| {
        module
            .references
            .iter()
            .filter_map(|path| defining_module(modules, name, path))
            .filter(|other| *other != name)
            .collect()
    };
    let imports: Imports =
        modules.iter().map(|(name, module)| (*name, imports_of(*name, module))).collect();
    let mut violations = Vec::new();
    for cycle in find_cycles(&imports).iter().filter(|cycle| cycle.len() > CYCLE_FILES_MAX) {
        let edges =
            describe_imports(&imports, |from, to| cycle.contains(from) && cycle.contains(to));
        violations.push(format!(
            "import cycle of {} files, at most {CYCLE_FILES_MAX}:{edges}",
            cycle.len()
        ));
    }
    let is_folder =
        |top: &&str| modules.keys().any(|name| name != top && top_level_module(name) == Some(top));
    for cycle in
        find_cycles(&top_level_imports(&imports)).iter().filter(|cycle| cycle.iter().any(is_folder))
    {
        let is_in_cycle =
            |name: &str| top_level_module(name).is_some_and(|top| cycle.contains(top));
        let edges = describe_imports(&imports, |from, to| {
            is_in_cycle(from) && is_in_cycle(to) && top_level_module(from) != top_level_module(to)
        });
        violations.push(format!(
            "import cycle between the top-level modules {}:{edges}",
            Vec::from_iter(cycle.iter().copied()).join(", ")
        ));
    }
    violations
}

/// Returns `agent/src/member` for `agent/src/member/session_runner`, and `None` for the root of a
/// crate.
fn top_level_module(name: &str) -> Option<&str> {
    let start = name.find("/src/")? + "/src/".len();
    let top = name[start..].find('/').map_or(name, |length| &name[..start + length]);
    (&top[start..] != "main").then_some(top)
}

fn top_level_imports<'a>(imports: &Imports<'a>) -> Imports<'a> {
    let mut merged = Imports::new();
    for (name, targets) in imports {
        let Some(top) = top_level_module(name) else { continue };
        merged.entry(top).or_default().extend(
            targets
                .iter()
                .filter_map(|target| top_level_module(target))
                .filter(|other| *other != top),
        );
    }
    merged
}

/// Returns the largest sets of modules in which each one leads to all others.
fn find_cycles<'a>(imports: &Imports<'a>) -> BTreeSet<BTreeSet<&'a str>> {
    let reachable: Imports =
        imports.keys().map(|name| (*name, reachable_from(imports, name))).collect();
    let cycle_of = |name: &&str| {
        reachable[name]
            .iter()
            .copied()
            .filter(|other| reachable[other].contains(name))
            .collect::<BTreeSet<_>>()
    };
    imports.keys().map(cycle_of).filter(|cycle| !cycle.is_empty()).collect()
}

fn describe_imports(imports: &Imports<'_>, is_shown: impl Fn(&str, &str) -> bool) -> String {
    let describe = |(from, targets): (&&str, &BTreeSet<&str>)| {
        let shown: Vec<_> = targets.iter().copied().filter(|to| is_shown(from, to)).collect();
        (!shown.is_empty()).then(|| format!("\n  {from} -> {}", shown.join(" ")))
    };
    imports.iter().filter_map(describe).collect()
}

fn reachable_from<'a>(imports: &Imports<'a>, start: &'a str) -> BTreeSet<&'a str> {
    let mut reachable = BTreeSet::new();
    let mut stack = vec![start];
    while let Some(name) = stack.pop() {
        stack.extend(imports[name].iter().filter(|import| reachable.insert(**import)));
    }
    reachable
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{modules::parse_modules, source::RustFile};

    fn violations(files: &[(&str, &str)]) -> Vec<String> {
        let files: Vec<_> =
            files.iter().map(|(path, text)| RustFile::parse(path, text).unwrap()).collect();
        check(&parse_modules(&files))
    }

    fn count_in_chain(last: &str) -> usize {
        let files = [
            ("x/src/lib.rs", "mod a; mod b; mod c; mod d; pub use a::*; pub use b::B as Renamed;"),
            ("x/src/a.rs", "use crate::Renamed; struct A;"),
            ("x/src/b.rs", "use crate::{c::{self}}; struct B(c::C);"),
            ("x/src/c.rs", "struct C(super::d::D);"),
            ("x/src/d.rs", last),
        ];
        violations(&files).len()
    }

    #[test]
    fn a_cycle_of_four_files_is_found_through_re_exports() {
        assert_eq!(count_in_chain("struct D(super::A);"), 1);
    }

    #[test]
    fn a_cycle_of_three_files_and_imports_of_tests_are_allowed() {
        assert_eq!(count_in_chain("struct D(crate::b::B); mod tests { use crate::A; }"), 0);
    }

    #[test]
    fn a_cycle_through_a_folder_is_found_although_no_file_is_in_a_cycle() {
        let files = [
            ("x/src/a.rs", "struct A(crate::b::low::Low);"),
            ("x/src/b/mod.rs", "mod high; mod low;"),
            ("x/src/b/high.rs", "struct High(crate::a::A, super::low::Low);"),
            ("x/src/b/low.rs", "struct Low;"),
        ];
        let expected = "import cycle between the top-level modules x/src/a, x/src/b:\n  x/src/a -> x/src/b/low\n  x/src/b/high -> x/src/a";
        assert_eq!(violations(&files), [expected]);
    }

    #[test]
    fn a_file_of_tests_makes_no_folder() {
        let files = [
            ("x/src/a.rs", "struct A(crate::b::B);"),
            ("x/src/b.rs", "struct B(crate::a::A);"),
            ("x/src/b/tests.rs", ""),
        ];
        assert_eq!(violations(&files).len(), 0);
    }
}
