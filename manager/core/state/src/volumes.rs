//! Stores on which nodes the local volumes are, and their moves. A record outlives the services
//! that use its volume.

use crate::{Node, Requester};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};
use swarm_types::{
    Mount, NodeId, ServiceId, Timestamp, UpdateOrder, Version, VolumeId, VolumeMoveId,
    anonymous_volumes::ImageVolumeHome, claims::CopyCondition, volumes::MovePhase,
};

/// The local volumes with one name, or the binds with one path.
///
/// Invariant: a slot is listed in at most one copy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Volume {
    pub id: VolumeId,
    pub version: Version,
    pub name: String,
    /// The stack of the first service that used the volume, or empty.
    pub stack: String,
    /// Empty if no node had the volume, or if the operator gave it up. The next task then creates
    /// it.
    pub copies: BTreeMap<NodeId, VolumeCopy>,
    /// Whether the operator has chosen the node. The volume then binds its users even if they are
    /// not sticky.
    pub is_pinned: bool,
    /// The name of a user with the sticky label. It outlives the label and the service. Only the
    /// value `false` clears it.
    pub sticky_service: Option<String>,
    /// Set until the move has ended.
    pub move_id: Option<VolumeMoveId>,
    /// Set for an anonymous volume that belongs to a slot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anonymous: Option<AnonymousMount>,
    /// Set for the record of a service whose slots have used the volume of their image, by slot.
    /// Such a record stands for no volume of the engine, and has no copies.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_homes: BTreeMap<u64, ImageVolumeHome>,
    /// The last order of each writer that a copy lists, by the name of its service. It is
    /// `StartFirst` if the updates or the rollbacks have that order.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub writer_orders: BTreeMap<String, UpdateOrder>,
}

/// The mount of an anonymous volume in its slot. No spec has it, because only the node knows the
/// image, and because a new mount in a spec would replace the containers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AnonymousMount {
    /// The name outlives `stack rm`. A sidecar has its own volumes.
    pub service: String,
    /// This service keeps the volume if it merely loses its label, as in a rollback.
    pub service_id: ServiceId,
    /// Zero for a global service.
    pub slot: u64,
    pub mount: Mount,
}

/// The volume on one node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct VolumeCopy {
    /// Names the node after its removal.
    pub hostname: String,
    pub state: CopyState,
    /// The slots whose data this is, by the name of their service. A job has no slots here.
    pub slots: BTreeMap<String, BTreeSet<u64>>,
    /// The record knows the outcome of each move that has copied this volume until then.
    pub recorded_at: Timestamp,
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub condition: CopyCondition,
    /// Whether the node's last check found no files, even if a task mounts the copy. It is false
    /// whenever the node would not report a first file.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub is_blank: bool,
    /// Whether an exempt bind is a socket or a device, and so has no files to save.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub is_special_file: bool,
    /// Stays until the slot returns or the operator settles it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_by: Option<Departure>,
    /// Set while the data may be lost with its node. No task starts without it, even if it is not
    /// sticky.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<CopyRecovery>,
    /// The time of the snapshot that a restore has given a member, until that member may start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_snapshot_time: Option<Timestamp>,
    /// Set for a kept copy, and for a volume with the files that a restore or a move has set aside.
    /// A kept copy without it counts as the older one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replacement: Option<CopyReplacement>,
}

/// Relates a copy to the data that has taken its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyReplacement {
    /// The time at which the copy lost its slots.
    pub at: Timestamp,
    pub by: ReplacingData,
    /// The node that has these slots now. `None` if they have started empty.
    pub successor: Option<NodeId>,
    /// Whether the operator has given the copy up, or it had nothing to lose.
    pub is_settled: bool,
}

/// What the slots of a replaced copy have continued with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplacingData {
    /// All its files. Only this makes the replaced copy the older one.
    Move,
    /// A snapshot of this time.
    Backup(Timestamp),
    EmptyVolume,
    /// Files that the operator has chosen, and whose age the cluster cannot know.
    OtherFiles,
}

/// The leader's attempts to bring a copy back. They end when its node returns, or with a restore,
/// `adopt` or `forget`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyRecovery {
    /// Whether only the operator starts a restore.
    pub is_manual: bool,
    /// The targets of the failed restores. The leader tries no node twice.
    pub failed_on: BTreeSet<NodeId>,
    /// Why the data is not back, and what the operator can do. It follows the name of the volume in
    /// a sentence.
    pub obstacle: String,
    /// The service whose common backup replaces this copy. The record of a global service has no
    /// slot that would say so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replica_of: Option<ServiceId>,
}

/// The start of a slot on another node than that of its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    pub service: String,
    /// `None` for a job.
    pub slot: Option<u64>,
    pub at: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    /// A task is assigned and has not reported its start. The volume may not exist yet.
    Planned,
    /// The volume has existed on the node.
    InUse,
    /// Other data has taken its place, as [`VolumeCopy::replacement`] tells. No task may mount it.
    Kept,
}

