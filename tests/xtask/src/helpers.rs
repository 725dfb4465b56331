//! Checks that only `agent/host/src/helpers/` detaches a process or runs the agent's program again.
//!
//! The clean-up and the doctor would not know a process that another module starts in this way.

use crate::source::RustFile;

const OWNER: &str = "agent/host/src/helpers/";
/// The code that runs in the agent's process.
const CHECKED: [&str; 2] = ["agent/", "crates/volumes/"];
const RESERVED_TOKENS: [&str; 3] = ["setsid", "process_group", "\"/proc/self/exe\""];

pub(crate) fn check(files: &[RustFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in files {
        let is_checked = CHECKED.iter().any(|folder| file.path.starts_with(folder));
        if !is_checked || file.path.starts_with(OWNER) {
            continue;
        }

        for token in file.without_tests() {
            if RESERVED_TOKENS.contains(&token.as_str()) {
                violations.push(format!("{} uses {token}; declare a Helper of {OWNER}", file.path));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_starts_a_helper() {
        let code = r#"Command::new("/proc/self/exe").process_group(0)"#;
        let count_violations = |path| check(&[RustFile::parse(path, code).unwrap()]).len();

        assert_eq!(count_violations("agent/network/src/dns.rs"), 2);
        assert_eq!(count_violations("agent/host/src/helpers/command.rs"), 0);
    }
}
