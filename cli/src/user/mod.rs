//! The `user` commands manage the clients of the API port.

mod context_file;
pub(crate) mod credential;
mod show;
pub(crate) mod ui;

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation, PositionalArgs};
use crate::error::{CliError, CliResult};
use crate::output::{print, print_line, warn};
use crate::render::inspect::{InspectArgs, print_objects};
use crate::render::list::FORMAT_HELP;
use credential::CredentialFlags;
use swarm_client::paths;
use swarm_types::access::{
    CredentialRequest, Right, Rights, SsoListing, SsoRuleStatus, User, UserCreate, UserRole,
};
use swarm_types::{Timestamp, UserId};

const ROLE_HELP: &str = "Role of the user:
'viewer':     Lists and inspects
'operator':   Also logs, exec, scale, restart
'deployer':   Also deploys and removes
'admin':      Also users and the audit log";
const CREATE_EXAMPLES: &str = "swarm user create ci --role deployer --stack shop --output ci.tar
swarm user create board --role viewer --cluster --expiry 30d --token";

#[derive(clap::Subcommand, Debug)]
pub(crate) enum UserCommand {
    /// Create a user with a client certificate or a token
    #[command(override_usage = "[OPTIONS] USER", after_help = CREATE_EXAMPLES)]
    Create(CreateArgs),
    /// Display detailed information on one or more users
    #[command(override_usage = "[OPTIONS] USER [USER...]")]
    Inspect(InspectArgs),
    /// List users
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(LsArgs),
    /// Accept the credentials that a restore or a forced cluster has suspended
    #[command(
        override_usage = "USER [USER...]",
        after_help = "swarm user resume $(swarm user ls --quiet)"
    )]
    Resume(PositionalArgs),
    /// Remove one or more users, with the credentials that they have issued
    #[command(override_usage = "USER [USER...]", alias = "remove")]
    Rm(PositionalArgs),
    /// Issue a new credential, and revoke the earlier ones
    #[command(
        override_usage = "[OPTIONS] USER",
        after_help = "swarm user rotate ci --output ci.tar"
    )]
    Rotate(RotateArgs),
    /// Change the rights of a user
    #[command(
        override_usage = "[OPTIONS] USER",
        after_help = "swarm user update ada --role operator --stack-add blog"
    )]
    Update(UpdateArgs),
}

#[derive(clap::Args, Debug)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    rights: RightsFlags,
    #[command(flatten)]
    credential: CredentialFlags,
    #[arg(hide = true)]
    users: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct RightsFlags {
    #[arg(long, value_name = "string", value_parser = parse_role, help = ROLE_HELP)]
    role: Option<UserRole>,
    /// Stacks that the role applies to
    #[arg(long, value_name = "strings", value_delimiter = ',')]
    stack: Vec<String>,
    /// Apply the role to the whole cluster; such an admin is root on every host
    #[arg(long, boolean_flag())]
    cluster: Option<bool>,
    /// What the user may read beyond the role ("env", "configs", "logs")
    #[arg(long, value_name = "strings", value_delimiter = ',', value_parser = parse_right)]
    allow: Vec<Right>,
    /// Restrict a stack even if its running services lack grants
    #[arg(long, boolean_flag())]
    force: Option<bool>,
}

impl RightsFlags {
    pub(crate) fn to_rights(&self, invocation: &Invocation) -> CliResult<Rights> {
        let role = self.role.ok_or_else(|| {
            invocation.flag_error("specify --role: viewer, operator, deployer or admin")
        })?;
        let cluster = self.cluster.unwrap_or_default();
        if cluster != self.stack.is_empty() {
            return Err(invocation.flag_error("specify either --stack or --cluster"));
        }

        Ok(Rights {
            role,
            cluster,
            stacks: self.stack.iter().cloned().collect(),
            allow: self.allow.iter().copied().collect(),
        })
    }

    pub(crate) fn add_query(&self, path: &str) -> String {
        format!("{path}?force={}", self.force.unwrap_or_default())
    }
}

