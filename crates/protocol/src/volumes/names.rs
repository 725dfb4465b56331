//! The rules for the names of local volumes, on which the manager and the nodes must agree.

use super::error::{Result, refused};

/// Accepts the names that the engine's local driver accepts.
pub fn check_name(name: &str) -> Result {
    let is_valid = (2..=255).contains(&name.len())
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    if is_valid {
        Ok(())
    } else {
        Err(refused(format!("{name:?} is not a valid name for a local volume")))
    }
}
