//! Merges the flags of dockerd and its `daemon.json`. Does no I/O.

use crate::table::{Caveat, find_caveat, key_of_flag};
use serde_json::{Map, Value};
use std::{collections::BTreeMap, io, net::IpAddr};

const DEFAULT_CONFIG_PATH: &str = "/etc/docker/daemon.json";

/// The values by their key in `daemon.json`, each in the form of a flag's argument.
type ValuesByKey = BTreeMap<String, Vec<String>>;

/// Why the settings of dockerd are unknown.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("no process of dockerd is visible")]
    NoProcess,
    #[error("could not read {path}")]
    Read { path: String, source: io::Error },
    #[error("{path} is invalid")]
    Syntax { path: String, source: serde_json::Error },
}

/// The flags of a running dockerd. The default has none.
#[derive(Debug, Clone, Default)]
pub struct CommandLine {
    pid: u32,
    flags: ValuesByKey,
}

impl CommandLine {
    /// `arguments` begins with the program. dockerd takes only flags, so a word without a dash is
    /// the value of the flag before it.
    pub fn parse<'a>(pid: u32, arguments: impl Iterator<Item = &'a str>) -> Self {
        let mut flags = ValuesByKey::new();
        let mut words = arguments.skip(1).peekable();

        while let Some(word) = words.next() {
            let Some((flag, attached)) = split_flag(word) else { continue };
            let value = attached.or_else(|| words.next_if(|next| is_value(next))).unwrap_or("true");
            flags.entry(key_of_flag(flag).to_owned()).or_default().push(value.to_owned());
        }

        Self { pid, flags }
    }

    /// Returns the absolute path of the process's `daemon.json`, which need not exist.
    #[must_use]
    pub fn config_path(&self) -> String {
        match self.flags.get("config-file").and_then(|paths| paths.last()) {
            Some(path) if path.starts_with('/') => path.clone(),
            Some(relative) => format!("/proc/{}/cwd/{relative}", self.pid),
            None => DEFAULT_CONFIG_PATH.to_owned(),
        }
    }
}

/// Splits `--dns=10.1.0.53` or `-Hfd://` into the name and the value.
fn split_flag(word: &str) -> Option<(&str, Option<&str>)> {
    if let Some(long) = word.strip_prefix("--") {
        return match long.split_once('=') {
            Some((name, value)) => Some((name, Some(value))),
            None => Some((long, None)),
        };
    }

    match word.strip_prefix('-')?.split_at_checked(1)? {
        (letter, "") => Some((letter, None)),
        (letter, value) => Some((letter, Some(value.trim_start_matches('=')))),
    }
}

/// `--oom-score-adjust` takes a negative number.
fn is_value(word: &str) -> bool {
    !word.starts_with('-') || word.parse::<i64>().is_ok()
}

/// What the operator has set for one dockerd. The default has no settings.
#[derive(Debug, Clone, Default)]
pub struct DaemonConfig(ValuesByKey);

/// The resolver of a container that sets none. An empty list selects the host's `resolv.conf`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DnsDefaults {
    pub servers: Vec<IpAddr>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

impl DaemonConfig {
    /// `file` is the text of [`CommandLine::config_path`], and is empty for a missing file.
    /// dockerd does not start with one setting in both, so their order does not matter.
    ///
    /// # Errors
    /// [`ConfigError::Syntax`] if the file is no JSON object.
    pub fn merge(command_line: CommandLine, file: &str) -> Result<Self, ConfigError> {
        // dockerd accepts an empty file.
        let of_file: Map<String, Value> = match file.trim() {
            "" => Map::new(),
            text => serde_json::from_str(text).map_err(|source| ConfigError::Syntax {
                path: command_line.config_path(),
                source,
            })?,
        };

        let mut values = command_line.flags;
        for (key, value) in of_file {
            values.entry(key).or_insert_with(|| flatten(&value));
        }
        Ok(Self(values))
    }

    /// Returns `dns`, `dns-search` and `dns-opts`.
    #[must_use]
    pub fn dns(&self) -> DnsDefaults {
        // The flag of newer engines takes several servers. dockerd starts with no invalid one.
        let servers = self.values("dns").iter().flat_map(|list| list.split(','));

        DnsDefaults {
            servers: servers.filter_map(|server| server.trim().parse().ok()).collect(),
            search: self.values("dns-search").to_vec(),
            options: self.values("dns-opts").to_vec(),
        }
    }

