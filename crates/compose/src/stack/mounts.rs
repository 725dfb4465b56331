//! Converts a service's `volumes` into mounts.

use super::context::{StackContext, external};
use crate::ComposeError;
use crate::error::Result;
use crate::node::Node;
use crate::project::binds_device;
use crate::short::volume::IGNORED_OPTIONS;
use swarm_types::claims::Storage;
use swarm_types::{
    BindOptions, Driver, ImageOptions, Mount, MountType, TmpfsOptions, VolumeOptions,
};

/// Only the first has an effect, and with `--compose` the second.
const BIND_KEYS: [&str; 4] = ["propagation", "create_host_path", "recursive", "selinux"];
/// None has an effect on an anonymous volume.
const VOLUME_KEYS: [&str; 4] = ["nocopy", "subpath", "labels", "selinux"];

pub(super) fn for_service(
    context: &StackContext<'_>,
    key: &str,
    service: &Node<'_>,
) -> Result<Vec<Mount>> {
    let items = service.get("volumes").map_or_else(|| Ok(Vec::new()), |node| node.items())?;
    items.iter().map(|item| mount(context, key, item)).collect()
}

/// Returns the mount options that have no effect.
pub(super) fn ignored_keys(context: &StackContext<'_>, service: &Node<'_>) -> Result<Vec<String>> {
    let mounts =
        service.get("volumes").map_or_else(|| Ok(Vec::new()), |volumes| volumes.items())?;
    let mut ignored: Vec<String> =
        mounts.iter().flat_map(|mount| ignored_mount_keys(context, mount)).collect();

    for options in mounts.iter().filter_map(|mount| mount.get(IGNORED_OPTIONS)) {
        ignored.extend(options.entries()?.into_keys().map(|option| format!("volumes.{option}")));
    }
    Ok(ignored)
}

fn ignored_mount_keys(context: &StackContext<'_>, mount: &Node<'_>) -> Vec<String> {
    let of_bind: &[&str] = if context.is_compose() { &BIND_KEYS[2..] } else { &BIND_KEYS[1..] };
    let of_volume: &[&str] =
        if mount.get("source").is_some() { &["labels", "selinux"] } else { &VOLUME_KEYS };
    let of_tmpfs: &[&str] =
        if mount.value["tmpfs"]["mode"].is_null() || context.follows_compose("tmpfs") {
            &[]
        } else {
            &["mode"]
        };

    let mut ignored = mount.present_keys("volumes", &["cluster"]);
    for (section, keys) in [("bind", of_bind), ("volume", of_volume), ("tmpfs", of_tmpfs)] {
        if let Some(node) = mount.get(section) {
            ignored.extend(node.present_keys(&format!("volumes.{section}"), keys));
        }
    }
    ignored
}

fn mount(context: &StackContext<'_>, key: &str, node: &Node<'_>) -> Result<Mount> {
    node.check_keys(&[
        "type",
        "source",
        "target",
        "read_only",
        "consistency",
        "bind",
        "volume",
        "tmpfs",
        "image",
        "cluster",
    ])?;

    let text = |key: &str| node.get(key).map_or_else(|| Ok(String::new()), |node| node.text());
    let kind = node.get("type").ok_or_else(|| node.invalid("must have a type"))?;
    let kind: MountType = kind.text()?.parse().map_err(|_| {
        kind.invalid("volume type must be volume, bind, tmpfs, image, npipe or cluster")
    })?;
    let mount = Mount {
        kind,
        source: text("source")?,
        target: text("target")?,
        read_only: node
            .get("read_only")
            .map(|node| node.boolean())
            .transpose()?
            .unwrap_or_default(),
        consistency: text("consistency")?,
        ..Mount::default()
    };

    let sections = [
        ("bind", MountType::Bind),
        ("volume", MountType::Volume),
        ("tmpfs", MountType::Tmpfs),
        ("image", MountType::Image),
    ];
    for (section, section_kind) in sections {
        if node.get(section).is_some() && kind != section_kind {
            return Err(
                node.invalid(format!("{section} options are incompatible with type {kind}"))
            );
        }
    }

    match kind {
        MountType::Bind => bind(context, node, mount),
        MountType::Volume | MountType::Cluster => volume(context, key, node, mount),
        MountType::Tmpfs if !mount.source.is_empty() => {
            Err(node.invalid("invalid tmpfs source, source must be empty"))
        }
        MountType::Tmpfs => {
            let options = node.get("tmpfs").map(|tmpfs| {
                tmpfs.check_keys(&["size", "mode"])?;
                let size_bytes = tmpfs.get("size").map_or(Ok(0), |size| size.bytes())?;
                let mode = match tmpfs.get("mode") {
                    Some(mode) if context.is_compose() => mode.mode()?,
                    _ => 0,
                };
                Ok(TmpfsOptions { size_bytes, mode, ..TmpfsOptions::default() })
            });
            Ok(Mount { tmpfs_options: options.transpose()?, ..mount })
        }
        MountType::Image => {
            let options = node.get("image").map(|image| {
                image.check_keys(&["subpath"])?;
                Ok(ImageOptions {
                    subpath: image
                        .get("subpath")
                        .map_or_else(|| Ok(String::new()), |path| path.text())?,
                })
            });
            Ok(Mount { image_options: options.transpose()?, ..mount })
        }
        MountType::Npipe => Ok(mount),
    }
}

