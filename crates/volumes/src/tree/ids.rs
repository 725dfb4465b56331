//! Translates the ids in the attributes of a file, when it leaves a node and when it arrives.
//!
//! For example, PostgreSQL runs as 999, and `userns-remap` makes that 100999 on n1 and 200999 on
//! n2. A move, an archive and a backup all carry 999. The ids of a file are its owner, its group,
//! those in its ACLs, and the root for which its capabilities hold.
//!
//! A bind on n1 may also have a file of the host's root. A restore must not give that file to the
//! root of the containers, so its entry says which of its ids are the host's.

use crate::error::{Result, refused};
use serde_bytes::{ByteBuf, Bytes};
use swarm_engine_settings::{IdKind, IdMapping};
use swarm_protocol::volumes::{Attributes, Entry};

/// Has one letter for each id of an entry. Without it, all ids are the container's.
///
/// It travels as an extended attribute, which each format carries. Linux has no such namespace, so
/// no real file has it.
const ORIGINS_XATTR: &[u8] = b"swarm.userns-remap";
const OF_CONTAINER: u8 = b'c';
const OF_HOST: u8 = b'h';

// From `linux/posix_acl_xattr.h`. An entry has a tag, permissions and an id.
const ACL_HEADER_BYTES: usize = 4;
const ACL_ENTRY_BYTES: usize = 8;
const ACL_USER: u8 = 0x02;
const ACL_GROUP: u8 = 0x08;

// From `linux/capability.h`. Revision 3 appends the id of a root to revision 2.
const CAPABILITY_REVISION_INDEX: usize = 3;
const CAPABILITY_2_BYTES: usize = 20;

type Translator<'a> = dyn FnMut(IdKind, u32) -> Result<u32> + 'a;

/// Prepares the description of a local file for another node, an archive or a backup.
pub(crate) fn to_container_ids(ids: &IdMapping, entry: &mut Entry) -> Result {
    if ids.is_identity() {
        return Ok(());
    }

    let mut origins = Vec::new();
    translate_ids(&mut entry.attributes, &mut |kind, host_id| {
        let in_container = ids.to_container(kind, host_id);
        origins.push(if in_container.is_some() { OF_CONTAINER } else { OF_HOST });
        Ok(in_container.unwrap_or(host_id))
    })?;

    if origins.contains(&OF_HOST) {
        entry.attributes.xattrs.insert(ByteBuf::from(ORIGINS_XATTR), origins.into());
    }
    Ok(())
}

/// Translates the attributes of a file that another program has read on a host with these ranges.
/// For example, the operator runs `tar` in the directory of a volume, and the archive has 100999.
///
/// An id that a container can have stays, and so do the ids of an entry that tells their origins.
pub fn translate_foreign_ids(ids: &IdMapping, attributes: &mut Attributes) -> Result {
    if ids.is_identity() || attributes.xattrs.contains_key(Bytes::new(ORIGINS_XATTR)) {
        return Ok(());
    }

    translate_ids(attributes, &mut |kind, id| Ok(translate_foreign_id(ids, kind, id)))
}

pub(super) fn translate_foreign_id(ids: &IdMapping, kind: IdKind, id: u32) -> u32 {
    match ids.to_host(kind, id) {
        Ok(_) => id,
        Err(_) => ids.to_container(kind, id).unwrap_or(id),
    }
}

/// Prepares the attributes of an arriving entry for a local file.
pub(super) fn to_host_ids(ids: &IdMapping, attributes: &mut Attributes) -> Result {
    let mut origins = take_origins(attributes).into_iter();
    if ids.is_identity() {
        return Ok(());
    }

    translate_ids(attributes, &mut |kind, id| match origins.next() {
        Some(OF_HOST) => Ok(id),
        _ => to_host_id(ids, kind, id),
    })
}

/// Afterwards all ids of the entry count as the container's.
pub(super) fn take_origins(attributes: &mut Attributes) -> Vec<u8> {
    attributes.xattrs.remove(Bytes::new(ORIGINS_XATTR)).unwrap_or_default().into_vec()
}

pub(super) fn to_host_id(ids: &IdMapping, kind: IdKind, id: u32) -> Result<u32> {
    ids.to_host(kind, id).map_err(|error| refused(error.to_string()))
}

/// Visits the ids in the same order on each node.
fn translate_ids(attributes: &mut Attributes, translate: &mut Translator<'_>) -> Result {
    attributes.uid = translate(IdKind::User, attributes.uid)?;
    attributes.gid = translate(IdKind::Group, attributes.gid)?;

    for (name, value) in &mut attributes.xattrs {
        if name.starts_with(b"system.posix_acl") {
            translate_acl(value, translate)?;
        } else if name[..] == *b"security.capability" {
            translate_capability(value, translate)?;
        }
    }
    Ok(())
}

