//! Derives the DNS settings of a container on cluster networks. Does no I/O.
//!
//! dockerd embeds a resolver in each container (127.0.0.11), and the agent's DNS server is its only
//! upstream. In three cases the embedded resolver answers wrongly, and the container gets a
//! `resolv.conf` that bypasses it:
//! - With any `ndots` option it does not forward names without a dot, and reports that `web` does
//!   not exist.
//! - It resolves an explicit hostname to the container's own address, even if a service has the
//!   same name.
//! - For a container that has only internal networks, Debian's 20.10.24+dfsg1-1+deb12u2 forwards no
//!   query, and answers SERVFAIL. The agent's server forwards none of such a container either.

use std::{fmt::Write as _, net::IpAddr};
use swarm_engine_settings::DnsDefaults;
use swarm_types::ContainerSpec;

pub const RESOLV_CONF: &str = "/etc/resolv.conf";

/// A container's DNS settings. An empty list selects the engine's default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolver {
    /// The upstream servers of the embedded resolver.
    pub servers: Vec<String>,
    pub search: Vec<String>,
    pub options: Vec<String>,
    /// The content of a `resolv.conf` that bypasses the embedded resolver.
    pub file: Option<String>,
}

/// Derives the DNS settings. `gateway` belongs to any of the container's networks and serves the
/// names of all of them. `is_internal` says that each network of the container is an internal
/// overlay.
///
/// As in dockerd, each list comes from the spec, or else from `of_engine`, or else from
/// `host_file`, the content of the host's `resolv.conf`.
#[must_use]
pub fn resolver(
    spec: &ContainerSpec,
    gateway: IpAddr,
    is_internal: bool,
    of_engine: &DnsDefaults,
    host_file: &str,
) -> Resolver {
    let dns = spec.dns_config.clone().unwrap_or_default();
    let host = HostResolvConf::read(host_file);
    let options = first_given([&dns.options, &of_engine.options, &host.options]);
    let servers = vec![gateway.to_string()];

    let needs_bypass =
        is_internal || !spec.hostname.is_empty() || options.iter().any(|option| is_ndots(option));
    if !needs_bypass {
        return Resolver { servers, search: dns.search, options: dns.options, file: None };
    }

    let search = match first_given([&dns.search, &of_engine.search, &host.search]) {
        // `--dns-search .` means no search domains.
        [none] if none == "." => Vec::new(),
        given => given.to_vec(),
    };
    let file = Some(file(gateway, &search, options));
    Resolver { servers, search: dns.search, options: Vec::new(), file }
}

fn first_given(lists: [&[String]; 3]) -> &[String] {
    lists.into_iter().find(|list| !list.is_empty()).unwrap_or_default()
}

fn is_ndots(option: &str) -> bool {
    option == "ndots" || option.starts_with("ndots:")
}

fn file(gateway: IpAddr, search: &[String], options: &[String]) -> String {
    let mut text = format!("nameserver {gateway}\n");
    // Writing to a string cannot fail.
    if !search.is_empty() {
        let _ = writeln!(text, "search {}", search.join(" "));
    }

    let mut options = options.to_vec();
    // dockerd's default: try every name as an absolute name first.
    if !options.iter().any(|option| is_ndots(option)) {
        options.push("ndots:0".to_owned());
    }
    let _ = writeln!(text, "options {}", options.join(" "));
    text
}

/// The host's search domains and options. The last line of each kind wins.
#[derive(Debug, Default)]
struct HostResolvConf {
    search: Vec<String>,
    options: Vec<String>,
}

impl HostResolvConf {
    fn read(text: &str) -> Self {
        let mut host = Self::default();
        for line in text.lines() {
            let mut words = line.split_whitespace();
            let rest = |words: std::str::SplitWhitespace<'_>| words.map(str::to_owned).collect();
            match words.next() {
                Some("search" | "domain") => host.search = rest(words),
                Some("options") => host.options = rest(words),
                _ => {}
            }
        }
        host
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::DnsConfig;

    const GATEWAY: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 1, 1));

    fn spec(hostname: &str, search: &[&str], options: &[&str]) -> ContainerSpec {
        let words = |words: &[&str]| words.iter().map(ToString::to_string).collect();
        let dns_config = Some(DnsConfig {
            nameservers: vec!["192.0.2.1".into()],
            search: words(search),
            options: words(options),
        });
        ContainerSpec { hostname: hostname.into(), dns_config, ..ContainerSpec::default() }
    }

    #[test]
    fn the_gateway_replaces_only_the_name_servers() {
        let plain = resolver(
            &ContainerSpec::default(),
            GATEWAY,
            false,
            &DnsDefaults::default(),
            "nameserver 192.0.2.2\nsearch host.example\n",
        );
        assert_eq!(plain, Resolver { servers: vec!["10.0.1.1".into()], ..Resolver::default() });
        let given = resolver(
            &spec("", &["a.example"], &["timeout:1"]),
            GATEWAY,
            false,
            &DnsDefaults::default(),
            "",
        );
        assert_eq!(
            (given.servers, given.search),
            (vec!["10.0.1.1".into()], vec!["a.example".into()])
        );
        assert_eq!((given.options, given.file), (vec!["timeout:1".into()], None));
    }

    #[test]
    fn names_without_dots_are_found_with_ndots() {
        let given = resolver(
            &spec("", &["a.example", "b.example"], &["ndots:2", "timeout:1"]),
            GATEWAY,
            false,
            &DnsDefaults::default(),
            "search host.example\n",
        );
        let expected =
            "nameserver 10.0.1.1\nsearch a.example b.example\noptions ndots:2 timeout:1\n";
        assert_eq!(given.file.as_deref(), Some(expected));
        assert!(given.options.is_empty(), "the engine must not receive ndots");
        let host = resolver(
            &spec("", &[], &[]),
            GATEWAY,
            false,
            &DnsDefaults::default(),
            "search host.example\noptions ndots:5\n",
        );
        assert_eq!(
            host.file.as_deref(),
            Some("nameserver 10.0.1.1\nsearch host.example\noptions ndots:5\n")
        );
    }

    #[test]
    fn a_container_on_internal_networks_asks_the_gateway_directly() {
        let internal =
            resolver(&ContainerSpec::default(), GATEWAY, true, &DnsDefaults::default(), "");

        assert_eq!(internal.file.as_deref(), Some("nameserver 10.0.1.1\noptions ndots:0\n"));
    }

    #[test]
    fn the_engine_comes_between_the_service_and_the_host() {
        let of_engine = DnsDefaults {
            search: vec!["corp".into()],
            options: vec!["ndots:2".into()],
            ..DnsDefaults::default()
        };
        let file = |spec| resolver(&spec, GATEWAY, false, &of_engine, "search host\n").file;

        let inherited = file(spec("", &[], &[])).unwrap();
        let overridden = file(spec("web", &["own"], &["rotate"])).unwrap();

        assert_eq!(inherited, "nameserver 10.0.1.1\nsearch corp\noptions ndots:2\n");
        assert_eq!(overridden, "nameserver 10.0.1.1\nsearch own\noptions rotate ndots:0\n");
    }

    #[test]
    fn a_host_name_hides_no_service() {
        let given = resolver(
            &spec("web", &["."], &[]),
            GATEWAY,
            false,
            &DnsDefaults::default(),
            "search host.example\noptions rotate\n",
        );
        assert_eq!(given.file.as_deref(), Some("nameserver 10.0.1.1\noptions rotate ndots:0\n"));
    }
}
