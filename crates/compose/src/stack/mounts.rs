//! Converts a service's `volumes` and `tmpfs` into mounts.

use super::context::{StackContext, external};
use crate::ComposeError;
use crate::error::Result;
use crate::node::Node;
use crate::short::volume::IGNORED_OPTIONS;
use swarm_types::{BindOptions, Driver, ImageOptions, Mount, MountType, TmpfsOptions, VolumeOptions};

pub(super) fn for_service(context: &StackContext<'_>, key: &str, service: &Node<'_>) -> Result<Vec<Mount>> {
    let mut mounts = Vec::new();
    for item in service.get("volumes").map_or_else(|| Ok(Vec::new()), |node| node.items())? {
        mounts.push(mount(context, key, &item)?);
    }
    for item in service.get("tmpfs").map_or_else(|| Ok(Vec::new()), |node| node.items())? {
        mounts.push(tmpfs(&item)?.0);
    }
    Ok(mounts)
}

/// Returns the mount options that have no effect.
pub(super) fn ignored_keys(service: &Node<'_>) -> Result<Vec<String>> {
    let mounts = service.get("volumes").map_or_else(|| Ok(Vec::new()), |volumes| volumes.items())?;
    let of_mount = |mount: &Node<'_>| {
        let mut ignored = mount.present_keys("volumes", &["cluster"]);
        for section in ["bind", "volume"] {
            let options = mount.get(section);
            ignored.extend(options.map(|node| node.present_keys(&format!("volumes.{section}"), &["selinux"])).unwrap_or_default());
        }
        ignored
    };
    let mut ignored: Vec<String> = mounts.iter().flat_map(of_mount).collect();
    for options in mounts.iter().filter_map(|mount| mount.get(IGNORED_OPTIONS)) {
        ignored.extend(options.entries()?.into_keys().map(|option| format!("volumes.{option}")));
    }
    for item in service.get("tmpfs").map_or_else(|| Ok(Vec::new()), |node| node.items())? {
        ignored.extend(tmpfs(&item)?.1.iter().map(|option| format!("tmpfs.{option}")));
    }
    Ok(ignored)
}

