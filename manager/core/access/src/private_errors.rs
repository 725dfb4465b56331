//! Finds where an error quotes a value that needs a right.
//!
//! For example, the runtime refuses a variable with "invalid environment variable: =hunter2". That
//! text also becomes part of the messages of an update and of a deployment. The mask therefore
//! works on the words, wherever they stand.

use swarm_types::access::{OPTION_QUOTE, Right, Rights};

/// After these words, the error of a task or a backup quotes a value that needs the right.
/// They are those of the agent, the engine and the runtime.
const QUOTING_ERRORS: [(&str, Right); 9] = [
    ("environment variable", Right::Env),
    ("expanding env", Right::Env),
    ("expanding volume driver option", Right::Env),
    (OPTION_QUOTE, Right::Env),
    ("failed to mount local volume", Right::Env),
    ("failed to initialize logging driver", Right::Env),
    ("expanding config", Right::Configs),
    ("expanding secret", Right::Exec),
    ("the dump command exited with", Right::Logs),
];
/// The name after these words may be that of another stack's service.
const PORT_HOLDER: &str = "is already in use by service";

/// Returns the offset from which a client with these rights must not read the error.
pub(crate) fn find_private_part(error: &str, rights: &Rights) -> Option<usize> {
    let quotes =
        QUOTING_ERRORS.iter().filter(|(_, right)| !rights.has(*right)).map(|(words, _)| *words);
    let holder = if rights.cluster { None } else { Some(PORT_HOLDER) };

    quotes.chain(holder).filter_map(|words| Some(error.find(words)? + words.len())).min()
}

/// Whether the error quotes a private value. It must then keep the words by which a view finds that
/// value.
#[must_use]
pub fn is_private_error(error: &str) -> bool {
    QUOTING_ERRORS.iter().any(|(words, _)| error.contains(words))
}

/// Returns the offset at which the error of a restore begins.
pub(crate) fn find_restore_failure(error: &str) -> Option<usize> {
    error.find(swarm_types::backups::RESTORE_FAILURE)
}
