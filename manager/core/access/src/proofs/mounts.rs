//! Proves that a volume or a bind may be read or written, and says what its name may stand for.
//!
//! Example: a deployer of `shop` mounts `shop_db`. The name is that of the stack, but an admin may
//! have created the volume with `o: bind`. So the proof has a scope, which the node checks.

use super::refusal::ProofRefusal;
use crate::{Admission, Denial, Principal, View, grants::Field};
use std::{collections::BTreeSet, marker::PhantomData};
use swarm_data::backups::SpecAuthor;
use swarm_state::State;
use swarm_types::{
    NodeId,
    access::{Grant, GrantKind, Grants, MountScope, Right},
    claims::is_bind_path,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reading {}

/// Includes the removal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Writing {}

/// Only takes back what one attempt of a move or a restore has written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Undoing {}

/// Allows one kind of access to a volume or a bind on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountProof<Access> {
    name: String,
    node: NodeId,
    scope: MountScope,
    access: PhantomData<Access>,
}

impl<Access> MountProof<Access> {
    /// For an export, an import or a removal. They need an admin of the cluster.
    pub fn for_admin(view: &View, name: &str, node: NodeId) -> Result<Self, Denial> {
        view.principal.require(Right::Cluster)?;
        Ok(Self::new(name, node, MountScope::Any))
    }

    pub(super) fn new(name: &str, node: NodeId, scope: MountScope) -> Self {
        Self { name: name.to_owned(), node, scope, access: PhantomData }
    }

    /// Returns the name of the volume, or the path of the bind.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    #[must_use]
    pub fn scope(&self) -> &MountScope {
        &self.scope
    }
}

/// Returns the widest scope in which one of the authors could mount the data now. Returns the first
/// refusal if none could.
pub(super) fn scope_of_authors(
    state: &State,
    authors: &BTreeSet<SpecAuthor>,
    name: &str,
) -> Result<MountScope, ProofRefusal> {
    let scopes = Vec::from_iter(authors.iter().map(|author| scope_of_author(state, author, name)));
    let widest = scopes.into_iter().min_by_key(|scope| match scope {
        Ok(MountScope::Any) => 0,
        Ok(_) => 1,
        Err(_) => 2,
    });
    widest.unwrap_or_else(|| Err(ProofRefusal::Unused(name.to_owned())))
}

/// The rule is that of admission for a read-only mount.
fn scope_of_author(
    state: &State,
    author: &SpecAuthor,
    name: &str,
) -> Result<MountScope, ProofRefusal> {
    let SpecAuthor::Deployer { name: deployer, stack } = author else { return Ok(MountScope::Any) };

    let view = View { state: state.clone(), principal: Principal::deployer(deployer, stack) };
    if !Admission::of_stack(&view, stack).may_read(name) {
        let grant = if is_bind_path(name) {
            Grant::new(GrantKind::Bind, format!("{name}:ro"))
        } else {
            Grant::new(GrantKind::Volume, name)
        };
        let command = Grants([grant].into()).command(stack);
        return Err(ProofRefusal::MountNotGranted {
            deployer: deployer.clone(),
            name: name.to_owned(),
            stack: stack.clone(),
            command,
        });
    }

    if is_bind_path(name) {
        // The grant names `/srv/shop`, and not the target of a link at that path.
        Ok(MountScope::ExactPath)
    } else if has_grant(state, stack, GrantKind::Volume, name)
        || has_grant(state, stack, GrantKind::Field, Field::VOLUME_DRIVER.name)
    {
        // An admin has granted this volume, or volumes with any driver and options.
        Ok(MountScope::Any)
    } else {
        // Only the prefix of `shop_db` gives the volume to the stack.
        Ok(MountScope::OwnVolume { stack: stack.clone() })
    }
}

pub(super) fn has_grant(state: &State, stack: &str, kind: GrantKind, value: &str) -> bool {
    state.access().policy(stack).is_some_and(|policy| policy.grants.has(kind, value))
}
