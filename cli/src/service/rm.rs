//! `service rm`: removes services, and waits until their tasks have stopped.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::print_line;
use crate::query::{Filters, escape};
use crate::removal::{ServiceNames, wait_until_stopped};
use crate::wait::outlast_outage;
use swarm_types::Service;
use swarm_types::sidecar::{SIDECAR_LABEL, primary_name};

/// Continues after errors. The wait comes last, so that all services stop together.
pub(super) async fn rm(names: &[String], detach: bool, cli: &Cli) -> CliResult {
    if detach {
        return cli.api.delete_each(names, service_path).await;
    }

    let mut removed = ServiceNames::new();
    let mut failures = Vec::new();
    for name in names {
        match remove(name, cli).await {
            Ok(service) => {
                print_line(name)?;
                removed.insert(service.id.to_string(), service.spec.name);
            }
            Err(failure) => failures.push(failure),
        }
    }

    if !removed.is_empty() {
        failures.extend(wait_with_sidecars(removed, cli).await.err());
    }
    CliError::join(failures)
}

fn service_path(name: &str) -> String {
    format!("/services/{}", escape(name))
}

async fn remove(name: &str, cli: &Cli) -> CliResult<Service> {
    let path = service_path(name);
    let service = cli.api.get(&path).await?;

    cli.api.delete(&path).await?;
    Ok(service)
}

/// A sidecar stays a service, but its tasks end with those of its primary.
async fn wait_with_sidecars(mut services: ServiceNames, cli: &Cli) -> CliResult {
    let path = Filters::from_flags(&[format!("label={SIDECAR_LABEL}")]).url("/services", &[]);
    let sidecars: Vec<Service> = outlast_outage(async || cli.api.get(&path).await).await?;
    for sidecar in sidecars {
        let primary = primary_name(&sidecar.spec.labels);
        if services.values().any(|name| primary.as_ref() == Some(name)) {
            services.insert(sidecar.id.to_string(), sidecar.spec.name);
        }
    }

    // The filter `service` finds no removed service. The name of a task begins with its service.
    let mut filters = Filters::default();
    for name in services.values() {
        filters.add("name", name);
    }
    wait_until_stopped(&services, &filters, cli).await
}
