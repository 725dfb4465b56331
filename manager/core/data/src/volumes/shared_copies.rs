//! Refuses an update that leaves several replicas on a copy with one writer.
//!
//! For example, `db.1` and `db.2` write `data` on n1 with `swarm.volume.writers=many`. An update
//! puts `swarm.quorum` in place of that label. Each slot keeps its copy, so both members would run
//! on one directory.

use super::{
    mounts::{spec_claims, written},
    records::VolumeRecords,
    sole_writer::{SecondWriterError, check_sole_writers},
};
use swarm_state::{Service, State};
use swarm_types::{
    ServiceSpec, claims::CopyCondition, members::MemberSettings, volumes::WRITERS_LABEL,
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SharedCopyError {
    #[error(transparent)]
    SecondWriter(#[from] SecondWriterError),
    /// Does not advise several writers: two members of a database would corrupt their files.
    #[error(
        "several replicas of {service} write one copy of {volume} on node {host}, and each member \
         needs its own; run `swarm service scale {service}=1` first, and each further member \
         then starts empty on another node"
    )]
    Members { service: String, volume: String, host: String },
    #[error(
        "several replicas of {service} write one copy of {volume} on node {host}, and this update \
         allows one writer; run `swarm service scale {service}=1` first, or keep the label \
         {WRITERS_LABEL}=many"
    )]
    Replicas { service: String, volume: String, host: String },
}

/// Checks the update of `service` to `spec`. Accepts it if a copy has too many writers already.
pub fn check_shared_copies(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
) -> Result<(), SharedCopyError> {
    check_sole_writers(state, Some(service), spec)?;

    let replicas = spec.mode.replicated.as_ref().and_then(|mode| mode.replicas).unwrap_or(1);
    if replicas <= 1 {
        return Ok(());
    }

    let old = &*service.current.spec;
    let mut names = written(spec_claims(spec, Some(service.id), 1));
    for sidecar in state.sidecars_of(old) {
        names.extend(written(spec_claims(&sidecar.current.spec, Some(sidecar.id), 1)));
    }

    let records = VolumeRecords::new(state);
    for volume in names.iter().filter_map(|name| records.get(name)) {
        // A slot above the new replica count leaves the copy.
        let shared = volume.homes().find(|(_, copy)| {
            let slots = copy.slots.get(&spec.name);
            let has_several = slots.is_some_and(|slots| slots.range(..=replicas).count() > 1);
            has_several && copy.condition != CopyCondition::Exempt
        });
        let Some((_, copy)) = shared else { continue };

        // The replicas of a service without sticky data share a copy whatever its labels say.
        let is_sticky =
            records.is_sticky_data(&volume.name, old) && records.is_sticky_data(&volume.name, spec);
        let ends_sharing =
            !records.allows_one_replica(volume, old) && records.allows_one_replica(volume, spec);
        if !is_sticky || !ends_sharing {
            continue;
        }

        let service = spec.name.clone();
        let volume = volume.name.clone();
        let host = copy.hostname.clone();
        return Err(if MemberSettings::from_labels(&spec.labels).has_members() {
            SharedCopyError::Members { service, volume, host }
        } else {
            SharedCopyError::Replicas { service, volume, host }
        });
    }

    Ok(())
}
