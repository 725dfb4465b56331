//! Says whether the tasks of a service write data that their successors read.
//!
//! For example, `postgres:17` has converted the files in the volume of `db` before it crashes.
//! `postgres:15` must not start on them unasked.
//!
//! Invariant: the answer does not depend on the count, so a scaling does not change it during an
//! update.

use super::{
    anonymous::first_kept_mount,
    image_volumes::has_used_image_volume,
    mount_plan::DataPlacement,
    mounts::{accepts_loss, spec_claims},
    records::VolumeRecords,
};
use swarm_state::{Service, State};
use swarm_types::{
    ServiceSpec,
    claims::{DataClaim, Storage, is_host_path},
    members::MemberSettings,
    sidecar::{SidecarSharing, VolumeAccess},
};

/// A primary has the data of its sidecars, because they share a slot. A sidecar has that of its
/// primary only if it may write there.
#[must_use]
pub fn has_lasting_data(state: &State, service: &Service) -> bool {
    let spec = &service.current.spec;
    let Some(primary) = state.primary_of(spec) else {
        return has_own_data(state, service, spec)
            || state.sidecars_of(spec).any(|sidecar| has_own_data(state, sidecar, spec));
    };

    let owner = &primary.current.spec;
    let writes_beside = SidecarSharing::of(&spec.labels).volumes == Some(VolumeAccess::ReadWrite);
    has_own_data(state, service, owner) || writes_beside && has_own_data(state, primary, owner)
}

/// `owner` is the spec of the service, or that of its primary.
fn has_own_data(state: &State, service: &Service, owner: &ServiceSpec) -> bool {
    // An update that drops a mount may have handed its files to another service.
    let mut specs = std::iter::once(&service.current).chain(&service.previous);

    specs.any(|stored| declares_data(state, service, &stored.spec, owner))
        || first_kept_mount(state, service).is_some()
        || state.tasks_of_service(service.id).any(|task| has_used_image_volume(task))
}

fn declares_data(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
    owner: &ServiceSpec,
) -> bool {
    // Members replicate their state, even if they keep it only in memory.
    if MemberSettings::from_labels(&spec.labels).has_members() {
        return true;
    }

    // No slot waits for network storage, for the copy of a global task, or for one that several
    // replicas share. The next task still reads those files.
    let may_lose_files = accepts_loss(spec) || accepts_loss(owner);
    if !may_lose_files && DataClaim::of_spec(spec).any(writes_own_files) {
        return true;
    }

    // A move or the label of another service may bind the slot to any other mount.
    let records = VolumeRecords::new(state);
    spec_claims(spec, Some(service.id), 1).any(|(name, claim)| {
        claim.writes()
            && records.plan_mount(name, claim, spec, owner).placement != DataPlacement::AnyCopy
    })
}

fn writes_own_files(claim: DataClaim<'_>) -> bool {
    match claim.storage {
        Storage::Volume | Storage::Plugin | Storage::Network => claim.writes(),
        Storage::Bind => claim.writes() && !is_host_path(claim.source()),
        // An anonymous volume counts once its slot keeps it.
        Storage::Anonymous | Storage::Device => false,
    }
}
