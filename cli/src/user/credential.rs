//! Requests a credential for `user create` and `user rotate`, and hands it to the admin.

use super::context_file::ContextFile;
use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation, values};
use crate::error::{CliError, CliResult};
use crate::output::{print_line, print_to_stderr, warn};
use crate::times::to_seconds_text;
use std::net::Ipv6Addr;
use swarm_client::go_reason;
use swarm_types::Nanos;
use swarm_types::access::{CredentialKind, CredentialRequest, IssuedCredential};

#[derive(clap::Args, Debug)]
pub(super) struct CredentialFlags {
    /// Write a file for "docker context import", or "-" for stdout; it holds the client certificate
    /// and its key
    #[arg(short = 'o', long, value_name = "string")]
    output: Option<String>,
    /// Print a token instead of issuing a certificate; the file of --output then holds no secret
    #[arg(long, boolean_flag())]
    token: Option<bool>,
    /// Validity period of the credential (s|m|h|d) (default 90d)
    #[arg(long, value_name = "duration", value_parser = parse_expiry)]
    expiry: Option<Nanos>,
    /// Host that the client connects to, with an optional port (default: the first --api-host, else
    /// the leader)
    #[arg(long, value_name = "string", value_parser = parse_address)]
    host: Option<ManagerAddress>,
}

impl CredentialFlags {
    pub(super) fn to_request(&self) -> CredentialRequest {
        let kind =
            if self.is_token() { CredentialKind::Token } else { CredentialKind::Certificate };
        CredentialRequest { kind, expiry: self.expiry.unwrap_or_default(), keep: false }
    }

    fn is_token(&self) -> bool {
        self.token.unwrap_or_default()
    }

    pub(super) async fn issue(
        &self,
        path: &str,
        request: &impl serde::Serialize,
        invocation: &Invocation,
        cli: &Cli,
    ) -> CliResult {
        let file = match (self.output.as_deref(), self.is_token()) {
            (None, false) => {
                return Err(invocation
                    .flag_error("specify --output FILE for a client certificate, or --token"));
            }
            (Some("-"), true) => {
                return Err(invocation
                    .flag_error("--token and --output - cannot both write to standard output"));
            }
            (None, true) => None,
            (Some(target), _) => Some(
                ContextFile::reserve(target)
                    .map_err(|e| format!("cannot write {target}: {}", go_reason(&e)))?,
            ),
        };

        let issued: IssuedCredential = cli.api.post(path, request).await?;
        let name = &issued.user.name;
        self.deliver(&issued, file).map_err(|error| {
            format!(
                "the new credential of user {name} is lost: {error}\nIssue another with 'swarm \
                 user rotate {name}'."
            )
        })?;

        issued.warnings.iter().for_each(|warning| warn(&format!("WARNING: {warning}")));
        Ok(())
    }

    fn deliver(&self, issued: &IssuedCredential, file: Option<ContextFile>) -> CliResult {
        let address = self.choose_address(&issued.addresses)?;

        if let Some(file) = file {
            file.write(issued, &address).map_err(|error| CliError::new(go_reason(&error)))?;
        }
        if self.is_token() {
            print_line(&issued.token)?;
        }

        print_to_stderr(anstyle::Style::new(), &self.instructions(issued, &address));
        Ok(())
    }

    fn choose_address(&self, offered: &[String]) -> CliResult<String> {
        let (first_host, api_port) = offered
            .first()
            .and_then(|first| first.rsplit_once(':'))
            .ok_or("the manager named no address")?;
        let Some(ManagerAddress { host, port }) = &self.host else {
            return Ok(format!("{first_host}:{api_port}"));
        };

        let address = format!("{host}:{api_port}");
        if !offered.contains(&address) {
            warn(&format!(
                "WARNING: the certificates of the managers may lack the name {host}; add it to \
                 'swarm update --api-host'"
            ));
        }
        Ok(port.map_or(address, |port| format!("{host}:{port}")))
    }

    fn instructions(&self, issued: &IssuedCredential, address: &str) -> String {
        let summary = format!(
            "The {} of user {} is valid until {}.",
            self.to_request().kind,
            issued.user.name,
            to_seconds_text(issued.expires_at)
        );

        let context = match self.output.as_deref() {
            Some("-") => return summary,
            Some(file) => format!("docker context import prod {file}"),
            None => format!(
                "echo '{}' >ca.pem\n    docker context create prod --docker \
                 host=tcp://{address},ca=ca.pem",
                issued.ca_certificate.trim_end()
            ),
        };

        let (notice, variable) = match self.is_token() {
            true => {
                ("It is shown only once", "DOCKER_CUSTOM_HEADERS=\"Authorization=Bearer $TOKEN\" ")
            }
            false => ("Keep the file secret", ""),
        };
        format!(
            "{summary} {notice}.\nTo connect to {address}, run:\n\n    {context}\n    \
             {variable}docker --context prod stack ls\n"
        )
    }
}

pub(crate) fn parse_expiry(text: &str) -> Result<Nanos, &'static str> {
    values::duration_with_days(text)
        .ok()
        .filter(|nanos| *nanos > 0)
        .ok_or("expected a positive duration such as 90d or 12h")
}

#[derive(Debug, Clone)]
struct ManagerAddress {
    /// An IPv6 address has brackets.
    host: String,
    port: Option<u16>,
}

fn parse_address(text: &str) -> Result<ManagerAddress, &'static str> {
    const EXPECTED: &str = "expected HOST or HOST:PORT";
    let text = text.strip_prefix("tcp://").unwrap_or(text);
    let ipv6 = |host: &str| {
        host.trim_matches(['[', ']']).parse::<Ipv6Addr>().ok().map(|address| format!("[{address}]"))
    };

    // The last colon of a bare IPv6 address does not start a port.
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if ipv6(text).is_none() => {
            (host, Some(port.parse().map_err(|_| EXPECTED)?))
        }
        _ => (text, None),
    };

    let is_name =
        !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
    let host = if is_name { host.to_ascii_lowercase() } else { ipv6(host).ok_or(EXPECTED)? };
    Ok(ManagerAddress { host, port })
}
