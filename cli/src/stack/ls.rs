//! `stack ls`: prints Docker's table, with one more column once a stack has a quota.

use super::pretty::{find_limit, format_usage};
use crate::cli::{Cli, decode};
use crate::error::CliResult;
use crate::query::Filters;
use crate::render::list::{choose_format, print_rows};
use std::collections::BTreeMap;
use swarm_client::paths;
use swarm_compose::NAMESPACE_LABEL;
use swarm_template::{Formats, Header, Row, natural};
use swarm_types::{
    Service,
    access::{QuotaResource, StackStatus},
};

const FORMATS: Formats = Formats {
    table: "table {{.Name}}\t{{.Services}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.Name}}",
};
const QUOTA_FORMATS: Formats =
    Formats { table: "table {{.Name}}\t{{.Services}}\t{{.Quota}}", ..FORMATS };

pub(super) async fn ls(format: Option<&str>, all: bool, cli: &Cli) -> CliResult {
    let mut stacks: Vec<StackStatus> = match cli.api.find_permitted_text(paths::LIST_STACKS).await?
    {
        Some(json) => decode(json.as_bytes())?,
        None => count_services(cli).await?,
    };
    stacks.retain(|stack| all || stack.services > 0);
    stacks.sort_by(|one, other| natural::compare(&one.name, &other.name));

    let format = choose_format(format, "", false);
    let shows_quota =
        format.contains(".Quota") || stacks.iter().any(|stack| !format_quota(stack).is_empty());
    let header = Header::new([("Name", "NAME"), ("Services", "SERVICES"), ("Quota", "QUOTA")]);
    let rows = stacks.iter().map(|stack| {
        let row = Row::new("formatter.stackContext")
            .column("Name", stack.name.as_str())
            .column("Services", stack.services.to_string());
        if shows_quota { row.column("Quota", format_quota(stack)) } else { row }
    });
    print_rows(if shows_quota { &QUOTA_FORMATS } else { &FORMATS }, format, false, &header, rows)
}

/// dockerd knows a stack only as a label of services.
async fn count_services(cli: &Cli) -> CliResult<Vec<StackStatus>> {
    let mut filters = Filters::default();
    filters.add("label", NAMESPACE_LABEL);
    let services: Vec<Service> = cli.api.get(&filters.url("/services", &[])).await?;

    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for name in
        services.into_iter().filter_map(|mut service| service.spec.labels.remove(NAMESPACE_LABEL))
    {
        *counts.entry(name).or_default() += 1;
    }

    Ok(counts
        .into_iter()
        .map(|(name, services)| StackStatus {
            name,
            services,
            usage: BTreeMap::new(),
            backups: None,
            policy: None,
            compose: false,
            file_note: String::new(),
        })
        .collect())
}

fn format_quota(stack: &StackStatus) -> String {
    let Some(policy) = &stack.policy else { return String::new() };

    // Like the other ceilings, the default limit of the backups is no quota.
    let has_backup_quota =
        policy.backup_bytes.is_some() && find_limit(stack, QuotaResource::BackupBytes).is_some();
    let limited =
        policy.quota.keys().chain(has_backup_quota.then_some(&QuotaResource::BackupBytes));
    limited
        .map(|resource| format!("{resource} {}", format_usage(stack, *resource)))
        .collect::<Vec<_>>()
        .join(", ")
}
