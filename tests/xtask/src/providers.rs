//! Checks that the managers offer each DNS provider of the library `dns-update`.
//!
//! A new release of the library adds `DnsUpdater::new_example`. Its enum is not exhaustive, so the
//! compiler does not notice the new client.

use crate::{arrows::metadata, source::workspace_root};
use anyhow::{Context, Result, ensure};
use std::{fs, path::Path};

const CLIENTS_FILE: &str = "manager/acme/dns-providers/src/clients.rs";
/// The library compiles these only for its own tests.
const TEST_CLIENTS: [&str; 2] = ["pebble", "in_memory"];

pub(crate) fn check() -> Result<Vec<String>> {
    let metadata = metadata()?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let manifest = packages
        .filter(|package| package["name"] == "dns-update")
        .find_map(|package| package["manifest_path"].as_str())
        .context("the workspace does not use dns-update")?;

    let read = |path: &Path| {
        fs::read_to_string(path).with_context(|| format!("could not read {}", path.display()))
    };
    let library = read(&Path::new(manifest).with_file_name("src/update.rs"))?;
    list_missing(&library, &read(&workspace_root()?.join(CLIENTS_FILE))?)
}

fn list_missing(library: &str, clients: &str) -> Result<Vec<String>> {
    let constructors = library.split("pub fn new_").skip(1);
    let names = Vec::from_iter(constructors.filter_map(|rest| rest.split(['(', '<']).next()));
    ensure!(!names.is_empty(), "dns-update has moved the constructors of its clients");

    let missing = names
        .into_iter()
        .filter(|name| !TEST_CLIENTS.contains(name))
        .filter(|name| !clients.contains(&format!("DnsUpdater::new_{name}(")));
    Ok(missing
        .map(|name| format!("dns-update has the provider {name}; add it to DnsProvider"))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_is_never_built_is_reported() {
        let library = "pub fn new_a() {} pub fn new_ab() {} pub fn new_pebble() {}";

        let missing = list_missing(library, "DnsUpdater::new_ab(token)").unwrap();

        assert_eq!(missing, ["dns-update has the provider a; add it to DnsProvider"]);
    }
}
