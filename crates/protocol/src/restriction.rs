//! Describes what a node enforces for the tasks of a restricted stack. `docs/concepts/isolation.md`
//! explains the rules.

use crate::images::ImageName;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, net::IpAddr, path::Path, sync::Arc};
use swarm_types::{
    NetworkId, NodeId, PortProtocol,
    access::{Grant, GrantKind, Grants},
};

pub use swarm_types::access::LABEL_VOLUME_OWNER;

/// The templates in the spec of a task expand to this size together, and so do those in its secrets
/// and configs.
pub const EXPANDED_BYTES_MAX: usize = 4 << 20;
/// The directories of the operating system. A writable grant in one of them equals root.
pub const SYSTEM_DIRS: [&str; 11] = [
    "/bin", "/boot", "/dev", "/etc", "/lib", "/lib64", "/run", "/sbin", "/sys", "/usr", "/var/run",
];

/// The part of a stack's policy that concerns one task. The manager sends the task again when it
/// changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restriction {
    pub stack: String,
    /// Only the grants of volumes, binds, images and host access.
    pub grants: Grants,
    /// The task's networks that do not belong to its stack, including the ingress network.
    pub foreign_networks: BTreeSet<NetworkId>,
    /// The host paths that any restricted stack may write to, and that may contain the source of
    /// one of the task's binds.
    pub writable_binds: BTreeSet<String>,
    /// The granted paths for which [`Self::protects_bind`] holds.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub protected_binds: BTreeSet<String>,
}

impl Restriction {
    /// Whether the node rejects this source if another party than root can replace a part of it.
    #[must_use]
    pub fn protects_bind(&self, source: &str) -> bool {
        // As paths, `/srv//shop/` equals `/srv/shop`.
        let source = Path::new(source);
        self.protected_binds.iter().map(Path::new).any(|path| path == source)
    }
}

/// Whether [`Restriction::grants`] includes the grant.
#[must_use]
pub fn is_node_grant(grant: &Grant) -> bool {
    matches!(
        grant.kind,
        GrantKind::Volume | GrantKind::Bind | GrantKind::Image | GrantKind::HostAccess
    )
}

/// The hosts of all nodes. Empty while the cluster has no restricted stack.
pub type HostTable = OrdMap<NodeId, Arc<ClusterHost>>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterHost {
    pub addresses: BTreeSet<IpAddr>,
    /// The ports of the proxy, and the host-mode ports of running tasks.
    pub ports: BTreeSet<(PortProtocol, u16)>,
}

/// Whether a restricted stack may run a node's own or shared copy of the image. A registry must
/// confirm any other image.
///
/// Only a manager knows whether a stack with a longer name owns the repository, so admission checks
/// that.
#[must_use]
pub fn may_use_image_copy(stack: &str, grants: &Grants, image: &ImageName) -> bool {
    let repository = image.repository();

    // The stack `shop` owns `shop`, `shop_web` and `shop/web`.
    let has_stack_name = repository
        .strip_prefix(stack)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '_']));
    if has_stack_name && !image.has_registry() {
        return true;
    }

    // A grant covers each tag and digest of its repository.
    let mut granted_images = grants.values(GrantKind::Image).filter_map(ImageName::parse);
    granted_images.any(|granted| granted.repository() == repository)
}

/// Whether the source of a bind may pass a symbolic link at this path, as `/etc/localtime` does.
#[must_use]
pub fn is_system_path(path: &Path) -> bool {
    SYSTEM_DIRS.iter().any(|dir| path.starts_with(dir))
}

/// Whether the name starts with `STACK_`.
#[must_use]
pub fn has_stack_prefix(stack: &str, name: &str) -> bool {
    name.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'))
}

/// Whether an alias or a hostname of a restricted stack resolves on a foreign network. A name with
/// a dot could hide an outside domain.
#[must_use]
pub fn is_guest_name(stack: &str, name: &str) -> bool {
    has_stack_prefix(stack, name) && !name.contains('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stack_uses_the_copies_of_its_own_and_of_granted_repositories() {
        let grants = Grants([Grant::new(GrantKind::Image, "library/base")].into());
        let may_use =
            |stack, image| may_use_image_copy(stack, &grants, &ImageName::parse(image).unwrap());
        for image in ["shop", "shop:1", "shop/web", "shop_web:2", "base:3"] {
            assert!(may_use("shop", image), "{image}");
        }
        for image in
            ["shopping", "shop-web", "team/shop", "shop.example/web", "shop:5000/web", "base/web"]
        {
            assert!(!may_use("shop", image), "{image}");
        }
        assert!(!may_use("localhost", "localhost/web"));
    }

    #[test]
    fn a_guest_name_has_the_prefix_and_no_dot() {
        assert_eq!(
            ["shop_db", "db", "shopdb", "shop_db.example"].map(|name| is_guest_name("shop", name)),
            [true, false, false, false]
        );
    }
}
