//! Makes a dump command fail with any part of its pipelines, in a shell without `pipefail`.
//!
//! For example, `pg_dumpall | gzip` exits with 0 in Debian 12's dash although the database is down.
//! Here `pg_dumpall` gets a guard, which reports its failure to the shell with a signal.

/// A part that starts with one of these words is no whole command.
const RESERVED_WORDS: [&str; 15] = [
    "!", "{", "}", "case", "do", "done", "elif", "else", "esac", "fi", "for", "if", "then",
    "until", "while",
];
/// Quotes and operators have other meanings after these.
const UNPARSED_SYNTAX: [&str; 4] = ["`", "<<", " #", ">|"];
const ON_FAILURE: &str = r#"echo "a part of the pipeline exited with $?" >&2; kill -USR2 $$"#;

/// Returns `None` if a pipeline is nested in another construct, or has one as a part.
pub(super) fn guard_pipelines(command: &str) -> Option<String> {
    if !command.replace("||", "").contains('|') {
        return Some(command.to_owned());
    }
    if UNPARSED_SYNTAX.iter().any(|syntax| command.contains(syntax)) {
        return None;
    }

    let mut script = "trap 'exit 1' USR2\n".to_owned();
    for (part, operator) in split_commands(command)? {
        if operator != "|" {
            script.extend([part, operator]);
        } else if RESERVED_WORDS.contains(&part.split_whitespace().next()?) {
            return None;
        } else {
            // `||` after the part would turn off `-e` inside it.
            script.push_str(&format!(
                " {{ set +e; ( set -e; {part} ); (exit $?) || {{ {ON_FAILURE}; }}; }} |"
            ));
        }
    }

    Some(script)
}

/// Returns each command with the operator after it.
fn split_commands(text: &str) -> Option<Vec<(&str, &str)>> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut quote = None;
    let mut depth = 0_u32;

    let mut chars = text.char_indices().peekable();
    while let Some((index, char)) = chars.next() {
        let is_doubled =
            matches!(char, '|' | '&') && chars.next_if(|(_, next)| *next == char).is_some();
        let is_pipe = char == '|' && !is_doubled;
        let is_operator = is_pipe || is_doubled || matches!(char, ';' | '\n');

        match (quote, char) {
            (Some(open), _) if char == open => quote = None,
            (Some('\''), _) => {}
            (_, '\\') => _ = chars.next(),
            // The pipe may belong to a substitution inside the quotes.
            (Some(_), _) if is_pipe && text[start..index].contains("$(") => return None,
            (Some(_), _) => {}
            (None, '\'' | '"') => quote = Some(char),
            (None, '(') => depth += 1,
            (None, ')') => depth = depth.checked_sub(1)?,
            (None, _) if is_pipe && depth > 0 => return None,
            (None, _) if is_operator && depth == 0 => {
                let end = index + 1 + usize::from(is_doubled);
                parts.push((&text[start..index], &text[index..end]));
                start = end;
            }
            (None, _) => {}
        }
    }

    parts.push((&text[start..], ""));
    Some(parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_pipeline_fails_with_any_part_and_keeps_its_output() {
        for (command, expected) in [
            ("echo a | cat", Some("a\n")),
            ("cd / && X=1 echo 'a|b' \"c;|\" \\| 2>&1 | cat | cat", Some("a|b c;| |\n")),
            ("false || echo \"$(echo a)\" | cat", Some("a\n")),
            ("false | cat", None),
            ("echo a | (cat; exit 3) | cat", None),
            ("(false; echo a) | cat", None),
            ("echo a | false", None),
            ("false | cat && echo a; echo b", None),
            ("false; echo a", None),
        ] {
            let script = guard_pipelines(command).unwrap();

            let output = Command::new("sh").args(["-ec", &script]).output().unwrap();

            let printed = String::from_utf8(output.stdout).unwrap();
            assert_eq!(output.status.success().then_some(&*printed), expected, "{script}");
        }
    }

    #[test]
    fn a_nested_pipeline_needs_another_shell() {
        for command in ["(a | b)", "echo \"$(a | b)\"", "{ a; } | b", "for x in y; do a | b; done"]
        {
            assert_eq!(guard_pipelines(command), None, "{command}");
        }
    }
}
