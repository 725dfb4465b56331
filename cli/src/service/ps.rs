//! `service ps`: lists the tasks of services.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::query::Filters;
use crate::render::task_table::{TaskFlags, print_tasks};
use swarm_types::{Service, Task};

/// Unknown services are reported after the table.
pub(super) async fn ps(flags: &TaskFlags, services: &[String], cli: &Cli) -> CliResult {
    let mut by_id = Filters::default();
    let mut by_name = Filters::default();
    for service in services {
        by_id.add("id", service);
        by_name.add("name", service);
    }

    let by_id = by_id.url("/services", &[]);
    let by_name = by_name.url("/services", &[]);
    let (by_id, by_name) = futures_util::future::try_join(
        cli.api.get::<Vec<Service>>(&by_id),
        cli.api.get::<Vec<Service>>(&by_name),
    )
    .await?;

    let mut filters = Filters::from_flags(&flags.filter);
    let mut missing = Vec::new();
    let mut found = false;
    for name_or_id in services {
        match find(name_or_id, &by_id, &by_name)? {
            Some(id) => {
                filters.add("service", &id);
                found = true;
            }
            None => {
                let suggestion = cli.api.suggest_name(&["/services"], name_or_id).await;
                missing.push(CliError::new(format!("no such service: {name_or_id}{suggestion}")));
            }
        }
    }

    if found {
        for name_or_id in filters.remove("node") {
            filters.add("node", &cli.api.resolve_self(&name_or_id).await?);
        }
        let tasks: Vec<Task> = cli.api.get(&filters.url("/tasks", &[])).await?;

        // Docker prints full ids here, but truncated ids in `node ps` and `stack ps`.
        let mut flags = flags.clone();
        if flags.quiet == Some(true) {
            flags.no_trunc = Some(true);
        }
        print_tasks(&flags, tasks, cli).await?;
    }

    CliError::join(missing)
}

/// Resolves a full id, a name or an id prefix, in that order.
fn find(name_or_id: &str, by_id: &[Service], by_name: &[Service]) -> CliResult<Option<String>> {
    let exact = by_id.iter().find(|service| service.id.as_str() == name_or_id);
    let named = || by_name.iter().find(|service| service.spec.name == name_or_id);
    if let Some(service) = exact.or_else(named) {
        return Ok(Some(service.id.to_string()));
    }

    let mut starting = by_id.iter().filter(|service| service.id.as_str().starts_with(name_or_id));
    match (starting.next(), starting.next()) {
        (Some(_), Some(_)) => Err(CliError::new(format!(
            "multiple services found with provided prefix: {name_or_id}"
        ))),
        (only, _) => Ok(only.map(|service| service.id.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn service(id: &str, name: &str) -> Service {
        serde_json::from_value(json!({
            "ID": format!("{id:0<25}"), "Version": {"Index": 1}, "CreatedAt": "2024-01-01T00:00:00Z",
            "UpdatedAt": "2024-01-01T00:00:00Z", "Spec": {"Name": name},
        }))
        .expect("the fixture is a service")
    }

    fn found(name_or_id: &str) -> Result<Option<String>, String> {
        let all = [service("abc1", "web"), service("abc2", "api"), service("xyz", "abc")];
        find(name_or_id, &all, &all).map_err(|e| e.to_string())
    }

    #[test]
    fn a_name_takes_precedence_over_an_id_prefix() {
        assert_eq!(found("abc"), Ok(Some(format!("{:0<25}", "xyz"))));
        assert_eq!(found("abc1"), Ok(Some(format!("{:0<25}", "abc1"))));
        assert_eq!(found("ab"), Err("multiple services found with provided prefix: ab".into()));
        assert_eq!(found("nothing"), Ok(None));
    }
}
