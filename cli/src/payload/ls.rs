//! `secret ls` and `config ls`.

use super::{kind::PayloadKind, versions::VersionList};
use crate::cli::Cli;
use crate::error::CliResult;
use crate::query::Filters;
use crate::render::list::{ListFlags, ago, print_rows};
use std::time::SystemTime;
use swarm_template::{Formats, Header, Row, natural};
use swarm_types::{Config, Secret, Timestamp};

const SECRET_FORMATS: Formats = Formats {
    table: "table {{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.ID}}",
};

const CONFIG_FORMATS: Formats = Formats {
    table: "table {{.ID}}\t{{.Name}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
    raw: None,
    raw_quiet: None,
    quiet: "{{.ID}}",
};

pub(super) async fn secrets(flags: &ListFlags, cli: &Cli) -> CliResult {
    let path = Filters::from_flags(&flags.filter).url(PayloadKind::Secret.path(), &[]);
    let mut secrets: Vec<Secret> = cli.api.get(&path).await?;
    secrets.sort_by(|a, b| natural::compare(&a.spec.name, &b.spec.name));

    let format = flags.format(&cli.config.secret_format);
    let now = Timestamp::from_system(SystemTime::now());
    let rows = secrets.iter().map(|secret| (secret.id.as_str(), secret_row(secret, now))).collect();
    print_with_versions(PayloadKind::Secret, format, flags.is_quiet(), rows, cli).await
}

pub(super) async fn configs(flags: &ListFlags, cli: &Cli) -> CliResult {
    let path = Filters::from_flags(&flags.filter).url(PayloadKind::Config.path(), &[]);
    let mut configs: Vec<Config> = cli.api.get(&path).await?;
    configs.sort_by(|a, b| natural::compare(&a.spec.name, &b.spec.name));

    let format = flags.format(&cli.config.config_format);
    let now = Timestamp::from_system(SystemTime::now());
    let rows = configs.iter().map(|config| (config.id.as_str(), config_row(config, now))).collect();
    print_with_versions(PayloadKind::Config, format, flags.is_quiet(), rows, cli).await
}

/// The output stays Docker's, unless the format names a column of versions, or the default table
/// lists an object whose data has changed.
async fn print_with_versions(
    kind: PayloadKind,
    format: &str,
    quiet: bool,
    rows: Vec<(&str, Row)>,
    cli: &Cli,
) -> CliResult {
    let formats = if kind == PayloadKind::Secret { &SECRET_FORMATS } else { &CONFIG_FORMATS };
    let is_default = format == "table" && !quiet;
    let names_versions = format.contains(".Version") || format.contains(".Services");
    if !is_default && !names_versions {
        return print_rows(formats, format, quiet, &header(), rows.into_iter().map(|(_, row)| row));
    }

    let versions = VersionList::fetch(kind, cli).await?;
    let extended = [formats.table, "{{.Version}}", "{{.Services}}"].join("\t");
    let format = if is_default && rows.iter().any(|(id, _)| versions.has_changed(id)) {
        &extended
    } else {
        format
    };

    let rows = rows.into_iter().map(|(id, row)| {
        row.column("Version", versions.current(id).to_string())
            .column("Services", versions.services(id))
    });
    print_rows(formats, format, quiet, &header(), rows)
}

fn header() -> Header {
    Header::new([
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Driver", "DRIVER"),
        ("CreatedAt", "CREATED"),
        ("UpdatedAt", "UPDATED"),
        ("Labels", "LABELS"),
        ("Version", "VERSION"),
        ("Services", "SERVICES"),
    ])
}

fn secret_row(secret: &Secret, now: Timestamp) -> Row {
    Row::new("secret.secretContext")
        .column("ID", secret.id.as_str())
        .column("Name", secret.spec.name.as_str())
        .column("Driver", secret.spec.driver.as_ref().map_or("", |driver| driver.name.as_str()))
        .column("CreatedAt", ago(secret.created_at, now))
        .column("UpdatedAt", ago(secret.updated_at, now))
        .labels(&secret.spec.labels)
}

fn config_row(config: &Config, now: Timestamp) -> Row {
    Row::new("config.configContext")
        .column("ID", config.id.as_str())
        .column("Name", config.spec.name.as_str())
        .column("CreatedAt", ago(config.created_at, now))
        .column("UpdatedAt", ago(config.updated_at, now))
        .labels(&config.spec.labels)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use swarm_template::render_rows;

    #[test]
    fn tables_match_docker() {
        let object = json!({
            "ID": "a".repeat(25), "Version": {"Index": 1}, "CreatedAt": "2024-01-01T00:00:00Z", "UpdatedAt": "2024-01-01T02:00:00Z",
            "Spec": {"Name": "key", "Labels": {"x": "1"}},
        });
        let now: Timestamp =
            serde_json::from_value(json!("2024-01-01T03:00:00Z")).expect("the fixture is a time");
        let secret: Secret =
            serde_json::from_value(object.clone()).expect("the fixture is a secret");
        let expected = "\
ID                          NAME      DRIVER    CREATED       UPDATED
aaaaaaaaaaaaaaaaaaaaaaaaa   key                 3 hours ago   About an hour ago
";
        assert_eq!(
            render_rows(SECRET_FORMATS.table, &header(), [secret_row(&secret, now)])
                .expect("the template renders"),
            expected
        );
        let config: Config = serde_json::from_value(object).expect("the fixture is a config");
        let expected = "\
ID                          NAME      CREATED       UPDATED
aaaaaaaaaaaaaaaaaaaaaaaaa   key       3 hours ago   About an hour ago
";
        assert_eq!(
            render_rows(CONFIG_FORMATS.table, &header(), [config_row(&config, now)])
                .expect("the template renders"),
            expected
        );
        let format = "{{.Labels}} {{.Label \"x\"}}";
        assert_eq!(
            render_rows(format, &header(), [config_row(&config, now)])
                .expect("the template renders"),
            "x=1 1\n"
        );
    }
}
