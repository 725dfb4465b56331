//! The commands that run in a container before a planned stop, as Compose's `pre_stop` does.
//!
//! For example, a drain stops the primary of a database, and its hook promotes a replica first.

use crate::Labels;
use serde::{Deserialize, Serialize};

/// Holds a JSON list of [`StopHook`]s.
pub const PRE_STOP_LABEL: &str = "swarm.pre-stop";

pub(super) const EXPECTED: &str = r#"a list of up to 16 KiB, such as [{"command":["hand-over"]}]"#;
/// The assignment of each task carries the hooks.
const LABEL_BYTES_MAX: usize = 16 * 1024;

/// An empty field keeps the setting of the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StopHook {
    pub command: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
    /// Further variables, each as `KEY=VALUE`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub environment: Vec<String>,
}

/// Returns `None` without a valid label.
#[must_use]
pub fn read_stop_hooks(labels: &Labels) -> Option<Vec<StopHook>> {
    parse_hooks(labels.get(PRE_STOP_LABEL)?)
}

/// Returns the value of [`PRE_STOP_LABEL`].
#[must_use]
pub fn format_stop_hooks(hooks: &[StopHook]) -> String {
    serde_json::to_string(hooks).expect("a hook has only strings")
}

pub(super) fn parse_hooks(value: &str) -> Option<Vec<StopHook>> {
    if value.len() > LABEL_BYTES_MAX {
        return None;
    }

    let hooks: Vec<StopHook> = serde_json::from_str(value).ok()?;
    let lacks_command = hooks.is_empty() || hooks.iter().any(|hook| hook.command.is_empty());
    if lacks_command { None } else { Some(hooks) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_hook_needs_a_command() {
        assert!(parse_hooks(r#"[{"command":["true"]}]"#).is_some());

        for value in ["true", "[]", r#"[{"command":["true"]},{"user":"root"}]"#] {
            assert_eq!(parse_hooks(value), None, "{value}");
        }
    }
}
