//! Hides the values that may be a password in what a command prints.
//!
//! For example, a job of CI runs `swarm stack plan` after a change of `DB_PASSWORD`. Its log then
//! has `DB_PASSWORD=<redacted>`. The place of a value in the spec decides, because neither a name
//! nor a value tells whether it is a password. Hiding a hidden value changes nothing.

use crate::{
    REDACTED,
    deploy::{FieldChange, ObjectChange},
    extensions::private_labels::shown_label_value,
};
use serde_json::Value;

/// The paths of fields contain these texts before the name of a log, volume or secret option.
const OPTION_MAPS: [&str; 2] = ["Driver.Options.", "DriverConfig.Options."];
/// The first item of a health check, which only says how it runs.
const HEALTH_CHECK_KINDS: [&str; 3] = ["NONE", "CMD", "CMD-SHELL"];

/// These characters end a URL or an option in an error.
const WORD_ENDS: [char; 5] = [' ', '\n', '"', ',', '&'];
/// The ends of the names of options that hold a password, in lower case.
const PASSWORD_KEYS: [&str; 5] = ["pass=", "passwd=", "password=", "secret=", "token="];

/// A shorter value, such as `1` or `true`, also occurs by chance in the lines of a log.
const QUOTED_VALUE_BYTES_MIN: usize = 6;

/// Hides the values in a plan or a diff. The names of variables, labels and options stay.
pub fn hide_values(changes: &mut [ObjectChange]) {
    changes.iter_mut().flat_map(|change| &mut change.fields).for_each(hide_field_values);
}

/// Hides the old and the new value of one field, as [`hide_values`] does.
pub fn hide_field_values(FieldChange { path, old, new }: &mut FieldChange) {
    for text in old.iter_mut().chain(new) {
        *text = hide_text(path, text);
    }
}

/// `text` is a value, one item of a list, or a whole list as JSON.
fn hide_text(path: &str, text: &str) -> String {
    match path.trim_start_matches("TaskTemplate.").trim_start_matches("ContainerSpec.") {
        "Env" => hide_environment(text),
        "Healthcheck.Test" if HEALTH_CHECK_KINDS.contains(&text) => text.to_owned(),
        "Command" | "Args" | "Healthcheck.Test" => hide_argument(text),
        "Mounts" => hide_mounts(text),
        field => shown_value(field, text).to_owned(),
    }
}

fn hide_environment(text: &str) -> String {
    match serde_json::from_str::<Vec<String>>(text) {
        Ok(list) => list.iter().map(|entry| hide_variable(entry)).collect::<Value>().to_string(),
        Err(_) => hide_variable(text),
    }
}

fn hide_variable(variable: &str) -> String {
    match variable.split_once('=') {
        Some((name, _)) => format!("{name}={REDACTED}"),
        None => variable.to_owned(),
    }
}

/// Keeps only the name of an option such as `--token=abc`. Any other word may follow `--token`.
fn hide_argument(argument: &str) -> String {
    match argument.split_once('=') {
        Some((name, _)) if name.starts_with("--") && !name.contains(char::is_whitespace) => {
            format!("{name}={REDACTED}")
        }
        _ => REDACTED.to_owned(),
    }
}

fn hide_mounts(text: &str) -> String {
    let Ok(mut mounts) = serde_json::from_str::<Value>(text) else { return REDACTED.to_owned() };
    hide_in_json("Mounts", &mut mounts);
    mounts.to_string()
}

fn hide_in_json(path: &str, value: &mut Value) {
    match value {
        Value::String(text) => *text = String::from(shown_value(path, text)),
        Value::Array(items) => {
            for item in items {
                hide_in_json(path, item);
            }
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                hide_in_json(&format!("{path}.{key}"), field);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn shown_value<'a>(path: &str, value: &'a str) -> &'a str {
    let is_option = OPTION_MAPS.iter().any(|map| path.contains(map));
    if is_option || path.starts_with("PluginSpec") {
        return REDACTED;
    }

    match path.split_once("Labels.") {
        Some((_, name)) => shown_label_value(name, value),
        None => value,
    }
}

/// Returns the first word of a command line without the value of a variable. The arguments may hold
/// passwords, also if the client has quoted them together with the program.
#[must_use]
pub fn program_of(command: &str) -> &str {
    command.split(|c: char| c == '=' || c.is_whitespace()).next().unwrap_or_default()
}

/// Hides the logins and the values of a task's variables in a part of its log. `variables` has
/// entries such as `NAME=VALUE`. A value that the task has encoded stays.
#[must_use]
pub fn hide_values_in_log(log: &str, variables: &[String]) -> String {
    // The part may begin in the middle of a value with several lines, such as a key.
    let mut values: Vec<&str> = variables
        .iter()
        .filter_map(|variable| variable.split_once('='))
        .flat_map(|(_, value)| value.lines())
        .filter(|line| line.len() >= QUOTED_VALUE_BYTES_MIN)
        .collect();
    // A value may contain a shorter one.
    values.sort_by_key(|value| std::cmp::Reverse(value.len()));

    let mut shown = log.to_owned();
    for value in values {
        shown = shown.replace(value, REDACTED);
    }
    hide_logins(&shown)
}

/// Hides the login of a URL, and the value of an option such as `password=`, in the error of
/// another program. The rest of the error stays, because it names the cause.
#[must_use]
pub fn hide_logins(error: &str) -> String {
    let mut shown = String::new();
    for piece in error.split_inclusive(WORD_ENDS) {
        let word = piece.trim_end_matches(WORD_ENDS);
        shown.push_str(&hide_password_option(&hide_url_login(word)));
        shown.push_str(&piece[word.len()..]);
    }
    shown
}

fn hide_url_login(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };

    let authority = rest.split('/').next().unwrap_or_default();
    match authority.rfind('@') {
        Some(at) => format!("{scheme}://{REDACTED}{}", &rest[at..]),
        None => word.to_owned(),
    }
}

