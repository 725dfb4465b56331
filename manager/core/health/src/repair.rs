//! Defines the one action of a problem: a command, and the dialog of the web UI that does the same.

use crate::reference::Reference;
use serde::Serialize;
use swarm_access::View;
use swarm_state::Service;
use swarm_types::{access::Right, claims::is_bind_path, deploy::ServiceRollback};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Repair {
    pub action: RepairAction,
    /// The name of the object that the action changes.
    pub name: String,
    /// The target of a rollback.
    pub revision: Option<u64>,
    /// The node that the action changes, or that has the data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<Reference>,
    /// The node to which a volume moves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<Reference>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RepairAction {
    RollBackStack,
    EditStack,
    RollBackService,
    RestartService,
    RunJob,
    RemoveService,
    ScaleService,
    ChangeImage,
    ChangePlacement,
    UpdateSecret,
    ActivateNode,
    DemoteNode,
    RemoveNode,
    RestoreNode,
    RestoreVolume,
    MoveVolume,
    CancelMove,
    ForgetVolume,
    RunBackup,
    VerifyBackup,
    AcceptBackupSize,
    ResumeUser,
}

/// No problem can be built without one.
pub(crate) struct Remedy {
    pub(crate) command: String,
    pub(crate) repair: Option<Repair>,
}

/// Says where a rollback leads if it names no revision. `manager/core/deploy` decides that, and
/// uses this crate. `None` means that a rollback would be refused, or could repair nothing.
pub trait RollbackTargets {
    fn of_stack(&self, view: &View, stack: &str) -> Option<u64>;
    fn of_service(&self, view: &View, service: &Service) -> Option<ServiceRollback>;
    /// Returns the revision that a client can name after a rollback has left `broken` services. It
    /// has succeeded with other specs for them, and no rollback has left it.
    fn after_failed_rollback(&self, view: &View, stack: &str, broken: &[&str]) -> Option<u64>;
}

impl Repair {
    pub(crate) fn new(action: RepairAction, name: &str) -> Self {
        Self { action, name: name.to_owned(), revision: None, node: None, target: None }
    }

    pub(crate) fn on_node(action: RepairAction, name: &str, node: Reference) -> Self {
        Self { node: Some(node), ..Self::new(action, name) }
    }

    pub(crate) fn is_allowed(&self, view: &View) -> bool {
        let right = match self.action {
            // A restore writes to a path of the host.
            RepairAction::RestoreVolume if is_bind_path(&self.name) => Right::Cluster,
            RepairAction::RestartService
            | RepairAction::RunJob
            | RepairAction::ScaleService
            | RepairAction::RunBackup
            | RepairAction::VerifyBackup => Right::Scale,
            RepairAction::RollBackStack
            | RepairAction::EditStack
            | RepairAction::RollBackService
            | RepairAction::RemoveService
            | RepairAction::ChangeImage
            | RepairAction::ChangePlacement
            | RepairAction::UpdateSecret
            | RepairAction::RestoreVolume => Right::Deploy,
            RepairAction::ActivateNode
            | RepairAction::DemoteNode
            | RepairAction::RemoveNode
            | RepairAction::RestoreNode
            | RepairAction::MoveVolume
            | RepairAction::CancelMove
            | RepairAction::ForgetVolume
            | RepairAction::AcceptBackupSize
            | RepairAction::ResumeUser => Right::Cluster,
        };
        view.principal.rights.has(right)
    }
}

impl Remedy {
    /// For an action that the web UI lacks.
    pub(crate) fn command(command: impl Into<String>) -> Self {
        Self { command: command.into(), repair: None }
    }

    pub(crate) fn button(repair: Repair, command: String) -> Self {
        Self { command, repair: Some(repair) }
    }

    /// A finding carries only a text. Its command counts if it names no alternative. Otherwise the
    /// repair is work on a host or needs a decision, and the doctor shows whether it has worked.
    pub(crate) fn of_advice(advice: &str) -> Self {
        let quoted = advice.split('`').skip(1).step_by(2);
        let commands = Vec::from_iter(quoted.filter(|text| text.starts_with("swarm ")));

        match commands[..] {
            [only] if only.split(' ').all(is_plain_word) => Self::command(only),
            _ => Self::run_doctor(),
        }
    }

    pub(crate) fn run_doctor() -> Self {
        Self::command("swarm doctor")
    }

