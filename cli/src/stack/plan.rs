//! `stack plan`: prints what a deployment would change.

use super::endpoint;
use super::remarks::HeldWarnings;
use super::request::RequestFlags;
use super::saved_plan::SavedPlan;
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::print_line;
use crate::revisions::{ValueFlags, print_changes};
use std::path::PathBuf;
use swarm_client::paths;
use swarm_types::deploy::{ObjectAction, StackPlan};

/// The exit code of a plan with changes.
const HAS_CHANGES: u8 = 2;

#[derive(clap::Args, Debug)]
pub(crate) struct PlanArgs {
    #[command(flatten)]
    request: RequestFlags,
    #[command(flatten)]
    values: ValueFlags,
    /// Format of the output ("text", "json") (default "text")
    #[arg(long, value_name = "string", value_parser = parse_format)]
    format: Option<PlanFormat>,
    /// Save the plan to a file for "stack deploy --plan"
    #[arg(short = 'o', long, value_name = "string")]
    out: Option<PathBuf>,
    #[arg(hide = true)]
    pub(super) stacks: Vec<String>,
}

#[derive(Debug, Clone, Copy)]
enum PlanFormat {
    Text,
    Json,
}

fn parse_format(text: &str) -> Result<PlanFormat, &'static str> {
    match text {
        "text" => Ok(PlanFormat::Text),
        "json" => Ok(PlanFormat::Json),
        _ => Err("expected text or json"),
    }
}

pub(super) async fn plan(args: &PlanArgs, name: &str, cli: &Cli) -> CliResult {
    let mut held = HeldWarnings::default();
    let prepared = args.request.prepare(name, false, &mut held, cli).await?;
    let plan_path = format!("{}?{}", paths::plan_stack(name), args.values.to_query());
    let plan: StackPlan = endpoint::post(&plan_path, &prepared.request, cli).await?;

    match args.format.unwrap_or(PlanFormat::Text) {
        PlanFormat::Text => print_text(&plan, name)?,
        PlanFormat::Json => {
            print_line(&serde_json::to_string(&plan).map_err(|error| error.to_string())?)?
        }
    }
    held.print_with(&plan.notes, &plan.warnings);
    CliError::join(plan.errors.iter().map(CliError::new).collect())?;

    if let Some(path) = &args.out {
        SavedPlan::new(name, prepared, &plan)?
            .write(path)
            .map_err(|error| format!("could not write {}: {error}", path.display()))?;
    }

    if plan.changes.is_empty() { Ok(()) } else { Err(CliError::silent(HAS_CHANGES)) }
}

fn print_text(plan: &StackPlan, name: &str) -> CliResult {
    if plan.changes.is_empty() {
        return if plan.errors.is_empty() {
            print_line(&format!("Stack {name} is up to date."))
        } else {
            Ok(())
        };
    }

    print_changes(&plan.changes)?;
    let counts = [ObjectAction::Create, ObjectAction::Update, ObjectAction::Remove].map(|action| {
        let count = plan.changes.iter().filter(|change| change.action == action).count();
        format!("{count} to {action}")
    });
    print_line(&format!("\nPlan: {}.", counts.join(", ")))
}
