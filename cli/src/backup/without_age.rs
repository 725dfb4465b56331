//! Replaces `encryption.rs` in a build without the feature `age`, which refuses all backup files.

use super::keys::{DecryptionFlags, EncryptionFlags};
use crate::error::CliResult;
use std::fs::File;
use std::io::{Read, Write};

const REFUSAL: &str = "this swarm was built for the demo, without backup files: run the command \
    through examples/demo/swarm, or run `make build`";

pub(super) enum Recipients {}

impl Recipients {
    pub(super) fn load(_flags: &EncryptionFlags) -> CliResult<Self> {
        Err(REFUSAL.into())
    }

    pub(super) fn new_encryptor(&self) -> CliResult<FileEncryptor> {
        match *self {}
    }
}

pub(super) enum FileEncryptor {}

impl FileEncryptor {
    pub(super) fn encrypt<T>(
        self,
        _file: &File,
        _write_plaintext: impl FnOnce(&mut dyn Write) -> CliResult<T>,
    ) -> CliResult<T> {
        match self {}
    }
}

pub(super) fn decrypt_file(
    _path: &str,
    _flags: &DecryptionFlags,
) -> CliResult<Box<dyn Read + Send>> {
    Err(REFUSAL.into())
}
