//! `host ls`: lists the nodes together with what only a login shows.

use super::login::log_in_all;
use super::programs::Programs;
use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::CliResult;
use crate::output::{print_line, warn};
use crate::query::Filters;
use crate::render::list::{ListArgs, capitalized, print_rows};
use swarm_hosts::for_each_host;
use swarm_hosts::maintenance::{Member, RebootRecord};
use swarm_template::{Formats, Header, Row, natural};
use swarm_types::Node;

const FORMATS: Formats = Formats {
    table: "table {{.Hostname}}\t{{.SSH}}\t{{.Role}}\t{{.Status}}\t{{.Availability}}\t\
            {{.Version}}\t{{.Note}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.ID}}",
};

pub(super) async fn run(args: &ListArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;

    let nodes: Vec<Node> =
        cli.api.get(&Filters::from_flags(&args.list.filter).url("/nodes", &[])).await?;
    let mut members = Vec::from_iter(nodes.into_iter().map(Member::from));
    members.sort_by(|a, b| natural::compare(&a.name, &b.name));
    if args.list.is_quiet() {
        return members.iter().try_for_each(|member| print_line(member.id.as_str()));
    }

    let observed =
        for_each_host(log_in_all(&members).await, async |host| Programs::observe(&host?).await)
            .await;

    let header = Header::new([
        ("ID", "ID"),
        ("Hostname", "HOSTNAME"),
        ("SSH", "SSH"),
        ("Role", "ROLE"),
        ("Status", "STATUS"),
        ("Availability", "AVAILABILITY"),
        ("Version", "VERSION"),
        ("Note", "NOTE"),
    ]);
    let rows = members
        .iter()
        .zip(&observed)
        .map(|(member, programs)| to_row(member, programs.as_ref().ok()));
    print_rows(&FORMATS, args.list.format(""), false, &header, rows)?;

    for (member, programs) in members.iter().zip(observed) {
        if let Err(error) = programs {
            warn(&format!("WARNING: {}: {error}", member.name));
        }
    }
    Ok(())
}

fn to_row(member: &Member, programs: Option<&Programs>) -> Row {
    let note = match programs {
        _ if RebootRecord::is_started(member) => "reboot unfinished",
        None => "no login",
        Some(programs) if programs.runs_replaced_program() => "upgrade unfinished",
        Some(programs) if programs.needs_reboot => "reboot required",
        Some(_) => "",
    };

    Row::new("host.hostContext")
        .column("ID", member.id.as_str())
        .column("Hostname", member.name.as_str())
        .column("SSH", member.destination().unwrap_or_default())
        .column("Role", capitalized(member.role.as_str()))
        .column("Status", capitalized(member.state.as_str()))
        .column("Availability", capitalized(member.availability.as_str()))
        .column("Version", programs.map_or("", |programs| &programs.version))
        .column("Note", note)
}
