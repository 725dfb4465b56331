//! Chooses the source of each mount whose name depends on the folder or the name of the project.
//!
//! Example: Compose ran the project `blog` with the volume `db`, so the data is in `blog_db`. The
//! stack `site` would mount an empty `site_db`. It gets `blog_db` instead.
//!
//! `named_volumes`, `binds` and `anonymous_volumes` each decide one kind of mount. `file_source`
//! has the searches that the first two share. `unmounted_data` names what none of them takes.

mod anonymous_volumes;
mod binds;
mod file_source;
mod named_volumes;
mod unmounted_data;

use super::{ProjectPlan, inventory::Inventory};
use anonymous_volumes::keep_anonymous_volumes;
use file_source::{FileSource, replace_source};
use swarm_types::deploy::StackSpec;
use unmounted_data::describe_unmounted_data;

pub(super) fn choose_sources(
    inventory: &Inventory<'_>,
    spec: &mut StackSpec,
    plan: &mut ProjectPlan,
) {
    let Inventory { stack, project, .. } = *inventory;
    let file = spec.clone();

    for key in &project.volume_keys {
        let name = format!("{stack}_{key}");
        let Some(source) = FileSource::find(inventory, &file, &name) else { continue };
        match source.choose_volume(key, plan) {
            Ok(chosen) => replace_source(stack, spec, &name, &chosen),
            Err(error) => plan.errors.push(format!("volume {key}: {error}")),
        }
    }

    let mut volume_paths = Vec::new();
    for (name, bind) in &project.relative_binds {
        let Some(source) = FileSource::find(inventory, &file, name) else { continue };
        if let Err(error) = source.replace_bind(bind, spec, &mut volume_paths, plan) {
            plan.errors.push(format!("bind {}: {error}", bind.path));
        }
    }

    for service in &mut spec.services {
        keep_anonymous_volumes(inventory, &mut service.spec, plan);
    }

    plan.warnings.extend(describe_unmounted_data(inventory, &file, spec));
}
