//! Lists the mounts whose sources depend on the folder or the name of the project. The manager
//! decides what they become.

use super::compose_keys::pull_policy;
use super::context::{StackContext, external};
use crate::clean_path;
use crate::error::Result;
use std::path::{Path, PathBuf};
use swarm_types::claims::DataClaim;
use swarm_types::deploy::{ComposeProject, RelativeBind, StackServiceSpec};
use swarm_types::volumes::sticky_label;

/// The caller adds what the folder has.
pub(super) fn describe_project(
    context: &StackContext<'_>,
    services: &[StackServiceSpec],
) -> Result<Option<ComposeProject>> {
    let mut unlabelled = services
        .iter()
        .map(|service| &service.spec)
        .filter(|spec| !spec.mode.is_global() && sticky_label(&spec.labels).is_none());
    // The author of a constraint has chosen the nodes.
    let has_unplaced_data = unlabelled.any(|spec| {
        spec.task_template.placement.iter().all(|placement| placement.constraints.is_empty())
            && DataClaim::of_spec(spec).any(DataClaim::has_home)
    });
    if has_unplaced_data {
        // The call only adds to the warning about `--compose`.
        context.follows_compose("the nodes of volumes and binds");
    }

    let folder = clean_path(&context.project.dir);
    let name = context.project.name.clone().unwrap_or_default();
    let mut project =
        ComposeProject { name, folder: folder.display().to_string(), ..ComposeProject::default() };
    for (key, service) in context.section("services") {
        if service.value["restart"].is_null() && service.value["deploy"]["restart_policy"].is_null()
        {
            project.without_restart.insert(context.scoped_name(key));
        }
        if context.is_compose() && service.get("pull_policy").is_some() {
            project.pull_policies.insert(context.service_name(key), pull_policy::read(service)?);
        }
    }

    for volumes in context.section("services").values().filter_map(|service| service.get("volumes"))
    {
        for mount in volumes.items()? {
            let Some(kind) = mount.get("type") else { continue };
            let Some(source) = mount.get("source") else { continue };
            let source = source.text()?;

            if kind.text()?.eq_ignore_ascii_case("bind") {
                if !source.starts_with(['/', '~']) && context.follows_compose("relative binds") {
                    let source = context.project.host_path(&source, context.load_options);
                    let path = relative_path(&folder, Path::new(&source));
                    project
                        .relative_binds
                        .insert(source, RelativeBind { path, ..RelativeBind::default() });
                }
            } else if let Some(volume) = context.object("volumes", &source)
                && volume.get("name").is_none()
                && external(volume)?.is_none()
            {
                project.volume_keys.insert(source);
            }
        }
    }

    Ok(context.is_compose().then_some(project))
}

/// Is equal for all spellings of a source.
fn relative_path(folder: &Path, source: &Path) -> String {
    let shared = folder.iter().zip(source).take_while(|(one, other)| one == other).count();
    let ups = folder.iter().count() - shared;

    let mut path =
        if ups == 0 { PathBuf::from(".") } else { std::iter::repeat_n("..", ups).collect() };
    path.extend(source.iter().skip(shared));
    path.display().to_string()
}
