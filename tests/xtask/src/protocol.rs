//! Keeps the protocol in `crates/protocol`: other code names its paths by calls and constants, and
//! recognizes errors by codes.

use crate::source::{RustFile, string_literal};
use std::collections::BTreeMap;

pub(crate) const CALLS_FILE: &str = "crates/protocol/src/calls.rs";
const PATHS_FILE: &str = "crates/protocol/src/paths.rs";
/// Derives the causes that an earlier release stores or sends only as text.
const CAUSES_DOOR: &str = "manager/core/state/src/upgrade/causes/";
/// Hides private values in any text, and decides nothing else.
const MASK_FILE: &str = "manager/core/access/src/private_errors.rs";
/// Test tools check the texts that users read.
const TEST_TOOLS: &[&str] = &["benchmarks/", "tests/simulation/", "tests/testkit/", "tests/xtask/"];
/// Error texts of other programs that have no code.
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
    "The swarm does not have a leader",
    "Manager is being prepared",
    "rpc error: code = ",
    r#"connection error: desc = \"transport: Error while dialing "#,
    // dockerd
    "page not found",
    "No such container:",
    "No such image: ",
    "task: non-zero exit ({code})",
    "Error grabbing logs: ",
    "could not find a network matching network mode",
    // dockerd keeps nothing but this text of our network driver with a container
    "cluster network unavailable",
    // dockerd, for a pull that fails without a response of the registry
    "dial tcp",
    "handshake timeout",
    "i/o timeout",
    "deadline exceeded",
    "no space left",
    // Registries
    "authentication required",
    "incorrect username",
    // Gitea, whose code for a wrong client secret is ambiguous
    "invalid client",
    // dns-update
    "truncated HMACs",
    "TSIG signature record not found",
    "outdated response",
    "error sending request",
    "not found or not accessible",
    "io error",
    // ssh
    "Host key verification failed",
    "Permission denied (",
];
/// Phrases that are no errors.
const OTHER_PHRASES: &[&str] = &[
    // The output of iptables, nft, ip, busctl, the kernel and dockerd
    "-P FORWARD DROP",
    "-A OUTPUT -p udp ",
    "chain lost_masquerade",
    "vxlan id ",
    "b true",
    "some avg10=",
    "Pulling fs layer",
    "Already exists",
    "Verifying Checksum",
    "Download complete",
    "Pull complete",
    // PEM
    "-----BEGIN SEALED PRIVATE KEY-----",
    "-----END SEALED PRIVATE KEY-----",
    "PRIVATE KEY-----",
    // Warnings of the docker CLI, which the Compose loader repeats
    "Ignoring unsupported",
    "ignoring IP-address (",
    // Names and markers
    "the stack file",
    "task: task: ",
    "(of another stack)",
    "Created by swarm host add",
    " Put this into the stack file before its next deploy.",
];
/// The searches in an error that depend on no wording of ours, by the name of their file.
const HARMLESS_SEARCHES: &[(&str, &str)] = &[
    // The error is that of dockerd, of Docker's swarm, or of Go's templates.
    ("driver_check.rs", "error.contains(pattern)"),
    ("registry_attempts.rs", "engine_error.contains(words)"),
    ("standalone.rs", "error.contains(source)"),
    ("wait.rs", "error.contains(text)"),
    ("parser.rs", r#"message.ends_with(" action")"#),
    ("task_error.rs", "refusal.split_once(EXEC_FAILURE)"),
    // The text is a code of OAuth.
    ("people.rs", r#"error.contains("invalid_client")"#),
    // Hides the target of the backups.
    ("view.rs", "error.contains(address)"),
    // Avoids printing the name of a host twice.
    ("hosts.rs", "error.starts_with(format)"),
    // Avoids printing the command of a problem twice.
    ("repair.rs", "message.contains(without_comment)"),
    // Avoids printing a problem of the proxy, or the word "proxy", twice.
    ("nodes.rs", "message.trim_start_matches(PROXY_PREFIX)"),
    ("member.rs", "problem.trim_start_matches(PROXY_PREFIX)"),
];
const TESTING_METHODS: &[&str] = &["contains", "starts_with", "ends_with"];
const PARSING_METHODS: &[&str] = &[
    "eq_ignore_ascii_case",
    "find",
    "rfind",
    "matches",
    "split",
    "split_once",
    "rsplit_once",
    "strip_prefix",
    "strip_suffix",
    "trim_start_matches",
    "trim_end_matches",
];
/// The last word in the name of a variable or a field that holds an error.
const ERROR_NAMES: &[&str] =
    &["detail", "err", "error", "failure", "message", "problem", "reason", "refusal"];
/// Files that name a path of the Engine API which is spelled like one of ours.
const ENGINE_API_PATHS: &[(&str, &str)] = &[
    ("agent/gateway/src/routes.rs", "/session/**"),
    ("agent/engine/src/requests/build.rs", "/session"),
    ("manager/api/src/tests/port/route_table.rs", "/logs"),
];

pub(crate) fn check(files: &[RustFile]) -> Vec<String> {
    let declared = files
        .iter()
        .filter(|file| file.path == CALLS_FILE || file.path == PATHS_FILE)
        .flat_map(RustFile::without_tests);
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
                violations.push(format!("{}: take {literal} from crates/protocol", file.path));
            }
        }
    }

    violations.extend(check_error_texts(files));
    violations
}

