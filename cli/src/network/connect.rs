//! `network connect` and `network disconnect`: attach and detach standalone containers of this
//! host.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation, values};
use crate::error::CliResult;
use crate::query::escape;
use serde_json::{Map, Value, json};

#[derive(clap::Args, Debug, Default)]
pub(crate) struct ConnectArgs {
    /// Add network-scoped alias for the container
    #[arg(long, value_name = "strings", value_delimiter = ',')]
    alias: Vec<String>,
    /// driver options for the network
    #[arg(long, value_name = "strings", value_delimiter = ',', value_parser = option)]
    driver_opt: Vec<(String, String)>,
    /// Highest gw-priority provides the default gateway. Accepts positive and negative values
    #[arg(long, value_name = "int", value_parser = values::int)]
    gw_priority: Option<i64>,
    /// IPv4 address (e.g., "172.30.100.104")
    #[arg(long, value_name = "string")]
    ip: Option<String>,
    /// IPv6 address (e.g., "2001:db8::33")
    #[arg(long, value_name = "string")]
    ip6: Option<String>,
    /// Add link to another container
    #[arg(long, value_name = "list", value_parser = link)]
    link: Vec<String>,
    /// Add a link-local address for the container
    #[arg(long, value_name = "strings", value_delimiter = ',')]
    link_local_ip: Vec<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct DisconnectArgs {
    /// Force the container to disconnect from a network
    #[arg(short = 'f', long, boolean_flag())]
    force: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// Parses `KEY=VALUE`.
fn option(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => {
            Ok((key.trim().to_owned(), value.trim().to_owned()))
        }
        _ => Err("invalid key/value pair format in driver options".to_owned()),
    }
}

/// Parses `CONTAINER[:ALIAS]`. The alias defaults to the container's name.
fn link(text: &str) -> Result<String, String> {
    let parts: Vec<&str> = text.split(':').collect();
    match parts[..] {
        [name] if !name.is_empty() => Ok(format!("{name}:{name}")),
        [name, alias] if !name.is_empty() && !alias.is_empty() => Ok(text.to_owned()),
        _ => Err(format!("bad format for links: {text}")),
    }
}

pub(super) async fn connect(args: &ConnectArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let [network, container] = &args.args[..] else {
        return Err(invocation.wrong_args("requires 2 arguments"));
    };

    let body = json!({"Container": container, "EndpointConfig": endpoint(args)});
    cli.api.post_empty(&format!("/networks/{}/connect", escape(network)), Some(&body)).await
}

pub(super) async fn disconnect(
    args: &DisconnectArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    let [network, container] = &args.args[..] else {
        return Err(invocation.wrong_args("requires 2 arguments"));
    };

    let body = json!({"Container": container, "Force": args.force.unwrap_or_default()});
    cli.api.post_empty(&format!("/networks/{}/disconnect", escape(network)), Some(&body)).await
}

/// Includes only the flags that were set. The engine rejects even empty addresses on networks that
/// assign addresses themselves.
fn endpoint(args: &ConnectArgs) -> Value {
    let mut addresses = Map::new();
    for (key, ip) in [("IPv4Address", &args.ip), ("IPv6Address", &args.ip6)] {
        if let Some(ip) = ip {
            addresses.insert(key.to_owned(), ip.as_str().into());
        }
    }
    if !args.link_local_ip.is_empty() {
        addresses.insert("LinkLocalIPs".to_owned(), json!(args.link_local_ip));
    }

    let mut endpoint = Map::new();
    let mut set = |key: &str, is_set: bool, value: Value| {
        if is_set {
            endpoint.insert(key.to_owned(), value);
        }
    };
    set("IPAMConfig", !addresses.is_empty(), Value::Object(addresses));
    set("Links", !args.link.is_empty(), json!(args.link));
    set("Aliases", !args.alias.is_empty(), json!(args.alias));
    set(
        "DriverOpts",
        !args.driver_opt.is_empty(),
        args.driver_opt.iter().map(|(k, v)| (k.clone(), Value::from(v.as_str()))).collect(),
    );
    set("GwPriority", args.gw_priority.is_some(), json!(args.gw_priority));
    Value::Object(endpoint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_flags_are_omitted() {
        assert_eq!(endpoint(&ConnectArgs::default()), json!({}));
        let args = ConnectArgs {
            ip: Some("10.0.0.9".into()),
            link: vec![link("db").expect("the input is valid")],
            driver_opt: vec![option("a=b").expect("the input is valid")],
            ..ConnectArgs::default()
        };
        let expected = json!({"IPAMConfig": {"IPv4Address": "10.0.0.9"}, "Links": ["db:db"], "DriverOpts": {"a": "b"}});
        assert_eq!(endpoint(&args), expected);
        assert!(option("a").is_err() && link("a:b:c").is_err());
    }
}
