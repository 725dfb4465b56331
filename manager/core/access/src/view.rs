//! Decides which objects, and which of their fields, a principal sees.

use crate::{
    Principal,
    private_errors::{find_private_part, find_restore_failure},
};
use std::{borrow::Cow, sync::Arc};
use swarm_state::{Key, Network, Service, State, Task};
use swarm_types::{
    Labels, Node, NodeDescription, NodeSpec, NodeStatus, PayloadSpec, TaskSpec, TaskStatus,
    access::{GrantKind, Right, UserRole, stack_of},
    backups::BackupLocation,
};

pub use swarm_types::REDACTED;
/// A shorter access key ID is the name of a user, such as `backup`, which also occurs in plain
/// sentences.
const CREDENTIAL_CHARS_MIN: usize = 16;

/// One state as one principal sees it.
#[derive(Clone)]
pub struct View {
    /// All objects. A response must not name one that the methods of the view hide.
    pub state: State,
    pub principal: Principal,
}

impl View {
    /// Returns the view in which the leader changes the service with these labels. In a restricted
    /// stack the built-in quota binds it.
    #[must_use]
    pub fn of_controller(state: State, labels: &Labels) -> Self {
        let mut principal = Principal::local();
        if state.access().restriction(labels).is_some() {
            principal.rights.role = UserRole::Deployer;
        }
        Self { state, principal }
    }

    /// Whether the principal's role applies to the object with these labels. A granted object is
    /// visible, but not covered.
    #[must_use]
    pub fn covers(&self, labels: &Labels) -> bool {
        let rights = &self.principal.rights;
        rights.cluster || rights.covers(stack_of(labels))
    }

    /// Returns the visible services in id order.
    #[must_use]
    pub fn services(&self) -> Vec<&Arc<Service>> {
        if self.principal.rights.cluster {
            return self.state.services().collect();
        }

        let objects =
            self.principal.rights.stacks.iter().flat_map(|stack| self.state.stack_objects(stack));
        let mut services: Vec<_> = objects
            .filter_map(|object| {
                if let Key::Service(id) = object.key() { self.state.service(id) } else { None }
            })
            .collect();
        services.sort_by_key(|service| service.id);
        services
    }

    #[must_use]
    pub fn shows_service(&self, service: &Service) -> bool {
        self.covers(&service.current.spec.labels)
    }

    #[must_use]
    pub fn shows_task(&self, task: &Task) -> bool {
        self.principal.rights.cluster
            || self.state.task_owner_labels(task).is_some_and(|labels| self.covers(labels))
    }

    /// The ingress network is visible, because the tasks of every stack refer to it.
    #[must_use]
    pub fn shows_network(&self, network: &Network) -> bool {
        self.covers(&network.spec.labels)
            || network.spec.ingress
            || self.is_granted(GrantKind::Network, &network.spec.name)
    }

    /// `kind` tells a secret from a config.
    #[must_use]
    pub fn shows_payload(&self, kind: GrantKind, spec: &PayloadSpec) -> bool {
        self.covers(&spec.labels) || self.is_granted(kind, &spec.name)
    }

    fn is_granted(&self, kind: GrantKind, name: &str) -> bool {
        let mut policies = self
            .principal
            .rights
            .stacks
            .iter()
            .filter_map(|stack| self.state.access().policy(stack));
        policies.any(|policy| policy.grants.has(kind, name))
    }

    /// Hides the values of the environment and of drivers' options, which often hold passwords,
    /// unless the principal may read them.
    pub fn redact(&self, template: &mut TaskSpec) {
        if self.principal.rights.has(Right::Env) {
            return;
        }

        let mut drivers = Vec::from_iter(&mut template.log_driver);
        if let Some(container) = &mut template.container_spec {
            for variable in &mut container.env {
                if let Some(at) = variable.find('=') {
                    variable.replace_range(at + 1.., REDACTED);
                }
            }
            drivers.extend(
                container
                    .mounts
                    .iter_mut()
                    .filter_map(|mount| mount.volume_options.as_mut()?.driver_config.as_mut()),
            );
        }

        drivers
            .into_iter()
            .flat_map(|driver| driver.options.values_mut())
            .for_each(|value| REDACTED.clone_into(value));
    }

    /// Hides what the error quotes, and the output of a health check, which is as private as a log.
    pub fn redact_status(&self, status: &mut TaskStatus) {
        self.redact_error(&mut status.err);

        let mut causes = Vec::from_iter(status.cause.as_deref_mut());
        if let Some(restarts) = &mut status.restarts {
            self.redact_error(&mut restarts.err);
            causes.push(&mut restarts.cause);
        }

        for cause in causes {
            if !cause.health_output.is_empty() && !self.principal.rights.has(Right::Logs) {
                REDACTED.clone_into(&mut cause.health_output);
            }
        }
    }

    /// Cuts the error of a task or of an update where it quotes a hidden value, or names the
    /// service that holds a port.
    pub fn redact_error(&self, error: &mut String) {
        if let Some(start) = find_private_part(error, &self.principal.rights) {
            error.replace_range(start.., &format!(" {REDACTED}"));
        }

        if let Some(start) = find_restore_failure(error) {
            let cause = self.redact_backup_target(error.split_off(start));
            error.push_str(&cause);
        }
    }

    /// Hides the credentials of the backups, and their target from a client of named stacks.
    #[must_use]
    pub fn redact_backup_target(&self, error: String) -> String {
        let Some(target) = self.state.backups().settings().map(|settings| &settings.target) else {
            return error;
        };

        if !self.principal.rights.cluster {
            let address = match target.location() {
                Ok(BackupLocation::Directory(path)) => path,
                _ => "://",
            };
            if error.contains(address) {
                return "the target of the backups has a fault, which an admin of the cluster \
                        can read"
                    .to_owned();
            }
        }

        // The error of an S3 service may repeat the headers of the request.
        [&target.session_token, &target.access_key_id]
            .into_iter()
            .filter(|credential| credential.len() >= CREDENTIAL_CHARS_MIN)
            .fold(error, |error, credential| error.replace(credential.as_str(), REDACTED))
    }

    /// A principal of named stacks sees only what task lists and progress bars need.
    #[must_use]
    pub fn trim_node<'a>(&self, node: &'a Node) -> Cow<'a, Node> {
        if self.principal.rights.cluster {
            return Cow::Borrowed(node);
        }

        let NodeDescription { hostname, platform, .. } = &node.description;
        Cow::Owned(Node {
            id: node.id,
            version: node.version,
            created_at: node.created_at,
            updated_at: node.updated_at,
            spec: NodeSpec {
                role: node.spec.role,
                availability: node.spec.availability,
                ..NodeSpec::default()
            },
            description: NodeDescription {
                hostname: hostname.clone(),
                platform: platform.clone(),
                ..NodeDescription::default()
            },
            status: NodeStatus { state: node.status.state, ..NodeStatus::default() },
            manager_status: None,
        })
    }
}
