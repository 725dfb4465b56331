//! Sends a person to the provider, and receives the redirect with the code.
//!
//! A browser on this machine delivers the redirect to a port on the loopback. A browser on another
//! machine fails to, and the person pastes its address. Unlike the device flow, this works with
//! every provider.

use super::cluster::Cluster;
use crate::error::CliResult;
use crate::output::{print_to_stderr, warn};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{io, net::Ipv4Addr, process::Stdio, time::Duration};
use swarm_client::{Environment, go_reason};
use swarm_engine_api::Query;
use swarm_types::access::{SsoAuthorization, SsoLoginRequest, SsoTarget};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// Some providers compare the port of a redirect, as Gitea does for a client with a secret. Admins
/// have registered this one, so it never changes.
const PORT: u16 = 12376;
const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);
/// Browsers open connections in advance, and every user of this machine can reach the port.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECTIONS_MAX: usize = 32;
const HEAD_BYTES_MAX: u64 = 64 << 10;

/// Returns the program that opens a link, or `None` on a machine without a desktop.
pub(super) fn find_opener(environment: &Environment) -> Option<&str> {
    let has_display = environment.get("DISPLAY").or(environment.get("WAYLAND_DISPLAY")).is_some();
    match environment.get("BROWSER") {
        Some(program) => Some(program),
        None if cfg!(target_os = "macos") => Some("open"),
        None if has_display => Some("xdg-open"),
        None => None,
    }
}

pub(super) async fn request_code(
    cluster: &Cluster,
    mut target: SsoTarget,
    opener: Option<&str>,
) -> CliResult<SsoLoginRequest> {
    let listener = listen().await?;
    target.loopback_port = Some(listener.local_addr()?.port());

    let SsoAuthorization { url, state, verifier } = cluster.start_login(&target).await?;
    // The opener would also run a file, or take an option.
    if !url.starts_with("https://") {
        return Err(format!("the cluster names an invalid login page {url:?}").into());
    }
    show_link(&url, opener);

    let expected = ExpectedRedirect { path: target.loopback_path(), state };
    let query = timeout(LOGIN_TIMEOUT, wait_for_redirect(&listener, &expected))
        .await
        .map_err(|_| format!("no login within {} minutes", LOGIN_TIMEOUT.as_secs() / 60))??;

    let code = query.get("code").to_owned();
    if code.is_empty() {
        let reason = format!("{} {}", query.get("error"), query.get("error_description"));
        return Err(format!("the provider has refused the login: {:?}", reason.trim()).into());
    }
    Ok(SsoLoginRequest { target, code, verifier, ..SsoLoginRequest::default() })
}

async fn listen() -> io::Result<TcpListener> {
    match TcpListener::bind((Ipv4Addr::LOCALHOST, PORT)).await {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            warn(&format!("WARNING: port {PORT} is in use, and the provider may refuse another"));
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await
        }
        result => result,
    }
}

fn show_link(url: &str, opener: Option<&str>) {
    let instructions = format!(
        "Log in at:\n\n  {url}\n\nA browser on another machine ends at a page of 127.0.0.1 that \
         does not load. Paste its address here."
    );
    print_to_stderr(anstyle::Style::new(), &instructions);

    let Some(opener) = opener else { return };
    let mut command = tokio::process::Command::new(opener);
    command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    if let Err(error) = command.spawn() {
        warn(&format!("WARNING: could not start {opener}: {}", go_reason(&error)));
    }
}

struct ExpectedRedirect {
    path: String,
    state: String,
}

impl ExpectedRedirect {
    /// Returns the query of a URL or of a path, if it belongs to this login.
    fn read(&self, address: &str) -> Option<Query> {
        let (location, query) = address.trim().split_once('?')?;
        let location = location.strip_prefix("http://").unwrap_or(location);
        let path = &location[location.find('/')?..];

        let query = Query::parse(query);
        if path == self.path && query.get("state") == self.state { Some(query) } else { None }
    }
}

async fn wait_for_redirect(
    listener: &TcpListener,
    expected: &ExpectedRedirect,
) -> io::Result<Query> {
    let mut connections = FuturesUnordered::new();
    let mut pasted_lines = BufReader::new(tokio::io::stdin()).lines();

    loop {
        // All three are cancel-safe. The end of the input only disables its branch.
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                connections.push(timeout(CONNECTION_TIMEOUT, answer(accepted?.0, expected)));
            }
            Some(answered) = connections.next() => {
                // A broken or foreign request must not end the login.
                if let Ok(Ok(Some(query))) = answered {
                    return Ok(query);
                }
            }
            Ok(Some(line)) = pasted_lines.next_line() => match expected.read(&line) {
                Some(query) => return Ok(query),
                None => warn("That is not the last address of this login. Paste all of it."),
            },
        }
    }
}

async fn answer(mut stream: TcpStream, expected: &ExpectedRedirect) -> io::Result<Option<Query>> {
    let mut lines = BufReader::new((&mut stream).take(HEAD_BYTES_MAX)).lines();
    let request_line = lines.next_line().await?.unwrap_or_default();
    // Unread headers would turn the close into a reset.
    while lines.next_line().await?.is_some_and(|header| !header.is_empty()) {}

    let query = request_line.split(' ').nth(1).and_then(|path| expected.read(path));
    let (status, text) = match query {
        Some(_) => ("200 OK", "You can close this page. The terminal shows the result."),
        None => ("404 Not Found", "This address does not belong to the running login."),
    };

    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{text}",
        text.len()
    );
    stream.write_all(response.as_bytes()).await?;
    Ok(query)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_for_another_cluster_provider_or_login_is_not_accepted() {
        let expected = ExpectedRedirect { path: "/a.test/company".into(), state: "s".into() };

        for (address, is_accepted) in [
            ("/a.test/company?code=c&state=s", true),
            (" http://127.0.0.1:4000/a.test/company?code=c&state=s\r", true),
            ("127.0.0.1:4000/a.test/company?code=c&state=s", true),
            ("/b.test/company?code=c&state=s", false),
            ("/a.test/other?code=c&state=s", false),
            ("/a.test/company?code=c&state=t", false),
            ("/a.test/company?code=c", false),
        ] {
            assert_eq!(expected.read(address).is_some(), is_accepted, "{address}");
        }
    }
}