fn bind(context: &StackContext<'_>, node: &Node<'_>, mount: Mount) -> Result<Mount> {
    if mount.source.is_empty() {
        return Err(node.invalid("invalid bind source, source cannot be empty"));
    }

    let options = node.get("bind").map(|bind| {
        bind.check_keys(&BIND_KEYS)?;
        let propagation = bind.get("propagation").map(|word| word.text()).transpose()?;
        Ok(propagation.map(|propagation| BindOptions { propagation, ..BindOptions::default() }))
    });
    let bind_options = options.transpose()?.flatten();
    let mut mount = Mount {
        source: context.project.host_path(&mount.source, context.load_options),
        bind_options,
        ..mount
    };

    // A folder in the place of a socket, a device or a file of the system would damage the host.
    let may_be_folder =
        Storage::of(&mount) == Some(Storage::Bind) || is_runtime_folder(&mount.source);
    let option = node.get("bind").and_then(|bind| bind.get("create_host_path"));
    if context.is_compose() && option.map_or(Ok(may_be_folder), |option| option.boolean())? {
        mount.bind_options.get_or_insert_default().create_mountpoint = true;
    }
    Ok(mount)
}

/// No survey can tell, because a boot empties `/run`. The name of a socket or a file there has a
/// dot or says "sock".
fn is_runtime_folder(source: &str) -> bool {
    let name = source.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    (source.starts_with("/run/") || source.starts_with("/var/run/"))
        && !name.contains('.')
        && !name.contains("sock")
}

fn volume(
    context: &StackContext<'_>,
    key: &str,
    node: &Node<'_>,
    mut mount: Mount,
) -> Result<Mount> {
    let given = node.get("volume");
    let mut options = VolumeOptions::default();
    if let Some(given) = &given {
        given.check_keys(&VOLUME_KEYS)?;
        options.no_copy =
            given.get("nocopy").map(|node| node.boolean()).transpose()?.unwrap_or_default();
        options.subpath =
            given.get("subpath").map(|node| node.text()).transpose()?.unwrap_or_default();
    }

    // An anonymous volume has no definition, and its options have no effect.
    if mount.source.is_empty() {
        return Ok(mount);
    }

    let Some(object) = context.object("volumes", &mount.source) else {
        return Err(ComposeError::undefined(key, "volume", &mount.source));
    };
    context.load_options.budget.charge(|| crate::work_budget::copy_cost(object.value))?;
    object.check_keys(&["name", "driver", "driver_opts", "labels", "external"])?;

    mount.source = context.name_of(&mount.source, object)?;
    if external(object)?.is_none() {
        options.labels = context.labels(
            object.get("labels").map(|labels| labels.labels()).transpose()?.unwrap_or_default(),
        );
        let mut driver = Driver {
            name: object.get("driver").map(|driver| driver.text()).transpose()?.unwrap_or_default(),
            options: object
                .get("driver_opts")
                .map(|options| options.labels())
                .transpose()?
                .unwrap_or_default(),
        };
        if let Some(device) = driver.options.get_mut("device")
            && binds_device(object.value)
            && !device.is_empty()
            && !device.starts_with('/')
            && context.follows_compose("the relative device of a volume")
        {
            *device = context.project.host_path(device, context.load_options);
        }
        options.driver_config = (driver != Driver::default()).then_some(driver);
    }

    mount.volume_options = Some(options);
    Ok(mount)
}