fn hide_password_option(word: &str) -> String {
    let lower_case = word.to_ascii_lowercase();
    let starts = PASSWORD_KEYS.iter().filter_map(|key| Some(lower_case.find(key)? + key.len()));

    match starts.min() {
        Some(start) => format!("{}{REDACTED}", &word[..start]),
        None => word.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Extensions, Labels};

    #[test]
    fn a_field_keeps_its_names_and_loses_what_may_be_a_password() {
        for (path, text, expected) in [
            ("Env", "DB_PASSWORD=a=b", "DB_PASSWORD=<redacted>"),
            ("Env", r#"["B=1","A"]"#, r#"["B=<redacted>","A"]"#),
            ("Args", "--token=abc", "--token=<redacted>"),
            ("Args", "--token abc --level=1", "<redacted>"),
            ("Command", r#"["--a=1","abc"]"#, "<redacted>"),
            ("Healthcheck.Test", "redis-cli -a abc ping", "<redacted>"),
            ("Healthcheck.Test", "NONE", "NONE"),
            ("Labels.traefik.http.middlewares.a.basicauth.users", "me:hash", "<redacted>"),
            ("Labels.swarm.pre-stop", "stop -p abc", "<redacted>"),
            ("Labels.swarm.route", "shop.test", "shop.test"),
            ("TaskTemplate.LogDriver.Options.loki-url", "https://me:abc@host", "<redacted>"),
            (
                "Mounts",
                r#"{"Source":"a","VolumeOptions":{"DriverConfig":{"Options":{"o":"abc"}}}}"#,
                r#"{"Source":"a","VolumeOptions":{"DriverConfig":{"Options":{"o":"<redacted>"}}}}"#,
            ),
            ("TaskTemplate.ContainerSpec.Image", "web:1", "web:1"),
        ] {
            assert_eq!(hide_text(path, text), expected, "{path}");
            assert_eq!(hide_text(path, expected), expected, "{path}");
        }
    }

    #[test]
    fn an_error_keeps_its_cause_and_loses_its_logins() {
        for (error, expected) in [
            (
                r#"parse "tcp://me:abc@host:x": invalid port"#,
                r#"parse "tcp://<redacted>@host:x": invalid port"#,
            ),
            (
                "data: user=me,Password=abc,ro: denied",
                "data: user=me,Password=<redacted>,ro: denied",
            ),
            ("https://host/web@sha256:12 is gone", "https://host/web@sha256:12 is gone"),
        ] {
            assert_eq!(hide_logins(error), expected);
        }
    }

    #[test]
    fn a_log_loses_its_logins_and_the_values_of_variables() {
        let variables =
            ["USER=hunter", "PW=hunter22", "KEY=first line\nsecond line", "TRIES=3", "BARE"]
                .map(String::from);

        for (log, expected) in [
            ("hunter22 was refused 3 times\n", "<redacted> was refused 3 times\n"),
            ("second line\nis no key", "<redacted>\nis no key"),
            ("dial tcp://me:abc@host", "dial tcp://<redacted>@host"),
        ] {
            assert_eq!(hide_values_in_log(log, &variables), expected);
        }
    }

    #[test]
    fn a_command_line_keeps_only_its_program() {
        for (command, expected) in
            [("login -p abc", "login"), ("login\tabc", "login"), ("PW=abc login", "PW"), ("", "")]
        {
            assert_eq!(program_of(command), expected);
        }
    }

    #[test]
    fn the_error_of_a_label_quotes_no_command() {
        let labels = Labels::from([("swarm.backup.dump".to_owned(), "dump -p abc".to_owned())]);

        let (_, malformed) = Extensions::parse(&labels);

        let error = malformed[0].to_string();
        assert!(error.contains("swarm.backup.dump") && !error.contains("abc"), "{error}");
    }
}
