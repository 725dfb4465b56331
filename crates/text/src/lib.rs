//! Decodes the files and the input that a user writes.
//!
//! For example, PowerShell saves a key as UTF-16, and Notepad may put a byte-order mark before it.
//! The mark selects the encoding and is no part of the text. A file without a mark is UTF-8.
//!
//! Invariants:
//! - No other code looks for a mark, and no parser sees one.
//! - The content of a secret or a config is no text. It stays bytes.

use std::io::{self, ErrorKind, Read};

/// # Errors
/// [`ErrorKind::InvalidData`] if a byte is not valid in the encoding.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed {
        let reason = format!("the text is not valid {}", encoding.name());
        return Err(io::Error::new(ErrorKind::InvalidData, reason));
    }
    Ok(text.into_owned())
}

/// Replaces invalid bytes with U+FFFD, for formats whose comments may have any encoding.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> String {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    text.into_owned()
}

/// Reads `input` to its end, and [decodes](decode) it.
pub fn read(mut input: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    input.read_to_end(&mut bytes)?;
    decode(&bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_encoding_gives_the_same_text() {
        for bytes in [
            &b"\xc3\xa9\r\n"[..],
            b"\xef\xbb\xbf\xc3\xa9\r\n",
            b"\xff\xfe\xe9\0\r\0\n\0",
            b"\xfe\xff\0\xe9\0\r\0\n",
        ] {
            assert_eq!(read(bytes).unwrap(), "é\r\n", "{bytes:?}");
            assert_eq!(decode_lossy(bytes), "é\r\n", "{bytes:?}");
        }
    }

    #[test]
    fn an_invalid_byte_is_an_error_unless_the_caller_accepts_losses() {
        assert_eq!(decode(b"a\xe9").unwrap_err().to_string(), "the text is not valid UTF-8");
        assert_eq!(decode(b"\xff\xfea").unwrap_err().to_string(), "the text is not valid UTF-16LE");
        assert_eq!(decode_lossy(b"a\xe9"), "a\u{fffd}");
    }
}
