//! Keeps a stack from writing its own volume beside a stack that has taken it from Compose.
//!
//! For example, the stack `test` has taken `prod_db`. The file of the stack `prod` declares the
//! volume `db`, which is `prod_db` too. Neither file asks for two databases on one directory.

use super::mounts::{bound_path, mounts_of, source_of};
use std::path::Path;
use swarm_specs::SpecConstraints;
use swarm_state::State;
use swarm_types::{
    Mount, ServiceSpec,
    access::stack_of,
    claims::{DataClaim, Storage},
    deploy::COMPOSE_LABEL,
    volumes::{VolumeWriters, writers_label},
};

#[derive(Debug, thiserror::Error)]
pub enum VolumeTaken {
    #[error(
        "another stack has taken {0} from Compose, and writes it; remove that stack first, start \
         empty with another `name` in the file, or share the volume with `external: true` and \
         `name: {0}`"
    )]
    FromCompose(String),
    #[error(
        "{service} would return to {data}, which another stack writes now; remove \
         that stack first, or deploy a file instead of the rollback"
    )]
    SinceRevision { service: String, data: String },
}

/// Refuses a spec without `--compose` with which its stack would begin to write a taken volume.
/// [`plan_project`](super::plan_project) decides that for the other specs.
pub fn check_volumes_not_taken(state: &State, spec: &ServiceSpec) -> Result<(), VolumeTaken> {
    let Some(stack) = stack_of(&spec.labels) else { return Ok(()) };
    if is_of_project(spec) {
        return Ok(());
    }

    // A volume with a `name` of its own lacks the prefix.
    let prefix = format!("{stack}_");
    for volume in list_new_volumes(state, stack, spec).filter(|name| name.starts_with(&prefix)) {
        // Without `--compose` the other file has named the volume itself, which Docker allows.
        if list_takers(state, stack, volume).into_iter().any(is_of_project) {
            return Err(VolumeTaken::FromCompose(volume.to_owned()));
        }
    }

    Ok(())
}

/// Refuses the rollback to a spec whose volume or folder has gone to another stack since. Two
/// stacks without `--compose` share a volume only if a file names it, so they pass.
pub fn check_volumes_still_free(state: &State, spec: &ServiceSpec) -> Result<(), VolumeTaken> {
    let Some(stack) = stack_of(&spec.labels) else { return Ok(()) };

    match find_lost_volume(state, stack, spec).or_else(|| find_lost_bind(state, stack, spec)) {
        Some(data) => {
            Err(VolumeTaken::SinceRevision { service: spec.name.clone(), data: data.to_owned() })
        }
        None => Ok(()),
    }
}

fn find_lost_volume<'a>(
    state: &'a State,
    stack: &'a str,
    spec: &'a ServiceSpec,
) -> Option<&'a str> {
    list_new_volumes(state, stack, spec).find(|volume| {
        list_other_writers(state, stack, volume).any(|other| {
            let is_declared = list_declared_volumes(other).any(|name| name == *volume);
            is_declared && (is_of_project(spec) || is_of_project(other))
        })
    })
}

/// A spec no longer tells `./data` from an absolute path, so each path counts that two projects
/// would write, unless the spec allows many writers.
fn find_lost_bind<'a>(state: &'a State, stack: &'a str, spec: &'a ServiceSpec) -> Option<&'a str> {
    // A log shipper on each node binds `/var/log`.
    let has_own_folders = |spec: &ServiceSpec| is_of_project(spec) && !spec.mode.is_global();
    if !has_own_folders(spec) || writers_label(&spec.labels) == Some(VolumeWriters::Many) {
        return None;
    }

    let binds = DataClaim::of_spec(spec).filter(|claim| claim.storage == Storage::Bind);
    binds.filter(|claim| claim.writes()).map(DataClaim::source).find(|path| {
        let mut others = list_other_writers(state, stack, path);
        !is_written_by(state, stack, path)
            && others.any(|other| has_own_folders(other) && may_share_node(state, spec, other))
    })
}

/// Another node has other files under the same path.
pub(super) fn may_share_node(state: &State, one: &ServiceSpec, other: &ServiceSpec) -> bool {
    match (SpecConstraints::of(one).tied_node(state), SpecConstraints::of(other).tied_node(state)) {
        (Some(one), Some(other)) => one == other,
        _ => true,
    }
}

/// Lists the services of other stacks that write a volume of `stack`, and had it first.
pub(super) fn list_takers<'a>(
    state: &'a State,
    stack: &'a str,
    volume: &'a str,
) -> Vec<&'a ServiceSpec> {
    // This stack had the volume first, so the other ones mount it as external.
    if state.volumes().named(volume).is_some_and(|record| record.stack == stack) {
        return Vec::new();
    }

    list_other_writers(state, stack, volume).collect()
}

/// Lists the services of other stacks that write `source`.
pub(super) fn list_other_writers<'a>(
    state: &'a State,
    stack: &'a str,
    source: &'a str,
) -> impl Iterator<Item = &'a ServiceSpec> {
    list_writers(state, source)
        .filter(move |spec| stack_of(&spec.labels).is_some_and(|other| other != stack))
}

fn list_writers<'a>(state: &'a State, source: &'a str) -> impl Iterator<Item = &'a ServiceSpec> {
    let specs = state.services().map(|service| &*service.current.spec);
    specs.filter(move |spec| {
        let mut written = mounts_of(spec).filter(|mount| !mount.read_only);
        written.any(|mount| {
            // `${ROOT}/db` may give a device two slashes in a row.
            let is_device =
                bound_path(mount).is_some_and(|path| Path::new(path) == Path::new(source));
            is_device || source_of(mount) == source
        })
    })
}

/// Lists the declared volumes of `spec` that no service of its stack writes yet.
fn list_new_volumes<'a>(
    state: &'a State,
    stack: &'a str,
    spec: &'a ServiceSpec,
) -> impl Iterator<Item = &'a str> {
    list_declared_volumes(spec).filter(move |volume| !is_written_by(state, stack, volume))
}

fn is_written_by(state: &State, stack: &str, source: &str) -> bool {
    list_writers(state, source).any(|writer| stack_of(&writer.labels) == Some(stack))
}

/// Lists the written volumes that are not external. Only their mounts have the label of a stack.
fn list_declared_volumes(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let is_declared = |mount: &&Mount| {
        mount.volume_options.as_ref().is_some_and(|options| stack_of(&options.labels).is_some())
    };
    let written = mounts_of(spec).filter(|mount| !mount.read_only && !mount.source.is_empty());
    written.filter(is_declared).map(source_of)
}

pub(super) fn is_of_project(spec: &ServiceSpec) -> bool {
    spec.labels.contains_key(COMPOSE_LABEL)
}