fn check_error_texts(files: &[RustFile]) -> Vec<String> {
    let is_product =
        |file: &&RustFile| !TEST_TOOLS.iter().any(|directory| file.path.starts_with(directory));
    let product = files.iter().filter(is_product);

    let mut public = Constants::new();
    for constant in product.clone().flat_map(list_constants).filter(|constant| constant.is_public) {
        public.entry(constant.name).or_default().extend(constant.phrases);
    }

    let mut violations = Vec::new();
    let may_read_texts =
        |file: &RustFile| file.path.starts_with(CAUSES_DOOR) || file.path == MASK_FILE;
    for file in product.filter(|file| !may_read_texts(file)) {
        let tokens = Vec::from_iter(file.without_tests().iter().map(String::as_str));
        let mut constants = public.clone();
        constants.extend(list_constants(file).into_iter().map(|own| (own.name, own.phrases)));

        let path = &file.path;
        let file_name = path.rsplit('/').next().unwrap_or_default();
        for index in 0..tokens.len() {
            for phrase in searched_phrases(&tokens, index, &constants) {
                if !FOREIGN_PHRASES.contains(&phrase) && !OTHER_PHRASES.contains(&phrase) {
                    violations.push(format!("{path}: match a code instead of the text {phrase:?}"));
                }
            }
            if let Some(search) = search_in_error(&tokens, index, &constants)
                && !HARMLESS_SEARCHES.contains(&(file_name, search.as_str()))
            {
                violations.push(format!("{path}: match a code or a field instead of {search}"));
            }
        }
    }

    violations.dedup();
    violations
}

fn starts_with_path(literal: &str, path: &str) -> bool {
    literal.strip_prefix(path).is_some_and(|rest| {
        rest.is_empty() || path.ends_with('/') || rest.starts_with(['/', '?', '{'])
    })
}

/// The phrases in each constant, by its name.
type Constants<'a> = BTreeMap<&'a str, Vec<&'a str>>;

/// A constant that holds one text or several.
struct TextConstant<'a> {
    name: &'a str,
    is_public: bool,
    phrases: Vec<&'a str>,
}

fn list_constants(file: &RustFile) -> Vec<TextConstant<'_>> {
    let tokens = file.without_tests();

    let mut constants = Vec::new();
    for (index, _) in tokens.iter().enumerate().filter(|(_, token)| *token == "const") {
        let [_, name, colon, rest @ ..] = &tokens[index..] else { continue };
        let Some(type_end) = rest.iter().position(|token| token == "=") else { continue };
        if colon != ":" || !rest[..type_end].iter().any(|token| token == "str") {
            continue;
        }

        let value = rest[type_end..].iter().take_while(|token| *token != ";");
        constants.push(TextConstant {
            name,
            is_public: tokens[..index].last().is_some_and(|token| token == "pub" || token == ")"),
            phrases: value.filter_map(|token| as_phrase(token)).collect(),
        });
    }
    constants
}

/// Returns the content of a literal with several words.
fn as_phrase(token: &str) -> Option<&str> {
    let literal = string_literal(token)?;
    let words = literal.split(' ').filter(|word| word.starts_with(char::is_alphabetic));
    if words.count() > 1 { Some(literal) } else { None }
}

/// Returns the phrases that a literal or the name of a constant stands for.
fn phrases_of<'a>(token: &'a str, constants: &Constants<'a>) -> Vec<&'a str> {
    constants.get(token).cloned().unwrap_or_else(|| Vec::from_iter(as_phrase(token)))
}

