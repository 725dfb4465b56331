//! Decides which labels may hold a password.

use super::{hooks::PRE_STOP_LABEL, members::PRIMARY_LABEL};
use crate::{REDACTED, backups::policy::DUMP_LABEL};

/// The labels of Swarm that hold a command or a request.
const COMMAND_LABELS: [&str; 3] = [DUMP_LABEL, PRE_STOP_LABEL, PRIMARY_LABEL];
/// The labels with these starts hold settings. Any other tool may keep a login in its labels, as
/// Traefik does in `basicauth.users`.
const SETTING_PREFIXES: [&str; 2] = ["swarm.", "com.docker."];

/// Returns what an output shows of the value of a label.
pub(crate) fn shown_label_value<'a>(name: &str, value: &'a str) -> &'a str {
    let is_setting = SETTING_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    if is_setting && !COMMAND_LABELS.contains(&name) { value } else { REDACTED }
}
