//! Checks and builds packs. A pack has encrypted blobs, an encrypted header that lists them, and
//! the length of that header.

use super::cipher::{Cipher, bytes_of, decompress, hash, id_of};
use crate::error::damaged;
use aws_lc_rs::digest;
use rustic_core::{Id, repofile::BlobType};
use serde::{Deserialize, Serialize};
use std::{io::Read, num::NonZeroU32, ops::Range};
use swarm_protocol::volumes::VolumeError;

/// A backup holds about six packs in memory.
pub(crate) const PACK_BYTES: u32 = 8 << 20;
/// The largest chunk of restic. Only the listing of a directory may be larger, and it is never
/// decompressed as a whole.
const PLAIN_BYTES_MAX: u32 = 8 << 20;
/// A nonce and a tag.
const SEAL_BYTES: u32 = 32;
/// A pack of [`PACK_BYTES`] has this many empty blobs. A pack with more is invalid, because its
/// index file could exceed the limit.
const PACK_BLOBS_MAX: usize = (PACK_BYTES / SEAL_BYTES) as usize;

/// A chunk of a file or the listing of a directory, as an index describes it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Blob {
    pub(crate) id: Id,
    #[serde(rename = "type")]
    pub(crate) kind: BlobType,
    pub(crate) offset: u32,
    pub(crate) length: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) uncompressed_length: Option<NonZeroU32>,
}

/// Contents that match the ID of their blob.
pub(super) enum BlobContents {
    Plain(Vec<u8>),
    Compressed(Vec<u8>),
}

impl Blob {
    pub(crate) fn range(&self) -> Range<usize> {
        self.offset as usize..self.offset as usize + self.length as usize
    }

    pub(crate) fn plain_bytes(&self) -> u64 {
        self.uncompressed_length
            .map_or(self.length.saturating_sub(SEAL_BYTES), NonZeroU32::get)
            .into()
    }

    /// Includes the entry in the header.
    pub(crate) fn stored_bytes(&self) -> u64 {
        u64::from(self.length) + if self.uncompressed_length.is_some() { 41 } else { 37 }
    }

    pub(crate) fn unseal_chunk(&self, cipher: &Cipher, sealed: &[u8]) -> Option<Vec<u8>> {
        if let BlobContents::Plain(plain) = self.unseal(cipher, sealed)? {
            Some(plain)
        } else {
            None
        }
    }

    pub(super) fn unseal(&self, cipher: &Cipher, sealed: &[u8]) -> Option<BlobContents> {
        let data = cipher.unseal(sealed)?;
        let plain = match self.uncompressed_length.map(NonZeroU32::get) {
            None => data,
            Some(bytes @ ..=PLAIN_BYTES_MAX) => {
                zstd::bulk::decompress(&data, bytes as usize).ok()?
            }
            Some(bytes) => {
                let is_valid = self.kind == BlobType::Tree
                    && hash_compressed(&data, bytes as usize)? == self.id;
                return is_valid.then_some(BlobContents::Compressed(data));
            }
        };

        let is_valid = plain.len() as u64 == self.plain_bytes() && hash(&plain) == self.id;
        is_valid.then_some(BlobContents::Plain(plain))
    }
}

fn hash_compressed(compressed: &[u8], mut remaining_bytes: usize) -> Option<Id> {
    let mut plain = decompress(compressed).ok()?;
    let mut context = digest::Context::new(&digest::SHA256);
    let mut buffer = vec![0; 128 << 10];

    while let count @ 1.. = plain.read(&mut buffer).ok()? {
        remaining_bytes = remaining_bytes.checked_sub(count)?;
        context.update(&buffer[..count]);
    }

    if remaining_bytes == 0 { Some(id_of(context.finish())) } else { None }
}

pub(super) fn pack_bytes(blobs: &[Blob]) -> u64 {
    blobs.iter().map(Blob::stored_bytes).sum::<u64>() + u64::from(SEAL_BYTES) + 4
}

