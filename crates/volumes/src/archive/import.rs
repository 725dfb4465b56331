//! Reads an archive in the POSIX or GNU format. Long runs of zeros become holes.

use super::{BLOCK_BYTES, padding_after, pax};
use crate::{
    error::{Result, VolumeError, refused},
    messages::CHUNK_BYTES,
    tree::{Attributes, Entry, Kind, TreeBuilder, require_space},
};
use std::{
    fs::File,
    io::{ErrorKind, Read},
    mem::take,
    os::unix::fs::FileExt as _,
    path::Path,
};
use tar::{EntryType, Header};

/// For all extended headers of one entry. An archive with more is refused.
const EXTENSION_BYTES_MAX: u64 = 1 << 20;
static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];

/// Reads `input` to its end.
pub(crate) fn read_archive(input: &mut impl Read, tree: &TreeBuilder<'_>) -> Result {
    let mut records = pax::Records::new();
    let mut extension_bytes = 0_u64;
    while let Some(header) = read_header(input)? {
        let entry_type = header.entry_type();
        if !matches!(entry_type, EntryType::XHeader | EntryType::XGlobalHeader | EntryType::GNULongName | EntryType::GNULongLink) {
            extension_bytes = 0;
            add_entry(input, tree, &header, &take(&mut records))?;
            continue;
        }
        let bytes = header.entry_size()?;
        extension_bytes = extension_bytes.saturating_add(bytes);
        if extension_bytes > EXTENSION_BYTES_MAX {
            return Err(refused("an extended header of the archive is too large"));
        }
        let data = read_bytes(input, bytes as usize)?;
        read_bytes(input, padding_after(bytes))?;
        let text_record = |key: &str| [(key.to_owned(), data.strip_suffix(b"\0").unwrap_or(&data).to_vec())];
        match entry_type {
            EntryType::XHeader => records.extend(pax::decode(&data).ok_or_else(malformed)?),
            EntryType::GNULongName => records.extend(text_record("path")),
            EntryType::GNULongLink => records.extend(text_record("linkpath")),
            // A global header holds a comment, such as the commit of `git archive`.
            _ => {}
        }
    }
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

fn add_entry(input: &mut impl Read, tree: &TreeBuilder<'_>, header: &Header, records: &pax::Records) -> Result {
    let path = records.get("path").cloned().unwrap_or_else(|| header.path_bytes().into_owned());
    let link = records.get("linkpath").cloned().unwrap_or_else(|| header.link_name_bytes().unwrap_or_default().into_owned());
    if header.entry_type().is_gnu_sparse() || records.keys().any(|key| key.starts_with("GNU.sparse.")) {
        return Err(refused("sparse entries are not supported; create the archive without --sparse").at(&path));
    }
    let device = || Result::Ok(rustix::fs::makedev(header.device_major()?.unwrap_or(0), header.device_minor()?.unwrap_or(0)));
    let kind = match header.entry_type() {
        EntryType::Link => return tree.add_hard_link(&path, &link),
        EntryType::Regular | EntryType::Continuous => Kind::File,
        EntryType::Directory => Kind::Directory,
        EntryType::Symlink => Kind::Symlink(link.into()),
        EntryType::Fifo => Kind::Fifo,
        EntryType::Char => Kind::CharacterDevice(device()?),
        EntryType::Block => Kind::BlockDevice(device()?),
        _ => return Err(refused("the type of the entry is not supported").at(&path)),
    };
    let (attributes, bytes) = parse_fields(header, records).ok_or_else(malformed)?;
    tree.add(&Entry { path: path.into(), kind, attributes }, |path| write_file(input, path, bytes))
}

/// Also returns the size.
fn parse_fields(header: &Header, records: &pax::Records) -> Option<(Attributes, u64)> {
    let number = |key, field: std::io::Result<u64>| records.get(key).map_or(field.ok(), |text| pax::parse_number(text));
    let modified = records.get("mtime").map_or_else(|| Some((header.mtime().ok()?.cast_signed(), 0)), |text| pax::parse_time(text))?;
    let attributes = Attributes {
        uid: number("uid", header.uid())?.try_into().ok()?,
        gid: number("gid", header.gid())?.try_into().ok()?,
        mode: header.mode().ok()?,
        accessed: modified,
        modified,
        xattrs: records.iter().filter_map(|(key, value)| Some((pax::xattr_name(key)?.into(), value.clone().into()))).collect(),
    };
    Some((attributes, number("size", header.entry_size())?))
}

fn write_file(input: &mut impl Read, path: &Path, bytes: u64) -> Result {
    let file = File::create_new(path)?;
    file.set_len(bytes)?;
    for offset in (0..bytes).step_by(CHUNK_BYTES) {
        let data = read_bytes(input, (bytes - offset).min(CHUNK_BYTES as u64) as usize)?;
        if data != ZEROS {
            require_space(path)?;
            file.write_all_at(&data, offset)?;
        }
    }
    read_bytes(input, padding_after(bytes)).map(drop)
}

fn read_bytes(input: &mut impl Read, count: usize) -> Result<Vec<u8>> {
    let mut data = vec![0; count];
    match input.read_exact(&mut data) {
        Ok(()) => Ok(data),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(refused("the archive is truncated, or is not a plain tar archive")),
        Err(error) => Err(error.into()),
    }
}

fn malformed() -> VolumeError {
    refused("the archive is damaged, or is not a plain tar archive")
}
