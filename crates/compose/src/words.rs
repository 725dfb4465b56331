//! Splits a command line into words as the docker CLI or Compose does.
//!
//! Unlike a shell, it also drops a backslash between double quotes. Other words would change the
//! spec and restart the tasks.

use crate::Dialect;

/// Returns `None` if the text ends inside quotes or after a backslash.
#[must_use]
pub fn split_words(text: &str) -> Option<Vec<String>> {
    split_words_as(Dialect::Stack, text)
}

/// Compose has no comments, knows `\n` and `\t`, keeps a command substitution in one word, and
/// stops at an operator of the shell.
pub(crate) fn split_words_as(dialect: Dialect, text: &str) -> Option<Vec<String>> {
    let is_compose = dialect == Dialect::Compose;
    let mut is_in_substitution = false;
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;

    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (None | Some('"'), '\\') => word.get_or_insert_default().push(match chars.next()? {
                'n' if is_compose => '\n',
                't' if is_compose => '\t',
                c => c,
            }),
            (None, '`' | '(' | ')') if is_compose => {
                is_in_substitution = !is_in_substitution;
                word.get_or_insert_default().push(c);
            }
            (None, c) if is_in_substitution => word.get_or_insert_default().push(c),
            (None, ';' | '&' | '|' | '<' | '>') if is_compose => {
                // The `2` of `2>file` belongs to the redirection.
                word.take_if(|word| c == '>' && word.parse::<u32>().is_ok());
                break;
            }
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, ' ' | '\t' | '\r' | '\n') => words.extend(word.take()),
            (None, '#') if word.is_none() && !is_compose => drop(chars.find(|c| *c == '\n')),
            (_, c) => word.get_or_insert_default().push(c),
        }
    }

    words.extend(word);
    (quote.is_none() && !is_in_substitution).then_some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_those_of_the_docker_cli() {
        for (text, expected) in [
            (r#"a "b c" 'd\e' f\ g "h\n" x#y #z"#, Some(r"a|b c|d\e|f g|hn|x#y")),
            ("a '' # comment\n b\"c\"'d'", Some("a||bcd")),
            ("a 'b", None),
            (r"a \", None),
        ] {
            assert_eq!(
                split_words(text).map(|words| words.join("|")).as_deref(),
                expected,
                "{text}"
            );
        }
    }
}
