//! Keeps a stack from writing its own volume beside a stack that has taken it from Compose.
//!
//! For example, the stack `test` has taken `prod_db`. The file of the stack `prod` declares the
//! volume `db`, which is `prod_db` too. Neither file asks for two databases on one directory.

use super::mounts::{mounts_of, source_of};
use swarm_state::State;
use swarm_types::{Mount, ServiceSpec, access::stack_of, deploy::COMPOSE_LABEL};

#[derive(Debug, thiserror::Error)]
#[error(
    "another stack has taken {volume} from Compose, and writes it; remove that stack first, start \
     empty with another `name` in the file, or share the volume with `external: true` and \
     `name: {volume}`"
)]
pub struct VolumeTaken {
    volume: String,
}

/// Refuses a spec without `--compose` with which its stack would begin to write a taken volume.
/// [`plan_project`](super::plan_project) decides that for the other specs.
pub fn check_volumes_not_taken(state: &State, spec: &ServiceSpec) -> Result<(), VolumeTaken> {
    let Some(stack) = stack_of(&spec.labels) else { return Ok(()) };
    if spec.labels.contains_key(COMPOSE_LABEL) {
        return Ok(());
    }

    let written = mounts_of(spec).filter(|mount| !mount.read_only);
    for mount in written.filter(|mount| is_own_volume(stack, mount)) {
        let volume = &mount.source;
        let is_written_already =
            list_writers(state, volume).any(|writer| stack_of(&writer.labels) == Some(stack));
        // Without `--compose` the other file has named the volume itself, which Docker allows.
        let is_taken = list_takers(state, stack, volume)
            .iter()
            .any(|taker| taker.labels.contains_key(COMPOSE_LABEL));

        if is_taken && !is_written_already {
            return Err(VolumeTaken { volume: volume.clone() });
        }
    }

    Ok(())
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
        mounts_of(spec).any(|mount| !mount.read_only && source_of(mount) == source)
    })
}

/// The mount of an external volume lacks the label of the stack, and a volume with a `name` of its
/// own lacks the prefix.
fn is_own_volume(stack: &str, mount: &Mount) -> bool {
    let owner = mount.volume_options.as_ref().and_then(|options| stack_of(&options.labels));
    let has_prefix = mount.source.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'));
    owner == Some(stack) && has_prefix
}
