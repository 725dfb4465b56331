//! Loads the passphrase or the age keys of a backup.

use crate::error::{CliError, CliResult};
use crate::prompt::read_hidden_line;
use age::secrecy::SecretString;
use age::{Identity, IdentityFile, Recipient, scrypt};
use std::io::{self, IsTerminal as _};
use swarm_files::beneath::read_input_text;

/// Takes 256 MiB and about a second. By default age measures the machine, so a busy machine would
/// write a weak file.
const WORK_FACTOR: u8 = 18;
/// Takes 4 GiB. A file that demands more counts as damaged.
const WORK_FACTOR_MAX: u8 = 22;

#[derive(clap::Args, Debug, Default, PartialEq)]
pub(super) struct EncryptionFlags {
    /// Encrypt with the passphrase in the first line of this file
    #[arg(long, value_name = "file", conflicts_with_all = ["recipient", "recipients_file"])]
    passphrase_file: Option<String>,
    /// Encrypt to this age public key
    #[arg(long, value_name = "list")]
    recipient: Vec<String>,
    /// Encrypt to the age public keys in this file, one per line
    #[arg(long, value_name = "file")]
    recipients_file: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct DecryptionFlags {
    /// Decrypt with the passphrase in the first line of this file
    #[arg(long, value_name = "file", conflicts_with = "identity")]
    passphrase_file: Option<String>,
    /// Decrypt with the age private keys in this file
    #[arg(long, value_name = "file")]
    identity: Option<String>,
}

impl EncryptionFlags {
    /// Returns at least one recipient. Prompts for a passphrase if no flag is set.
    pub(super) fn load_recipients(&self) -> CliResult<Vec<Box<dyn Recipient>>> {
        let mut recipients = Vec::new();
        for key in &self.recipient {
            recipients.push(parse_recipient(key).map_err(|error| error.context("--recipient"))?);
        }
        for path in &self.recipients_file {
            recipients.extend(read_recipients(path)?);
        }
        if recipients.is_empty() {
            let text =
                self.passphrase_file.as_deref().map_or_else(prompt_new_passphrase, read_text)?;
            let mut recipient = scrypt::Recipient::new(parse_passphrase(&text)?);
            recipient.set_work_factor(WORK_FACTOR);
            recipients.push(Box::new(recipient));
        }
        Ok(recipients)
    }
}

impl DecryptionFlags {
    /// Prompts for a passphrase if the file needs one and no flag is set.
    pub(super) fn load_identities(
        &self,
        needs_passphrase: bool,
    ) -> CliResult<Vec<Box<dyn Identity + Send + Sync>>> {
        if let Some(path) = &self.identity {
            let file = IdentityFile::from_buffer(read_text(path)?.as_bytes()).ok();
            return file
                .and_then(|file| file.into_identities().ok())
                .ok_or_else(|| format!("{path} is not an age identity file").into());
        }
        let text = match &self.passphrase_file {
            Some(path) => read_text(path)?,
            None if !needs_passphrase => {
                return Err("the backup is encrypted to a key: use --identity".into());
            }
            None if io::stdin().is_terminal() => {
                read_hidden_line("Enter passphrase: ", io::stderr())?
            }
            None => {
                return Err(
                    "the backup is encrypted with a passphrase: use --passphrase-file".into()
                );
            }
        };
        let mut identity = scrypt::Identity::new(parse_passphrase(&text)?);
        identity.set_max_work_factor(WORK_FACTOR_MAX);
        Ok(vec![Box::new(identity)])
    }
}

fn read_recipients(path: &str) -> CliResult<Vec<Box<dyn Recipient>>> {
    let mut recipients = Vec::new();
    for (line, number) in read_text(path)?.lines().map(str::trim).zip(1..) {
        if !line.is_empty() && !line.starts_with('#') {
            recipients.push(
                parse_recipient(line)
                    .map_err(|error| error.context(&format!("{path}:{number}")))?,
            );
        }
    }
    if recipients.is_empty() {
        Err(format!("{path} contains no public key").into())
    } else {
        Ok(recipients)
    }
}

/// The error omits `key`, because the operator may have passed a private key by mistake.
#[expect(deprecated, reason = "Debian's age supports only X25519 keys")]
fn parse_recipient(key: &str) -> CliResult<Box<dyn Recipient>> {
    if let Ok(recipient) = key.parse::<age::pq::Recipient>() {
        return Ok(Box::new(recipient));
    }
    Ok(Box::new(
        key.parse::<age::x25519::Recipient>().map_err(|_| "not an age public key (age1...)")?,
    ))
}

fn prompt_new_passphrase() -> CliResult<String> {
    if !io::stdin().is_terminal() {
        return Err(
            "a backup is always encrypted: use --passphrase-file, --recipient or --recipients-file"
                .into(),
        );
    }
    let passphrase = read_hidden_line("Enter passphrase: ", io::stderr())?;
    if passphrase != read_hidden_line("Confirm passphrase: ", io::stderr())? {
        return Err("the passphrases do not match".into());
    }
    Ok(passphrase)
}

fn parse_passphrase(text: &str) -> CliResult<SecretString> {
    text.lines()
        .next()
        .filter(|line| !line.is_empty())
        .map(SecretString::from)
        .ok_or_else(|| "the passphrase is empty".into())
}

fn read_text(path: &str) -> CliResult<String> {
    read_input_text(path).map_err(|error| CliError::new(format!("could not read {path}: {error}")))
}
