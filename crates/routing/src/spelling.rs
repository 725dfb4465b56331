//! Suggests the intended word for a typing error.

/// A shorter word may have one typing error, and a longer one two.
const LONG_WORD_BYTES: usize = 7;
/// A comparison takes quadratic time, so a longer word gets no suggestion.
const WORD_BYTES_MAX: usize = 64;

pub(crate) fn similar_word<'a>(
    word: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let word = word.to_ascii_lowercase();
    let with_distance = |candidate: &'a str| {
        let distance_max = if candidate.len() < LONG_WORD_BYTES { 1 } else { 2 };
        let is_comparable =
            word.len() <= WORD_BYTES_MAX && word.len().abs_diff(candidate.len()) <= distance_max;
        if !is_comparable {
            return None;
        }

        let distance = strsim::osa_distance(&word, &candidate.to_ascii_lowercase());
        (distance <= distance_max).then_some((distance, candidate))
    };

    candidates.into_iter().filter_map(with_distance).min().map(|(_, candidate)| candidate)
}

/// Returns the end of a message, or an empty text if no candidate is similar.
pub(crate) fn suggestion<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> String {
    similar_word(word, candidates)
        .map(|similar| format!("; did you mean {similar}?"))
        .unwrap_or_default()
}
