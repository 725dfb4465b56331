//! Splits a command line into words as the docker CLI does.
//!
//! Unlike a shell, it also drops a backslash between double quotes. Other words would change the spec and restart the tasks.

/// Returns `None` if the text ends inside quotes or after a backslash.
#[must_use]
pub fn split_words(text: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (None | Some('"'), '\\') => word.get_or_insert_default().push(chars.next()?),
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, ' ' | '\t' | '\r' | '\n') => words.extend(word.take()),
            (None, '#') if word.is_none() => drop(chars.find(|c| *c == '\n')),
            (_, c) => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    quote.is_none().then_some(words)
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
            assert_eq!(split_words(text).map(|words| words.join("|")).as_deref(), expected, "{text}");
        }
    }
}
