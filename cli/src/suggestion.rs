//! Suggests the command, flag or name that a mistyped word probably means.

/// Further candidates of the same distance are omitted.
const SUGGESTIONS_MAX: usize = 3;
/// A word may have one typo per this many characters.
const CHARACTERS_PER_TYPO: usize = 3;

/// Returns a line break and a question to append to an error, or an empty string if no candidate is
/// similar. Each suggestion gets `prefix`.
pub(crate) fn did_you_mean<'a>(
    prefix: &str,
    typed: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> String {
    let ranked = candidates.into_iter().filter(|candidate| *candidate != typed);
    let mut ranked: Vec<(usize, &str)> =
        ranked.filter_map(|candidate| Some((distance(typed, candidate)?, candidate))).collect();
    ranked.sort_unstable();
    ranked.dedup();

    let Some(&(shortest, _)) = ranked.first() else { return String::new() };
    let closest = ranked.iter().filter(|(distance, _)| *distance == shortest).take(SUGGESTIONS_MAX);
    let quoted: Vec<_> = closest.map(|(_, candidate)| format!("'{prefix}{candidate}'")).collect();
    format!("\nDid you mean {}?", quoted.join(" or "))
}

/// Returns `None` if the words are not similar.
fn distance(typed: &str, candidate: &str) -> Option<usize> {
    let typed = typed.to_lowercase();
    let candidate = candidate.to_lowercase();

    let typos = strsim::osa_distance(&typed, &candidate);
    let is_swapped_pair = typos == 1 && typed.chars().rev().eq(candidate.chars());
    let is_misspelled =
        typos * CHARACTERS_PER_TYPO <= typed.len().max(candidate.len()) || is_swapped_pair;
    // Examples are `env` for `env-add`, and `web` for the service `shop_web` of a stack.
    let is_prefix = typed.len() >= CHARACTERS_PER_TYPO && candidate.starts_with(&typed);
    let is_incomplete = is_prefix || candidate.ends_with(&format!("_{typed}"));

    if is_incomplete { Some(typos.min(2)) } else { is_misspelled.then_some(typos) }
}

#[cfg(test)]
mod tests {
    use super::did_you_mean;

    #[test]
    fn only_the_closest_similar_words_are_suggested() {
        let suggest = |typed| {
            did_you_mean(
                "",
                typed,
                ["ls", "shop_db", "env-add", "env-rm", "replicas", "replicas-max-per-node", "h1"],
            )
        };
        for (typed, expected) in [
            ("sl", "'ls'"),
            ("db", "'shop_db'"),
            ("env", "'env-add' or 'env-rm'"),
            ("Replica", "'replicas'"),
        ] {
            assert_eq!(suggest(typed), format!("\nDid you mean {expected}?"));
        }
        for typed in ["", "h2", "ls", "nothing", "ü"] {
            assert_eq!(suggest(typed), "", "{typed}");
        }
    }
}
