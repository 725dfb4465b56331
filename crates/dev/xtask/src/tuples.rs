//! Rejects statements that bind a tuple pattern to a tuple literal. Each value gets a statement of its own.

use crate::source::RustFile;

pub(crate) fn check(files: &[RustFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in files {
        let statements = file.tokens.iter().enumerate().filter(|(_, token)| *token == "let").map(|(index, _)| &file.tokens[index + 1..]);
        for pattern in statements.filter_map(packed_pattern) {
            violations.push(format!("{}: let {}: bind one value per statement", file.path, pattern.join(" ")));
        }
    }
    violations
}

/// Takes the tokens after `let`. A pattern that can fail, as in `if let` and `let … else`, may test several values at once.
fn packed_pattern(tokens: &[String]) -> Option<&[String]> {
    let (pattern, rest) = split_tuple(tokens)?;
    // A type may follow the pattern.
    let rest = if rest.first()? == ":" { split_tuple(&rest[1..])?.1 } else { rest };
    let (_, value) = rest.split_first().filter(|(first, _)| *first == "=")?;
    let (_, rest) = split_tuple(value)?;
    (rest.first()? == ";").then_some(pattern)
}

/// Splits the tokens after their leading parentheses, if those hold a comma of their own.
fn split_tuple(tokens: &[String]) -> Option<(&[String], &[String])> {
    tokens.first().filter(|first| *first == "(")?;
    let mut depth = 0;
    let mut has_comma = false;
    for (index, token) in tokens.iter().enumerate() {
        match token.as_str() {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            "," => has_comma |= depth == 1,
            _ => {}
        }
        if depth == 0 {
            return has_comma.then(|| tokens.split_at(index + 1));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(text: &str) -> usize {
        check(&[RustFile::parse("a.rs", text).unwrap()]).len()
    }

    #[test]
    fn a_tuple_pattern_bound_to_a_tuple_literal_is_found() {
        assert_eq!(count("let (a, b) = (x, y); let (mut a, (b, c)): (A, B) = (f(x), g(y, z));"), 2);
    }

    #[test]
    fn other_uses_of_tuples_are_allowed() {
        assert_eq!(count("let (a, b) = f(x, y); let (a, b) = (f(x, y)); let (a, b) = (x, y).into(); let pair = (x, y);"), 0);
        assert_eq!(count("let (Some(a), Some(b)) = (x, y) else { return }; if let (1, b) = (x, y) {} let (a, b); (a, b) = (b, a);"), 0);
    }
}