    /// Returns the address or the interface for an init or a join that names none.
    #[must_use]
    pub fn default_advertise_addr(&self) -> Option<&str> {
        self.values("swarm-default-advertise-addr").last().map(String::as_str)
    }

    /// With `ip-forward-no-drop`, dockerd 28 and later turns forwarding on and drops nothing.
    #[must_use]
    pub fn declares_router(&self) -> bool {
        self.values("ip-forward-no-drop").last().is_some_and(|value| value == "true")
    }

    /// Returns the settings that do not hold for each task, in the order of their keys. `info` is
    /// the engine's response to `GET /info`.
    #[must_use]
    pub fn caveats(&self, info: &Value) -> Vec<Caveat> {
        // RootlessKit turns this setting on without a flag.
        let mut settings = self.0.clone();
        if has_security_option(info, "name=rootless") {
            settings.insert("rootless".to_owned(), vec!["true".to_owned()]);
        }

        settings.iter().filter_map(|(key, values)| find_caveat(key, values)).collect()
    }

    fn values(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }
}

pub(crate) fn has_security_option(info: &Value, wanted: &str) -> bool {
    info["SecurityOptions"].as_array().into_iter().flatten().any(|option| option == wanted)
}

/// Turns `{"overlay": {"mtu": 1400}}` into `overlay=mtu=1400`.
fn flatten(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::String(text) => vec![text.clone()],
        Value::Bool(_) | Value::Number(_) => vec![value.to_string()],
        Value::Array(items) => items.iter().flat_map(flatten).collect(),
        Value::Object(fields) => {
            let mut pairs = Vec::new();
            for (name, field) in fields {
                pairs.extend(flatten(field).iter().map(|text| format!("{name}={text}")));
            }
            pairs
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merge(command: &str, file: &str) -> DaemonConfig {
        DaemonConfig::merge(CommandLine::parse(7, command.split(' ')), file).unwrap()
    }

    #[test]
    fn flags_and_the_file_give_the_same_resolver() {
        let flags = "dockerd -D --dns 10.1.0.53,::1 --init --dns-opt=ndots:2 --dns-search corp";
        let file = r#"{"dns":["10.1.0.53","::1"], "dns-opts":["ndots:2"], "dns-search":["corp"]}"#;

        let of_flags = merge(flags, "").dns();

        assert_eq!(of_flags.servers.len(), 2);
        assert_eq!(of_flags.options, ["ndots:2"]);
        assert_eq!(of_flags.search, ["corp"]);
        assert_eq!(of_flags, merge("dockerd", file).dns());
    }

    #[test]
    fn only_a_value_that_a_task_misses_is_named() {
        for (command, file, expected) in [
            ("dockerd -H fd:// -Gdocker --oom-score-adjust -500 --iptables", "", ""),
            ("dockerd", r#"{"icc": true, "mtu": 0, "group": "", "authorization-plugins": []}"#, ""),
            ("dockerd --default-network-opt bridge=a=b", r#"{"log-opts": {"a": "b"}}"#, ""),
            ("dockerd", r#"{"default-network-opts":{"overlay":{"a":1}}}"#, "default-network-opts"),
            ("dockerd --icc=false -G ops", r#"{"mtu": 1400}"#, "group icc mtu"),
            ("dockerd", r#"{"init": true, "init-path": "/sbin/tini"}"#, "init"),
            ("dockerd --authorization-plugin opa", "", "authorization-plugins"),
            ("dockerd --new-flag", r#"{"new-key": 1}"#, "new-flag new-key"),
        ] {
            let caveats = merge(command, file).caveats(&Value::Null);

            let keys = Vec::from_iter(caveats.iter().map(|caveat| caveat.key.as_str()));
            assert_eq!(keys.join(" "), expected, "{command} {file}");
        }
    }

    #[test]
    fn a_broken_file_is_named_by_the_path_that_dockerd_uses() {
        let command_line = CommandLine::parse(7, "dockerd --config-file d.json".split(' '));

        let error = DaemonConfig::merge(command_line, "{").unwrap_err();

        assert_eq!(error.to_string(), "/proc/7/cwd/d.json is invalid");
    }
}
