//! Merges one compose file over another.
//!
//! Maps are merged, scalars are replaced and lists are appended. Ports, mounts, secrets and configs
//! merge by key. Commands are replaced as a whole. See the Compose Specification, chapter Merge.

use crate::Lookup;
use crate::node::scalar;
use crate::value::{Mapping, Value};

/// The tools differ in aliases, in the identity of a secret or config, and in a key without a
/// value.
#[derive(Clone, Copy)]
pub(super) enum MergeRules<'a> {
    /// For the files of the command line.
    DockerStack { variables: Lookup<'a> },
    /// For `--compose`, and for `extends` and `include`, which only Compose has.
    Compose,
}

impl MergeRules<'_> {
    /// Merges `over` into `base`. `path` holds the keys from the root to `base`. `differences` gets
    /// those from Compose.
    pub(super) fn merge(
        self,
        path: &[&str],
        base: &mut Mapping,
        over: Mapping,
        differences: &mut Vec<String>,
    ) {
        for (key, value) in over {
            match base.get_mut(&key) {
                Some(existing) => self.merge_value(
                    &[path, &[scalar(&key).unwrap_or_default().as_str()]].concat(),
                    existing,
                    value,
                    differences,
                ),
                None => drop(base.insert(key, value)),
            }
        }
    }

    fn merge_value(
        self,
        path: &[&str],
        base: &mut Value,
        over: Value,
        differences: &mut Vec<String>,
    ) {
        if self.is_replaced(path, base, &over) {
            *base = over;
            return;
        }

        match (base, over) {
            (Value::Mapping(base), Value::Mapping(over)) => {
                self.merge(path, base, over, differences)
            }
            (Value::Sequence(base), Value::Sequence(over)) => {
                for item in over {
                    match base.iter_mut().find(|existing| self.is_same_item(path, existing, &item))
                    {
                        Some(existing) => {
                            differences.extend(describe_replaced_port(path, existing, &item));
                            *existing = item;
                        }
                        None => base.push(item),
                    }
                }
            }
            (_, Value::Null) => {}
            (base, over) => *base = over,
        }
    }

    /// Whether `over` replaces `base`, even if it is null or a collection.
    fn is_replaced(self, path: &[&str], base: &Value, over: &Value) -> bool {
        match (self, path) {
            (_, ["services", _, "logging"]) => has_conflicting_key(base, over, "driver"),
            (Self::DockerStack { variables }, ["services", _, "environment", name]) => {
                base == "" || variables(name).is_some()
            }
            (
                Self::DockerStack { .. },
                ["services", _, "networks", _, "aliases"]
                | ["services", _, "logging", "options", _],
            ) => true,
            _ => matches!(
                path,
                ["services", _, "command" | "entrypoint"]
                    | ["services", _, "ulimits" | "environment" | "sysctls", _]
                    | ["services", _, "deploy" | "build", "labels" | "args", _]
                    | ["services", _, "healthcheck", "test"]
                    | ["networks", _, "ipam", "config"]
                    | [_, _, "labels", _]
            ),
        }
    }

    fn is_same_item(self, path: &[&str], one: &Value, other: &Value) -> bool {
        let identity: fn(&Value) -> Option<String> = match (self, path) {
            // A short form with a variable has no keys before the interpolation.
            _ if !one.is_mapping() || !other.is_mapping() => return one == other,
            (Self::Compose, ["services", _, "ports"])
                if has_conflicting_key(one, other, "host_ip") =>
            {
                return false;
            }
            (_, ["services", _, "ports"]) => port_identity,
            (_, ["services", _, "volumes"]) => {
                |mount| Some(mount["target"].as_str()?.trim_end_matches('/').to_owned())
            }
            (Self::DockerStack { .. }, ["services", _, "secrets" | "configs"]) => {
                |file| scalar(&file["source"])
            }
            (_, ["services", _, "secrets"]) => |file| target_below("/run/secrets/", file),
            (_, ["services", _, "configs"]) => |file| target_below("/", file),
            (_, ["services", _, "env_file"]) => |file| scalar(&file["path"]),
            _ => return one == other,
        };

        identity(one) == identity(other)
    }
}