    pub(crate) fn read_logs(service: &str) -> Self {
        Self::command(format!("swarm service logs {service}"))
    }

    pub(crate) fn list_tasks(service: &str) -> Self {
        Self::command(format!("swarm service ps --no-trunc {service}"))
    }

    pub(crate) fn list_nodes() -> Self {
        Self::command("swarm node ls")
    }

    pub(crate) fn restart_service(name: &str) -> Self {
        let repair = Repair::new(RepairAction::RestartService, name);
        Self::button(repair, format!("swarm service update --force {name}"))
    }

    pub(crate) fn remove_service(name: &str) -> Self {
        let repair = Repair::new(RepairAction::RemoveService, name);
        Self::button(repair, format!("swarm service rm {name}"))
    }

    pub(crate) fn edit_stack(name: &str) -> Self {
        let repair = Repair::new(RepairAction::EditStack, name);
        Self::button(repair, format!("swarm stack deploy -c FILE {}", quote(name)))
    }

    pub(crate) fn run_backup(name: &str) -> Self {
        let repair = Repair::new(RepairAction::RunBackup, name);
        Self::button(repair, format!("swarm backup run {}", quote(name)))
    }

    pub(crate) fn move_volume(name: &str, source: Reference, target: Reference) -> Self {
        let (from, to) = (quote(&source.name), quote(&target.name));
        let command = format!("swarm volume move --from {from} {} {to}", quote(name));
        let repair = Repair::on_node(RepairAction::MoveVolume, name, source);
        Self::button(Repair { target: Some(target), ..repair }, command)
    }

    /// `origin` is the node whose backups the restore reads.
    pub(crate) fn restore_volume(name: &str, origin: Reference) -> Self {
        let command =
            format!("swarm volume restore --from {} {}", quote(&origin.name), quote(name));
        Self::button(Repair::on_node(RepairAction::RestoreVolume, name, origin), command)
    }
}

/// Returns the advice for a line of the doctor, which has no field for the command of its problem.
/// The line then names the command once. Neither `advice` nor the result ends with a period.
pub(crate) fn complete_advice(message: &str, advice: &str, command: &str) -> String {
    let without_comment = command.split_once(" # ").map_or(command, |(start, _)| start);
    let is_named = message.contains(without_comment) || advice.contains(without_comment);
    if is_named || without_comment == Remedy::run_doctor().command {
        return advice.to_owned();
    }

    // For example, the advice quotes `swarm stack deploy` without its arguments.
    let mut quoted = advice.split('`').skip(1).step_by(2);
    match quoted.find(|text| command.starts_with(&format!("{text} "))) {
        Some(start) => advice.replacen(&format!("`{start}`"), &format!("`{command}`"), 1),
        None if advice.is_empty() => format!("Command: `{command}`"),
        None => format!("{advice}. Command: `{command}`"),
    }
}

/// Makes one word for a shell. An admin copies the command, while a deployer chooses the path of a
/// bind, and a node its host name. Admission restricts the names of services, secrets and users.
pub(crate) fn quote(text: &str) -> String {
    if is_plain_word(text) {
        return text.to_owned();
    }

    format!("'{}'", text.replace('\'', r"'\''"))
}

fn is_plain_word(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:@=+,".contains(&byte);
    !text.is_empty() && text.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::complete_advice;

    #[test]
    fn the_advice_gets_a_command_that_it_lacks() {
        let command = "swarm stack deploy -c FILE shop";

        for (advice, expected) in [
            ("", "Command: `swarm stack deploy -c FILE shop`"),
            ("Correct the port", "Correct the port. Command: `swarm stack deploy -c FILE shop`"),
            ("Run `swarm stack deploy` again", "Run `swarm stack deploy -c FILE shop` again"),
        ] {
            assert_eq!(complete_advice("a fault", advice, command), expected);
        }
    }

    #[test]
    fn the_doctor_repeats_no_command_and_does_not_advise_itself() {
        for (message, advice, command) in [
            ("a fault", "Run `swarm node ls`", "swarm node ls"),
            ("a fault: run `swarm node ls`", "", "swarm node ls"),
            ("a fault", "Run `swarm leave --force` there", "swarm leave --force # on the copy"),
            ("a fault", "Free some space", "swarm doctor"),
            ("a fault", "Start the host", "swarm doctor # on that host"),
        ] {
            assert_eq!(complete_advice(message, advice, command), advice);
        }
    }
}
