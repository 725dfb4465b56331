//! Warns of an update that reverts a mount which `swarm adopt` has rewritten. A stack file from
//! before the adoption does that.

use swarm_state::Service;
use swarm_types::{Mount, MountType, TaskSpec, volumes::is_generated_name};

/// Compares a service that was just written with its previous spec.
pub(crate) fn reverted_mount_warnings(service: &Service) -> Vec<String> {
    let previous =
        service.previous.iter().flat_map(|previous| mounts(&previous.spec.task_template));
    previous
        .filter_map(|mount| describe_reversion(mount, mounts(&service.current.spec.task_template)))
        .collect()
}

fn mounts(template: &TaskSpec) -> &[Mount] {
    template.container_spec.as_ref().map_or(&[], |container| &container.mounts)
}

fn describe_reversion(
    Mount { kind, source, target, .. }: &Mount,
    current: &[Mount],
) -> Option<String> {
    let successor =
        current.iter().find(|mount| mount.target == *target).map_or("", |mount| &mount.source);

    if source.ends_with("/swarm.sock") && successor.ends_with("/docker.sock") {
        return Some(format!(
            "{successor} replaces {source}, but the engine's own socket shows no services of this \
             swarm"
        ));
    }

    let was_anonymous = *kind == MountType::Volume && is_generated_name(source);
    if was_anonymous && successor.is_empty() {
        return Some(format!(
            "new tasks start without the data in {target}; to keep it, mount the external volume \
             {source} there"
        ));
    }

    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reverted_socket_or_anonymous_volume_gets_a_warning() {
        let generated = "a".repeat(64);
        for (kind, before, after, is_reverted) in [
            (MountType::Bind, "/run/swarm/swarm.sock", Some("/var/run/docker.sock"), true),
            (MountType::Bind, "/run/swarm/swarm.sock", None, false),
            (MountType::Bind, "/var/run/docker.sock", Some("/var/run/docker.sock"), false),
            (MountType::Volume, &generated, None, true),
            (MountType::Volume, &generated, Some(""), true),
            (MountType::Volume, &generated, Some(&generated), false),
            (MountType::Volume, "data", None, false),
        ] {
            let mount = |source: &str| Mount {
                kind,
                source: source.to_owned(),
                target: "/here".to_owned(),
                ..Mount::default()
            };
            assert_eq!(
                describe_reversion(&mount(before), after.map(mount).as_slice()).is_some(),
                is_reverted,
                "{before} {after:?}"
            );
        }
    }
}
