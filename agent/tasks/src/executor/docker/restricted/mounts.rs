//! Checks that the source of a bind is one that no restricted task controls, and that a volume
//! belongs to the stack that mounts it.

use super::{bind_parents::check_parents, binds::check_bind, grant_hint::grant_hint};
use crate::executor::option_quotes::mark_creation;
use crate::executor::{ContainerConfig, ExecutorError};
use std::{collections::BTreeMap, path::Path};
use swarm_engine::{
    Engine,
    models::{ContainerCreateBody, Volume, VolumeCreateRequest},
};
use swarm_host::{
    blocking::run_blocking,
    task_labels::{LABEL_RESTRICTED_BINDS, LABEL_VOLUME_OWNER},
};
use swarm_protocol::restriction::{Restriction, has_stack_prefix, is_system_path};
use swarm_types::{
    Labels, Mount, MountType,
    access::{GrantKind, stack_of},
};
use swarm_volumes::had_driver_options;

const LOCAL_DRIVER: &str = "local";

/// The sources of the binds of a task, each with the result of [`Restriction::protects_bind`].
type BindSources = BTreeMap<String, bool>;

/// Also creates the stack's volumes. The engine responds to that with the existing volume, so no
/// other stack can come in between.
pub(super) async fn ensure_mounts(
    engine: &Engine,
    config: &ContainerConfig,
) -> Result<(), ExecutorError> {
    // The primary of a sidecar may be older than the restriction, so that no check has seen its
    // mounts.
    let of_primary: &[Mount] = match &config.primary {
        Some(primary) => &primary.mounts_in_proc,
        None => &[],
    };

    if let Some(restriction) = config.restriction.clone() {
        let sources = list_sources(config.spec.mounts.iter().chain(of_primary), &restriction);
        let verdict = run_blocking(move || check_sources(&sources, &restriction)).await;
        verdict.map_err(ExecutorError::Rejected)?;
    }

    for mount in config.spec.mounts.iter().chain(of_primary) {
        if let Some(claim) =
            VolumeClaim::of(mount, config.stack.as_deref(), config.restriction.as_deref())
        {
            let created = engine.create_volume(&claim.request).await;
            let volume = created.map_err(|error| mark_creation(error.into(), config))?;
            claim.check(&volume).map_err(ExecutorError::Rejected)?;
        }
    }
    Ok(())
}

/// Labels the container of a restricted task for [`recheck_binds`].
pub(super) fn record_binds(
    mounts: &[Mount],
    restriction: &Restriction,
    body: &mut ContainerCreateBody,
) {
    let sources = list_sources(mounts.iter(), restriction);
    if sources.is_empty() {
        return;
    }

    let text = serde_json::json!(sources).to_string();
    body.labels.get_or_insert_default().insert(LABEL_RESTRICTED_BINDS.to_owned(), text);
}

/// Checks the binds of an existing container again. Takes the value of its label
/// [`LABEL_RESTRICTED_BINDS`]. The error is the reason of a refusal.
pub async fn recheck_binds(label: &str) -> Result<(), String> {
    let sources = parse_sources(label);

    // The start has checked the grants of other stacks, and admission keeps them apart.
    run_blocking(move || check_sources(&sources, &Restriction::default())).await
}

fn list_sources<'a>(
    mounts: impl Iterator<Item = &'a Mount>,
    restriction: &Restriction,
) -> BindSources {
    mounts
        .filter(|mount| mount.kind == MountType::Bind)
        .map(|mount| (mount.source.clone(), restriction.protects_bind(&mount.source)))
        .collect()
}

fn parse_sources(label: &str) -> BindSources {
    // Another value comes from the image of a container that has no restricted binds.
    serde_json::from_str(label).unwrap_or_default()
}

/// Blocks.
fn check_sources(sources: &BindSources, restriction: &Restriction) -> Result<(), String> {
    for (source, is_protected) in sources {
        let path = Path::new(source);
        let explain = |reason: String| format!("invalid bind mount source {source}: {reason}");

        // This comes first, so that the search for links sees a path that no longer changes.
        if *is_protected {
            check_parents(path).map_err(explain)?;
        }
        check_bind(path, restriction, is_system_path).map_err(explain)?;
    }
    Ok(())
}

/// A volume that a stack takes for its own because of its name.
struct VolumeClaim<'a> {
    stack: &'a str,
    is_restricted: bool,
    request: VolumeCreateRequest,
}

impl<'a> VolumeClaim<'a> {
    /// Returns `None` if the mount needs no check. Admission decides on the names without the
    /// stack's prefix.
    fn of(
        mount: &Mount,
        stack: Option<&'a str>,
        restriction: Option<&'a Restriction>,
    ) -> Option<Self> {
        let stack = match restriction {
            Some(restriction) if restriction.grants.has(GrantKind::Volume, &mount.source) => {
                return None;
            }
            Some(restriction) => &restriction.stack,
            // Only the volumes of a stack such as `shop_x` have names that a restricted stack may
            // use.
            None => stack.filter(|stack| stack.contains('_'))?,
        };
        if mount.kind != MountType::Volume || !has_stack_prefix(stack, &mount.source) {
            return None;
        }

        let options = mount.volume_options.clone().unwrap_or_default();
        let driver = options.driver_config.unwrap_or_default();
        let owner = restriction.map(|_| (LABEL_VOLUME_OWNER.to_owned(), stack.to_owned()));
        let request = VolumeCreateRequest {
            name: Some(mount.source.clone()),
            driver: Some(driver.name).filter(|name| !name.is_empty()),
            driver_opts: Some(driver.options.into_iter().collect()),
            labels: Some(options.labels.into_iter().chain(owner).collect()),
            ..VolumeCreateRequest::default()
        };
        Some(Self { stack, is_restricted: restriction.is_some(), request })
    }

