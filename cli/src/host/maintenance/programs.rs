//! Observes which build a host runs, and its boot.

use crate::error::CliResult;
use swarm_hosts::Host;

pub(super) const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

/// Prints `KEY VALUE` lines. A replaced program keeps its old inode while it runs.
const SCRIPT: &str = r#"
program=swarm-agent
if [ -d /run/systemd/system ]; then
    for unit in swarm-agent swarm-manager; do
        running=/proc/$(systemctl show --value --property MainPID $unit.service)/exe
        if [ "$running" -ef /usr/bin/$unit ]; then
            echo "$unit current"
        elif readlink "$running" | grep -q "/$unit"; then
            echo "$unit replaced"
            program=$running
        fi
    done
    ! systemctl --quiet is-enabled swarm-agent.service || echo "enabled yes"
fi
[ ! -e /run/reboot-required ] || echo "reboot-required yes"
version=$("$program" --version || swarm --version)
echo "version ${version##* }"
"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnitState {
    Stopped,
    RunsInstalledProgram,
    RunsReplacedProgram,
}

pub(super) struct Programs {
    /// The previous version, while a unit still runs it.
    pub(super) version: String,
    pub(super) agent: UnitState,
    pub(super) manager: UnitState,
    pub(super) starts_at_boot: bool,
    pub(super) needs_reboot: bool,
    pub(super) boot_id: String,
}

impl Programs {
    pub(super) async fn observe(host: &Host) -> CliResult<Self> {
        let output = host.run(&format!("{SCRIPT}echo \"boot $(cat {BOOT_ID_FILE})\"")).await?;

        let value =
            |key: &str| output.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '));
        let word = |key: &str| {
            let is_word = |text: &&str| {
                (1..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
            };
            value(key)
                .filter(is_word)
                .map(str::to_owned)
                .ok_or_else(|| host.error(format!("reports an invalid {key}")))
        };
        let unit = |name| match value(name) {
            Some("current") => UnitState::RunsInstalledProgram,
            Some(_) => UnitState::RunsReplacedProgram,
            None => UnitState::Stopped,
        };

        Ok(Self {
            version: word("version")?,
            agent: unit("swarm-agent"),
            manager: unit("swarm-manager"),
            starts_at_boot: value("enabled").is_some(),
            needs_reboot: value("reboot-required").is_some(),
            boot_id: word("boot")?,
        })
    }

    pub(super) fn runs_replaced_program(&self) -> bool {
        [self.agent, self.manager].contains(&UnitState::RunsReplacedProgram)
    }
}