/// The move of the volumes that a group of tasks uses on one node. The restore of members has
/// further [parts](Self::parts).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct VolumeMove {
    pub id: VolumeMoveId,
    pub version: Version,
    /// Exceeds that of every earlier move. The nodes reject the requests of an older attempt.
    pub attempt: u64,
    pub volumes: BTreeSet<String>,
    pub source: NodeId,
    pub target: NodeId,
    pub phase: MovePhase,
    pub phase_since: Timestamp,
    /// Set from [`MovePhase::Cancelling`] on.
    pub error: String,
    pub started_at: Timestamp,
    /// Set if the files come from a backup. `source` may then be down, removed, or equal to
    /// `target`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<VolumeRestore>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeRestore {
    pub kind: RestoreKind,
    /// The node whose backups these are. It differs from the source of the move if the slots have
    /// started elsewhere without their data.
    pub origin: NodeId,
    /// By the name of the volume that gets the files.
    pub snapshots: BTreeMap<String, RestoredSnapshot>,
    #[serde(default = "crate::upgrade::unknown_requester")]
    pub requester: Requester,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<MemberRestore>,
}

/// Extends a restore to all members of a service. They pass each phase together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRestore {
    pub service: String,
    /// The slots that get files.
    pub slots: BTreeSet<u64>,
    /// The move itself describes the first member.
    pub other_parts: Vec<RestorePart>,
}

/// The fields of [`VolumeMove`] and [`VolumeRestore`] in which the members differ.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePart {
    pub origin: NodeId,
    pub source: NodeId,
    pub target: NodeId,
    pub snapshots: BTreeMap<String, RestoredSnapshot>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreKind {
    /// The files take the place of the present ones, which stay as a kept copy.
    Replace,
    /// The files go to a new volume, and no task stops.
    Beside,
    /// The leader has started it for a [`CopyRecovery`]. It replaces no files, and fails if the
    /// source returns.
    Recovery,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredSnapshot {
    /// A path below the target of the backups.
    pub repository: String,
    pub id: String,
    pub taken_at: Timestamp,
    pub bytes: u64,
}

impl VolumeMove {
    #[must_use]
    pub fn members(&self) -> Option<&MemberRestore> {
        self.restore.as_ref()?.members.as_ref()
    }

    /// Returns a move between two nodes for each member, or else only this move. A part must not be
    /// stored, because it has the id of the whole.
    #[must_use]
    pub fn parts(&self) -> Vec<Self> {
        let mut first = self.clone();
        let members = first.restore.as_mut().and_then(|restore| restore.members.take());
        let Some(members) = members else { return vec![first] };

        let mut parts = vec![first.clone()];
        for RestorePart { origin, source, target, snapshots } in members.other_parts {
            let volumes = snapshots.keys().cloned().collect();
            let restore =
                first.restore.clone().map(|restore| VolumeRestore { origin, snapshots, ..restore });
            parts.push(Self { volumes, source, target, restore, ..first.clone() });
        }
        parts
    }

    /// Includes the volumes of all parts.
    #[must_use]
    pub fn all_volumes(&self) -> BTreeSet<String> {
        self.parts().into_iter().flat_map(|part| part.volumes).collect()
    }

    /// Returns the snapshot for each volume of each part.
    pub fn snapshots(&self) -> impl Iterator<Item = &RestoredSnapshot> {
        let first = self.restore.iter().map(|restore| &restore.snapshots);
        let others = self.members().into_iter().flat_map(|members| &members.other_parts);
        first.chain(others.map(|part| &part.snapshots)).flat_map(BTreeMap::values)
    }
}

impl Volume {
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            id: Self::id_of(name),
            version: Version::default(),
            name: name.to_owned(),
            stack: String::new(),
            copies: BTreeMap::new(),
            is_pinned: false,
            sticky_service: None,
            move_id: None,
            anonymous: None,
            image_homes: BTreeMap::new(),
            writer_orders: BTreeMap::new(),
        }
    }

    /// The name determines the id, so that two first records conflict. Its case counts, as it does
    /// in the engine.
    #[must_use]
    pub fn id_of(name: &str) -> VolumeId {
        VolumeId::from_random(*Sha256::digest(name).first_chunk().expect("a digest has 32 bytes"))
    }

    /// Omits the copies that moves have kept.
    pub fn current_copies(&self) -> impl Iterator<Item = (NodeId, &VolumeCopy)> {
        self.copies
            .iter()
            .filter(|(_, copy)| copy.state != CopyState::Kept)
            .map(|(node, copy)| (*node, copy))
    }

    /// Returns the current copies that tie a task to their node. The path of a bind may be missing
    /// until a task has run there.
    pub fn homes(&self) -> impl Iterator<Item = (NodeId, &VolumeCopy)> {
        let exists = |copy: &VolumeCopy| {
            copy.state == CopyState::InUse || !swarm_types::claims::is_bind_path(&self.name)
        };
        self.current_copies()
            .filter(move |(_, copy)| copy.condition != CopyCondition::Exempt && exists(copy))
    }

    #[must_use]
    pub fn state_on(&self, node: NodeId) -> Option<CopyState> {
        self.copies.get(&node).map(|copy| copy.state)
    }
}