/// The kernel refuses a malformed value later.
fn translate_acl(acl: &mut [u8], translate: &mut Translator<'_>) -> Result {
    let entries = acl.get_mut(ACL_HEADER_BYTES..).unwrap_or_default();

    for [tag, _, _, _, id @ ..] in entries.as_chunks_mut::<ACL_ENTRY_BYTES>().0 {
        let kind = match *tag {
            ACL_USER => IdKind::User,
            ACL_GROUP => IdKind::Group,
            _ => continue,
        };
        *id = translate(kind, u32::from_le_bytes(*id))?.to_le_bytes();
    }
    Ok(())
}

fn translate_capability(value: &mut Vec<u8>, translate: &mut Translator<'_>) -> Result {
    let root = match value.get(CAPABILITY_2_BYTES..) {
        Some([]) => 0,
        Some(&[a, b, c, d]) => u32::from_le_bytes([a, b, c, d]),
        _ => return Err(refused("the capabilities of the file have an unknown format")),
    };

    value.truncate(CAPABILITY_2_BYTES);
    match translate(IdKind::User, root)? {
        0 => value[CAPABILITY_REVISION_INDEX] = 2,
        translated => {
            value[CAPABILITY_REVISION_INDEX] = 3;
            value.extend(translated.to_le_bytes());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::assert_refused;
    use swarm_protocol::volumes::Kind;

    /// The file has `uid` also in its ACL, and capabilities for `root`.
    fn attributes(uid: u32, gid: u32, root: u32) -> Attributes {
        let bytes = |words: &[u32]| Vec::from_iter(words.iter().flat_map(|w| w.to_le_bytes()));
        let acl = bytes(&[2, 0x7_0001, !0, 0x7_0002, uid, 0x4_0008, gid, 0x20, !0]);
        let capability = match root {
            0 => bytes(&[0x200_0001, 0x400, 0, 0, 0]),
            _ => bytes(&[0x300_0001, 0x400, 0, 0, 0, root]),
        };

        let xattrs = [("system.posix_acl_access", acl), ("security.capability", capability)];
        let xattrs = xattrs.map(|(name, value)| (ByteBuf::from(name), value.into())).into();
        Attributes { uid, gid, xattrs, ..Attributes::default() }
    }

    fn carry(attributes: Attributes, from: &IdMapping, to: &IdMapping) -> Result<Attributes> {
        let mut entry = Entry { path: ByteBuf::from("file"), kind: Kind::File, attributes };
        to_container_ids(from, &mut entry)?;
        to_host_ids(to, &mut entry.attributes)?;
        Ok(entry.attributes)
    }

    fn remapped(first: u32) -> IdMapping {
        IdMapping::with_range(first, 65_536)
    }

    #[test]
    fn a_container_sees_the_same_ids_on_each_node() {
        let nodes = [
            (IdMapping::default(), attributes(999, 70, 0)),
            (remapped(100_000), attributes(100_999, 100_070, 100_000)),
            (remapped(200_000), attributes(200_999, 200_070, 200_000)),
        ];

        for (source, original) in &nodes {
            for (target, expected) in &nodes {
                assert_eq!(carry(original.clone(), source, target).unwrap(), *expected);
            }
        }
    }

    #[test]
    fn an_id_of_the_host_never_becomes_one_of_the_container() {
        let mixed = carry(attributes(0, 100_000, 0), &remapped(100_000), &remapped(200_000));
        let of_host = carry(attributes(999, 70, 0), &IdMapping::empty(), &remapped(200_000));

        assert_eq!(mixed.unwrap(), attributes(0, 200_000, 0));
        assert_eq!(of_host.unwrap(), attributes(999, 70, 0));
    }

    #[test]
    fn a_move_takes_no_large_id_for_an_untranslated_one() {
        let mut arrived = attributes(100_999, 70, 0);

        let result = to_host_ids(&remapped(100_000), &mut arrived);

        assert_refused(result, "the user 100999 is beyond the range");
    }

    #[test]
    fn the_ids_that_tar_has_read_on_a_host_need_the_same_range() {
        let archived = attributes(100_999, 100_070, 100_000);
        let import = |first| {
            let mut imported = archived.clone();
            translate_foreign_ids(&remapped(first), &mut imported)?;
            to_host_ids(&remapped(first), &mut imported).map(|()| imported)
        };

        assert_eq!(import(100_000).unwrap(), archived);
        assert_refused(import(200_000), "the user 100999 is beyond the range");
    }

    #[test]
    fn an_id_of_one_host_is_no_foreign_id_in_the_range_of_another() {
        let original = attributes(100_999, 100_070, 100_000);
        let mut entry =
            Entry { path: ByteBuf::from("file"), kind: Kind::File, attributes: original.clone() };
        to_container_ids(&remapped(200_000), &mut entry).unwrap();

        translate_foreign_ids(&remapped(100_000), &mut entry.attributes).unwrap();
        to_host_ids(&remapped(100_000), &mut entry.attributes).unwrap();

        assert_eq!(entry.attributes, original);
    }
}
