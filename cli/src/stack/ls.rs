//! `stack ls`: counts services by their stack namespace label.

use crate::cli::Cli;
use crate::error::CliResult;
use crate::query::Filters;
use crate::render::list::{choose_format, print_rows};
use std::collections::BTreeMap;
use swarm_compose::NAMESPACE_LABEL;
use swarm_template::{Formats, Header, Row, natural};
use swarm_types::Service;

const FORMATS: Formats = Formats { table: "table {{.Name}}\t{{.Services}}", raw: None, raw_quiet: None, quiet: "{{.Name}}" };

pub(super) async fn ls(format: Option<&str>, cli: &Cli) -> CliResult {
    let mut filters = Filters::default();
    filters.add("label", NAMESPACE_LABEL);
    let services: Vec<Service> = cli.api.get(&filters.url("/services", &[])).await?;
    let mut stacks: BTreeMap<&str, usize> = BTreeMap::new();
    for name in services.iter().filter_map(|service| service.spec.labels.get(NAMESPACE_LABEL)) {
        *stacks.entry(name).or_default() += 1;
    }
    let mut stacks: Vec<(&str, usize)> = stacks.into_iter().collect();
    stacks.sort_by(|one, other| natural::compare(one.0, other.0));
    let header = Header::new([("Name", "NAME"), ("Services", "SERVICES")]);
    let rows = stacks
        .into_iter()
        .map(|(name, count)| Row::new("formatter.stackContext").column("Name", name).column("Services", count.to_string()));
    print_rows(&FORMATS, choose_format(format, "", false), false, &header, rows)
}
