//! Reads an archive in the POSIX or GNU format. Long runs of zeros become holes.
//!
//! Invariant: each record of an extended header is applied, is listed in `IGNORED_KEYS`, or fails
//! the import.

use super::{
    BLOCK_BYTES, acl, padding_after, pax,
    sparse::{self, FileLayout},
};
use crate::{
    error::{Result, refused},
    tree::{TreeBuilder, require_space},
};
use std::{
    fs::File,
    io::{ErrorKind, Read},
    mem::take,
    os::unix::fs::FileExt as _,
};
use swarm_protocol::volumes::{Attributes, CHUNK_BYTES, Entry, Kind, VolumeError};
use swarm_types::read_limit::TAR_HEADER_BYTES_MAX;
use tar::{EntryType, Header};

/// These records affect no contents and no permissions, or a move omits them too.
const IGNORED_KEYS: &str = "atime ctime uname gname comment charset hdrcharset \
    GNU.volume.label RHT.security.selinux LIBARCHIVE.creationtime LIBARCHIVE.symlinktype \
    SCHILY.fflags SCHILY.dev SCHILY.ino SCHILY.nlink SCHILY.archtype SCHILY.release";
const SPARSE_REFUSAL: &str =
    "sparse entries of this old format are not supported; create the archive with --format=posix";
const INCREMENTAL_REFUSAL: &str = "incremental archives are not supported";
static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];

/// Reads `input` to its end. Without a tree it only checks the archive.
pub fn read_archive(input: &mut impl Read, tree: Option<&TreeBuilder>) -> Result {
    let mut records = pax::Records::new();
    let mut extension_bytes = 0_u64;

    while let Some(header) = read_header(input)? {
        let entry_type = header.entry_type();
        let is_extension = matches!(
            entry_type,
            EntryType::XHeader
                | EntryType::XGlobalHeader
                | EntryType::GNULongName
                | EntryType::GNULongLink
        );
        if !is_extension {
            extension_bytes = 0;
            add_entry(input, tree, &header, &take(&mut records))?;
            continue;
        }

        let bytes = header.entry_size()?;
        extension_bytes = extension_bytes.saturating_add(bytes);
        if extension_bytes > TAR_HEADER_BYTES_MAX {
            return Err(refused("an extended header of the archive is too large"));
        }

        let data = read_bytes(input, bytes as usize)?;
        read_bytes(input, padding_after(bytes))?;

        let text_record =
            |key: &str| [(key.to_owned(), data.strip_suffix(b"\0").unwrap_or(&data).to_vec())];
        match entry_type {
            EntryType::XHeader => records.extend(pax::decode(&data).ok_or_else(malformed)?),
            EntryType::GNULongName => records.extend(text_record("path")),
            EntryType::GNULongLink => records.extend(text_record("linkpath")),
            _ => {
                let global = pax::decode(&data).ok_or_else(malformed)?;
                if let Some(key) = global.keys().find(|key| !is_ignored(key)) {
                    return Err(refused(format!(
                        "the record {key:?} is not supported in a global header of the archive"
                    )));
                }
            }
        }
    }

    // An archive ends with two blocks of zeros, and only padding may follow.
    let mut rest = read_bytes(input, BLOCK_BYTES)?;
    while ZEROS.starts_with(&rest) {
        if input.read(&mut rest)? == 0 {
            return Ok(());
        }
    }
    Err(refused("the archive has data after its end"))
}

/// Returns `None` for a block of zeros.
fn read_header(input: &mut impl Read) -> Result<Option<Header>> {
    let block = read_bytes(input, BLOCK_BYTES)?;
    if ZEROS.starts_with(&block) {
        return Ok(None);
    }

    let mut header = Header::from_byte_slice(&block).clone();
    let checksum = header.cksum().ok();
    header.set_cksum();
    if checksum == header.cksum().ok() { Ok(Some(header)) } else { Err(malformed()) }
}

fn add_entry(
    input: &mut impl Read,
    tree: Option<&TreeBuilder>,
    header: &Header,
    records: &pax::Records,
) -> Result {
    let path = records
        .get(sparse::NAME_KEY)
        .or(records.get("path"))
        .cloned()
        .unwrap_or_else(|| header.path_bytes().into_owned());
    let link = records
        .get("linkpath")
        .cloned()
        .unwrap_or_else(|| header.link_name_bytes().unwrap_or_default().into_owned());

    for key in records.keys() {
        check_record(key, records).map_err(|error| error.at(&path))?;
    }

    let device = || parse_device(header, records).ok_or_else(malformed);
    let kind = match header.entry_type() {
        EntryType::Link => return tree.map_or(Ok(()), |tree| tree.add_hard_link(&path, &link)),
        // The V7 format has no type for a directory.
        EntryType::Regular if path.ends_with(b"/") => Kind::Directory,
        EntryType::Regular | EntryType::Continuous => Kind::File,
        EntryType::Directory => Kind::Directory,
        EntryType::Symlink => Kind::Symlink(link.into()),
        EntryType::Fifo => Kind::Fifo,
        EntryType::Char => Kind::CharacterDevice(device()?),
        EntryType::Block => Kind::BlockDevice(device()?),
        EntryType::GNUSparse => return Err(refused(SPARSE_REFUSAL).at(&path)),
        other if other.as_byte() == b'D' => return Err(refused(INCREMENTAL_REFUSAL)),
        other => {
            let letter = char::from(other.as_byte());
            return Err(refused(format!("the entry type {letter:?} is not supported")).at(&path));
        }
    };

    let (mut attributes, bytes) = parse_fields(header, records).ok_or_else(malformed)?;
    acl::add_acls(records, &mut attributes).map_err(|error| error.at(&path))?;

    let layout = match kind {
        Kind::File => FileLayout::read(input, records, bytes).map_err(|error| error.at(&path))?,
        _ => FileLayout::without_holes(0),
    };
    // The kernel's file sizes are signed.
    if i64::try_from(layout.file_bytes).is_err() {
        return Err(malformed().at(&path));
    }

    let Some(tree) = tree else { return skip_file(input, layout.data_bytes()) };
    tree.add(&Entry { path: path.into(), kind, attributes }, |file| {
        write_file(input, file, &layout)
    })
}

