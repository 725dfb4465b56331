//! Waits until the nodes have applied the settings of the cluster.
//!
//! For example, a script runs `swarm update --proxy=off` and then starts Traefik. The managers store
//! the setting at once, while each proxy still holds port 80.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::warn;
use crate::wait::poll;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use swarm_client::paths;
use swarm_types::settings::{NodeSettingsProgress, SettingPhase, SettingStatus};

/// Covers an election, and the time until a silent node counts as down.
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// An agent repeats a failed start of the proxy within 5 s. So a port that another program is
/// giving up fails no command.
const FAILURE_GRACE: Duration = Duration::from_secs(12);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Setting {
    Proxy,
    Encryption,
    ApiPort,
}

impl Setting {
    fn status_of(self, node: &NodeSettingsProgress) -> Option<&SettingStatus> {
        match self {
            Self::Proxy => Some(&node.proxy),
            Self::Encryption => Some(&node.encryption),
            Self::ApiPort => node.api.as_ref(),
        }
    }
}

/// Only warns of a node that is down. Docker's swarm and older managers do not tell, so the wait
/// ends at once there.
pub(crate) async fn wait_until_applied(settings: &[Setting], cli: &Cli) -> CliResult {
    if settings.is_empty() {
        return Ok(());
    }

    let started_at = Instant::now();
    // In a busy cluster some node is always configuring a later change.
    let mut applied = BTreeSet::new();
    let result = poll(APPLY_TIMEOUT, async || {
        let nodes = read_progress(cli).await?;

        let mut unapplied = UnappliedNodes::default();
        for node in &nodes {
            for &setting in settings {
                let Some(status) = setting.status_of(node) else { continue };
                if status.phase == SettingPhase::Applied {
                    applied.insert((node.node_id, setting));
                } else if !applied.contains(&(node.node_id, setting)) {
                    unapplied.add(&node.name, status);
                }
            }
        }

        let may_recover =
            unapplied.has(SettingPhase::Failed) && started_at.elapsed() < FAILURE_GRACE;
        if unapplied.has(SettingPhase::Pending) || may_recover {
            return Err(unapplied.to_error());
        }
        Ok(unapplied)
    })
    .await;

    let unapplied = result.map_err(|error| explain_stored(&error))?;
    for line in unapplied.describe(SettingPhase::Absent) {
        warn(&format!("WARNING: {line}, and applies the settings when it returns"));
    }
    for line in unapplied.describe(SettingPhase::Unreported) {
        warn(&format!("WARNING: {line}"));
    }

    if unapplied.has(SettingPhase::Failed) {
        return Err(explain_stored(&unapplied.to_error()));
    }
    Ok(())
}

/// Returns no nodes if the server lacks the endpoint. The port for users then responds with 403.
async fn read_progress(cli: &Cli) -> CliResult<Vec<NodeSettingsProgress>> {
    let Some(text) = cli.api.find_permitted_text(paths::READ_SETTINGS_PROGRESS).await? else {
        return Ok(Vec::new());
    };

    serde_json::from_str(&text)
        .map_err(|error| CliError::new(format!("Error reading JSON: {error}")))
}

fn explain_stored(error: &CliError) -> CliError {
    CliError::new(format!(
        "{error}\nThe settings are stored, and the nodes keep trying. `swarm doctor` shows how far \
         they are."
    ))
}

/// The names of the nodes by their phase and its reason.
#[derive(Default)]
struct UnappliedNodes(BTreeMap<(SettingPhase, String), BTreeSet<String>>);

impl UnappliedNodes {
    fn add(&mut self, name: &str, status: &SettingStatus) {
        let names = self.0.entry((status.phase, status.message.clone())).or_default();
        names.insert(name.to_owned());
    }

    fn has(&self, phase: SettingPhase) -> bool {
        self.0.keys().any(|(own, _)| *own == phase)
    }

    /// Returns lines such as `h2, h3: it is down`.
    fn describe(&self, phase: SettingPhase) -> Vec<String> {
        let mut lines = Vec::new();
        for ((own, reason), names) in &self.0 {
            if *own == phase {
                let names = Vec::from_iter(names.iter().map(String::as_str)).join(", ");
                lines.push(format!("{names}: {reason}"));
            }
        }
        lines
    }

    fn to_error(&self) -> CliError {
        let mut lines = self.describe(SettingPhase::Failed);
        lines.extend(self.describe(SettingPhase::Pending));
        CliError::new(format!("not all nodes have applied the settings:\n  {}", lines.join("\n  ")))
    }
}
