//! `secret create` and `config create`.

use super::kind::PayloadKind;
use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::{CliError, CliResult};
use crate::output::print_line;
use crate::service::{environment::open_error, flags::parse};
use std::io::{self, Read};
use swarm_files::beneath::open_input;
use swarm_types::{Driver, PayloadSpec};

/// The read limits exceed the daemon's size limits, so the daemon rejects oversized data with its
/// own message.
const SECRET_BYTES_MAX: u64 = 2 * 500 * 1024;
const CONFIG_BYTES_MAX: u64 = 2 * 1000 * 1024;

#[derive(clap::Args, Debug)]
pub(crate) struct SecretCreateArgs {
    /// Secret labels
    #[arg(short = 'l', long, value_name = "list", value_parser = parse::env)]
    label: Vec<String>,
    /// Secret driver
    #[arg(short = 'd', long, value_name = "string")]
    driver: Option<String>,
    /// Template driver
    #[arg(long, value_name = "string")]
    template_driver: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ConfigCreateArgs {
    /// Config labels
    #[arg(short = 'l', long, value_name = "list", value_parser = parse::env)]
    label: Vec<String>,
    /// Template driver
    #[arg(long, value_name = "string")]
    template_driver: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// Creates a secret and prints its id.
pub(super) async fn secret(
    args: &SecretCreateArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    let (name, file) = match args.args.as_slice() {
        [name] => (name, ""),
        [name, file] => (name, file.as_str()),
        _ => return Err(invocation.wrong_args("requires at least 1 and at most 2 arguments")),
    };

    let driver = args.driver.as_deref().filter(|driver| !driver.is_empty());
    let data = match (driver, file) {
        (Some(_), "") => Vec::new(),
        (Some(_), _) => return Err("when using secret driver secret data must be empty".into()),
        (None, "") => return Err("secret file is required".into()),
        (None, file) => read_data(PayloadKind::Secret, file)?,
    };

    let spec = PayloadSpec {
        name: name.clone(),
        labels: parse::pairs(&args.label),
        data: data.into(),
        driver: driver.map(driver_named),
        templating: args
            .template_driver
            .as_deref()
            .filter(|driver| !driver.is_empty())
            .map(driver_named),
    };
    post(PayloadKind::Secret, &spec, cli).await
}

/// Creates a config and prints its id.
pub(super) async fn config(
    args: &ConfigCreateArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    let [name, file] = args.args.as_slice() else {
        return Err(invocation.wrong_args("requires 2 arguments"));
    };
    let data = read(file, CONFIG_BYTES_MAX).map_err(|reason| {
        CliError::new(format!("error reading content from {file:?}: {reason}"))
    })?;

    let spec = PayloadSpec {
        name: name.clone(),
        labels: parse::pairs(&args.label),
        data: data.into(),
        driver: None,
        templating: args
            .template_driver
            .as_deref()
            .filter(|driver| !driver.is_empty())
            .map(driver_named),
    };
    post(PayloadKind::Config, &spec, cli).await
}

async fn post(kind: PayloadKind, spec: &PayloadSpec, cli: &Cli) -> CliResult {
    #[derive(serde::Deserialize)]
    struct CreateResponse {
        #[serde(rename = "ID")]
        id: String,
    }

    let created: CreateResponse = cli.api.post(&format!("{}/create", kind.path()), spec).await?;
    print_line(&created.id)
}

fn driver_named(name: &str) -> Driver {
    Driver { name: name.to_owned(), ..Driver::default() }
}

/// Rejects an empty file.
pub(super) fn read_data(kind: PayloadKind, file: &str) -> CliResult<Vec<u8>> {
    let shown = if file == "-" { "STDIN" } else { file };
    let bytes_max = if kind == PayloadKind::Secret { SECRET_BYTES_MAX } else { CONFIG_BYTES_MAX };

    match read(file, bytes_max) {
        Ok(bytes) if bytes.is_empty() => {
            Err(CliError::new(format!("error reading from {shown}: data is empty")))
        }
        Ok(bytes) => Ok(bytes),
        Err(reason) => Err(CliError::new(format!("error reading from {shown}: {reason}"))),
    }
}

/// Reads up to `bytes_max` bytes from a file, or from standard input for `-`.
fn read(file: &str, bytes_max: u64) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let mut from: Box<dyn Read> = match file {
        "-" => Box::new(io::stdin()),
        _ => Box::new(open_input(file).map_err(|error| open_error(file, &error))?),
    };
    from.by_ref().take(bytes_max).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    Ok(bytes)
}
