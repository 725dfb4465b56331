//! `login` exchanges a person's login at a provider, or the token of a CI job, for a certificate,
//! and stores it in a Docker context.
//!
//! Invariants:
//! - A token or a code leaves only over TLS that has verified the cluster. No flag skips that.
//! - The audience of a token is the address that the user has given, and never a text from the
//!   cluster. One cluster thus gets no token for another.
//! - The private key never leaves this machine.

mod browser;
mod cluster;
mod context;
mod job;

use crate::cli::GlobalFlags;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::output::{print_line, warn};
use crate::times::to_seconds_text;
use cluster::{Cluster, ClusterUrl};
use context::{ContextStore, LoginContext};
use swarm_client::{ConfigFile, ConnectFlags, Environment, config_dir, context_name, go_reason};
use swarm_types::access::{SsoLoginRequest, SsoTarget};

pub(crate) const EXAMPLES: &str = "swarm login https://swarm.example.com
swarm login --ca-file ca.pem --no-browser https://10.0.0.1:2376
swarm login";

#[derive(clap::Args, Debug)]
pub(crate) struct LoginArgs {
    /// Verify the cluster with this certificate, which "swarm sso ca" prints (default: as at the
    /// last login, else the roots of this machine)
    #[arg(long, value_name = "string")]
    ca_file: Option<String>,
    /// Name of the context (default: the host of the URL)
    #[arg(long, value_name = "string")]
    name: Option<String>,
    /// Only print the link, for the browser of another machine
    #[arg(long, boolean_flag())]
    no_browser: Option<bool>,
    /// Log in as a person at this provider (default: the only one)
    #[arg(long, value_name = "string")]
    provider: Option<String>,
    /// Take the role for this stack, if several rules match (default: as at the last login; ""
    /// for all stacks)
    #[arg(long, value_name = "string")]
    stack: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn run(
    args: &LoginArgs,
    invocation: &Invocation,
    globals: &GlobalFlags,
) -> CliResult {
    let environment = Environment::from_process();
    let directory = config_dir(globals.config.as_deref(), &environment);
    let mut config = ConfigFile::load(&directory).map_err(|error| error.to_string())?;
    let store = ContextStore::new(directory);

    let name = args.name.as_deref().or(globals.context.as_deref());
    let no_flags = ConnectFlags::default();
    let current = context_name(&no_flags, &environment, &config);
    let mut context = match &args.args[..] {
        [url] => store.find_or_plan(&ClusterUrl::parse(url)?, name, current)?,
        [] => store.require(name.unwrap_or(current))?,
        _ => return Err(invocation.wrong_args("requires at most 1 argument")),
    };
    if let Some(path) = &args.ca_file {
        context.ca_certificate = Some(read_ca_file(path)?);
    }
    if let Some(stack) = &args.stack {
        context.stack.clone_from(stack);
    }

    // A token works once, so a wrong address or a read-only directory must show before its use.
    let cluster = Cluster::verify(&context).await?;
    let key = store.ensure_key(&context.name)?;

    let request = SsoLoginRequest {
        stack: context.stack.clone(),
        public_key: key.public_key_pem(),
        ..prove_identity(args, &environment, &cluster, &mut context).await?
    };
    let login = match cluster.finish_login(&request).await {
        Ok(login) => login,
        Err(error) if request.stack.is_empty() => return Err(error),
        // The refusal names the closest rule of this stack, which may be a typo or a stored choice.
        Err(error) => {
            let subject = format!("login with only the rules for --stack {}", request.stack);
            return Err(error.context(&subject));
        }
    };
    let address = cluster.find_api_port(&login, &key).await?;
    store.save(&context, &login, &address)?;
    store.make_current(&context.name)?;

    login.warnings.iter().for_each(|warning| warn(&format!("WARNING: {warning}")));
    config.current_context.clone_from(&context.name);
    if context_name(&no_flags, &environment, &config) != context.name {
        warn(&format!(
            "WARNING: DOCKER_HOST, SWARM_HOST or DOCKER_CONTEXT overrides the current context; \
             unset it, or pass --context {}",
            context.name
        ));
    }

    let until = to_seconds_text(login.expires_at);
    print_line(&format!("Logged in as {} ({}) until {until}.", login.user, login.rights))?;
    print_line(&format!("Current context is now {:?}", context.name))
}

async fn prove_identity(
    args: &LoginArgs,
    environment: &Environment,
    cluster: &Cluster,
    context: &mut LoginContext,
) -> CliResult<SsoLoginRequest> {
    let no_browser = args.no_browser.unwrap_or_default();
    let is_person = no_browser || args.provider.is_some();
    let mut target = SsoTarget { url: context.url.clone(), ..SsoTarget::default() };

    if !is_person && let Some(token) = job::find_token(environment, &target.url).await? {
        return Ok(SsoLoginRequest { target, token, ..SsoLoginRequest::default() });
    }

    target.provider = cluster.choose_provider(args.provider.as_ref(), context.provider.as_ref())?;
    context.provider = Some(target.provider.clone());
    let opener = if no_browser { None } else { browser::find_opener(environment) };
    browser::request_code(cluster, target, opener).await
}

pub(crate) fn read_ca_file(path: &str) -> CliResult<String> {
    let text = swarm_files::beneath::read_input_text(path)
        .map_err(|error| format!("cannot read {path}: {}", go_reason(&error)))?;

    if !text.contains("-----BEGIN CERTIFICATE-----") {
        return Err(format!("{path} has no PEM certificate").into());
    }
    Ok(text)
}