/// Returns the phrases of the token at `index`, if the code searches or compares a text with them.
fn searched_phrases<'a>(
    tokens: &[&'a str],
    index: usize,
    constants: &Constants<'a>,
) -> Vec<&'a str> {
    let phrases = phrases_of(tokens[index], constants);
    if phrases.is_empty() {
        return phrases;
    }

    let mut before = &tokens[..index];
    while let [rest @ .., _, ":", ":"]
    | [rest @ .., "format", "!", "("]
    | [rest @ .., "Some", "("]
    | [rest @ .., "&" | "*"] = before
    {
        before = rest;
    }
    let is_operand = match before {
        [.., "=" | "!", "="] | [.., "replace" | "replacen", "("] => true,
        [.., method, "("] => is_search_method(method),
        _ => false,
    };

    // The left side of a comparison, or the pattern of a `match`.
    let after = &tokens[index + 1..];
    let is_compared = matches!(after, ["=" | "!", "=", ..] | ["=", ">", ..] | ["|", ..]);

    // `["a b", "c d"].iter().any(…)`, or the same with a constant for the list.
    let is_item = |token: &str| {
        token == "," || string_literal(token).is_some() || constants.contains_key(token)
    };
    let after_list = &after[after.iter().take_while(|token| is_item(token)).count()..];
    let is_in_searched_list = matches!(after_list, ["]", ..] | [".", "iter" | "into_iter", ..])
        && after_list.iter().take(20).any(|token| TESTING_METHODS.contains(token));

    if is_operand || is_compared || is_in_searched_list { phrases } else { Vec::new() }
}

/// Describes the call at `index`, if it searches in an error or for one, and has no phrase as its
/// argument. An example is `finding.message.contains(addr)`.
fn search_in_error<'a>(
    tokens: &[&'a str],
    index: usize,
    constants: &Constants<'a>,
) -> Option<String> {
    let [".", method, "(", ..] = tokens[index..] else { return None };
    if !is_search_method(method) {
        return None;
    }

    let mut before = &tokens[..index];
    while let [rest @ .., ".", "as_str" | "to_lowercase" | "to_string" | "trim", "(", ")"] = before
    {
        before = rest;
    }
    let mut after = &tokens[index + 3..];
    while let ["&", rest @ ..] | [_, ".", rest @ ..] | [_, ":", ":", rest @ ..] = after {
        after = rest;
    }
    let receiver = *before.last()?;
    let argument = *after.first()?;

    // Punctuation and `char::is_control` only format a text.
    let is_wording = match string_literal(argument) {
        Some(literal) => literal.contains(char::is_alphabetic),
        None => argument.starts_with(char::is_alphabetic) && !argument.starts_with("is_"),
    };
    let concerns_error = ERROR_NAMES.contains(&receiver.rsplit('_').next()?)
        || matches!(argument, "message" | "reason");
    if !is_wording || !concerns_error || !phrases_of(argument, constants).is_empty() {
        return None;
    }

    Some(format!("{receiver}.{method}({argument})"))
}

fn is_search_method(name: &str) -> bool {
    TESTING_METHODS.contains(&name) || PARSING_METHODS.contains(&name)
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
    fn each_way_to_match_an_error_is_found() {
        for code in [
            r#"const A: &str = "reload failed: "; self.err.starts_with(Self::A)"#,
            r#"const A: [&str; 1] = ["is full"]; A.iter().any(|words| text.contains(words))"#,
            r#"const A: &str = "was interrupted"; error.to_string() == A"#,
            r#"text.split_once(&format!("no task of {name}"))"#,
            r#"match text { "no leader" => {} }"#,
            r#"reason.strip_prefix("undefined ")"#,
            "finding.message.contains(addr)",
            "reported.contains(&message)",
            r#"detail.contains("denied")"#,
        ] {
            assert_eq!(count(code), 1, "{code}");
        }
        assert_eq!(count("message.trim_end_matches('.'); error.contains(char::is_control)"), 0);
    }

    #[test]
    fn only_the_door_may_search_for_our_texts() {
        let owner = r#"pub const A: &str = "was removed"; text.contains(A)"#;
        let door = format!("{CAUSES_DOOR}tasks.rs");
        let files = [(door.as_str(), owner), ("crates/types/src/a.rs", "text.contains(A)")];

        let violations =
            check_error_texts(&files.map(|(path, text)| RustFile::parse(path, text).unwrap()));

        assert!(matches!(&violations[..], [only] if only.starts_with("crates/")), "{violations:?}");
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
