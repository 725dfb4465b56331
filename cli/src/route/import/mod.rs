//! `route import` moves the configuration that Traefik keeps outside of labels into the cluster.
//!
//! Invariants:
//! - One request stores everything, and only if the settings are still those of the shown plan.
//! - The output names each option that no reader has taken, but has no value of a middleware, no
//!   key and no token.
//! - A guard that cannot be imported closes its routes, or fails the import if it guards a whole
//!   entry point.
//! - Nothing is stored without `--force` if the proxy may serve a request that Traefik refuses.
//!   `exposure` finds those, and `entry_points` adds the ports that Traefik does not serve.

mod container;
mod file_kind;
mod options;
mod sources;
mod stack;

mod certificates;
mod definitions;
mod entry_points;
mod exposure;

#[cfg(test)]
mod tests;

use crate::{
    cli::Cli,
    command_line::{BooleanFlag as _, Invocation},
    error::CliResult,
    output::print_line,
    prompt::confirm,
    settings::{Setting, wait_until_applied},
    system::list_proxy_settings,
};
use sources::TraefikConfig;
use std::collections::BTreeSet;
use swarm_client::paths;
use swarm_types::{
    ProxySpec, Service, ServiceSpec, Swarm,
    routes::{RouteImport, RouteImportPlan},
};

pub(super) const EXAMPLES: &str = "swarm route import traefik-stack.yml acme.json
swarm route import --dry-run traefik.toml dynamic/
swarm route import -- --entrypoints.public.address=:443 --entrypoints.public.http.tls";

/// The sections that the proxy lacks, each with the consequence.
const OMITTED_SECTIONS: [(&str, &str); 11] = [
    (
        "http.routers",
        "move each to the labels of its service; `swarm update --proxy-redirect permanent` \
         replaces one that redirects all HTTP",
    ),
    ("http.services", "a route leads only to the services of the swarm"),
    ("tcp", "publish a port instead"),
    ("udp", "publish a port instead"),
    ("api", "`swarm route ls` and the web UI show the routes"),
    ("metrics", "the agent's metrics include those of the proxy"),
    ("experimental", "the proxy runs no plugins"),
    ("providers.docker.constraints", "the proxy serves the routers of all services"),
    ("providers.swarm.constraints", "the proxy serves the routers of all services"),
    (
        "providers.docker.exposedbydefault",
        "the proxy serves each router with a rule, unless its service has traefik.enable=false",
    ),
    (
        "providers.swarm.exposedbydefault",
        "the proxy serves each router with a rule, unless its service has traefik.enable=false",
    ),
];

