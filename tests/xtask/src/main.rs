//! Checks rules of the repository that the compiler does not know. `cargo run -p xtask` runs all
//! checks, `… -- cycles` runs one.
//!
//! For example, a change makes the agent depend on `manager/core/state`. That compiles, but
//! `arrows.rs` reports it, because the crate lies in the folder of another program.
//!
//! The checks only read. The tests of this crate run them too, so `make test` fails on a violation.

mod arrows;
mod cycles;
mod doors;
mod formats;
mod helpers;
mod links;
mod markdown;
mod modules;
mod pins;
mod profile;
mod protocol;
mod providers;
mod records;
mod source;
mod stops;
mod tidy;

use anyhow::{Result, bail, ensure};
use std::io::Write as _;

const CHECKS: [&str; 14] = [
    "arrows",
    "imports",
    "tidy",
    "cycles",
    "doors",
    "helpers",
    "links",
    "protocol",
    "formats",
    "pins",
    "profile",
    "providers",
    "records",
    "stops",
];

fn main() -> Result<()> {
    match std::env::args().nth(1) {
        Some(name) if name == "list-formats" => {
            Ok(std::io::stdout().write_all(formats::list(&source::rust_files()?).as_bytes())?)
        }
        Some(name) => run_checks(&[&name]),
        None => run_checks(&CHECKS),
    }
}

fn run_checks(names: &[&str]) -> Result<()> {
    let files = source::rust_files()?;
    let modules = modules::parse_modules(&files);
    let mut violations = Vec::new();
    for name in names {
        violations.extend(match *name {
            "arrows" => arrows::check()?,
            "imports" => arrows::check_imports(&files),
            "tidy" => tidy::check()?,
            "cycles" => cycles::check(&modules),
            "doors" => doors::check(&files)?,
            "helpers" => helpers::check(&files),
            "links" => links::check()?,
            "protocol" => protocol::check(&files),
            "formats" => formats::check(&files)?,
            "pins" => pins::check()?,
            "profile" => profile::check(&files)?,
            "providers" => providers::check()?,
            "records" => records::check(&files),
            "stops" => stops::check(&files),
            _ => bail!("usage: xtask [{} | list-formats]", CHECKS.join(" | ")),
        });
    }
    ensure!(violations.is_empty(), "{} violations\n{}", violations.len(), violations.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_sources_pass_all_checks() {
        super::run_checks(&[
            "imports",
            "tidy",
            "cycles",
            "doors",
            "helpers",
            "links",
            "protocol",
            "formats",
            "pins",
            "profile",
            "providers",
            "records",
            "stops",
        ])
        .unwrap();
    }
}
