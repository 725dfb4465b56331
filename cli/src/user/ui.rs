//! `ui`: prints a login link for the web UI. Only the link goes to the standard output, so a script
//! can open it.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::output::{print_line, print_to_stderr};
use crate::query::Filters;
use anstyle::Style;
use swarm_client::paths;
use swarm_types::access::{LoginLink, LoginLinkRequest};

pub(crate) const EXAMPLES: &str = "swarm ui\nswarm ui --user ann\nswarm ui --logout";

#[derive(clap::Args, Debug)]
pub(crate) struct UiArgs {
    /// Act for this user instead of yourself
    #[arg(long, value_name = "string", value_parser = parse_user)]
    user: Option<String>,
    /// Log all browsers of the user out, and revoke its unused links
    #[arg(long, boolean_flag())]
    logout: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// An unset variable in a script must not yield a link with the caller's own rights.
fn parse_user(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("expected the name of a user") } else { Ok(text.to_owned()) }
}

pub(crate) async fn run(args: &UiArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;
    let user = args.user.clone().unwrap_or_default();

    if args.logout.unwrap_or_default() {
        cli.api.delete(&Filters::default().url(paths::REMOVE_SESSIONS, &[("user", &user)])).await?;
        let owner = match &args.user {
            Some(name) => format!("browsers of {name}"),
            None => "your browsers".to_owned(),
        };
        return print_line(&format!("Logged out all {owner}."));
    }

    let link: LoginLink =
        cli.api.post(paths::CREATE_LOGIN_LINK, &LoginLinkRequest { user }).await?;
    let url = link.urls.first().ok_or(
        "the manager knows no address of the API port; set one with `swarm update --api-host`",
    )?;

    match (&cli.tls_address, url.rsplit_once("/ui/")) {
        // This client reaches the API port at this address, so the link uses it too.
        (Some(address), Some((_, rest))) if !link.uses_proxy && is_api_port(cli).await? => {
            print_line(&format!("https://{address}/ui/{rest}"))?
        }
        _ => print_line(url)?,
    }

    print_to_stderr(
        Style::new(),
        &format!("The link logs one browser in as {}. It works once, within 5 minutes.", link.user),
    );
    if !link.uses_proxy {
        let hint =
            "The browser will warn about the certificate. Continue if its SHA-256 fingerprint is";
        print_to_stderr(Style::new(), &format!("{hint}\n  {}", link.fingerprint));
    }
    Ok(())
}

/// An agent can listen with TLS too, and has no web UI.
async fn is_api_port(cli: &Cli) -> CliResult<bool> {
    Ok(cli.api.find_text(paths::INSPECT_SESSION).await?.is_some())
}
