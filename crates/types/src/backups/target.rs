//! Describes where the cluster stores its backups, and the key that encrypts them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::{fmt, ops::RangeInclusive};

/// No slow hash protects the key, so a password that a person can remember is too weak.
const KEY_CHARACTERS: RangeInclusive<usize> = 32..=1024;

/// A bucket or a directory for backups. An empty field has the default of the AWS tools.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct BackupTarget {
    /// `s3://BUCKET[/PREFIX]` or `file:///DIRECTORY`.
    #[serde(rename = "URL")]
    pub url: String,
    /// The URL of an S3 service other than Amazon's.
    pub endpoint: String,
    pub region: String,
    /// Without it, the leader uses the role of its EC2 instance.
    #[serde(rename = "AccessKeyID")]
    pub access_key_id: String,
    pub secret_access_key: String,
    pub session_token: String,
    /// Additional root certificates for the endpoint, as PEM.
    #[serde(rename = "CABundle")]
    pub ca_bundle: String,
}

/// The parts of the URL of a [`BackupTarget`], without trailing slashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupLocation<'a> {
    Bucket { name: &'a str, prefix: &'a str },
    Directory(&'a str),
}

/// The line in a key file. It is also the password of each restic repository.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String")]
pub struct BackupKey(String);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBackupTarget {
    #[error("the target of a backup must be s3://BUCKET[/PREFIX] or file:///DIRECTORY")]
    Url,
    #[error("the S3 endpoint must be an http:// or https:// URL without credentials")]
    Endpoint,
    #[error("the S3 credentials need both an access key ID and a secret access key")]
    IncompleteCredentials,
    #[error("the S3 region, access key ID and session token must be ASCII without spaces")]
    Characters,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a backup key is one line of at least 32 random characters without spaces")]
pub struct InvalidBackupKey;

impl BackupTarget {
    /// Validates all fields.
    pub fn location(&self) -> Result<BackupLocation<'_>, InvalidBackupTarget> {
        let url = self.url.trim_end_matches('/');
        if let Some(directory) = url.strip_prefix("file://")
            && directory.strip_prefix('/').is_some_and(is_plain_path)
        {
            return Ok(BackupLocation::Directory(directory));
        }

        let path = url
            .strip_prefix("s3://")
            .filter(|path| is_plain_path(path))
            .ok_or(InvalidBackupTarget::Url)?;
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        if !has_only(name, b"-._") {
            return Err(InvalidBackupTarget::Url);
        }

        let host = self
            .endpoint
            .strip_prefix("https://")
            .or_else(|| self.endpoint.strip_prefix("http://"));
        let has_valid_host =
            host.is_some_and(|host| !host.is_empty() && has_only(host, b"-._:/[]"));
        if !self.endpoint.is_empty() && !has_valid_host {
            return Err(InvalidBackupTarget::Endpoint);
        }

        if self.access_key_id.is_empty() != self.secret_access_key.is_empty() {
            return Err(InvalidBackupTarget::IncompleteCredentials);
        }
        let has_valid_characters = has_only(&self.region, b"-._")
            && is_graphic(&self.access_key_id)
            && is_graphic(&self.session_token);
        if !has_valid_characters {
            return Err(InvalidBackupTarget::Characters);
        }

        Ok(BackupLocation::Bucket { name, prefix })
    }

    /// Returns the argument of `restic -r` for a repository below the target.
    #[must_use]
    pub fn restic_url(&self, repository: &str) -> String {
        let url = self.url.trim_end_matches('/');
        let endpoint = if self.endpoint.is_empty() {
            "s3.amazonaws.com"
        } else {
            self.endpoint.trim_end_matches('/')
        };

        match url.strip_prefix("s3://") {
            Some(path) => format!("s3:{endpoint}/{path}/{repository}"),
            None => format!("{}/{repository}", url.trim_start_matches("file://")),
        }
    }
}

fn is_plain_path(path: &str) -> bool {
    !path.contains(char::is_control) && path.split('/').all(|name| !matches!(name, "" | "." | ".."))
}

fn has_only(text: &str, punctuation: &[u8]) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(&byte))
}

fn is_graphic(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

impl fmt::Debug for BackupTarget {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("BackupTarget").field("url", &self.url).finish_non_exhaustive()
    }
}

impl BackupKey {
    #[must_use]
    pub fn from_random(bytes: [u8; 32]) -> Self {
        Self(hex::encode(bytes))
    }

    /// Ignores surrounding white space, as restic does in a password file.
    pub fn parse(text: &str) -> Result<Self, InvalidBackupKey> {
        let line = text.trim();
        if KEY_CHARACTERS.contains(&line.len()) && is_graphic(line) {
            Ok(Self(line.to_owned()))
        } else {
            Err(InvalidBackupKey)
        }
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for BackupKey {
    type Error = InvalidBackupKey;

    fn try_from(text: String) -> Result<Self, InvalidBackupKey> {
        Self::parse(&text)
    }
}

impl fmt::Debug for BackupKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("BackupKey(..)")
    }
}
