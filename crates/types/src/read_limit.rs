//! Bounds what a parser of a library reads for one item.
//!
//! The `tar` crate buffers a long name before it returns the entry, so a header that announces 8
//! GiB takes that much memory. The caller cannot check the length first, but it can give the
//! library a reader that fails after 1 MiB.

use std::{
    cell::Cell,
    io::{self, ErrorKind, Read},
};

/// Limits the headers of one entry of a tar archive, with its long names and extended attributes.
pub const TAR_HEADER_BYTES_MAX: u64 = 1 << 20;

/// Counts the bytes of the current item. The caller keeps it, while a parser owns the
/// [`LimitedReader`].
#[derive(Debug)]
pub struct ReadLimit {
    item: &'static str,
    bytes_max: u64,
    used_bytes: Cell<u64>,
    is_suspended: Cell<bool>,
}

impl ReadLimit {
    /// `item` is the subject of the error, such as "a header of the archive". The first item begins
    /// at once.
    #[must_use]
    pub fn new(item: &'static str, bytes_max: u64) -> Self {
        Self { item, bytes_max, used_bytes: Cell::new(0), is_suspended: Cell::new(false) }
    }

    /// Limits the headers of each entry of a tar archive. Suspend it for the contents.
    #[must_use]
    pub fn for_tar_headers() -> Self {
        Self::new("a header of the archive", TAR_HEADER_BYTES_MAX)
    }

    pub fn wrap<R: Read>(&self, input: R) -> LimitedReader<'_, R> {
        LimitedReader { input, limit: self }
    }

    /// Begins the next item.
    pub fn restart(&self) {
        self.used_bytes.set(0);
        self.is_suspended.set(false);
    }

    /// Counts nothing until the next restart. This is for contents that the caller streams.
    pub fn suspend(&self) {
        self.is_suspended.set(true);
    }

    /// Takes back bytes that another limit covers.
    pub fn refund(&self, bytes: u64) {
        self.used_bytes.set(self.used_bytes.get().saturating_sub(bytes));
    }

    /// Returns the bytes of the current item so far.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.get()
    }

    /// Fails with [`ErrorKind::FileTooLarge`] if the current item has exceeded the limit.
    pub fn check(&self) -> io::Result<()> {
        if self.used_bytes.get() > self.bytes_max {
            return Err(io::Error::new(
                ErrorKind::FileTooLarge,
                format!("{} exceeds {} bytes", self.item, self.bytes_max),
            ));
        }
        Ok(())
    }
}

/// Fails the read that takes an item beyond its [`ReadLimit`].
#[derive(Debug)]
pub struct LimitedReader<'a, R> {
    input: R,
    limit: &'a ReadLimit,
}

impl<R: Read> Read for LimitedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        if !self.limit.is_suspended.get() {
            self.limit.used_bytes.set(self.limit.used_bytes.get() + count as u64);
            self.limit.check()?;
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_may_reach_the_limit_but_not_exceed_it() {
        let limit = ReadLimit::new("a word", 4);
        let mut reader = limit.wrap(io::repeat(b'a'));

        reader.read_exact(&mut [0; 4]).unwrap();
        limit.suspend();
        reader.read_exact(&mut [0; 100]).unwrap();
        limit.restart();
        reader.read_exact(&mut [0; 4]).unwrap();
        limit.refund(1);
        reader.read_exact(&mut [0; 1]).unwrap();

        assert_eq!(
            reader.read_exact(&mut [0; 1]).unwrap_err().to_string(),
            "a word exceeds 4 bytes"
        );
    }
}
