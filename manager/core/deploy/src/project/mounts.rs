//! Lists the mounts of specs, and names the objects that take the place of a relative bind.

use swarm_state::Volume;
use swarm_types::{
    Mount, ServiceSpec,
    claims::{DataClaim, Storage, bound_device, is_bind_path},
    deploy::StackSpec,
    validate::PAYLOAD_NAME_CHARS_MAX,
};

/// Keeps `./a/b` apart from `./a-b`.
const DIGEST_CHARS: usize = 6;

pub(super) fn mounts_of(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.task_template.container_spec.iter().flat_map(|container| &container.mounts)
}

pub(super) fn mounts_mut(spec: &mut ServiceSpec) -> impl Iterator<Item = &mut Mount> {
    spec.task_template.container_spec.iter_mut().flat_map(|container| &mut container.mounts)
}

pub(super) fn stack_mounts(stack: &StackSpec) -> impl Iterator<Item = (&ServiceSpec, &Mount)> {
    stack
        .services
        .iter()
        .flat_map(|service| mounts_of(&service.spec).map(|mount| (&service.spec, mount)))
}

/// Spells the source as its record does.
pub(super) fn source_of(mount: &Mount) -> &str {
    DataClaim { storage: Storage::Bind, mount }.source()
}

pub(super) fn driver_option<'a>(mount: &'a Mount, key: &str) -> Option<&'a str> {
    mount.volume_options.as_ref()?.driver_config.as_ref()?.options.get(key).map(String::as_str)
}

/// Returns the folder of the host that holds the files of a volume with `o: bind`.
pub(super) fn bound_path(mount: &Mount) -> Option<&str> {
    let driver = mount.volume_options.as_ref()?.driver_config.as_ref()?;
    let path = bound_device(&driver.options)?.trim_end_matches('/');

    (is_bind_path(path) && Storage::of(mount) == Some(Storage::Volume)).then_some(path)
}

pub(super) fn creates_source(mount: &Mount) -> bool {
    mount.bind_options.as_ref().is_some_and(|bind| bind.create_mountpoint)
}

/// The name depends only on the relative path, so every copy of the project finds the same volume.
/// It must never change.
pub(super) fn object_name(stack: &str, path: &str) -> String {
    let words = path.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut words = Vec::from_iter(words).join("-");
    words.truncate(PAYLOAD_NAME_CHARS_MAX.saturating_sub(stack.len() + DIGEST_CHARS + 2));

    let digest = Volume::id_of(path).to_string();
    format!("{stack}_{words}-{}", &digest[digest.len() - DIGEST_CHARS..])
}
