//! The checks around a pass, and the installation of the copy.

use super::{
    directories::open_data,
    engine::{
        Engine, EngineVolume, check_users, find_outgoing_ids, find_plain, remove_unused,
        require_volume,
    },
    exchange,
    receipt::Receipt,
    staging::{Staging, TREE_NAME, sync_volume},
};
use crate::{
    channel::Channel,
    copy::{receive_files, send_files},
    error::{Result, refused},
    tree::{Fingerprint, TreeBuilder},
};
use std::{io::ErrorKind, time::SystemTime};
use swarm_protocol::volumes::{CopyMessage, Pass, VolumeError};
use swarm_types::Labels;

pub(super) fn send(
    engine: &dyn Engine,
    channel: &mut dyn Channel,
    pass: &Pass,
    now: SystemTime,
) -> Result {
    let volume = require_volume(engine, &pass.volume)?;
    check_users(engine, &pass.volume, !pass.is_final)?;

    let require_unchanged = |receipt: &Receipt| -> Result {
        if receipt.matches(&volume)? {
            return Ok(());
        }
        Err(refused(format!(
            "a process changed volume {} after its tasks had stopped",
            pass.volume
        )))
    };

    // The target may already have installed this attempt.
    if let Some(receipt) = Receipt::read(&volume)?.filter(|receipt| receipt.attempt == pass.attempt)
    {
        require_unchanged(&receipt)?;
    }

    let ids = find_outgoing_ids(engine, &pass.volume)?;
    channel.send_copy(CopyMessage::Begin(volume.labels()))?;
    let fingerprint = send_files(channel, &open_data(&volume.mountpoint)?, &ids, pass, now)?;

    if pass.is_final {
        let receipt = Receipt {
            attempt: pass.attempt,
            received_from: None,
            fingerprint,
            sets_aside: false,
            former_marker: None,
        };
        require_unchanged(&receipt)?;
        check_users(engine, &pass.volume, false)?;

        match receipt.write(&volume) {
            // A full or damaged disk is a reason to move. Without the receipt, no later move
            // replaces this copy.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::StorageFull | ErrorKind::ReadOnlyFilesystem
                ) => {}
            written => written?,
        }
    }

    channel.send_copy(CopyMessage::End)
}

pub(super) fn receive(engine: &dyn Engine, channel: &mut dyn Channel, pass: &Pass) -> Result {
    let CopyMessage::Begin(labels) = channel.receive_copy()? else {
        return Err(VolumeError::unexpected_message());
    };

    let kept_copy = match check_destination(engine, pass, &labels)? {
        Destination::Installed(volume) if pass.sets_aside => {
            return exchange::remove_needless(engine, &volume, pass.attempt);
        }
        Destination::Installed(volume) => return sync_volume(&volume),
        Destination::Outdated(volume) => Some(open_data(&volume.mountpoint)?),
        Destination::Vacant | Destination::Used(_) => None,
    };

    let ids = engine.id_mapping()?;
    let staging = Staging::ensure(engine, &pass.volume, pass.attempt)?;
    let tree = if pass.is_final {
        Some(TreeBuilder::create(&staging.root, TREE_NAME)?.with_ids(ids)?)
    } else {
        None
    };
    let received = receive_files(channel, &staging.root, kept_copy, tree.as_ref());

    // An interrupted pass syncs too, because the next one would not learn of its write errors.
    staging.touch()?;
    staging.sync()?;
    received?;
    if !pass.is_final {
        return Ok(());
    }

    let received_from = Some(pass.source_node.clone());
    let receipt = Receipt {
        attempt: pass.attempt,
        received_from,
        fingerprint: Fingerprint::of(&staging.root.child(TREE_NAME)?)?,
        sets_aside: false,
        former_marker: None,
    };

    // The destination may have changed during the pass.
    match check_destination(engine, pass, &labels)? {
        Destination::Outdated(volume) => staging.take_files_of(&volume)?,
        Destination::Used(volume) => {
            let receipt = Receipt { sets_aside: true, ..receipt };
            return exchange::install(engine, &staging, &volume, &receipt);
        }
        Destination::Vacant | Destination::Installed(_) => {}
    }

    staging.install(engine, &pass.volume, &labels, |volume| Ok(receipt.write(volume)?))
}

pub(super) fn abort(engine: &dyn Engine, name: &str, attempt: u64) -> Result {
    engine.remove_volume(&Staging::name(name, attempt))?;

    // Only a copy that this attempt has installed here is undone.
    let Some(volume) = engine.inspect_volume(name)?.filter(EngineVolume::is_plain) else {
        return Ok(());
    };
    let Some(receipt) = Receipt::read(&volume)? else { return Ok(()) };
    if receipt.attempt != attempt || receipt.received_from.is_none() {
        return Ok(());
    }

    if receipt.sets_aside {
        exchange::undo(engine, &volume, &receipt)?;
    } else if volume.is_empty()? || receipt.matches(&volume)? {
        remove_unused(engine, name)?;
    }

    Ok(())
}

/// What the target has under the name of the volume.
enum Destination {
    Vacant,
    /// An unchanged copy from an earlier move.
    Outdated(EngineVolume),
    /// Tasks have started on it without their data. It keeps its labels.
    Used(EngineVolume),
    /// The result of this attempt.
    Installed(EngineVolume),
}

fn check_destination(engine: &dyn Engine, pass: &Pass, labels: &Labels) -> Result<Destination> {
    let name = &pass.volume;
    let Some(volume) = find_plain(engine, name)? else { return Ok(Destination::Vacant) };
    check_users(engine, name, pass.sets_aside && !pass.is_final)?;

    if pass.sets_aside {
        return match Receipt::read(&volume)? {
            Some(receipt) if receipt.attempt > pass.attempt => {
                Err(refused(format!("a later move has copied volume {name}")))
            }
            Some(receipt) if receipt.attempt == pass.attempt && receipt.matches(&volume)? => {
                Ok(Destination::Installed(volume))
            }
            _ => Ok(Destination::Used(volume)),
        };
    }

    let occupied = |reason| {
        Err(refused(format!(
            "{reason}; export it if you need it, \
             and remove it with \"swarm volume rm --node NODE {name}\""
        )))
    };

    // The engine cannot change labels, and they decide which stack may mount the volume.
    if volume.labels() != *labels {
        return occupied(format!("another volume {name} exists, with other labels"));
    }

    let is_related = |receipt: &Receipt| {
        let has_same_data = match &receipt.received_from {
            Some(node) => *node == pass.source_node,
            // This node was the source of its last move.
            None => pass.replaces_kept_copy,
        };
        has_same_data && receipt.attempt <= pass.attempt
    };
    match Receipt::read(&volume)?.filter(is_related) {
        Some(receipt) if receipt.matches(&volume)? => {
            let is_installed = receipt.attempt == pass.attempt && receipt.received_from.is_some();
            Ok(if is_installed {
                Destination::Installed(volume)
            } else {
                Destination::Outdated(volume)
            })
        }
        _ if volume.is_empty()? => Ok(Destination::Vacant),
        Some(_) => occupied(format!("the copy of volume {name} has changed since the last move")),
        None => occupied(format!("another volume {name} exists")),
    }
}
