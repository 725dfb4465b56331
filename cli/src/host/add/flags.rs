//! The flags of `host add`.

use crate::command_line::BooleanFlag as _;
use crate::error::{CliError, CliResult};
use std::path::PathBuf;
use swarm_hosts::{Destination, SSH_LABEL, collect_all};
use swarm_types::Role;

pub(crate) const EXAMPLES: &str = "\
swarm host add ops@h1 ops@h2 ops@h3
swarm --context swarm host add --label disk=ssd ops@h4";

#[derive(clap::Args, Debug)]
pub(crate) struct AddArgs {
    /// Interface, subnet or address at which the other nodes reach a host (format: "[HOST=]VALUE")
    #[arg(long, value_name = "list")]
    advertise_addr: Vec<String>,
    /// Name of the context to create (default "swarm")
    #[arg(long, value_name = "string", value_parser = parse_context_name)]
    pub(super) context_name: Option<String>,
    /// Check the hosts and print the plan, but change nothing
    #[arg(long, boolean_flag())]
    pub(super) dry_run: Option<bool>,
    /// Encrypt the traffic between the hosts of a new swarm ("on", "off") (default "on")
    #[arg(long, value_name = "string", value_parser = crate::swarm_cmd::on_or_off)]
    pub(super) encrypt: Option<bool>,
    /// Add a label to the nodes ("key=value")
    #[arg(long, value_name = "list", value_parser = parse_label)]
    pub(super) label: Vec<(String, String)>,
    /// Do not join the swarm of the current context
    #[arg(long, boolean_flag())]
    pub(super) new: Option<bool>,
    /// A .deb, .rpm or .tar.gz, or their folder (default: the programs beside this one)
    #[arg(long, value_name = "path")]
    pub(super) package: Option<PathBuf>,
    /// Role of the new nodes ("worker", "manager") (default: three managers, then workers)
    #[arg(long, value_name = "string", value_parser = parse_role)]
    pub(super) role: Option<Role>,
    /// Do not test the ports between the hosts
    #[arg(long, boolean_flag())]
    pub(super) skip_port_check: Option<bool>,
    #[arg(hide = true)]
    pub(super) hosts: Vec<String>,
}

impl AddArgs {
    pub(super) fn destinations(&self) -> CliResult<Vec<Destination>> {
        let destinations: Vec<Destination> =
            collect_all(self.hosts.iter().map(|host| host.parse()).collect())?;

        let unknown = self
            .address_selectors()
            .find(|(host, _)| !destinations.iter().any(|destination| is_named(destination, host)));
        match unknown {
            Some((host, _)) => Err(CliError::flags(format!(
                "--advertise-addr names {host:?}, which is none of the hosts"
            ))),
            None => Ok(destinations),
        }
    }

    /// A value for one host takes precedence over a value for all.
    pub(super) fn address_selector(&self, destination: &Destination) -> Option<&str> {
        let own = self
            .address_selectors()
            .find(|(host, _)| is_named(destination, host))
            .map(|(_, selector)| selector);
        own.or_else(|| {
            self.advertise_addr.iter().map(String::as_str).rfind(|text| !text.contains('='))
        })
    }

    fn address_selectors(&self) -> impl Iterator<Item = (&str, &str)> {
        self.advertise_addr.iter().rev().filter_map(|text| text.split_once('='))
    }
}

fn is_named(destination: &Destination, name: &str) -> bool {
    destination.host() == name || destination.to_string() == name
}

fn parse_context_name(text: &str) -> Result<String, &'static str> {
    let is_valid = text.starts_with(char::is_alphanumeric)
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_.+-".contains(c));
    match text {
        "default" => Err("this name is reserved"),
        _ if is_valid && text.len() > 1 => Ok(text.into()),
        _ => Err("use two or more letters, digits or \"_.+-\", and start with a letter or digit"),
    }
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=').unwrap_or((text, "")) {
        ("", _) => Err("the key is empty"),
        (SSH_LABEL, _) => Err("this command sets that label itself"),
        (key, value) => Ok((key.into(), value.into())),
    }
}

fn parse_role(text: &str) -> Result<Role, &'static str> {
    [Role::Worker, Role::Manager]
        .into_iter()
        .find(|role| role.as_str() == text)
        .ok_or("use worker or manager")
}
