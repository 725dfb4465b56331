//! Checks that each state file is a `swarm_files::Record` with its test.
//!
//! Two functions of that crate must be public, and would let a file avoid `declare_record!`.

use crate::source::RustFile;

const OWNER: &str = "crates/files/";

/// Each function, with the paths that may name it.
const RESERVED: [(&str, &[&str]); 2] = [
    ("without_damage_test", &[OWNER]),
    // The packs and indexes of a repository are not state files.
    ("replace_file", &[OWNER, "crates/backup/src/store/"]),
];

pub(crate) fn check(files: &[RustFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in files {
        for (function, users) in RESERVED {
            let is_allowed = users.iter().any(|user| file.path.starts_with(user));
            if !is_allowed && file.without_tests().iter().any(|token| token == function) {
                violations
                    .push(format!("{}: use `declare_record!` in place of `{function}`", file.path));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_writes_a_file_without_a_record() {
        let text = "fn save() { directory.replace_file(name, bytes); }";
        let count_violations = |path| check(&[RustFile::parse(path, text).unwrap()]).len();

        assert_eq!(count_violations("agent/src/standby.rs"), 1);
        assert_eq!(count_violations("crates/files/src/record/mod.rs"), 0);
    }
}