#[derive(clap::Args, Debug)]
pub(crate) struct LsArgs {
    /// Only display names
    #[arg(short = 'q', long, boolean_flag())]
    quiet: Option<bool>,
    #[arg(long, value_name = "string", help = FORMAT_HELP)]
    format: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct RotateArgs {
    /// Leave the earlier credentials valid until they expire
    #[arg(long, boolean_flag())]
    keep: Option<bool>,
    #[command(flatten)]
    credential: CredentialFlags,
    #[arg(hide = true)]
    users: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct UpdateArgs {
    #[arg(long, value_name = "string", value_parser = parse_role, help = ROLE_HELP)]
    role: Option<UserRole>,
    /// Apply the role to the whole cluster; such an admin is root on every host
    #[arg(long, boolean_flag())]
    cluster: Option<bool>,
    /// Add stacks that the role applies to
    #[arg(long, value_name = "strings", value_delimiter = ',')]
    stack_add: Vec<String>,
    /// Remove stacks
    #[arg(long, value_name = "strings", value_delimiter = ',')]
    stack_rm: Vec<String>,
    /// Add rights beyond the role ("env", "configs", "logs")
    #[arg(long, value_name = "strings", value_delimiter = ',', value_parser = parse_right)]
    allow_add: Vec<Right>,
    /// Remove rights beyond the role
    #[arg(long, value_name = "strings", value_delimiter = ',', value_parser = parse_right)]
    allow_rm: Vec<Right>,
    /// Restrict a stack even if its running services lack grants
    #[arg(long, boolean_flag())]
    force: Option<bool>,
    #[arg(hide = true)]
    users: Vec<String>,
}

fn parse_role(text: &str) -> Result<UserRole, &'static str> {
    text.parse().map_err(|_| r#"expected "viewer", "operator", "deployer" or "admin""#)
}

fn parse_right(text: &str) -> Result<Right, &'static str> {
    text.parse()
        .ok()
        .filter(|right| Right::OPTIONAL.contains(right))
        .ok_or(r#"expected "env", "configs" or "logs""#)
}

pub(crate) async fn run(command: UserCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        UserCommand::Create(args) => create(args, invocation, cli).await,
        UserCommand::Inspect(args) => {
            invocation.at_least_one_arg(&args.args)?;
            let user_paths = args.args.iter().map(|name| paths::inspect_user(name));
            print_objects(&args.inspect, user_paths, show::pretty, cli).await
        }
        UserCommand::Ls(args) => {
            invocation.no_args(&args.args)?;
            let users: Vec<User> = cli.api.get(paths::LIST_USERS).await?;
            show::print_users(&users, args.format.as_deref(), args.quiet.unwrap_or_default())
        }
        UserCommand::Resume(PositionalArgs { args }) => {
            invocation.at_least_one_arg(&args)?;

            let mut failures = Vec::new();
            for name in &args {
                let resumed = cli.api.post_empty(&paths::resume_user(name), None::<&()>).await;
                if let Err(failure) = resumed.and_then(|()| print_line(name)) {
                    failures.push(failure);
                }
            }
            CliError::join(failures)
        }
        UserCommand::Rm(PositionalArgs { args }) => {
            invocation.at_least_one_arg(&args)?;
            remove(&args, cli).await
        }
        UserCommand::Rotate(args) => {
            let path = paths::rotate_user(invocation.one_arg(&args.users)?);
            let request = CredentialRequest {
                keep: args.keep.unwrap_or_default(),
                ..args.credential.to_request()
            };
            args.credential.issue(&path, &request, invocation, cli).await
        }
        UserCommand::Update(args) => update(&args, invocation, cli).await,
    }
}

async fn create(args: CreateArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let name = invocation.one_arg(&args.users)?.to_owned();
    let rights = args.rights.to_rights(invocation)?;

    let request = UserCreate { name, rights, credential: args.credential.to_request() };
    let path = args.rights.add_query(paths::CREATE_USER);
    args.credential.issue(&path, &request, invocation, cli).await
}

async fn update(args: &UpdateArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let name = invocation.one_arg(&args.users)?;
    if !invocation.has_flags {
        return print(&invocation.help);
    }

    let user: User = cli.api.get(&paths::inspect_user(name)).await?;
    let rights =
        merge_rights(user.rights, args).map_err(|error| error.context(&format!("user {name}")))?;

    let path = format!(
        "{}?version={}&force={}",
        paths::update_user(user.id.as_str()),
        user.version.index,
        args.force.unwrap_or_default()
    );
    cli.api.post_and_warn(&path, &rights).await?;
    print_line(name)
}

async fn remove(names: &[String], cli: &Cli) -> CliResult {
    let users: Vec<User> = cli.api.get(paths::LIST_USERS).await?;
    let now = Timestamp::from_system(std::time::SystemTime::now());
    let (removed, kept): (Vec<_>, Vec<_>) = users
        .into_iter()
        .partition(|user| names.contains(&user.name) || names.contains(&user.id.to_string()));

    for user in &removed {
        if let Some(warning) = user.describe_dependents(&kept, "end with its removal", now) {
            warn(&format!("WARNING: {warning}"));
        }
    }

    // A removal may be urgent, so it never depends on this request.
    match cli.api.get::<SsoListing>(paths::LIST_SSO).await {
        Ok(listing) => {
            let authors: Vec<_> = removed.iter().map(|user| user.id).collect();
            let rules = listing.rules.iter();
            for warning in rules.filter_map(|status| describe_stopping_rule(status, &authors)) {
                warn(&format!("WARNING: {warning}"));
            }
        }
        Err(error) => warn(&format!("WARNING: cannot list the rules of single sign-on: {error}")),
    }

    cli.api.delete_each(names, paths::remove_user).await
}

/// Returns `None` if the rule outlasts the `removed` users, or already admits no login.
fn describe_stopping_rule(status: &SsoRuleStatus, removed: &[UserId]) -> Option<String> {
    let SsoRuleStatus { provider, rule, error } = status;
    if !error.is_empty() {
        return None;
    }

    let author = rule.origin.issuers.iter().find(|issuer| removed.contains(&issuer.id))?;
    Some(format!(
        "rule {} ({}) stops with the removal of user {}; the same `swarm sso allow {provider}` on \
         a manager keeps it",
        rule.id,
        rule.spec.describe_conditions(),
        author.name
    ))
}

/// A removal without effect is an error, because the admin would believe that a right has ended.
fn merge_rights(mut rights: Rights, args: &UpdateArgs) -> CliResult<Rights> {
    rights.role = args.role.unwrap_or(rights.role);
    rights.cluster = args.cluster.unwrap_or(rights.cluster);
    if rights.cluster {
        if !args.stack_add.is_empty() || !args.stack_rm.is_empty() {
            return Err("the role applies to the whole cluster; limit it with --cluster=false \
                        --stack-add STACK"
                .into());
        }
        rights.stacks.clear();
    }

    if let Some(stack) = args.stack_rm.iter().find(|stack| !rights.stacks.contains(*stack)) {
        return Err(format!("the role does not apply to stack {stack}").into());
    }
    if let Some(right) = args.allow_rm.iter().find(|right| rights.role >= right.role()) {
        return Err(format!(
            "the role {} includes the right '{right}'; choose a lower --role",
            rights.role
        )
        .into());
    }

    rights.stacks.extend(args.stack_add.iter().cloned());
    rights.stacks.retain(|stack| !args.stack_rm.contains(stack));
    rights.allow.extend(&args.allow_add);
    rights.allow.retain(|right| !args.allow_rm.contains(right));
    Ok(rights)
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::SsoRuleId;
    use swarm_types::access::{CredentialOrigin, Issuer, SsoRule, SsoRuleSpec};

    #[test]
    fn only_the_removal_of_its_author_stops_a_rule() {
        let [author, other] = [1, 2].map(|byte| UserId::from_random([byte; 16]));
        let issuers = vec![Issuer { id: author, name: "ada".to_owned() }];
        let rule = SsoRule {
            id: SsoRuleId::from_random([3; 16]),
            spec: SsoRuleSpec::default(),
            origin: CredentialOrigin { issuers, complete: true },
            expires_at: None,
        };
        let status = SsoRuleStatus { provider: "github".to_owned(), rule, error: String::new() };

        let warning = describe_stopping_rule(&status, &[other, author]).unwrap();

        assert!(warning.contains("stops with the removal of user ada"), "{warning}");
        assert_eq!(describe_stopping_rule(&status, &[other]), None);
    }
}
