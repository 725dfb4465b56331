//! The flags of `init` and `update` that configure the reverse proxy.

use super::flags::{on_or_off, parse_port};
use crate::command_line::values;
use ipnet::IpNet;
use std::net::IpAddr;
use swarm_files::beneath::read_input_text;
use swarm_types::{DefaultEntryPoints, HttpsRedirect, ProxySpec, SwarmSpec};

#[derive(clap::Args, Debug, Clone, Default, PartialEq)]
pub(crate) struct ProxyFlags {
    /// Serve the routes of services over HTTP and HTTPS ("on", "off") (default "off")
    #[arg(long, value_name = "string", value_parser = on_or_off)]
    proxy: Option<bool>,
    /// Port of the proxy for plain HTTP (default 80)
    #[arg(long, value_name = "port", value_parser = parse_port)]
    proxy_http_port: Option<u16>,
    /// Port of the proxy for HTTPS (default 443)
    #[arg(long, value_name = "port", value_parser = parse_port)]
    proxy_https_port: Option<u16>,
    /// Run the proxy only on the nodes that satisfy these constraints; replaces the list, "" clears
    /// it
    #[arg(long, value_name = "list")]
    proxy_constraint: Vec<String>,
    /// Addresses or subnets of the load balancers in front of the proxy, separated by commas;
    /// replaces the list, "" clears it
    #[arg(long, value_name = "list", value_parser = parse_subnets)]
    proxy_trusted_ips: Vec<Subnets>,
    /// Accept the PROXY protocol from the trusted addresses ("on", "off") (default "off")
    #[arg(long, value_name = "string", value_parser = on_or_off)]
    proxy_protocol: Option<bool>,
    /// Log each request to access.log in the agent's state directory ("on", "off") (default "off")
    #[arg(long, value_name = "string", value_parser = on_or_off)]
    proxy_access_log: Option<bool>,
    /// Maximum number of connections to the proxy of one node (default 16384)
    #[arg(long, value_name = "uint32", value_parser = values::uint32)]
    proxy_max_connections: Option<u32>,
    /// Maximum number of connections from one client to the proxy of one node (default 512)
    #[arg(long, value_name = "uint32", value_parser = values::uint32)]
    proxy_max_connections_per_client: Option<u32>,
    /// Entry point of Traefik's routers that name none ("both", "http", "https") (default "both")
    #[arg(long, value_name = "string")]
    proxy_default_entrypoint: Option<DefaultEntryPoints>,
    /// Redirect HTTP to HTTPS for Traefik's routers ("permanent", "temporary", "off") (default
    /// "off")
    #[arg(long, value_name = "string")]
    proxy_redirect: Option<HttpsRedirect>,
    /// Names of the entry point for HTTP, separated by commas; "" accepts the usual ones, such as
    /// "web"
    #[arg(long, value_name = "list", value_delimiter = ',')]
    proxy_http_names: Vec<String>,
    /// Names of the entry point for HTTPS, separated by commas; "" accepts the usual ones, such as
    /// "websecure"
    #[arg(long, value_name = "list", value_delimiter = ',')]
    proxy_https_names: Vec<String>,
    /// Middlewares of all routes on HTTP, separated by commas; replaces the list, "" clears it
    #[arg(long, value_name = "list", value_delimiter = ',')]
    proxy_http_middlewares: Vec<String>,
    /// Middlewares of all routes on HTTPS, separated by commas; replaces the list, "" clears it
    #[arg(long, value_name = "list", value_delimiter = ',')]
    proxy_https_middlewares: Vec<String>,
    /// Order the certificates of routes by ACME with this contact, and accept the terms of the ACME
    /// server; "" turns ACME off
    #[arg(long, value_name = "string")]
    acme_email: Option<String>,
    /// URL of the ACME directory; "" selects Let's Encrypt, which is the default
    #[arg(long, value_name = "string")]
    acme_directory: Option<String>,
    /// File with the root certificates that verify the ACME server; "" selects the public roots,
    /// which is the default
    #[arg(long, value_name = "pem-file", value_parser = read_certificates)]
    acme_ca_cert: Option<String>,
}

