//! Repairs the checksums in a mutated archive, which would otherwise stop each reader at the first
//! changed header.

use tar::Header;

const BLOCK_BYTES: usize = 512;
const MAGIC_OFFSET: usize = 257;

pub(crate) fn repair_checksums(input: &[u8]) -> Vec<u8> {
    let mut archive = input.to_vec();
    for block in archive.as_chunks_mut::<BLOCK_BYTES>().0 {
        if block[MAGIC_OFFSET..].starts_with(b"ustar") {
            let mut header = Header::from_byte_slice(block).clone();
            header.set_cksum();
            block.copy_from_slice(header.as_bytes());
        }
    }
    archive
}
