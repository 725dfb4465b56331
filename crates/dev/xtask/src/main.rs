//! Checks rules of the repository that the compiler does not know. `cargo run -p xtask` runs all checks, `… -- cycles` runs one.
//!
//! The checks only read. The tests of this crate run them too, so `make test` fails on a violation.

mod arrows;
mod cycles;
mod protocol;
mod source;
mod tidy;
mod words;

use anyhow::{Result, bail, ensure};

const CHECKS: [&str; 5] = ["arrows", "tidy", "cycles", "words", "protocol"];

fn main() -> Result<()> {
    match std::env::args().nth(1) {
        Some(name) => run_checks(&[&name]),
        None => run_checks(&CHECKS),
    }
}

fn run_checks(names: &[&str]) -> Result<()> {
    let files = source::rust_files()?;
    let mut violations = Vec::new();
    for name in names {
        violations.extend(match *name {
            "arrows" => arrows::check()?,
            "tidy" => tidy::check()?,
            "cycles" => cycles::check(&files),
            "words" => words::check(&files),
            "protocol" => protocol::check(&files),
            _ => bail!("usage: xtask [{}]", CHECKS.join(" | ")),
        });
    }
    ensure!(violations.is_empty(), "{} violations\n{}", violations.len(), violations.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_tree_has_no_cycles_banned_words_or_protocol_literals() {
        super::run_checks(&["cycles", "words", "protocol"]).unwrap();
    }
}