/// Whether both maps have `key`, with different values.
fn has_conflicting_key(one: &Value, other: &Value, key: &str) -> bool {
    match (one.get(key), other.get(key)) {
        (Some(one), Some(other)) => one != other,
        _ => false,
    }
}

fn describe_replaced_port(path: &[&str], old: &Value, new: &Value) -> Option<String> {
    let ["services", service, "ports"] = path else { return None };
    let address = |port: &Value| scalar(&port["host_ip"]).filter(|address| address != "0.0.0.0");
    if scalar(&old["target"]) == scalar(&new["target"]) && address(old) == address(new) {
        return None;
    }

    Some(format!(
        "services.{service}.ports: a later port replaces one with the same published number; \
         Compose keeps both"
    ))
}

/// A swarm publishes a number only once for each protocol. The target identifies a dynamic port.
fn port_identity(port: &Value) -> Option<String> {
    let published = scalar(&port["published"]).filter(|number| !number.is_empty() && number != "0");
    let number = published.or_else(|| Some(format!(":{}", scalar(&port["target"])?)))?;
    Some(number + &port["protocol"].as_str().unwrap_or("tcp").to_ascii_lowercase())
}

fn target_below(default_dir: &str, file: &Value) -> Option<String> {
    let target = scalar(&file["target"]).or_else(|| scalar(&file["source"]))?;
    Some(target.strip_prefix(default_dir).unwrap_or(&target).to_owned())
}

#[cfg(test)]
mod tests {
    use crate::load::tests::load_texts;
    use crate::value::Value;

    fn merged(base: &str, over: &str) -> Value {
        load_texts(&[base, over]).expect("the input is valid").tree["services"]["w"].clone()
    }

    #[test]
    fn later_files_win() {
        let web = merged(
            "services: {w: {image: a, command: [x], environment: {A: 1, B: 2}, ports: ['80:80'], dns: 1.1.1.1, volumes: ['a:/x'],
              ulimits: {core: 0, nofile: {soft: 1, hard: 2}}}}",
            "services: {w: {image: b, command: y z, environment: [B=3], ports: ['80:80', '81:81'], dns: [2.2.2.2], volumes: ['b:/x'],
              ulimits: {nofile: 3}}}",
        );
        let expected = crate::parse_yaml(
            "{image: b, command: [y, z], environment: {A: '1', B: '3'}, dns: [1.1.1.1, 2.2.2.2],
              ports: [{mode: ingress, target: 80, published: 80, protocol: tcp}, {mode: ingress, target: 81, published: 81, protocol: tcp}],
              volumes: [{type: volume, source: b, target: /x}], ulimits: {core: 0, nofile: 3}}",
        )
        .expect("the YAML is valid");
        assert_eq!(web, expected);
    }

    #[test]
    fn service_names_are_not_keywords_and_ports_merge_by_published_port() {
        let files = [
            "services: {command: {image: a, ports: ['80:80']}}",
            "services: {command: {tty: true, ports: ['80:8080', '81']}}",
        ];
        let base = load_texts(&files).expect("the input is valid").tree;
        let expected = crate::parse_yaml(
            "{image: a, tty: true, ports: [{mode: ingress, target: 8080, published: 80, protocol: tcp}, {mode: ingress, target: 81, protocol: tcp}]}",
        )
        .expect("the YAML is valid");
        assert_eq!(base["services"]["command"], expected);
    }

    #[test]
    fn tags_reset_and_override() {
        let web = merged(
            "services: {w: {image: a, environment: {A: 1}, ports: ['80:80'], dns: [1.1.1.1]}}",
            "services: {w: {ports: !reset [], dns: !override [2.2.2.2], environment: {A: !reset null}}}",
        );
        assert_eq!(
            web,
            crate::parse_yaml("{image: a, environment: {}, dns: [2.2.2.2]}")
                .expect("the YAML is valid")
        );
    }
}
