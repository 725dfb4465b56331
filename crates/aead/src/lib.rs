//! Authenticated encryption with XChaCha20-Poly1305 for data at rest.
//!
//! For example, [`Cipher::seal`] turns 100 bytes into 140: the nonce, the ciphertext and the tag.
//! If one of these bytes changes on the disk, [`Cipher::open`] returns `None`.
//!
//! The cipher is generic code, which is compiled as part of the crate that uses it. This crate is
//! optimized in every profile, so that development builds seal a megabyte in milliseconds and the
//! crates that call it need no optimization of their own.
//!
//! **Invariant:** no bytes of a message that fails authentication are returned.

use chacha20poly1305::{AeadInOut, KeyInit, Tag, XChaCha20Poly1305, XNonce};

/// Length of a nonce. 192 bits are enough to draw nonces at random.
pub const NONCE_BYTES: usize = 24;
const TAG_BYTES: usize = 16;
/// How much longer a sealed message is than its plaintext.
pub const OVERHEAD_BYTES: usize = NONCE_BYTES + TAG_BYTES;

/// A cipher with its key, which is wiped from memory on drop.
pub struct Cipher(XChaCha20Poly1305);

impl Cipher {
    /// Creates a cipher from a random key.
    #[must_use]
    pub fn new(key: &[u8; 32]) -> Self {
        Self(XChaCha20Poly1305::new(key.into()))
    }

    /// Appends nonce, ciphertext and tag to `sealed`. A nonce must never be used twice with the
    /// same key.
    pub fn seal(
        &self,
        nonce: [u8; NONCE_BYTES],
        associated_data: &[u8],
        plaintext: &[u8],
        sealed: &mut Vec<u8>,
    ) {
        sealed.reserve(OVERHEAD_BYTES + plaintext.len());
        sealed.extend_from_slice(&nonce);
        let start = sealed.len();
        sealed.extend_from_slice(plaintext);

        let tag = self
            .0
            .encrypt_inout_detached(
                &XNonce::from(nonce),
                associated_data,
                (&mut sealed[start..]).into(),
            )
            .expect("a message in memory is shorter than the 256 GiB limit of the cipher");
        sealed.extend_from_slice(&tag);
    }

    /// Returns the plaintext, or `None` if the message was altered or sealed with another key or
    /// other associated data.
    #[must_use]
    pub fn open(&self, associated_data: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk::<NONCE_BYTES>()?;
        let (ciphertext, tag) = rest.split_last_chunk::<TAG_BYTES>()?;

        let mut plaintext = ciphertext.to_vec();
        let nonce = XNonce::from(*nonce);
        let tag = Tag::from(*tag);
        self.0
            .decrypt_inout_detached(&nonce, associated_data, plaintext.as_mut_slice().into(), &tag)
            .ok()?;
        Some(plaintext)
    }
}
