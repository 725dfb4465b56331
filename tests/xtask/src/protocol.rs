//! Keeps the protocol in `crates/protocol`: other code names its paths by constants, and recognizes
//! errors by codes.

use crate::source::{RustFile, string_literal};

const PATHS_FILE: &str = "crates/protocol/src/paths.rs";
/// Test tools check the texts that users read.
const TEST_TOOLS: &[&str] = &["benchmarks/", "tests/simulation/", "tests/testkit/", "tests/xtask/"];
/// Error texts of other programs that have no code. The product may search for these phrases only.
const FOREIGN_PHRASES: &[&str] = &[
    "API version",               // dockerd
    "container name",            // dockerd
    "No such image",             // dockerd
    "does not support reading",  // dockerd
    "Error unpacking",           // dockerd
    "No such file or directory", // nft
    "credentials not found",     // credential helpers
    "could not acquire lock",    // sled
    "No space left on device",   // sled
    "Disk quota exceeded",       // sled
    "os error 28",               // sled
    // dockerd, for a network plugin of global scope
    "cannot downgrade network scope",
    // dockerd in swarm mode, which the CLI also talks to
    "could not choose an IP address to advertise",
    "could not find the system's IP address",
    "swarm init",
    // Listings of iptables
    "-j DROP",
    "-j MARK",
    // dns-update
    "truncated HMACs",
    "TSIG signature record not found",
    "outdated response",
    "error sending request",
    "not found or not accessible",
    "io error",
    // PEM
    "-----BEGIN CERTIFICATE-----",
    // ssh
    "Host key verification failed",
    // The error of a task in Docker's API, which has no code
    "dockerexec: unhealthy container",
];
/// Files that name a path of the Engine API which is spelled like one of ours.
const ENGINE_API_PATHS: &[(&str, &str)] = &[
    ("agent/src/gateway/routes.rs", "/session/**"),
    ("agent/engine/src/requests/build.rs", "/session"),
    ("manager/api/src/tests/port/route_table.rs", "/logs"),
];

pub(crate) fn check(files: &[RustFile]) -> Vec<String> {
    let declared =
        files.iter().filter(|file| file.path == PATHS_FILE).flat_map(RustFile::without_tests);
    let paths: Vec<_> = declared
        .filter_map(|token| string_literal(token))
        .filter(|path| path.starts_with('/') && path.len() > 1)
        .collect();
    let mut violations =
        Vec::from_iter(paths.is_empty().then(|| format!("{PATHS_FILE} declares no path")));
    for file in files {
        if !file.path.starts_with("crates/protocol/") && file.path != file!() {
            let literals = file.tokens.iter().filter_map(|token| string_literal(token));
            let literals =
                literals.filter(|literal| !ENGINE_API_PATHS.contains(&(&file.path, literal)));
            for literal in
                literals.filter(|literal| paths.iter().any(|path| starts_with_path(literal, path)))
            {
                violations.push(format!("{}: take {literal} from {PATHS_FILE}", file.path));
            }
        }
        if !TEST_TOOLS.iter().any(|directory| file.path.starts_with(directory)) {
            for phrase in searched_phrases(file.without_tests())
                .filter(|phrase| !FOREIGN_PHRASES.contains(phrase))
            {
                violations.push(format!(
                    "{}: match an error code instead of the text {phrase:?}",
                    file.path
                ));
            }
        }
    }
    violations
}

fn starts_with_path(literal: &str, path: &str) -> bool {
    literal.strip_prefix(path).is_some_and(|rest| {
        rest.is_empty() || path.ends_with('/') || rest.starts_with(['/', '?', '{'])
    })
}

/// Returns the literals of several words that the code searches in a text, directly or through
/// `[…].iter().any(…)`.
fn searched_phrases(tokens: &[String]) -> impl Iterator<Item = &str> {
    let searches = |token: &String| matches!(&**token, "contains" | "starts_with" | "ends_with");
    tokens.iter().enumerate().skip(2).filter_map(move |(index, token)| {
        let phrase = string_literal(token).filter(|literal| literal.trim().contains(' '))?;
        let after_list = tokens[index..]
            .iter()
            .skip_while(|token| *token == "," || string_literal(token).is_some());
        let after_list: Vec<_> = after_list.take(20).collect();
        let is_in_searched_list = after_list.first().is_some_and(|token| *token == "]")
            && after_list.into_iter().any(searches);
        (searches(&tokens[index - 2]) || is_in_searched_list).then_some(phrase)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(text: &str) -> usize {
        let paths = RustFile::parse(PATHS_FILE, r#"const A: &str = "/a/b";"#).unwrap();
        check(&[paths, RustFile::parse("agent/src/a.rs", text).unwrap()]).len()
    }

    #[test]
    fn path_literals_are_found() {
        assert_eq!(count(r#"post("/a/b"); post("/a/b?c={c}"); post("/a/bc");"#), 2);
    }

    #[test]
    fn searches_for_our_error_texts_are_found() {
        assert_eq!(
            count(r#"m.contains("was removed"); ["no leader"].iter().any(|p| m.contains(p));"#),
            2
        );
        assert_eq!(
            count(r#"m.contains("No such image"); mod tests { m.contains("was removed"); }"#),
            0
        );
    }
}
