//! The flags of `stack grant` and `stack revoke`: one for each [`GrantKind`].

use clap::{Arg, ArgAction, ArgMatches, Command};
use swarm_types::access::{Grant, GrantKind, Grants};

#[derive(clap::Args, Debug)]
pub(crate) struct GrantArgs {
    #[command(flatten)]
    pub(super) flags: GrantFlags,
    #[arg(hide = true)]
    pub(super) stacks: Vec<String>,
}

#[derive(Debug)]
pub(super) struct GrantFlags(pub(super) Grants);

/// Returns the name of the value, and the help.
fn describe_flag(kind: GrantKind) -> (&'static str, &'static str) {
    match kind {
        GrantKind::Network => ("name", "Join a network outside of the stack"),
        GrantKind::Secret => ("name", "Use a secret outside of the stack"),
        GrantKind::Config => ("name", "Use a config outside of the stack"),
        GrantKind::Volume => ("name", "Mount a volume outside of the stack"),
        GrantKind::Bind => ("path", "Mount exactly this path of a host; PATH:ro for reading only"),
        GrantKind::Host => ("name", "Route this host name, or those of *.NAME"),
        GrantKind::ForwardAuth => ("address", "Let the proxy ask this address for authentication"),
        GrantKind::Middleware => ("name", "Use a middleware outside of the stack"),
        GrantKind::Port => {
            ("range", "Publish the ports N[-M][/udp]; 0 for a port that the cluster chooses")
        }
        GrantKind::HostPort => ("range", "Publish the ports N[-M][/udp] in host mode"),
        GrantKind::Registry => ("host", "Pull images from HOST[/PREFIX]"),
        GrantKind::Image => ("repository", "Run a node's copy of an image, without a registry"),
        GrantKind::Capability => ("name", "Add a Linux capability"),
        GrantKind::Sysctl => ("name", "Set a kernel parameter"),
        GrantKind::LogDriver => ("name", "Use a logging driver"),
        GrantKind::Dns => ("ip", "Use a DNS server"),
        GrantKind::GenericResource => ("kind", "Reserve a user defined resource"),
        GrantKind::Label => ("key", "Set a reserved label"),
        GrantKind::Api => ("role", "Give tasks the service account ROLE[:cluster]"),
        GrantKind::Field => ("name", "Lift the rule of the field that a refusal names"),
        GrantKind::HostOption => {
            ("name", "Use an option of \"docker run\", such as gpus, device or privileged")
        }
        GrantKind::Global => ("", "Run global services and global jobs"),
        GrantKind::Managers => ("", "Run tasks on managers"),
        GrantKind::HostAccess => ("", "Reach the ports of hosts and the metadata of the cloud"),
    }
}

impl clap::Args for GrantFlags {
    fn augment_args(command: Command) -> Command {
        command.args(GrantKind::ALL.iter().map(|kind| {
            let (value_name, help) = describe_flag(*kind);
            let flag = Arg::new(kind.as_str()).long(kind.as_str()).help(help);
            if kind.has_value() {
                flag.value_name(value_name).action(ArgAction::Append)
            } else {
                flag.action(ArgAction::SetTrue)
            }
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for GrantFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self(Grants::default());
        flags.update_from_arg_matches(matches)?;
        Ok(flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let Self(Grants(grants)) = self;
        for &kind in GrantKind::ALL {
            if kind.has_value() {
                let values = matches.get_many::<String>(kind.as_str()).into_iter().flatten();
                grants.extend(values.map(|value| Grant::new(kind, value)));
            } else if matches.get_flag(kind.as_str()) {
                grants.insert(Grant::new(kind, ""));
            }
        }
        Ok(())
    }
}
