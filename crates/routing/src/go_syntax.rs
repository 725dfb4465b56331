//! Rewrites the forms of Go's regular expressions that `regex-lite` rejects. Traefik's labels are
//! written for Go.

/// Escapes the text between `\Q` and `\E`, and the characters of a class that only Go reads
/// literally.
pub(crate) fn translate_go_syntax(mut source: &str) -> String {
    let mut translated = String::new();
    while let Some(token) = take_token(&mut source) {
        match token {
            "[" => translate_class(&mut source, &mut translated),
            r"\Q" => {
                let (quoted, rest) = source.split_once(r"\E").unwrap_or((source, ""));
                translated.push_str(&regex_lite::escape(quoted));
                source = rest;
            }
            _ => translated.push_str(token),
        }
    }

    translated
}

/// Takes one character, or a backslash and the character after it.
fn take_token<'a>(source: &mut &'a str) -> Option<&'a str> {
    let count = if source.starts_with('\\') { 2 } else { 1 };
    let token_bytes: usize = source.chars().take(count).map(char::len_utf8).sum();
    let (token, rest) = source.split_at(token_bytes);
    *source = rest;
    (!token.is_empty()).then_some(token)
}

/// `source` starts after the opening bracket. A hyphen forms a range only between two single
/// characters.
fn translate_class(source: &mut &str, translated: &mut String) {
    translated.push('[');
    if source.starts_with('^') {
        translated.extend(take_token(source));
    }

    let start = translated.len();
    while let Some(token) = take_token(source) {
        let posix_class =
            if token == "[" && source.starts_with(':') { source.split_once(":]") } else { None };
        if let Some((name, rest)) = posix_class {
            translated.extend(["[", name, ":]"]);
            *source = rest;
        } else if token == "]" && translated.len() > start {
            return translated.push(']');
        } else {
            translated.push_str(escape_in_class(token));

            let is_single = ![r"\d", r"\D", r"\s", r"\S", r"\w", r"\W"].contains(&token);
            if is_single && source.starts_with('-') && !source.starts_with("-]") {
                translated.extend(take_token(source));
                translated.extend(take_token(source).map(escape_in_class));
            }
        }
    }
}

fn escape_in_class(token: &str) -> &str {
    [r"\-", r"\[", r"\]", r"\&", r"\~"]
        .into_iter()
        .find(|escaped| escaped[1..] == *token)
        .unwrap_or(token)
}
