//! `events`: streams host and cluster events, one per line.

use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::{CliError, CliResult};
use crate::output::print_line;
use crate::query::Filters;
use crate::times;
use serde::Deserialize;
use std::collections::BTreeMap;
use swarm_template::{ObjectKind, Template, client_functions};
use swarm_types::Timestamp;

#[derive(clap::Args, Debug)]
pub(crate) struct EventsArgs {
    /// Filter output based on conditions provided
    #[arg(short = 'f', long, value_name = "filter", value_parser = crate::query::check_filter)]
    filter: Vec<String>,
    #[arg(long, value_name = "string", help = crate::render::list::INSPECT_FORMAT_HELP)]
    format: Option<String>,
    /// Show all events created since timestamp
    #[arg(long, value_name = "string")]
    since: Option<String>,
    /// Stream events until this timestamp
    #[arg(long, value_name = "string")]
    until: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn events(args: &EventsArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;
    let form = EventFormat::parse(args.format.as_deref().unwrap_or_default())?;

    let now = Timestamp::from_system(std::time::SystemTime::now());
    let mut bounds = Vec::new();
    for (name, given) in [("since", &args.since), ("until", &args.until)] {
        if let Some(text) = given.as_deref().filter(|text| !text.is_empty()) {
            bounds.push((name, times::unix_seconds(name, text, now)?));
        }
    }
    let bounds: Vec<(&str, &str)> =
        bounds.iter().map(|(name, text)| (*name, text.as_str())).collect();

    let path = Filters::from_flags(&args.filter).url("/events", &bounds);
    cli.api.for_each_line(&path, |line| print_line(&form.render(line)?)).await
}

enum EventFormat {
    /// The default, human-readable line.
    Line,
    /// The daemon's JSON, unchanged.
    Json,
    Template(Box<Template>),
}

/// The fields that the default format prints.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Event {
    #[serde(rename = "Type")]
    kind: String,
    action: String,
    actor: Actor,
    #[serde(rename = "time")]
    seconds: i64,
    #[serde(rename = "timeNano")]
    nanos: i64,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Actor {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Attributes")]
    attributes: Option<BTreeMap<String, String>>,
}

impl EventFormat {
    fn parse(format: &str) -> CliResult<Self> {
        match format {
            "" => Ok(Self::Line),
            "json" | "{{json .}}" => Ok(Self::Json),
            _ => Template::parse(format, &client_functions())
                .map(|template| Self::Template(Box::new(template)))
                .map_err(|error| CliError::template(format!("Error parsing format: {error}"))),
        }
    }

    fn render(&self, json: &str) -> CliResult<String> {
        let unreadable = |error: String| CliError::new(format!("Error reading JSON: {error}"));
        match self {
            Self::Json => Ok(json.to_owned()),
            Self::Line => Ok(line(
                &serde_json::from_str(json).map_err(|error| unreadable(error.to_string()))?,
            )),
            Self::Template(template) => {
                let event = ObjectKind::Event
                    .typed(json)
                    .ok_or_else(|| unreadable(format!("not an event: {json}")))?;
                template.render(&event).map_err(|error| CliError::template(error.to_string()))
            }
        }
    }
}

/// Formats an event like Docker: local time with nanoseconds, type, action, id and sorted
/// attributes.
fn line(event: &Event) -> String {
    let nanos =
        if event.nanos == 0 { event.seconds.saturating_mul(1_000_000_000) } else { event.nanos };
    let time = jiff::Timestamp::from_nanosecond(i128::from(nanos)).unwrap_or_default();
    let time = time.to_zoned_datetime(jiff::tz::TimeZone::system());
    let zone =
        if time.offset().is_zero() { "Z".to_owned() } else { time.strftime("%:z").to_string() };

    let attributes: Vec<String> = event
        .actor
        .attributes
        .iter()
        .flatten()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let attributes =
        if attributes.is_empty() { String::new() } else { format!(" ({})", attributes.join(", ")) };

    format!(
        "{}{zone} {} {} {}{attributes}",
        time.strftime("%Y-%m-%dT%H:%M:%S.%9f"),
        event.kind,
        event.action,
        event.actor.id
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &str = r#"{"Type":"service","Action":"update","Actor":{"ID":"abc","Attributes":{"name":"web","replicas.new":"2"}},"scope":"swarm","time":12,"timeNano":12000000034}"#;

    #[test]
    fn events_are_lines_json_or_templates() {
        let show = |format| EventFormat::parse(format).and_then(|form| form.render(JSON));
        let shown = show("").expect("the event renders");
        assert!(
            shown.contains(".000000034")
                && shown.ends_with(" service update abc (name=web, replicas.new=2)"),
            "{shown}"
        );
        assert_eq!(show("json").as_deref(), Ok(JSON));
        assert_eq!(
            show("{{.Type}}/{{.Action}} {{.Actor.ID}} {{index .Actor.Attributes \"name\"}} {{.TimeNano}}").as_deref(),
            Ok("service/update abc web 12000000034")
        );
        assert!(show("{{.Nothing}}").is_err() && EventFormat::parse("{{").is_err());
    }
}
