//! Renders `secret inspect --pretty` and `config inspect --pretty`.

use super::versions::VersionList;
use crate::render::lines::LineWriter;
use crate::render::list::go_time;
use swarm_types::{Config, Labels, Secret};

pub(super) fn secret(secret: &Secret, versions: &VersionList) -> String {
    let spec = &secret.spec;
    let driver = spec.driver.as_ref().map_or("", |driver| driver.name.as_str());
    format!(
        "ID:              {}\nName:              {}{}\nDriver:            {driver}\nCreated \
         at:        {}\nUpdated at:        {}\n",
        secret.id,
        spec.name,
        labels(&spec.labels) + &versions.pretty(secret.id.as_str()),
        go_time(secret.created_at),
        go_time(secret.updated_at),
    )
}

pub(super) fn config(config: &Config, versions: &VersionList) -> String {
    let spec = &config.spec;
    format!(
        "ID:\t\t\t{}\nName:\t\t\t{}{}\nCreated at:            \t{}\nUpdated at:            \t{}\n\
         Data:\n{}\n",
        config.id,
        spec.name,
        labels(&spec.labels) + &versions.pretty(config.id.as_str()),
        go_time(config.created_at),
        go_time(config.updated_at),
        String::from_utf8_lossy(spec.data.bytes()),
    )
}

fn labels(labels: &Labels) -> String {
    let mut out = LineWriter(String::new());
    out.pairs("Labels:", " - ", "=", labels);
    out.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_configs_show_their_contents() {
        let object = json!({
            "ID": "a".repeat(25), "Version": {"Index": 1}, "CreatedAt": "2024-01-01T00:00:00Z", "UpdatedAt": "2024-01-01T02:00:00.5Z",
            "Spec": {"Name": "key", "Labels": {"x": "1", "y": ""}, "Data": "aGVsbG8="},
        });
        let shown = secret(
            &serde_json::from_value(object.clone()).expect("the fixture is a secret"),
            &VersionList::default(),
        );
        let expected = "ID:              aaaaaaaaaaaaaaaaaaaaaaaaa
Name:              key
Labels:
 - x=1
 - y
Driver:            
Created at:        2024-01-01 00:00:00 +0000 utc
Updated at:        2024-01-01 02:00:00.5 +0000 utc
";
        assert_eq!(shown, expected);
        let shown = config(
            &serde_json::from_value(object).expect("the fixture is a config"),
            &VersionList::default(),
        );
        let expected = "ID:\t\t\taaaaaaaaaaaaaaaaaaaaaaaaa
Name:\t\t\tkey
Labels:
 - x=1
 - y
Created at:            \t2024-01-01 00:00:00 +0000 utc
Updated at:            \t2024-01-01 02:00:00.5 +0000 utc
Data:
hello
";
        assert_eq!(shown, expected);
    }
}