fn mount(context: &StackContext<'_>, key: &str, node: &Node<'_>) -> Result<Mount> {
    node.check_keys(&["type", "source", "target", "read_only", "consistency", "bind", "volume", "tmpfs", "image", "cluster"])?;
    let text = |key: &str| node.get(key).map_or_else(|| Ok(String::new()), |node| node.text());
    let kind = node
        .get("type")
        .map(|kind| kind.text()?.parse().map_err(|_| kind.invalid("volume type must be volume, bind, tmpfs, image, npipe or cluster")));
    let kind: MountType = kind.transpose()?.ok_or_else(|| node.invalid("must have a type"))?;
    let mount = Mount {
        kind,
        source: text("source")?,
        target: text("target")?,
        read_only: node.get("read_only").map(|node| node.boolean()).transpose()?.unwrap_or_default(),
        consistency: text("consistency")?,
        ..Mount::default()
    };
    let sections: [(&str, &[MountType]); 4] =
        [("bind", &[MountType::Bind]), ("volume", &[MountType::Volume]), ("tmpfs", &[MountType::Tmpfs]), ("image", &[MountType::Image])];
    for (section, kinds) in sections {
        if node.get(section).is_some() && !kinds.contains(&kind) {
            return Err(node.invalid(format!("{section} options are incompatible with type {kind}")));
        }
    }
    match kind {
        MountType::Bind => bind(context, node, mount),
        MountType::Volume | MountType::Cluster => volume(context, key, node, mount),
        MountType::Tmpfs if !mount.source.is_empty() => Err(node.invalid("invalid tmpfs source, source must be empty")),
        MountType::Tmpfs => {
            let options = node.get("tmpfs").map(|tmpfs| {
                tmpfs.check_keys(&["size", "mode"])?;
                let size_bytes = tmpfs.get("size").map_or(Ok(0), |size| size.bytes())?;
                Ok(TmpfsOptions { size_bytes, mode: tmpfs.get("mode").map_or(Ok(0), |mode| mode.mode())?, ..TmpfsOptions::default() })
            });
            Ok(Mount { tmpfs_options: options.transpose()?, ..mount })
        }
        MountType::Image => {
            let options = node.get("image").map(|image| {
                image.check_keys(&["subpath"])?;
                Ok(ImageOptions { subpath: image.get("subpath").map_or_else(|| Ok(String::new()), |path| path.text())? })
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
        bind.check_keys(&["propagation", "create_host_path", "selinux", "recursive"])?;
        let recursive = bind.get("recursive").map(|word| word.text()).transpose()?.unwrap_or_default();
        let options = BindOptions {
            propagation: bind.get("propagation").map(|word| word.text()).transpose()?.unwrap_or_default(),
            create_mountpoint: bind.get("create_host_path").map(|node| node.boolean()).transpose()?.unwrap_or_default(),
            non_recursive: recursive == "disabled",
            read_only_non_recursive: recursive == "writable",
            read_only_force_recursive: recursive == "readonly",
        };
        // Docker sets no options for `./x:/y:z`. Empty options would change the spec and restart the tasks.
        let is_label_alone = bind.get("selinux").is_some() && options == BindOptions::default();
        Ok((!is_label_alone).then_some(options))
    });
    let bind_options = options.transpose()?.flatten();
    Ok(Mount { source: context.project.host_path(&mount.source, context.load_options), bind_options, ..mount })
}

fn volume(context: &StackContext<'_>, key: &str, node: &Node<'_>, mut mount: Mount) -> Result<Mount> {
    let given = node.get("volume");
    let mut options = VolumeOptions::default();
    if let Some(given) = &given {
        given.check_keys(&["nocopy", "subpath", "labels", "selinux"])?;
        options.no_copy = given.get("nocopy").map(|node| node.boolean()).transpose()?.unwrap_or_default();
        options.subpath = given.get("subpath").map(|node| node.text()).transpose()?.unwrap_or_default();
    }
    if mount.source.is_empty() {
        mount.volume_options = given.is_some().then_some(options);
        return Ok(mount);
    }
    let Some(object) = context.object("volumes", &mount.source) else {
        return Err(ComposeError::service(key, format!("undefined volume {:?}", mount.source)));
    };
    object.check_keys(&["name", "driver", "driver_opts", "labels", "external"])?;
    mount.source = context.name_of(&mount.source, object)?;
    if external(object)?.is_none() {
        options.labels = context.labels(object.get("labels").map(|labels| labels.labels()).transpose()?.unwrap_or_default());
        let driver = Driver {
            name: object.get("driver").map(|driver| driver.text()).transpose()?.unwrap_or_default(),
            options: object.get("driver_opts").map(|options| options.labels()).transpose()?.unwrap_or_default(),
        };
        options.driver_config = (driver != Driver::default()).then_some(driver);
    }
    mount.volume_options = Some(options);
    Ok(mount)
}

/// Parses `PATH[:OPTION,…]`, which supports `size` and `mode`. Also returns the names of ignored options.
///
/// Unknown options are not an error: Docker ignores `tmpfs` entirely, so it deploys such files.
fn tmpfs(node: &Node<'_>) -> Result<(Mount, Vec<String>)> {
    let text = node.text()?;
    let (target, given) = text.split_once(':').unwrap_or((&text, ""));
    let (mut options, mut ignored) = (TmpfsOptions::default(), Vec::new());
    for option in given.split(',').filter(|option| !option.is_empty()) {
        let value = |text: &str| serde_norway::Value::from(text);
        match option.split_once('=') {
            Some(("size", size)) => options.size_bytes = Node::new(node.path.clone(), &value(size)).bytes()?,
            Some(("mode", mode)) => {
                options.mode = u32::from_str_radix(mode, 8).map_err(|_| node.invalid(format!("invalid mode: {mode}")))?;
            }
            // These are the engine's defaults.
            None if ["rw", "noexec", "nosuid", "nodev"].contains(&option) => {}
            other => ignored.push(other.map_or(option, |(key, _)| key).to_owned()),
        }
    }
    let tmpfs_options = (options != TmpfsOptions::default()).then_some(options);
    Ok((Mount { kind: MountType::Tmpfs, target: target.to_owned(), tmpfs_options, ..Mount::default() }, ignored))
}
