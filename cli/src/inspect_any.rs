//! `inspect`: finds objects of any type by name or id.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::{CliError, CliResult};
use crate::query::escape;
use crate::render::inspect::{InspectFormat, InspectOutput};
use crate::render::list::INSPECT_FORMAT_HELP;
use crate::suggestion::did_you_mean;
use swarm_template::ObjectKind;

/// The types in the order of the search. Unlike in Docker, a service comes before the image of the
/// same name.
const TYPES: [(&str, Option<ObjectKind>); 10] = [
    ("service", Some(ObjectKind::Service)),
    ("node", Some(ObjectKind::Node)),
    ("container", None),
    ("network", Some(ObjectKind::Network)),
    ("volume", None),
    ("secret", Some(ObjectKind::Secret)),
    ("config", Some(ObjectKind::Config)),
    ("task", Some(ObjectKind::Task)),
    ("image", None),
    ("plugin", None),
];

#[derive(clap::Args, Debug)]
pub(crate) struct InspectArgs {
    #[arg(short = 'f', long, value_name = "string", help = INSPECT_FORMAT_HELP)]
    format: Option<String>,
    /// Display total file sizes if the type is container
    #[arg(short = 's', long, boolean_flag())]
    size: Option<bool>,
    /// Only inspect objects of the given type
    #[arg(long = "type", value_name = "string")]
    object_type: Option<String>,
    #[arg(hide = true)]
    names: Vec<String>,
}

pub(crate) async fn inspect(args: &InspectArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.at_least_one_arg(&args.names)?;
    let mut output =
        InspectOutput::new(InspectFormat::parse(args.format.as_deref().unwrap_or_default())?);

    let mut types = TYPES.to_vec();
    if let Some(given) = &args.object_type {
        types.retain(|(name, _)| name == given);
        if types.is_empty() {
            let suggestion = did_you_mean("", given, TYPES.map(|(name, _)| name));
            return Err(CliError::new(format!(
                "{given:?} is not a valid value for --type{suggestion}"
            )));
        }
    } else if !cli.api.is_manager().await? {
        types.retain(|(_, kind)| matches!(kind, None | Some(ObjectKind::Network)));
    }

    for name in &args.names {
        match find_object(name, &types, args, cli).await {
            Ok((kind, json)) => output.add(kind, Ok(json)),
            Err(error) => output.add(None, Err(error)),
        }
    }
    output.finish()
}

async fn find_object(
    name: &str,
    types: &[(&str, Option<ObjectKind>)],
    args: &InspectArgs,
    cli: &Cli,
) -> CliResult<(Option<ObjectKind>, String)> {
    // An empty name would select the list of all objects.
    let searched = if name.is_empty() { &[][..] } else { types };
    for (object_type, kind) in searched {
        let suffix = match *object_type {
            "service" => "?insertDefaults=true",
            "container" if args.size.unwrap_or_default() => "/json?size=1",
            "container" | "image" | "plugin" => "/json",
            _ => "",
        };
        let path = format!("/{object_type}s/{}{suffix}", escape(name));

        // The API port refuses some types.
        let json = if args.object_type.is_some() {
            cli.api.find_text(&path).await?
        } else {
            cli.api.find_permitted_text(&path).await?
        };
        if let Some(json) = json {
            return Ok((*kind, json));
        }
    }

    let (noun, collections): (&str, &[&str]) = match args.object_type.as_deref() {
        None => ("object", &["/services", "/nodes"]),
        Some(noun @ "service") => (noun, &["/services"]),
        Some(noun @ "node") => (noun, &["/nodes"]),
        Some(noun) => (noun, &[]),
    };
    let suggestion = cli.api.suggest_name(collections, name).await;
    Err(CliError::new(format!("no such {noun}: {name}{suggestion}")))
}
