//! Writes an archive in the POSIX format. It omits sockets, and the large holes of files.

use super::{BLOCK_BYTES, padding_after, pax, sparse::FileLayout};
use crate::{
    error::{Result, refused},
    tree::{Inode, describe_file, read_padded, to_container_ids, walk},
};
use std::{
    collections::HashMap,
    fs::File,
    io::{BufWriter, Write},
    os::unix::fs::MetadataExt as _,
};
use swarm_engine_settings::IdMapping;
use swarm_files::beneath::Directory;
use swarm_protocol::volumes::{CHUNK_BYTES, Entry, Kind};
use tar::{EntryType, Header};

/// The memory for the paths of files with several links. The export fails beyond it.
const LINK_TABLE_BYTES_MAX: usize = 256 << 20;
const LINK_OVERHEAD_BYTES: usize = 96;

/// Writes the end of the archive only if `confirm` succeeds, so that an import refuses the output
/// of a failed export.
pub(crate) fn write_archive(
    root: &Directory,
    ids: &IdMapping,
    output: impl Write,
    confirm: impl FnOnce() -> Result,
) -> Result {
    let mut output = BufWriter::with_capacity(CHUNK_BYTES, output);
    let mut first_paths = HashMap::<_, Vec<u8>>::new();
    let mut table_bytes = 0;

    walk(root, &mut |path, inode| {
        let id = (inode.metadata.dev(), inode.metadata.ino());
        let has_links = inode.metadata.is_file() && inode.metadata.nlink() > 1;
        let original = if has_links { first_paths.get(&id) } else { None };
        write_entry(&mut output, path, inode, ids, original).map_err(|error| error.at(path))?;

        if has_links && original.is_none() {
            table_bytes += path.len() + LINK_OVERHEAD_BYTES;
            first_paths.insert(id, [b"./", path].concat());
        }
        if table_bytes > LINK_TABLE_BYTES_MAX {
            Err(refused("the volume has too many hard links"))
        } else {
            Ok(())
        }
    })?;

    confirm()?;
    output.write_all(&[0; 2 * BLOCK_BYTES])?;
    Ok(output.flush()?)
}

fn write_entry(
    output: &mut impl Write,
    path: &[u8],
    inode: &Inode,
    ids: &IdMapping,
    original: Option<&Vec<u8>>,
) -> Result {
    let mut entry = describe_file(path, inode)?;
    to_container_ids(ids, &mut entry)?;

    let Entry { kind, attributes, .. } = entry;
    let (entry_type, link) = match &kind {
        Kind::File if original.is_some() => (EntryType::Link, original),
        Kind::File => (EntryType::Regular, None),
        Kind::Directory => (EntryType::Directory, None),
        Kind::Symlink(target) => (EntryType::Symlink, Some(&**target)),
        Kind::Fifo => (EntryType::Fifo, None),
        Kind::CharacterDevice(_) => (EntryType::Char, None),
        Kind::BlockDevice(_) => (EntryType::Block, None),
        Kind::Socket => return Ok(()),
    };

    let mut records =
        pax::Records::from([("mtime".to_owned(), pax::format_time(attributes.modified))]);
    for (name, value) in attributes.xattrs {
        let key = pax::xattr_key(&name)
            .ok_or_else(|| refused("the name of an extended attribute is not UTF-8"))?;
        records.insert(key, value.into_vec());
    }

    let contents = if entry_type == EntryType::Regular {
        let file = inode.open()?;
        let layout = FileLayout::of_file(&file, inode.metadata.len())?;
        Some((file, layout))
    } else {
        None
    };
    let sparse_layout =
        contents.as_ref().map(|(_, layout)| layout).filter(|layout| layout.has_holes());
    let directory: &[u8] = if sparse_layout.is_some() { b"./GNUSparseFile.0/" } else { b"./" };

    let mut header = Header::new_ustar();
    let mut set_text = |field: &mut [u8], key: &str, text: &[u8]| {
        let length = text.len().min(field.len());
        field[..length].copy_from_slice(&text[..length]);
        if length < text.len() {
            records.insert(key.to_owned(), text.to_vec());
        }
    };
    set_text(&mut header.as_old_mut().name, "path", &[directory, path].concat());
    set_text(&mut header.as_old_mut().linkname, "linkpath", link.map_or(&[], Vec::as_slice));

    header.set_mode(attributes.mode);
    header.set_uid(attributes.uid.into());
    header.set_gid(attributes.gid.into());
    header.set_mtime(attributes.modified.0.try_into().unwrap_or(0));
    header.set_device_major(libc::major(inode.metadata.rdev()))?;
    header.set_device_minor(libc::minor(inode.metadata.rdev()))?;

    if let Some(layout) = sparse_layout {
        layout.add_records(&mut records, [b"./", path].concat());
    }

    let records = pax::encode(&records);
    write_header(output, header.clone(), EntryType::XHeader, records.len() as u64)?;
    output.write_all(&records)?;
    output.write_all(&[0; BLOCK_BYTES][..padding_after(records.len() as u64)])?;

    match contents {
        Some((file, layout)) => write_file(output, header, &file, &layout),
        None => write_header(output, header, entry_type, 0),
    }
}

fn write_file(output: &mut impl Write, header: Header, file: &File, layout: &FileLayout) -> Result {
    let map = if layout.has_holes() { layout.encode_map() } else { Vec::new() };
    let bytes = map.len() as u64 + layout.data_bytes();
    write_header(output, header, EntryType::Regular, bytes)?;
    output.write_all(&map)?;

    for extent in &layout.extents {
        for start in extent.clone().step_by(CHUNK_BYTES) {
            let chunk = start..extent.end.min(start + CHUNK_BYTES as u64);
            output.write_all(&read_padded(file, &chunk)?)?;
        }
    }

    Ok(output.write_all(&[0; BLOCK_BYTES][..padding_after(bytes)])?)
}

fn write_header(
    output: &mut impl Write,
    mut header: Header,
    entry_type: EntryType,
    bytes: u64,
) -> Result {
    header.set_entry_type(entry_type);
    header.set_size(bytes);
    header.set_cksum();
    Ok(output.write_all(header.as_bytes())?)
}