    fn check(&self, Volume { name, labels, driver, options, .. }: &Volume) -> Result<(), String> {
        let labels = Labels::from_iter(labels.clone());
        let creator = labels.get(LABEL_VOLUME_OWNER).map(String::as_str);
        if !self.is_restricted {
            return match creator {
                Some(other) if other != self.stack => Err(format!(
                    "volume {name} belongs to the restricted stack {other}; remove it or use \
                     another name"
                )),
                _ => Ok(()),
            };
        }

        let has_requested_options = if had_driver_options(&labels) {
            // The restore has dropped the options. Only a service that may set options could mount
            // the original.
            self.request.driver_opts.as_ref().is_some_and(|requested| !requested.is_empty())
        } else {
            options.is_empty() || Some(options) == self.request.driver_opts.as_ref()
        };
        let has_requested_driver = driver == self.request.driver.as_deref().unwrap_or(LOCAL_DRIVER)
            && has_requested_options;

        // A volume from before the restriction has only the label of `stack deploy`.
        let reason = match creator.or(stack_of(&labels)) {
            Some(owner) if owner == self.stack && has_requested_driver => return Ok(()),
            _ if had_driver_options(&labels) => "was restored from one with driver options",
            Some(owner) if owner == self.stack => {
                "has a driver or driver options that the service does not set"
            }
            _ => "exists on this node and does not belong to the stack",
        };
        Err(format!("volume {name} {reason}; {}", grant_hint(self.stack, GrantKind::Volume, name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;
    use swarm_types::access::{Grant, Grants};

    #[test]
    fn a_copy_is_refused_once_the_source_of_a_bind_has_become_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let source = root.join("granted");
        std::fs::create_dir(&source).unwrap();
        let bind = Mount {
            kind: MountType::Bind,
            source: source.display().to_string(),
            ..Mount::default()
        };
        let mut body = ContainerCreateBody::default();
        record_binds(&[bind], &Restriction::default(), &mut body);
        let labels = body.labels.unwrap();
        let sources = parse_sources(&labels[LABEL_RESTRICTED_BINDS]);
        let recheck = || check_sources(&sources, &Restriction::default());
        assert_eq!(recheck(), Ok(()));

        std::fs::remove_dir(&source).unwrap();
        std::os::unix::fs::symlink(&root, &source).unwrap();

        assert!(recheck().unwrap_err().contains("is a symbolic link"));
    }

    #[test]
    fn only_a_grant_of_an_older_release_may_have_a_shared_parent() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        std::fs::set_permissions(&root, std::fs::Permissions::from_mode(0o777)).unwrap();
        let source = format!("{}//shop/", root.display());
        let binds = [Mount { kind: MountType::Bind, source, ..Mount::default() }];
        let protected_binds = [root.join("shop").display().to_string()].into();
        let check = |restriction: Restriction| {
            check_sources(&list_sources(binds.iter(), &restriction), &restriction)
        };

        let of_old_grant = check(Restriction::default());
        let of_new_grant = check(Restriction { protected_binds, ..Restriction::default() });

        assert_eq!(of_old_grant, Ok(()));
        assert!(of_new_grant.unwrap_err().contains("a user other than root"));
    }

    #[test]
    fn a_stack_gets_only_its_own_and_granted_volumes() {
        const NAMESPACE: &str = "com.docker.stack.namespace";
        let grants = Grants([Grant::new(GrantKind::Volume, "shop_granted")].into());
        let shop = Restriction { stack: "shop".into(), grants, ..Restriction::default() };

        for (stack, name, (key, owner), has_options, is_allowed) in [
            ("shop", "shop_db", (LABEL_VOLUME_OWNER, "shop"), false, true),
            ("shop", "shop_db", (NAMESPACE, "shop"), false, true),
            ("shop", "shop_db", (NAMESPACE, "shop"), true, false),
            ("shop", "shop_db", ("other", "shop"), false, false),
            ("shop", "shop_x_db", (NAMESPACE, "shop_x"), false, false),
            ("shop", "shop_granted", ("other", ""), true, true),
            ("shop_x", "shop_x_db", (LABEL_VOLUME_OWNER, "shop"), false, false),
            ("shop_x", "shop_x_db", ("other", ""), true, true),
            ("backup", "shop_db", (LABEL_VOLUME_OWNER, "shop"), false, true),
        ] {
            let mount = Mount { kind: MountType::Volume, source: name.into(), ..Mount::default() };
            let options =
                has_options.then(|| ("type".into(), "tmpfs".into())).into_iter().collect();
            let volume = Volume {
                driver: LOCAL_DRIVER.into(),
                labels: [(key.into(), owner.into())].into(),
                options,
                ..Volume::default()
            };

            let claim = VolumeClaim::of(&mount, Some(stack), (stack == "shop").then_some(&shop));
            assert_eq!(
                claim.is_none_or(|claim| claim.check(&volume).is_ok()),
                is_allowed,
                "{stack} {name} {key} {has_options}"
            );
        }
    }
}
