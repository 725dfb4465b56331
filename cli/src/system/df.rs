//! `system df`: shows the disk usage of this host's engine.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::render::list::{FORMAT_HELP, choose_format, print_rows};
use serde_json::Value;
use swarm_template::{Formats, Header, Row, human::decimal_bytes};

const SUMMARY: Formats = Formats {
    table: "table {{.Type}}\t{{.TotalCount}}\t{{.Active}}\t{{.Size}}\t{{.Reclaimable}}",
    raw: None,
    raw_quiet: None,
    quiet: "",
};
const DETAILS: Formats = Formats {
    table: "table {{.Type}}\t{{.Name}}\t{{.Active}}\t{{.Size}}\t{{.SharedSize}}",
    ..SUMMARY
};

#[derive(clap::Args, Debug)]
pub(crate) struct DfArgs {
    #[arg(long, value_name = "string", help = FORMAT_HELP)]
    format: Option<String>,
    /// Show each image, container, volume and build cache entry
    #[arg(short = 'v', long, boolean_flag())]
    verbose: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

struct ObjectUsage<'a> {
    name: &'a str,
    is_active: bool,
    bytes: f64,
    /// The part of `bytes` that other objects use too.
    shared_bytes: f64,
}

pub(super) async fn df(args: &DfArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;
    let usage: Value = cli.api.get("/system/df?verbose=1").await?;
    let verbose = args.verbose.unwrap_or_default();

    let mut rows = Vec::new();
    for (title, field, totals_field) in [
        ("Images", "Images", "ImageUsage"),
        ("Containers", "Containers", "ContainerUsage"),
        ("Local Volumes", "Volumes", "VolumeUsage"),
        ("Build Cache", "BuildCache", "BuildCacheUsage"),
    ] {
        // API 1.52 moved the lists, and a later engine may accept no older version.
        let totals = &usage[totals_field];
        let lists = [&usage[field], &totals["Items"]].into_iter().filter_map(Value::as_array);
        let objects: Vec<ObjectUsage<'_>> =
            lists.flatten().map(|json| read_object(field, json)).collect();

        let row = Row::new("system.diskUsageContext").column("Type", title);
        if verbose {
            rows.extend(objects.iter().map(|object| add_details(row.clone(), object)));
        } else {
            let layers_bytes = totals["TotalSize"].as_f64().or(usage["LayersSize"].as_f64());
            let total_bytes = if field == "Images" { layers_bytes } else { None };
            rows.push(add_summary(row, &objects, total_bytes));
        }
    }

    let header = Header::new([
        ("Type", "TYPE"),
        ("Name", "NAME"),
        ("TotalCount", "TOTAL"),
        ("Active", "ACTIVE"),
        ("Size", "SIZE"),
        ("SharedSize", "SHARED SIZE"),
        ("Reclaimable", "RECLAIMABLE"),
    ]);
    let formats = if verbose { &DETAILS } else { &SUMMARY };
    print_rows(formats, choose_format(args.format.as_deref(), "", false), false, &header, rows)
}

fn read_object<'a>(field: &str, json: &'a Value) -> ObjectUsage<'a> {
    // The engine reports an unknown number as -1.
    let number =
        |pointer: &str| json.pointer(pointer).and_then(Value::as_f64).unwrap_or_default().max(0.0);
    let (is_active, bytes, shared_bytes) = match field {
        "Images" => (number("/Containers") > 0.0, number("/Size"), number("/SharedSize")),
        "Containers" => (
            matches!(json["State"].as_str(), Some("running" | "paused" | "restarting")),
            number("/SizeRw"),
            0.0,
        ),
        "Volumes" => (number("/UsageData/RefCount") > 0.0, number("/UsageData/Size"), 0.0),
        _ => (
            json["InUse"] == true,
            number("/Size"),
            if json["Shared"] == true { number("/Size") } else { 0.0 },
        ),
    };

    let mut names = ["/RepoTags/0", "/Names/0", "/Name", "/Id", "/ID"]
        .into_iter()
        .filter_map(|pointer| json.pointer(pointer)?.as_str());
    let name =
        names.find(|name| !name.starts_with("<none>")).unwrap_or_default().trim_start_matches('/');
    ObjectUsage { name, is_active, bytes, shared_bytes }
}

fn add_details(row: Row, object: &ObjectUsage<'_>) -> Row {
    row.column("Name", object.name)
        .column("Active", object.is_active)
        .column("Size", decimal_bytes(object.bytes))
        .column("SharedSize", decimal_bytes(object.shared_bytes))
}

/// `total_bytes` replaces the sum for images, which share their layers with each other.
fn add_summary(row: Row, objects: &[ObjectUsage<'_>], total_bytes: Option<f64>) -> Row {
    let add_own_bytes =
        |sum: f64, object: &ObjectUsage<'_>| sum + object.bytes - object.shared_bytes;
    let active = || objects.iter().filter(|object| object.is_active);
    let total = total_bytes.unwrap_or_else(|| objects.iter().fold(0.0, add_own_bytes));
    let reclaimable = (total - active().fold(0.0, add_own_bytes)).max(0.0);

    let percent = if total > 0.0 {
        format!(" ({}%)", (reclaimable * 100.0 / total).floor())
    } else {
        String::new()
    };
    row.column("TotalCount", objects.len().to_string())
        .column("Active", active().count().to_string())
        .column("Size", decimal_bytes(total))
        .column("Reclaimable", decimal_bytes(reclaimable) + &percent)
}