impl VolumeCopy {
    #[must_use]
    pub fn new(node: &Node, state: CopyState, now: Timestamp) -> Self {
        Self {
            hostname: node.api.description.hostname.clone(),
            state,
            slots: BTreeMap::new(),
            recorded_at: now,
            condition: CopyCondition::Unchecked,
            is_blank: false,
            is_special_file: false,
            left_by: None,
            recovery: None,
            held_snapshot_time: None,
            replacement: None,
        }
    }

    /// Whether the copy may have writes that the current data lacks, and the operator has yet to
    /// decide on them.
    #[must_use]
    pub fn is_newer(&self) -> bool {
        self.replacement.is_some_and(|replacement| {
            replacement.by != ReplacingData::Move && !replacement.is_settled
        })
    }

    /// Whether its node has last reported that the copy exists and has no files.
    #[must_use]
    pub fn has_no_files(&self) -> bool {
        match self.condition {
            CopyCondition::Empty => true,
            CopyCondition::Present => self.is_blank,
            _ => false,
        }
    }

    /// Returns the word with which the lists mark a copy that needs the operator.
    #[must_use]
    pub fn problem(&self) -> Option<&'static str> {
        match self.condition {
            _ if self.is_newer() => Some("newer copy"),
            _ if self.state == CopyState::Kept => None,
            _ if self.recovery.is_some() => Some("lost"),
            CopyCondition::Lost => Some("lost"),
            CopyCondition::Superseded(_) => Some("outdated"),
            CopyCondition::Empty | CopyCondition::Exempt => None,
            CopyCondition::Present if self.is_blank => None,
            CopyCondition::Unchecked | CopyCondition::Present => {
                self.left_by.as_ref().map(|_| "left behind")
            }
        }
    }

    #[must_use]
    pub fn has_slot(&self, service: &str, slot: u64) -> bool {
        self.slots.get(service).is_some_and(|slots| slots.contains(&slot))
    }

    #[must_use]
    pub fn is_left_by(&self, service: &str, slot: Option<u64>) -> bool {
        self.left_by.as_ref().is_some_and(|left| left.service == service && left.slot == slot)
    }
}

/// See [`State::volumes`](crate::State::volumes).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct VolumeTables {
    pub(crate) volumes: OrdMap<VolumeId, Arc<Volume>>,
    pub(crate) moves: OrdMap<VolumeMoveId, Arc<VolumeMove>>,
    /// Indexes the anonymous volumes by the name of their service, and then by their slot.
    pub(crate) anonymous: OrdMap<String, OrdMap<u64, BTreeSet<VolumeId>>>,
}

impl VolumeTables {
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Arc<Volume>> {
        self.volumes.get(&Volume::id_of(name))
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Volume>> {
        self.volumes.values()
    }

    /// Returns the anonymous volumes of these slots of a service, in the order of the slots.
    pub fn anonymous<'a>(
        &'a self,
        service: &str,
        slots: RangeInclusive<u64>,
    ) -> impl Iterator<Item = (&'a Volume, &'a AnonymousMount)> + use<'a> {
        let of_slots = self.anonymous.get(service).map(|by_slot| by_slot.range(slots));
        let ids = of_slots.into_iter().flatten().flat_map(|(_, ids)| ids);
        ids.filter_map(move |id| {
            let volume = &**self.volumes.get(id)?;
            Some((volume, volume.anonymous.as_ref()?))
        })
    }

    #[must_use]
    pub fn volume_move(&self, id: VolumeMoveId) -> Option<&Arc<VolumeMove>> {
        self.moves.get(&id)
    }

    /// Includes the last moves that have ended.
    pub fn moves(&self) -> impl Iterator<Item = &Arc<VolumeMove>> {
        self.moves.values()
    }

    pub fn active_moves(&self) -> impl Iterator<Item = &Arc<VolumeMove>> {
        self.moves().filter(|volume_move| !volume_move.phase.is_terminal())
    }

    pub(crate) fn insert_volume(&mut self, new: Arc<Volume>) -> Option<Arc<Volume>> {
        let old = self.remove_volume(new.id);
        if let Some(AnonymousMount { service, slot, .. }) = &new.anonymous {
            let by_slot = self.anonymous.entry(service.clone()).or_default();
            by_slot.entry(*slot).or_default().insert(new.id);
        }

        self.volumes.insert(new.id, new);
        old
    }

    pub(crate) fn remove_volume(&mut self, id: VolumeId) -> Option<Arc<Volume>> {
        let old = self.volumes.remove(&id)?;
        if let Some(AnonymousMount { service, slot, .. }) = &old.anonymous
            && let Some(by_slot) = self.anonymous.get_mut(service)
            && let Some(ids) = by_slot.get_mut(slot)
        {
            ids.remove(&id);
            if ids.is_empty() {
                by_slot.remove(slot);
            }
            if by_slot.is_empty() {
                self.anonymous.remove(service);
            }
        }

        Some(old)
    }
}
