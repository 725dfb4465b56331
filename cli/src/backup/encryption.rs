//! Encrypts and decrypts backup files with age. No other file uses that library.

use super::keys::{DAMAGED, DecryptionFlags, EncryptionFlags};
use crate::error::{CliError, CliResult};
use crate::prompt::read_hidden_line;
use age::secrecy::SecretString;
use age::{DecryptError, Decryptor, Encryptor, Identity, IdentityFile, Recipient, scrypt};
use age_core::format::{FileKey, Stanza};
use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _, Read, Write};
use swarm_files::beneath::{open_input, read_input, read_input_text};

/// Takes 256 MiB and about a second. By default age measures the machine, so a busy machine would
/// write a weak file.
const WORK_FACTOR: u8 = 18;
/// Takes 4 GiB. A file that demands more counts as damaged.
const WORK_FACTOR_MAX: u8 = 22;

/// The passphrase or the public keys that can open new files.
pub(super) struct Recipients(Vec<Box<dyn Recipient>>);

impl Recipients {
    /// Prompts for a passphrase if no flag is set.
    pub(super) fn load(flags: &EncryptionFlags) -> CliResult<Self> {
        flags.load_recipients().map(Self)
    }

    /// Generates the key of one file. With a passphrase, this takes about a second.
    pub(super) fn new_encryptor(&self) -> CliResult<FileEncryptor> {
        let encryptor = Encryptor::with_recipients(self.0.iter().map(Box::as_ref));
        Ok(FileEncryptor(encryptor.map_err(|error| error.to_string())?))
    }
}

pub(super) struct FileEncryptor(Encryptor);

impl FileEncryptor {
    /// Encrypts into `file` what `write_plaintext` writes. An error leaves an incomplete file.
    pub(super) fn encrypt<T>(
        self,
        file: &File,
        write_plaintext: impl FnOnce(&mut dyn Write) -> CliResult<T>,
    ) -> CliResult<T> {
        let mut plaintext = self.0.wrap_output(file)?;
        let output = write_plaintext(&mut plaintext)?;
        plaintext.finish()?;
        Ok(output)
    }
}

/// Returns the plaintext of a file. Damage after the header shows as an error of a read.
pub(super) fn decrypt_file(path: &str, flags: &DecryptionFlags) -> CliResult<Box<dyn Read + Send>> {
    let decryptor = Decryptor::new_buffered(BufReader::new(open_input(path)?)).map_err(
        |error| match error {
            DecryptError::Io(error) if error.raw_os_error().is_some() => error.into(),
            _ => {
                CliError::new("the file is not a backup of a swarm, or it is damaged or incomplete")
            }
        },
    )?;

    let identities = flags.load_identities(decryptor.is_scrypt())?;
    let plaintext = decryptor
        .decrypt(identities.iter().map(|identity| identity.as_ref() as _))
        .map_err(|error| match error {
            // age cannot distinguish a wrong key from a changed byte in the encrypted file key.
            DecryptError::DecryptionFailed | DecryptError::NoMatchingKeys => {
                format!("wrong passphrase or key, or {DAMAGED}")
            }
            _ => DAMAGED.to_owned(),
        })?;

    Ok(Box::new(plaintext))
}

impl EncryptionFlags {
    /// Returns at least one recipient. Prompts for a passphrase if no flag is set.
    fn load_recipients(&self) -> CliResult<Vec<Box<dyn Recipient>>> {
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
    fn load_identities(
        &self,
        needs_passphrase: bool,
    ) -> CliResult<Vec<Box<dyn Identity + Send + Sync>>> {
        if let Some(path) = &self.identity {
            let file = IdentityFile::from_buffer(read_text(path)?.as_bytes()).ok();
            return file
                .and_then(|file| file.into_identities().ok())
                .ok_or_else(|| format!("{path} is not an age identity file").into());
        }

        let passphrases = match &self.passphrase_file {
            Some(path) => read_passphrases(path)?,
            None if !needs_passphrase => {
                return Err("the backup is encrypted to a key: use --identity".into());
            }
            None if io::stdin().is_terminal() => {
                vec![parse_passphrase(&read_hidden_line("Enter passphrase: ", io::stderr())?)?]
            }
            None => {
                return Err(
                    "the backup is encrypted with a passphrase: use --passphrase-file".into()
                );
            }
        };

        Ok(vec![Box::new(AnyPassphrase(passphrases))])
    }
}

/// Tries each passphrase. With several identities, age would stop at the first wrong one.
struct AnyPassphrase(Vec<SecretString>);

impl Identity for AnyPassphrase {
    fn unwrap_stanza(&self, stanza: &Stanza) -> Option<Result<FileKey, DecryptError>> {
        for passphrase in &self.0 {
            let mut identity = scrypt::Identity::new(passphrase.clone());
            identity.set_max_work_factor(WORK_FACTOR_MAX);

            match identity.unwrap_stanza(stanza) {
                Some(Err(DecryptError::DecryptionFailed)) => {}
                outcome => return outcome,
            }
        }
        Some(Err(DecryptError::DecryptionFailed))
    }
}

/// Returns the first line of the decoded file, and then that of its bytes if it differs. A stored
/// backup may be encrypted with the latter, which includes a byte-order mark.
fn read_passphrases(path: &str) -> CliResult<Vec<SecretString>> {
    let bytes = read_input(path).map_err(|error| describe_unreadable(path, &error))?;
    let text = swarm_text::decode(&bytes).map_err(|error| describe_unreadable(path, &error))?;

    match str::from_utf8(&bytes) {
        Ok(undecoded) if undecoded != text => {
            Ok([text.as_str(), undecoded].into_iter().flat_map(parse_passphrase).collect())
        }
        _ => Ok(vec![parse_passphrase(&text)?]),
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
    read_input_text(path).map_err(|error| describe_unreadable(path, &error))
}

fn describe_unreadable(path: &str, error: &io::Error) -> CliError {
    CliError::new(format!("could not read {path}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::NamedTempFile;

    const PLAIN: &[u8] = b"s\xc3\xa9\n";
    const MARKED: &[u8] = b"\xef\xbb\xbfs\xc3\xa9\r\n";
    const UTF_16: &[u8] = b"\xff\xfes\0\xe9\0\r\0\n\0";

    fn save(content: &[u8]) -> NamedTempFile {
        let mut file = NamedTempFile::new().unwrap();
        file.write_all(content).unwrap();
        file
    }

    fn opens(passphrase: &str, passphrase_file: &[u8]) -> bool {
        let mut recipient = scrypt::Recipient::new(passphrase.into());
        recipient.set_work_factor(1);
        let backup = save(&age::encrypt(&recipient, b"state").unwrap());
        let file = save(passphrase_file);
        let flags = DecryptionFlags {
            passphrase_file: Some(file.path().display().to_string()),
            identity: None,
        };

        decrypt_file(backup.path().to_str().unwrap(), &flags)
            .is_ok_and(|plaintext| io::read_to_string(plaintext).unwrap() == "state")
    }

    #[test]
    fn a_passphrase_opens_a_backup_in_each_encoding() {
        for file in [PLAIN, MARKED, UTF_16] {
            assert!(opens("sé", file), "{file:?}");
            assert!(!opens("other", file), "{file:?}");
        }
    }

    #[test]
    fn a_backup_whose_passphrase_includes_the_mark_opens_with_its_file() {
        assert!(opens("\u{feff}sé", MARKED));
        assert!(opens("\u{feff}", b"\xef\xbb\xbf\r\n"));
    }
}
