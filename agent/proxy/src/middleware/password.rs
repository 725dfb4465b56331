//! Verifies a password against a hash of `htpasswd`.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::prelude::{BASE64_STANDARD, Engine};
use md5::{Digest, Md5};
use subtle::ConstantTimeEq;
use swarm_routing::middleware::PasswordHash;

const CRYPT_ALPHABET: &[u8; 64] =
    b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const MD5_CRYPT_ROUNDS: usize = 1000;
/// MD5-crypt prints its digest as one number with the bytes in this order, the least significant
/// first.
const MD5_CRYPT_BYTE_ORDER: [usize; 16] = [12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11];

/// Takes up to seconds of CPU time. A malformed hash matches no password.
pub(super) fn verify_password(password: &[u8], hash: &PasswordHash) -> bool {
    match hash {
        PasswordHash::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
        PasswordHash::Md5Crypt { magic, salt, digest } => {
            md5_crypt(password, magic, salt).ct_eq(digest.as_bytes()).into()
        }
        PasswordHash::Sha1(expected) => {
            let actual = BASE64_STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password));
            actual.as_bytes().ct_eq(expected.as_bytes()).into()
        }
    }
}

fn md5_crypt(password: &[u8], magic: &str, salt: &str) -> [u8; 22] {
    let md5 = |parts: &[&[u8]]| -> [u8; 16] {
        parts.iter().fold(Md5::new(), Md5::chain_update).finalize().into()
    };

    let salt = salt.as_bytes();
    let filler: Vec<u8> =
        md5(&[password, salt, password]).into_iter().cycle().take(password.len()).collect();
    let length_bits =
        (0..usize::BITS).map(|shift| password.len() >> shift).take_while(|rest| *rest != 0);
    let length_code: Vec<u8> =
        length_bits.map(|rest| if rest & 1 == 1 { 0 } else { password[0] }).collect();
    let mut state = md5(&[password, magic.as_bytes(), salt, &filler, &length_code]);

    for round in 0..MD5_CRYPT_ROUNDS {
        let mut parts: [&[u8]; 4] = [
            &state,
            if round % 3 == 0 { &[] } else { salt },
            if round % 7 == 0 { &[] } else { password },
            password,
        ];
        if round % 2 == 1 {
            parts.swap(0, 3);
        }
        state = md5(&parts);
    }

    let number = u128::from_le_bytes(MD5_CRYPT_BYTE_ORDER.map(|index| state[index]));
    std::array::from_fn(|index| CRYPT_ALPHABET[((number >> (6 * index)) & 63) as usize])
}
