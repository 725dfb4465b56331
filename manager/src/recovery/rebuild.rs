//! Recovers from a damaged state directory by rejoining as a new Raft member.
//!
//! A damaged log, vote, mark, snapshot, key file or member file is never partly used. The member
//! may have lost votes or acknowledgements, so it must not reuse its Raft id. The new id is stored
//! before the old state is moved aside, and an interrupted rebuild continues at the next start. A
//! manager that knows no other manager exits with an error and changes nothing.

use crate::{
    config::Config,
    recovery::{
        known_managers::KnownManagers,
        member::{self, MemberFile, Rebuild, SetAsideTarget},
    },
};
use anyhow::{Context, Result, bail};
use std::{fs, io, path::Path};
use swarm_pki::CertStore;
use swarm_protocol::EPOCH_FILE;
use swarm_raft::{OpenError, state_machine::LoadError};
use swarm_raftlog::{KeysError, LogError, SnapshotError, set_aside, wipe};
use swarm_types::NodeId;

/// The name prefix of directories with damaged states.
const ASIDE_PREFIX: &str = "set-aside-";

#[derive(Debug, thiserror::Error)]
#[error(
    "the state of this manager in {dir} is damaged and no other manager is known to rebuild it \
     from: {reason}. Run `swarm leave --force` and then `swarm restore` with a backup, or copy \
     back the whole directory as it was while the manager was stopped and run \
     `swarm init --force-new-cluster`"
)]
pub struct NoOtherManager {
    pub dir: String,
    pub reason: String,
}

/// Describes the damage if the error requires a rebuild.
#[must_use]
pub fn key_damage(error: &KeysError) -> Option<String> {
    if error.needs_rebuild() { Some(crate::chain(error)) } else { None }
}

/// Describes the damage if the error requires a rebuild. A wrong data key counts too, because the
/// old state is kept.
#[must_use]
pub fn state_damage(error: &OpenError) -> Option<String> {
    let snapshot = |error: &SnapshotError| {
        error.needs_rebuild() || matches!(error, SnapshotError::WrongKey { .. })
    };
    let is_damage = match error {
        OpenError::Log(log) => log.needs_rebuild() || matches!(log, LogError::WrongKey { .. }),
        OpenError::Gap { .. } => true,
        OpenError::Snapshots(error) | OpenError::Load(LoadError::Snapshot(error)) => {
            snapshot(error)
        }
        // The data is authentic but from another version, or openraft failed.
        OpenError::Load(LoadError::State(_)) | OpenError::Raft(_) => false,
    };

    if is_damage { Some(crate::chain(error)) } else { None }
}

/// Loads or creates the member file. `founder` is set if this node should create a cluster.
///
/// An interrupted rebuild continues. An interrupted cluster creation restarts from scratch, because
/// its root key was only in memory.
pub fn ensure_member(
    config: &Config,
    founder: Option<NodeId>,
    certs: &CertStore,
) -> Result<MemberFile> {
    let dir = &config.state_dir;
    let loaded = match MemberFile::load(dir) {
        // A member keeps its id, and so does a manager whose rebuild or join was interrupted.
        Ok(Some(mut member))
            if member.finished || member.rebuild.is_some() || founder.is_none() =>
        {
            super::upgrade::convert_directory(dir, &member)
                .context("could not write the member file")?;
            move_damaged_state(dir, &mut member)?;
            return Ok(member);
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            let reason = format!("{} is malformed: {error}", dir.join(member::FILE).display());
            return begin(config, None, reason);
        }
        loaded => loaded
            .with_context(|| format!("could not read {}", dir.join(member::FILE).display()))?,
    };

    if loaded.is_some() {
        tracing::warn!("creating the cluster was interrupted; starting over");
    } else if is_member_lost(dir, founder, certs)? {
        return begin(config, None, format!("{} is missing", dir.join(member::FILE).display()));
    }
    if founder.is_none() && config.join.is_empty() {
        bail!("{} has no member file, and neither --init nor --join was given", dir.display());
    }

    // Any files here remain from an earlier membership, and must not be used under the new id.
    wipe(dir).context("could not wipe an unfinished state")?;
    KnownManagers::remove(dir)
        .context("could not remove the previous cluster's list of managers")?;
    if founder.is_some() {
        certs.wipe().context("could not wipe unfinished certificates")?;
    }

    let member = MemberFile::new(None);
    member.save(dir).context("could not write the member file")?;
    Ok(member)
}

