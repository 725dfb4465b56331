//! The flags that name the passphrase or the age keys of a backup file.

/// The error for a file that no key opens completely.
pub(super) const DAMAGED: &str = "the backup is damaged or incomplete";

#[derive(clap::Args, Debug, Default, PartialEq)]
pub(super) struct EncryptionFlags {
    /// Encrypt with the passphrase in the first line of this file
    #[arg(long, value_name = "file", conflicts_with_all = ["recipient", "recipients_file"])]
    pub(super) passphrase_file: Option<String>,
    /// Encrypt to this age public key
    #[arg(long, value_name = "list")]
    pub(super) recipient: Vec<String>,
    /// Encrypt to the age public keys in this file, one per line
    #[arg(long, value_name = "file")]
    pub(super) recipients_file: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct DecryptionFlags {
    /// Decrypt with the passphrase in the first line of this file
    #[arg(long, value_name = "file", conflicts_with = "identity")]
    pub(super) passphrase_file: Option<String>,
    /// Decrypt with the age private keys in this file
    #[arg(long, value_name = "file")]
    pub(super) identity: Option<String>,
}
