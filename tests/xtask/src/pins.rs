//! Rejects an action or an image in `.github` that only a tag names.
//!
//! The owner of `actions/checkout@v4` can move that tag, and the next release would then run other
//! code with the right to sign.

use crate::source::text_files;
use anyhow::Result;

const COMMIT_DIGITS: usize = 40;
const IMAGE_DIGEST_DIGITS: usize = 64;

pub(crate) fn check() -> Result<Vec<String>> {
    let mut violations = Vec::new();
    for (path, text) in text_files()? {
        let is_yaml = path.ends_with(".yml") || path.ends_with(".yaml");
        if !path.starts_with(".github/") || !is_yaml {
            continue;
        }

        for (index, line) in text.lines().enumerate() {
            if let Some(advice) = check_line(line) {
                violations.push(format!("{path}:{}: {advice}", index + 1));
            }
        }
    }
    Ok(violations)
}

/// Returns the advice for a line that lacks a pin.
fn check_line(line: &str) -> Option<&'static str> {
    let (code, comment) = line.split_once('#').unwrap_or((line, ""));
    // The key may also be quoted, or stand inside braces.
    let code = code.replace(['"', '\''], "");

    if let Some(action) = find_value(&code, "uses") {
        let is_local = action.starts_with("./");
        let has_commit = ends_with_hash(action, "@", COMMIT_DIGITS);
        let has_version = comment.trim().starts_with('v');
        if !(is_local || has_commit && has_version) {
            return Some("pin the action as `OWNER/NAME@FULL_COMMIT_HASH # vVERSION`");
        }
    }

    for image in ["container", "image"].into_iter().filter_map(|key| find_value(&code, key)) {
        // Another line has the image in these two cases, and is checked itself.
        let is_elsewhere = image.is_empty() || image == "${{ matrix.image }}";
        if !is_elsewhere && !ends_with_hash(image, "@sha256:", IMAGE_DIGEST_DIGITS) {
            return Some("pin the image as `NAME:TAG@sha256:DIGEST`");
        }
    }
    None
}

fn find_value<'a>(code: &'a str, key: &str) -> Option<&'a str> {
    let (_, value) = code.split_once(&format!("{key}:"))?;
    Some(value.trim())
}

fn ends_with_hash(reference: &str, separator: &str, digits: usize) -> bool {
    match reference.rsplit_once(separator) {
        Some((_, hash)) => {
            hash.len() == digits && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
        }
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_hash_is_a_pin() {
        let commit = "a".repeat(COMMIT_DIGITS);
        let digest = "b".repeat(IMAGE_DIGEST_DIGITS);
        let cases = [
            (format!("- uses: actions/checkout@{commit} # v6.0.2"), true),
            (format!("container: rust:1.95@sha256:{digest}"), true),
            ("- uses: ./.github/actions/setup".to_owned(), true),
            ("container:".to_owned(), true),
            ("image: ${{ matrix.image }}".to_owned(), true),
            ("# uses: actions/checkout@v4".to_owned(), true),
            (format!("- uses: actions/checkout@{commit}"), false),
            ("- uses: actions/checkout@v4 # v4".to_owned(), false),
            ("- uses: actions/checkout@aaaaaaa # v4".to_owned(), false),
            ("- { \"uses\": actions/checkout@v4 }".to_owned(), false),
            ("container: rust:1.95".to_owned(), false),
            ("image: rust:1.95-${{ matrix.debian }}".to_owned(), false),
        ];

        for (line, is_pinned) in cases {
            assert_eq!(check_line(&line).is_none(), is_pinned, "{line}");
        }
    }
}
