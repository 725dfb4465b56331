//! Runs `nft` in the calling thread's namespace.

use crate::desired::Family;
use crate::error::Error;
use crate::program;

/// Applies a script atomically.
pub(crate) fn apply(script: &str) -> Result<(), Error> {
    program::run("nft", &["-f", "-"], script).map(drop)
}

/// Lists a table without counters and other state. Returns `None` if it does not exist.
pub(crate) fn list(family: impl ToString, table: &str) -> Result<Option<String>, Error> {
    match program::run("nft", &["--stateless", "list", "table", &family.to_string(), table], "") {
        Err(Error::Refused { message, .. }) if message.contains("No such file or directory") => {
            Ok(None)
        }
        listing => listing.map(Some),
    }
}

/// Removes a table if it is there.
pub(crate) fn delete(family: Family, table: &str) -> Result<(), Error> {
    // Adding it first makes the deletion succeed in either case.
    apply(&format!("table {family} {table}\ndelete table {family} {table}\n"))
}