pub(crate) fn damaged_pack(pack: Id) -> VolumeError {
    damaged(format!("the pack {} is missing or has wrong contents", pack.to_hex().as_str()))
}

/// Returns the blobs if they fill the pack, have one type, and match their IDs.
pub(crate) fn check_pack(cipher: &Cipher, pack: &[u8]) -> Option<Vec<Blob>> {
    let (rest, header_bytes) = pack.split_last_chunk()?;
    let body_bytes = rest.len().checked_sub(u32::from_le_bytes(*header_bytes) as usize)?;
    let (body, header) = rest.split_at(body_bytes);
    let header = cipher.unseal(header)?;
    let blobs = read_header(&header)?;

    let kind = blobs.first()?.kind;
    let has_one_kind = blobs.iter().all(|blob| blob.kind == kind);
    if !has_one_kind || blobs.last()?.range().end != body.len() {
        return None;
    }

    for blob in &blobs {
        blob.unseal(cipher, &body[blob.range()])?;
    }
    Some(blobs)
}

fn read_header(mut header: &[u8]) -> Option<Vec<Blob>> {
    let mut blobs = Vec::new();
    let mut offset = 0_u32;
    while !header.is_empty() {
        if blobs.len() == PACK_BLOBS_MAX {
            return None;
        }

        let blob = read_header_entry(&mut header, offset)?;
        offset = offset.checked_add(blob.length)?;
        blobs.push(blob);
    }
    Some(blobs)
}

/// The first byte has 1 for a tree, plus 2 for a compressed blob.
fn read_header_entry(header: &mut &[u8], offset: u32) -> Option<Blob> {
    let flags = *header.split_off_first().filter(|flags| **flags < 4)?;
    let mut read_number = || Some(u32::from_le_bytes(header.split_off(..4)?.try_into().ok()?));
    let length = read_number()?;

    let uncompressed_length =
        if flags & 2 == 0 { None } else { Some(NonZeroU32::new(read_number()?)?) };
    let kind = if flags & 1 == 0 { BlobType::Data } else { BlobType::Tree };
    Some(Blob {
        id: Id::new(header.split_off(..32)?.try_into().ok()?),
        kind,
        offset,
        length,
        uncompressed_length,
    })
}

#[derive(Default)]
pub(crate) struct PackBuilder {
    body: Vec<u8>,
    header: Vec<u8>,
}

impl PackBuilder {
    pub(crate) fn bytes(&self) -> usize {
        self.body.len()
    }

    pub(crate) fn add_sealed(&mut self, blob: &Blob, sealed: &[u8]) {
        self.body.extend_from_slice(sealed);

        let flags = u8::from(blob.kind == BlobType::Tree)
            + 2 * u8::from(blob.uncompressed_length.is_some());
        self.header.push(flags);
        self.header.extend((sealed.len() as u32).to_le_bytes());
        if let Some(bytes) = blob.uncompressed_length {
            self.header.extend(bytes.get().to_le_bytes());
        }
        self.header.extend(bytes_of(blob.id));
    }

    pub(crate) fn add_plain(&mut self, cipher: &Cipher, kind: BlobType, plain: &[u8]) -> Id {
        let id = hash(plain);
        self.add_sealed(
            &Blob { id, kind, offset: 0, length: 0, uncompressed_length: None },
            &cipher.seal(plain),
        );
        id
    }

    pub(crate) fn finish(mut self, cipher: &Cipher) -> Vec<u8> {
        let header = cipher.seal(&self.header);
        self.body.extend_from_slice(&header);
        self.body.extend((header.len() as u32).to_le_bytes());
        self.body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_lists_a_limited_number_of_blobs() {
        let empty_chunk = [0; 37];

        let counts = [0, 1].map(|excess| {
            read_header(&empty_chunk.repeat(PACK_BLOBS_MAX + excess)).map(|blobs| blobs.len())
        });

        assert_eq!(counts, [Some(PACK_BLOBS_MAX), None]);
    }
}
