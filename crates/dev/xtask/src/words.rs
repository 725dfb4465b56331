//! Rejects type names that tell the reader nothing.

use crate::source::RustFile;

/// Words that no part of a type name may be.
const BANNED_PARTS: &str = "Asked Heard News Room Rooms Told Wanted Wish";
/// Words that say nothing alone. `NotFound` is a good name, `Found` is not.
const BANNED_NAMES: &str = "Ahead Alone Answer Answers Ask At Began Begun Book Called Carried Dice Done Doomed Doubtful Doubts Ears \
    Ended Fate For Found Given Gone Ground Held Home Kept Known Later Left Lent Life Lives Look Made Means Meanwhile Nobody Of Opened \
    Orders Other Others Out Own Place Places Ran Reached Said Seen Shown Surroundings Taken Together Touched Tried Unheard Used Verdict \
    Way Ways What Who Whole Whose Work Written";

pub(crate) fn check(files: &[RustFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in files {
        for pair in file.tokens.windows(2) {
            if matches!(&*pair[0], "struct" | "enum" | "trait" | "type") && is_banned(&pair[1]) {
                violations.push(format!("{}: name the type {} with a noun that says what it is", file.path, pair[1]));
            }
        }
    }
    violations
}

fn is_banned(name: &str) -> bool {
    let has_part = |word| name.split(word).skip(1).any(|rest: &str| !rest.starts_with(char::is_lowercase));
    BANNED_NAMES.split(' ').any(|word| word == name) || BANNED_PARTS.split(' ').any(has_part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn banned_words_are_found_in_definitions_only() {
        let count = |text| check(&[RustFile::parse("a.rs", text).unwrap()]).len();
        assert_eq!(count("struct Found; enum RenewalWish {} type ToldTasks = u8;"), 3);
        assert_eq!(count("/// struct Found\nstruct NotFound; struct Newsletter; const A: &str = \"enum Way\";"), 0);
    }
}