fn is_ignored(key: &str) -> bool {
    IGNORED_KEYS.split(' ').any(|ignored| ignored == key)
}

fn check_record(key: &str, records: &pax::Records) -> Result {
    let has_xattr = |name| records.contains_key(&format!("{}{name}", pax::XATTR_PREFIX));
    match key {
        "path" | "linkpath" | "size" | "uid" | "gid" | "mtime" | "SCHILY.devmajor"
        | "SCHILY.devminor" => Ok(()),
        acl::ACCESS_KEY | acl::DEFAULT_KEY => Ok(()),
        _ if key.starts_with(pax::XATTR_PREFIX) || is_ignored(key) => Ok(()),
        _ if key.strip_prefix(pax::LIBARCHIVE_XATTR_PREFIX).is_some_and(has_xattr) => Ok(()),
        "SCHILY.acl.ace" => {
            Err(refused("NFSv4 ACLs are not supported; create the archive with --no-acls"))
        }
        "GNU.dumpdir" => Err(refused(INCREMENTAL_REFUSAL)),
        _ if sparse::is_known_record(key, records) => Ok(()),
        _ if key.starts_with("GNU.sparse.") => Err(refused(SPARSE_REFUSAL)),
        _ => Err(refused(format!(
            "the record {key:?} is not supported; \
             extract the archive, and pack it with GNU tar --xattrs"
        ))),
    }
}

fn parse_device(header: &Header, records: &pax::Records) -> Option<u64> {
    let number = |key, field: std::io::Result<Option<u32>>| {
        records.get(key).map_or(field.ok().flatten(), |text| pax::parse_number(text))
    };

    let major = number("SCHILY.devmajor", header.device_major())?;
    let minor = number("SCHILY.devminor", header.device_minor())?;
    Some(libc::makedev(major, minor))
}

/// Also returns the size.
fn parse_fields(header: &Header, records: &pax::Records) -> Option<(Attributes, u64)> {
    let number = |key, field: std::io::Result<u64>| {
        records.get(key).map_or(field.ok(), |text| pax::parse_number(text))
    };
    let modified = match records.get("mtime") {
        Some(text) => pax::parse_time(text)?,
        None => (header.mtime().ok()?.cast_signed(), 0),
    };

    let attributes = Attributes {
        uid: number("uid", header.uid())?.try_into().ok()?,
        gid: number("gid", header.gid())?.try_into().ok()?,
        mode: header.mode().ok()?,
        accessed: modified,
        modified,
        xattrs: records
            .iter()
            .filter_map(|(key, value)| {
                Some((pax::xattr_name(key, records)?.into(), value.clone().into()))
            })
            .collect(),
    };
    Some((attributes, number("size", header.entry_size())?))
}

fn write_file(input: &mut impl Read, file: &File, layout: &FileLayout) -> Result {
    file.set_len(layout.file_bytes)?;

    for extent in &layout.extents {
        for offset in extent.clone().step_by(CHUNK_BYTES) {
            let data = read_bytes(input, (extent.end - offset).min(CHUNK_BYTES as u64) as usize)?;
            if data != ZEROS {
                require_space(file)?;
                file.write_all_at(&data, offset)?;
            }
        }
    }

    read_bytes(input, padding_after(layout.data_bytes())).map(drop)
}

fn skip_file(input: &mut impl Read, bytes: u64) -> Result {
    for offset in (0..bytes).step_by(CHUNK_BYTES) {
        read_bytes(input, (bytes - offset).min(CHUNK_BYTES as u64) as usize)?;
    }
    read_bytes(input, padding_after(bytes)).map(drop)
}

fn read_bytes(input: &mut impl Read, count: usize) -> Result<Vec<u8>> {
    let mut data = vec![0; count];
    match input.read_exact(&mut data) {
        Ok(()) => Ok(data),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
            Err(refused("the archive is truncated, or is not a plain tar archive"))
        }
        Err(error) => Err(error.into()),
    }
}

fn malformed() -> VolumeError {
    refused("the archive is damaged, or is not a plain tar archive")
}
