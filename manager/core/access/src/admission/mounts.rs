//! Checks the mounts of a container. The node checks symbolic links, and the owner of an existing
//! volume.

use super::{
    checker::{Checker, Risk},
    labels::{LabelOwner, check_labels},
};
use crate::grants::{Bind, Field, normalize_path};
use swarm_types::{
    BindOptions, Driver, ImageOptions, Mount, MountType, TmpfsOptions, VolumeOptions,
    access::GrantKind,
};

pub(super) fn check_mount(checker: &mut Checker<'_>, mount: &Mount) {
    let Mount {
        kind,
        source,
        target,
        read_only,
        consistency: _,
        bind_options,
        volume_options,
        image_options,
        tmpfs_options,
    } = mount;
    let (None | Some(ImageOptions { subpath: _ })) = image_options;
    let BindOptions {
        propagation,
        non_recursive: _,
        create_mountpoint: _,
        read_only_non_recursive,
        read_only_force_recursive: _,
    } = bind_options.clone().unwrap_or_default();

    checker.check_go_template(source);
    checker.check_go_template(target);

    match kind {
        // Without recursion, `read_only` leaves the mounts below the path writable.
        MountType::Bind => check_bind(checker, source, !read_only || read_only_non_recursive),
        // An anonymous volume, or `shop_db` in the stack `shop`.
        MountType::Volume if source.is_empty() || checker.names.owns(source) => {}
        // `{{.Node.Hostname}}_db` may expand to a volume of any stack, so no grant allows it.
        MountType::Volume if source.contains("{{") => {
            let message = format!(
                "the name of a volume must start with {}_ before any template, and not like those \
                 of another stack",
                checker.policy.name
            );
            checker.report(Risk::OtherStacks, "Mounts", message, None);
        }
        // `bank_db` in the stack `shop`.
        MountType::Volume => {
            checker.require(Risk::OtherStacks, "Mounts", GrantKind::Volume, source)
        }
        MountType::Tmpfs => {
            let is_valid = |TmpfsOptions { size_bytes, mode: _, options }: &TmpfsOptions| {
                *size_bytes > 0 && options.is_empty()
            };
            checker.check_field(Field::TMPFS, tmpfs_options.as_ref().is_some_and(is_valid));
        }
        MountType::Npipe | MountType::Cluster | MountType::Image => {
            checker.report(
                Risk::Host,
                "Mounts",
                format!("a mount of the type {kind} is not allowed"),
                None,
            );
        }
    }

    checker.check_field(
        Field::PROPAGATION,
        matches!(propagation.as_str(), "" | "private" | "rprivate"),
    );

    if let Some(VolumeOptions { no_copy: _, labels, subpath: _, driver_config }) = volume_options {
        check_labels(checker, LabelOwner::Volume, labels);
        labels.values().for_each(|value| checker.check_go_template(value));
        let is_plain = |Driver { name, options }: &Driver| {
            matches!(name.as_str(), "" | "local") && options.is_empty()
        };
        checker.check_field(Field::VOLUME_DRIVER, driver_config.iter().all(is_plain));
    }
}

fn check_bind(checker: &mut Checker<'_>, source: &str, is_writable: bool) {
    let Some(path) = normalize_path(source) else {
        return checker.report(
            Risk::Host,
            "Mounts",
            "the source of a bind must be an absolute path without `..`, `:` or a template",
            None,
        );
    };

    // A writable grant includes reading.
    if !checker.policy.grants.has(GrantKind::Bind, &path) {
        checker.require(
            Risk::Host,
            "Mounts",
            GrantKind::Bind,
            &Bind { path, is_writable }.to_string(),
        );
    }
}