impl ProxyFlags {
    /// Applies the flags that are set.
    pub(crate) fn merge(&self, spec: &mut SwarmSpec) {
        if *self == Self::default() {
            return;
        }

        let proxy = spec.proxy.get_or_insert_default();
        proxy.enabled = self.proxy.unwrap_or(proxy.enabled);
        proxy.http_port = self.proxy_http_port.unwrap_or(proxy.http_port);
        proxy.https_port = self.proxy_https_port.unwrap_or(proxy.https_port);
        if !self.proxy_constraint.is_empty() {
            proxy.constraints = self
                .proxy_constraint
                .iter()
                .filter(|constraint| !constraint.is_empty())
                .cloned()
                .collect();
        }

        if !self.proxy_trusted_ips.is_empty() {
            proxy.trusted_proxies =
                self.proxy_trusted_ips.iter().flat_map(|subnets| &subnets.0).copied().collect();
        }
        proxy.proxy_protocol = self.proxy_protocol.unwrap_or(proxy.proxy_protocol);
        proxy.access_log = self.proxy_access_log.unwrap_or(proxy.access_log);
        proxy.max_connections = self.proxy_max_connections.unwrap_or(proxy.max_connections);
        proxy.max_connections_per_client =
            self.proxy_max_connections_per_client.unwrap_or(proxy.max_connections_per_client);

        self.merge_entry_points(proxy);

        for (setting, flag) in [
            (&mut proxy.acme.email, &self.acme_email),
            (&mut proxy.acme.directory, &self.acme_directory),
            (&mut proxy.acme.ca_cert, &self.acme_ca_cert),
        ] {
            if let Some(value) = flag {
                setting.clone_from(value);
            }
        }
    }

    fn merge_entry_points(&self, proxy: &mut ProxySpec) {
        let mut settings = proxy.entry_points().clone();
        settings.default = self.proxy_default_entrypoint.or(settings.default);
        settings.redirect = self.proxy_redirect.unwrap_or(settings.redirect);
        for (list, flag) in [
            (&mut settings.http.names, &self.proxy_http_names),
            (&mut settings.https.names, &self.proxy_https_names),
            (&mut settings.http.middlewares, &self.proxy_http_middlewares),
            (&mut settings.https.middlewares, &self.proxy_https_middlewares),
        ] {
            if !flag.is_empty() {
                *list = flag.iter().filter(|name| !name.is_empty()).cloned().collect();
            }
        }

        if settings != *proxy.entry_points() {
            proxy.entry_points = Some(settings);
        }
    }

    pub(crate) fn enables_proxy(&self) -> bool {
        self.proxy == Some(true)
    }
}

/// The value of one `--proxy-trusted-ips`.
#[derive(Debug, Clone, PartialEq)]
struct Subnets(Vec<IpNet>);

pub(crate) fn parse_subnet(item: &str) -> Result<IpNet, String> {
    let subnet = item.parse::<IpAddr>().map(IpNet::from).or_else(|_| item.parse());
    subnet
        .map(|subnet| subnet.trunc())
        .map_err(|_| format!("{item:?} is neither an IP address nor a subnet"))
}

fn parse_subnets(text: &str) -> Result<Subnets, String> {
    text.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .map(parse_subnet)
        .collect::<Result<_, _>>()
        .map(Subnets)
}

fn read_certificates(path: &str) -> Result<String, String> {
    if path.is_empty() {
        return Ok(String::new());
    }
    read_input_text(path).map_err(|error| format!("cannot read the file: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::with_docker_conventions;
    use clap::{Args, Command, FromArgMatches};

    fn apply(lines: &[&str]) -> Result<Option<Box<ProxySpec>>, clap::Error> {
        let mut spec = SwarmSpec::default();
        for line in lines {
            let command = with_docker_conventions(ProxyFlags::augment_args(Command::new("update")));
            let matches =
                command.try_get_matches_from(shlex::split(&format!("update {line}")).unwrap())?;
            ProxyFlags::from_arg_matches(&matches)?.merge(&mut spec);
        }
        Ok(spec.proxy)
    }

    #[test]
    fn lists_are_replaced_and_empty_values_clear() {
        assert_eq!(apply(&[""]).unwrap(), None);
        let first = "--proxy=on --proxy-constraint a==b --proxy-trusted-ips 10.1.2.3/8,::1 --acme-email ops@example.com";
        let proxy =
            apply(&[first, "--proxy-constraint c==d --proxy-constraint e==f"]).unwrap().unwrap();
        assert_eq!(proxy.constraints, ["c==d", "e==f"]);
        assert_eq!(
            format!("{:?} {}", proxy.trusted_proxies, proxy.acme.email),
            "[10.0.0.0/8, ::1/128] ops@example.com"
        );
        let cleared = apply(&[
            first,
            "--proxy-constraint '' --proxy-trusted-ips= --acme-email '' --acme-ca-cert ''",
        ])
        .unwrap()
        .unwrap();
        assert_eq!(*cleared, ProxySpec { enabled: true, ..ProxySpec::default() });
    }

    #[test]
    fn malformed_values_are_rejected() {
        for (line, message) in [
            ("--proxy-http-port 0", "expected a port"),
            ("--proxy-trusted-ips ::1,balancer", "\"balancer\" is neither"),
            ("--acme-ca-cert /dev/null/ca.pem", "cannot read the file"),
        ] {
            assert!(apply(&[line]).unwrap_err().to_string().contains(message), "{line}");
        }
    }
}