#[derive(clap::Args, Debug)]
pub(crate) struct ImportArgs {
    /// Print the plan, but change nothing
    #[arg(long, boolean_flag())]
    dry_run: Option<bool>,
    /// Import although the proxy may serve requests that Traefik refuses
    #[arg(long, boolean_flag())]
    force: Option<bool>,
    /// Service of the stack file that runs Traefik (default: the one with the image "traefik")
    #[arg(long, value_name = "string")]
    service: Option<String>,
    /// Do not prompt for confirmation
    #[arg(short = 'y', long, boolean_flag())]
    yes: Option<bool>,
    /// DNS zone for the DNS challenge (default: the registered domain of each name)
    #[arg(long, value_name = "list")]
    zone: Vec<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(super) async fn run(args: ImportArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.at_least_one_arg(&args.args)?;
    let mut config = TraefikConfig::load(&args.args, args.service.as_deref())?;
    let swarm: Swarm = cli.api.get("/swarm").await?;
    let mut stored = swarm.spec.proxy.clone().unwrap_or_default();
    stored.inherit(swarm.spec.proxy.as_deref());

    let services: Vec<Service> = cli.api.get("/services").await?;
    let specs = Vec::from_iter(services.into_iter().map(|service| service.spec));

    let request = build_request(&mut config, &stored, &specs, &args.zone)?;
    let path = format!("{}?version={}", paths::IMPORT_ROUTES, swarm.version.index);
    let plan: RouteImportPlan = cli.api.post(&format!("{path}&dry-run=true"), &request).await?;
    let proxy_changes = request.proxy.iter().flat_map(|proxy| describe_changes(&stored, proxy));
    let changes = Vec::from_iter(proxy_changes.chain(plan.changes));

    let files = Vec::from_iter(config.paths.iter().map(|path| path.display().to_string()));
    for (title, lines) in [
        ("Read", &files),
        ("Skipped", &config.skipped),
        ("To set", &changes),
        ("Not imported", &config.omissions),
        ("Warnings", &plan.warnings),
        ("May become public", &config.exposures),
    ] {
        if !lines.is_empty() {
            print_line(&format!("{title}:\n  {}", lines.join("\n  ")))?;
        }
    }

    if !config.exposures.is_empty() && args.force != Some(true) {
        return Err("nothing was imported, because the proxy may serve requests that Traefik \
                    refuses; mend the entries under \"May become public\", or accept them with \
                    --force"
            .into());
    }
    if changes.is_empty() {
        return print_line("Nothing to change.");
    }
    if args.dry_run == Some(true) {
        return Ok(());
    }
    if args.yes != Some(true) && !confirm("Apply these changes?")? {
        return Err("nothing was imported; --yes applies the changes without a prompt".into());
    }

    cli.api.post::<RouteImportPlan>(&path, &request).await?;
    if stored.enabled {
        wait_until_applied(&[Setting::Proxy], cli).await?;
    }

    print_line(if stored.enabled {
        "Imported. See 'swarm route ls'."
    } else {
        "Imported. Try the sites on spare ports before you remove Traefik's service:\n  \
         swarm update --proxy=on --proxy-http-port 8080 --proxy-https-port 8443"
    })
}

/// Keeps the ports of the proxy and whether it is on, because Traefik may still run.
fn build_request(
    config: &mut TraefikConfig,
    stored: &ProxySpec,
    services: &[ServiceSpec],
    zones: &[String],
) -> CliResult<RouteImport> {
    let mut proxy = stored.clone();
    // Dynamic files alone do not tell what the entry points guard, or what the providers hide.
    proxy.traefik_imported |= !config.static_options.0.is_empty();

    definitions::import_middlewares(config, &mut proxy)?;
    definitions::import_transports(config, &mut proxy);
    definitions::import_tls_options(config, &mut proxy)?;
    entry_points::import_entry_points(config, &mut proxy)?;
    proxy.access_log |= config.static_options.take_switch("accesslog");

    certificates::import_account(config, &mut proxy.acme)?;
    let zones = certificates::import_zones(config, zones);
    let acme_certificates = certificates::import_acme_certificates(config, &proxy.acme)?;
    let secrets = certificates::import_certificate_files(config);

    let exposures = exposure::list_exposures(config, stored, &proxy, services);
    config.exposures.extend(exposures);
    report_unread_options(config);
    Ok(RouteImport { proxy: Some(Box::new(proxy)), zones, acme_certificates, secrets })
}

fn report_unread_options(config: &mut TraefikConfig) {
    // These concern only Traefik's own process, and its way to the labels.
    for section in ["global", "log"] {
        config.static_options.take_section(section);
    }
    for provider in ["docker", "swarm"] {
        for option in ["", ".endpoint", ".network", ".swarmmode", ".watch"] {
            config.static_options.take(&format!("providers.{provider}{option}"));
        }
    }
    config.container.labels.0.retain(|key, _| {
        ["http.routers.", "tcp.", "udp."].iter().any(|start| key.starts_with(start))
    });

    let mut unread = std::mem::take(&mut config.static_options);
    for options in config.dynamic_files.iter().chain([&config.container.labels]) {
        unread.0.extend(options.0.clone());
    }

    for (section, consequence) in OMITTED_SECTIONS {
        let names = Vec::from_iter(unread.list_children(section)).join(", ");
        if !unread.take_section(section).0.is_empty() {
            config.omissions.push(if names.is_empty() {
                format!("{section}: {consequence}")
            } else {
                format!("{section} ({names}): {consequence}")
            });
        }
    }

    config
        .omissions
        .extend(unread.0.keys().map(|key| format!("{key}: the proxy has no such setting")));
    config.omissions.dedup();
}

fn describe_changes(old: &ProxySpec, new: &ProxySpec) -> Vec<String> {
    let settings = list_proxy_settings(old)
        .into_iter()
        .zip(list_proxy_settings(new))
        .filter(|(old, new)| old != new);
    let mut changes = Vec::from_iter(settings.map(|((name, old), (_, new))| {
        if old.is_empty() { format!("{name}: {new}") } else { format!("{name}: {new} (was {old})") }
    }));
    if old.acme.ca_cert != new.acme.ca_cert {
        changes.push("ACME CA Certificate".to_owned());
    }

    for (noun, old, new) in [
        ("middleware", &old.middlewares, &new.middlewares),
        ("transport", &old.transports, &new.transports),
    ] {
        let old = ProxySpec::group_definitions(old.as_ref());
        let new = ProxySpec::group_definitions(new.as_ref());
        let changed = new.iter().filter(|(name, options)| old.get(*name) != Some(*options));

        for (name, options) in changed {
            let kinds = BTreeSet::from_iter(
                options.iter().filter_map(|option| option.key.split('.').next()),
            );
            let note = if old.contains_key(name) { " (replaced)" } else { "" };
            changes.push(format!("{noun} {name}: {}{note}", Vec::from_iter(kinds).join(", ")));
        }
    }
    changes
}
