//! Converts the POSIX ACLs of an archive from text to the extended attributes of Linux.
//!
//! GNU tar writes lines of `user:NAME:rw-`, with a number only for an id without a name. bsdtar
//! writes `user:NAME:rw-:ID` and commas.

use super::pax::Records;
use crate::error::{Result, refused};
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;
use swarm_protocol::volumes::Attributes;

pub(super) const ACCESS_KEY: &str = "SCHILY.acl.access";
pub(super) const DEFAULT_KEY: &str = "SCHILY.acl.default";

// From `linux/posix_acl.h` and `linux/posix_acl_xattr.h`.
const XATTR_VERSION: u32 = 2;
const UNDEFINED_ID: u32 = u32::MAX;
const USER_OBJ: u16 = 0x01;
const USER: u16 = 0x02;
const GROUP_OBJ: u16 = 0x04;
const GROUP: u16 = 0x08;
const MASK: u16 = 0x10;
const OTHER: u16 = 0x20;

/// The permissions by tag and id, in the order that the kernel requires. The kernel refuses an
/// incomplete ACL.
type Acl = BTreeMap<(u16, u32), u16>;

pub(super) fn add_acls(records: &Records, attributes: &mut Attributes) -> Result {
    for (key, name) in
        [(ACCESS_KEY, "system.posix_acl_access"), (DEFAULT_KEY, "system.posix_acl_default")]
    {
        let name = ByteBuf::from(name);
        let Some(text) = records.get(key) else { continue };
        // `tar --xattrs` also stores the attribute itself, which has the ids.
        if text.is_empty() || attributes.xattrs.contains_key(&name) {
            continue;
        }

        let acl = parse_acl(&String::from_utf8_lossy(text))?;
        if key == ACCESS_KEY {
            // The group bits of the mode set the mask, but bsdtar stores the permissions of the
            // owning group there.
            let group = if acl.contains_key(&(MASK, UNDEFINED_ID)) { MASK } else { GROUP_OBJ };
            let bits = |tag| u32::from(acl.get(&(tag, UNDEFINED_ID)).copied().unwrap_or(0));
            attributes.mode = (attributes.mode & !0o777)
                | (bits(USER_OBJ) << 6)
                | (bits(group) << 3)
                | bits(OTHER);
        }

        let entries = acl.iter().flat_map(|((tag, id), bits)| {
            [&tag.to_le_bytes()[..], &bits.to_le_bytes(), &id.to_le_bytes()].concat()
        });
        let value = Vec::from_iter(XATTR_VERSION.to_le_bytes().into_iter().chain(entries));
        attributes.xattrs.insert(name, value.into());
    }

    Ok(())
}

fn parse_acl(text: &str) -> Result<Acl> {
    let mut acl = Acl::new();
    let entries = text
        .split([',', '\n'])
        .map(|entry| entry.split_once('#').map_or(entry, |(entry, _comment)| entry).trim());

    for entry in entries.filter(|entry| !entry.is_empty()) {
        let invalid = || refused(format!("the ACL entry {entry:?} is invalid"));
        let ([kind, id, permissions] | [kind, _, permissions, id]) =
            Vec::from_iter(entry.split(':'))[..]
        else {
            return Err(invalid());
        };

        // A name may have another id on this node, and a third one in the container.
        let unknown_id = |_| {
            refused(format!(
                "the ACL names the {kind} {id:?} without its id; \
                 create the archive with --acls --xattrs"
            ))
        };
        let subject = match (kind, id) {
            ("user", "") => (USER_OBJ, UNDEFINED_ID),
            ("group", "") => (GROUP_OBJ, UNDEFINED_ID),
            ("mask", "") => (MASK, UNDEFINED_ID),
            ("other", "") => (OTHER, UNDEFINED_ID),
            ("user", _) => (USER, id.parse().map_err(unknown_id)?),
            ("group", _) => (GROUP, id.parse().map_err(unknown_id)?),
            _ => return Err(invalid()),
        };

        let bits =
            permissions.bytes().fold(0, |bits, letter| (bits << 1) | u16::from(letter != b'-'));
        let is_well_formed =
            matches!(permissions.as_bytes(), [b'r' | b'-', b'w' | b'-', b'x' | b'-']);
        if !is_well_formed || acl.insert(subject, bits).is_some() {
            return Err(invalid());
        }
    }

    Ok(acl)
}