/// Whether this manager has joined or is rebuilding, so that `--init` must be ignored. A malformed
/// member file counts as missing.
pub fn is_initialized(dir: &Path) -> Result<bool> {
    match MemberFile::load(dir) {
        Ok(member) => Ok(member.is_some_and(|member| member.finished || member.rebuild.is_some())),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(false),
        Err(error) => Err(error)
            .with_context(|| format!("could not read {}", dir.join(member::FILE).display())),
    }
}

/// Whether this node was a member although its member file is missing. A founder must not create
/// its cluster twice.
fn is_member_lost(dir: &Path, founder: Option<NodeId>, certs: &CertStore) -> Result<bool> {
    let Some(known) = KnownManagers::load(dir).context("could not read the list of managers")?
    else {
        // Only a manager that was ready has written its epoch.
        return Ok(founder.is_none() && dir.join(EPOCH_FILE).exists());
    };

    let own = match founder {
        Some(founder) => Some(founder),
        None => {
            let stored = certs.load().context("could not read this node's certificates")?;
            stored.and_then(|stored| NodeId::parse(&stored.credentials.identity().node_id).ok())
        }
    };
    Ok(own == Some(known.node_id))
}

/// Gives the member a new id, and moves its damaged state aside.
///
/// # Errors
/// [`NoOtherManager`] or a file error. The old state is then untouched, or the next start continues
/// the rebuild.
pub fn begin(config: &Config, former: Option<&MemberFile>, reason: String) -> Result<MemberFile> {
    let dir = &config.state_dir;
    let managers = join_addresses(config, former)?;
    let former_id = former.map(|f| f.raft_id);
    if managers.is_empty() {
        tracing::error!(
            reason,
            raft_id = former_id,
            directory = %dir.display(),
            "the state is damaged and no other manager is known"
        );
        return Err(NoOtherManager { dir: dir.display().to_string(), reason }.into());
    }

    let mut member = MemberFile::new(None);
    let directory = format!("{ASIDE_PREFIX}{}", member.raft_id);
    tracing::error!(
        reason,
        raft_id = former_id,
        new_raft_id = member.raft_id,
        directory = %dir.display(),
        set_aside = directory,
        ?managers,
        "the state is damaged: this manager rejoins as a new member and copies the state from the \
         other managers"
    );

    let keep = former.is_none_or(|former| former.finished);
    member.rebuild =
        Some(Rebuild { reason, managers, set_aside: Some(SetAsideTarget { directory, keep }) });
    member.save(dir).context("could not write the member file")?;

    move_damaged_state(dir, &mut member)?;
    Ok(member)
}

/// Collects addresses from `--join`, from `managers.json` and from an unfinished rebuild.
fn join_addresses(config: &Config, former: Option<&MemberFile>) -> Result<Vec<String>> {
    let known =
        KnownManagers::load(&config.state_dir).context("could not read the list of managers")?;
    let known = known.into_iter().flat_map(|known| known.others).map(|manager| manager.addr);
    let previous = former
        .and_then(|f| f.rebuild.as_ref())
        .into_iter()
        .flat_map(|rebuild| rebuild.managers.iter().cloned());

    let own = config.advertise_addr.clone();
    let mut managers: Vec<String> = Vec::new();
    for addr in config.join.iter().cloned().chain(known).chain(previous) {
        if addr != own && !managers.contains(&addr) {
            managers.push(addr);
        }
    }

    Ok(managers)
}

/// Moves the damaged state aside, if that is pending. The state must not be open.
fn move_damaged_state(dir: &Path, member: &mut MemberFile) -> Result<()> {
    let Some(SetAsideTarget { directory, keep }) =
        member.rebuild.as_ref().and_then(|rebuild| rebuild.set_aside.clone())
    else {
        return Ok(());
    };

    set_aside(dir, &directory).context("could not set the damaged state aside")?;
    if !keep {
        fs::remove_dir_all(dir.join(&directory))
            .with_context(|| format!("could not remove {}", dir.join(&directory).display()))?;
    }

    if let Some(rebuild) = &mut member.rebuild {
        rebuild.set_aside = None;
    }
    member.save(dir).context("could not write the member file")
}

/// Records that the member has joined.
pub fn finish(dir: &Path, member: &mut MemberFile) -> Result<()> {
    let was_rebuilt = member.rebuild.take().is_some();
    member.finished = true;
    member.save(dir).context("could not write the member file")?;

    if was_rebuilt {
        let kept = dir.join(format!("{ASIDE_PREFIX}*"));
        tracing::info!(
            raft_id = member.raft_id,
            kept = %kept.display(),
            "this manager is rebuilt; the damaged state may be removed"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests;
