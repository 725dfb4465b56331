//! Compares the loader with `docker stack config` and `docker compose config`.
//!
//! Where both tools agree on a key, the loader agrees. It differs from `docker stack` only with a
//! warning about that key. If `docker stack` rejects the files, it equals Compose. With `--compose`
//! it always does. `cases.txt` holds the inputs that once differed, and runs without the tools.

mod case;
mod fields;
mod generator;
mod tools;

use case::Case;
use swarm_compose::Dialect;

const FLAG_WARNING: &str =
    "Reading the file as `docker stack` does. With --compose, these would differ";

/// Returns the title, the files and the expected lines of each case.
fn read_table() -> impl Iterator<Item = (&'static str, Case, Vec<&'static str>)> {
    include_str!("cases.txt").split("\n== ").skip(1).map(|block| {
        let (input, expected) = block.split_once("\n=>\n").expect("the case has a result");
        let mut parts = input.split("\n-- ");
        let title = parts.next().expect("the case has a title");
        let files = parts.map(|part| part.split_once([' ', '\n']).expect("the file has a text"));
        (
            title,
            Case::new(
                Dialect::from_flag(title.starts_with("--compose")),
                files.map(|(name, text)| (name, text.to_owned())),
            ),
            expected.trim().lines().collect(),
        )
    })
}

#[test]
fn the_cases_of_the_table_have_their_results_and_warnings() {
    let mut failures = Vec::new();
    for (title, case, expected) in read_table() {
        let (fields, warnings) =
            case.load(case.dialect).unwrap_or_else(|error| panic!("{title}: {error}"));
        failures.extend(
            tools::check_flag_is_named(&case).err().map(|error| format!("== {title}\n{error}")),
        );
        let lines =
            fields.iter().filter(|(path, value)| !path.ends_with(".image") || *value != "x");
        let lines = lines
            .map(|(path, value)| format!("{path} = {value}"))
            .chain(warnings.iter().map(|warning| format!("! {warning}")));
        let actual = Vec::from_iter(lines.map(|line| {
            line.trim_end()
                .replace("services.", "")
                .replace(FLAG_WARNING, "--compose")
                .replace('\n', "⏎")
        }));
        let is_match = |(actual, expected): (&String, &&str)| {
            actual == expected || (actual.starts_with('!') && actual.starts_with(expected))
        };
        if actual.len() != expected.len() || !actual.iter().zip(&expected).all(is_match) {
            failures.push(format!("== {title}\n{}", actual.join("\n")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "long: needs the tools of `make test-long PART=compose`"]
fn the_table_agrees_with_the_tools() {
    let failures =
        Vec::from_iter(read_table().filter_map(|(title, case, _)| match tools::compare(&case) {
            Ok(Some(_)) => None,
            Ok(None) => Some(format!("== {title}\nboth tools reject it")),
            Err(differences) => Some(format!("== {title}\n{differences}")),
        }));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "long: needs the tools of `make test-long PART=compose`"]
fn generated_files_agree_with_the_tools() {
    let seeds = std::env::var("SEEDS").unwrap_or_else(|_| "0..1000".to_owned());
    let (first, end) = seeds.split_once("..").expect("SEEDS is FIRST..END");
    let mut references = Vec::new();
    let mut failed_seeds = Vec::new();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        let case = generator::generate(seed);
        match tools::compare(&case) {
            Ok(reference) => references.push(reference),
            Err(differences) => {
                println!("== SEEDS={seed}..{}\n{}=>\n{differences}", seed + 1, case.listing);
                failed_seeds.push(seed);
            }
        }
    }
    let [stack, compose, rejected] =
        [Some(tools::Tool::DockerStack), Some(tools::Tool::Compose), None]
            .map(|tool| references.iter().filter(|used| **used == tool).count());
    println!(
        "{stack} projects match docker stack, {compose} match Compose, and both tools reject {rejected}"
    );
    assert!(failed_seeds.is_empty(), "these seeds differ: {failed_seeds:?}");
    assert!(
        references.len() < 100 || (stack > references.len() / 6 && rejected < references.len() / 6),
        "the tools reject too many projects"
    );
}
