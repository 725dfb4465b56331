//! Parses the address of a host.

use crate::error::HostError;
use std::fmt;
use std::str::FromStr;
use swarm_client::{Endpoint, SshTarget, Transport};

/// The node label that holds the [`Destination`] of the node's host. A node cannot write its own
/// labels.
pub const SSH_LABEL: &str = "swarm.ssh";

/// `[ssh://][USER@]HOST[:PORT]`. No part starts with a dash or has a character that a shell
/// interprets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination(SshTarget);

impl Destination {
    /// The name, alias or address, without user and port.
    pub fn host(&self) -> &str {
        &self.0.host
    }

    pub(crate) fn ssh_arguments(&self) -> Vec<String> {
        let user = self.0.user.iter().flat_map(|user| ["-l".into(), user.clone()]);
        let port = self.0.port.iter().flat_map(|port| ["-p".into(), port.to_string()]);
        user.chain(port).chain(["--".into(), self.0.host.clone()]).collect()
    }
}

impl FromStr for Destination {
    type Err = HostError;

    fn from_str(text: &str) -> Result<Self, HostError> {
        let is_plain =
            |part: &str| part.chars().all(|c| c.is_ascii_alphanumeric() || "._-@:".contains(c));
        let url = format!("ssh://{}", text.strip_prefix("ssh://").unwrap_or(text));

        match Endpoint::parse(&url, None).map(|endpoint| endpoint.transport) {
            Ok(Transport::Ssh(target))
                if target.socket.is_none()
                    && is_plain(&target.host)
                    && target.user.as_deref().is_none_or(is_plain) =>
            {
                Ok(Self(target))
            }
            _ => Err(HostError::new(
                format!("invalid ssh destination {text:?}"),
                "expected [USER@]HOST[:PORT]",
            )),
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SshTarget { user, host, port, .. } = &self.0;

        if let Some(user) = user {
            write!(f, "{user}@")?;
        }
        if host.contains(':') {
            write!(f, "[{host}]")?;
        } else {
            f.write_str(host)?;
        }
        if let Some(port) = port {
            write!(f, ":{port}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_prints_as_it_was_parsed() {
        for text in ["h1", "ops@h1.example.com", "ops@192.0.2.1:2222", "ops@[2001:db8::1]:22"] {
            assert_eq!(text.parse::<Destination>().unwrap().to_string(), text);
        }
        assert_eq!(
            "ssh://ops@h1:22".parse::<Destination>().unwrap().ssh_arguments(),
            ["-l", "ops", "-p", "22", "--", "h1"]
        );
    }

    #[test]
    fn options_paths_and_shell_characters_are_refused() {
        for text in
            ["", "-v", "-v@h1", "ops@-v", "h1/path", "a b", "a;b", "$a@h1", "h1:port", "tcp://h1"]
        {
            assert!(text.parse::<Destination>().is_err(), "{text}");
        }
    }
}
