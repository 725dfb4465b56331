//! Completes the URL of a bucket with the endpoint and the credentials that the AWS tools would
//! use.

use crate::error::{CliError, CliResult};
use crate::output::warn;
use std::collections::BTreeMap;
use std::{env, io};
use swarm_files::beneath::read_input_text;
use swarm_types::backups::BackupTarget;

/// These settings of a profile yield credentials that only the AWS tools can renew.
const INDIRECT_CREDENTIALS: [&str; 4] =
    ["role_arn", "sso_session", "sso_start_url", "credential_process"];

/// The settings of a section. A nested one has a name such as `s3.endpoint_url`.
type Section = BTreeMap<String, String>;

/// Tells a target from the name of a file. A misspelled scheme counts too, so that its error names
/// the valid ones.
pub(crate) fn is_target_url(text: &str) -> bool {
    text.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('/'))
}

pub(crate) fn resolve_target(url: &str) -> CliResult<BackupTarget> {
    let access =
        if url.starts_with("s3://") { read_aws_settings()? } else { BackupTarget::default() };
    let target = BackupTarget { url: url.trim_end_matches('/').to_owned(), ..access };
    target.location().map_err(|error| error.to_string())?;

    if url.starts_with("s3://") && target.access_key_id.is_empty() {
        warn(
            "WARNING: neither AWS_ACCESS_KEY_ID nor ~/.aws has credentials, so the manager uses \
             the role of its EC2 instance.",
        );
    }
    Ok(target)
}

fn read_aws_settings() -> CliResult<BackupTarget> {
    let profile = read_profile()?;
    let setting = |variables: &[&str], names: &[&str]| {
        let stored = names.iter().find_map(|name| profile.get(*name));
        variables.iter().copied().find_map(variable).or_else(|| stored.cloned()).unwrap_or_default()
    };

    let ca_bundle = match setting(&["AWS_CA_BUNDLE"], &["ca_bundle"]).as_str() {
        "" => String::new(),
        path => read_input_text(path)
            .map_err(|error| format!("could not read the CA bundle {path}: {error}"))?,
    };
    let endpoint =
        setting(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"], &["s3.endpoint_url", "endpoint_url"]);
    let region = setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], &["region"]);
    let [access_key_id, secret_access_key, session_token] =
        choose_credentials(&profile)?.map(Option::unwrap_or_default);

    Ok(BackupTarget {
        endpoint,
        region,
        access_key_id,
        secret_access_key,
        session_token,
        ca_bundle,
        url: String::new(),
    })
}

/// Takes all parts from one place, because a secret fits only its own key.
fn choose_credentials(profile: &Section) -> CliResult<[Option<String>; 3]> {
    const NAMES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
    let of_environment = NAMES.map(variable);
    let [access_key_id, secret_access_key, _] = &of_environment;
    if access_key_id.is_some() || secret_access_key.is_some() {
        return Ok(of_environment);
    }

    match INDIRECT_CREDENTIALS.iter().find(|name| profile.contains_key(**name)) {
        Some(name) => Err(CliError::new(format!(
            "the AWS profile uses {name}, and the managers cannot renew such credentials: set \
             AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        ))),
        None => Ok(NAMES.map(|name| profile.get(&name.to_lowercase()).cloned())),
    }
}

fn read_profile() -> CliResult<Section> {
    let name = variable("AWS_PROFILE")
        .or_else(|| variable("AWS_DEFAULT_PROFILE"))
        .unwrap_or_else(|| "default".to_owned());

    let mut config = read_sections("AWS_CONFIG_FILE", "config")?;
    let mut settings = config.remove(&format!("profile {name}"));
    if settings.is_none() && name == "default" {
        settings = config.remove("default");
    }
    let credentials = read_sections("AWS_SHARED_CREDENTIALS_FILE", "credentials")?.remove(&name);
    if settings.is_none() && credentials.is_none() && name != "default" {
        return Err(CliError::new(format!("the AWS profile {name} does not exist")));
    }

    let services = match settings.as_ref().and_then(|settings| settings.get("services")) {
        Some(name) => {
            let section = config.remove(&format!("services {name}"));
            Some(section.ok_or(format!("the AWS configuration lacks [services {name}]"))?)
        }
        None => None,
    };

    // A later section overrides an earlier one.
    Ok([settings, services, credentials].into_iter().flatten().flatten().collect())
}

fn read_sections(path_variable: &str, name: &str) -> CliResult<BTreeMap<String, Section>> {
    let default_path = || variable("HOME").map(|home| format!("{home}/.aws/{name}"));
    let Some(path) = variable(path_variable).or_else(default_path) else {
        return Ok(BTreeMap::new());
    };

    match read_input_text(&path) {
        Ok(text) => parse_sections(&text).map_err(|number| {
            CliError::new(format!("{path}:{number}: expected [SECTION] or NAME = VALUE"))
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(CliError::new(format!("could not read {path}: {error}"))),
    }
}

/// Parses INI with AWS's nesting by indentation. The error is only the number of the line, which
/// may hold a secret.
fn parse_sections(text: &str) -> Result<BTreeMap<String, Section>, usize> {
    let mut sections = Vec::<(String, Section)>::new();
    let mut parent: Option<(usize, String)> = None;

    for (line, number) in text.lines().zip(1_usize..) {
        let content = line.trim_start();
        if let Some((title, _)) = content.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let title = Vec::from_iter(title.split_whitespace()).join(" ").replace(['"', '\''], "");
            sections.push((title, Section::new()));
            parent = None;
        } else if !content.is_empty() && !content.starts_with(['#', ';']) {
            let (name, value) = content.split_once(['=', ':']).ok_or(number)?;
            let (_, section) = sections.last_mut().ok_or(number)?;

            let mut name = name.trim().to_lowercase();
            let indent = line.len() - content.len();
            match &parent {
                Some((outer_indent, outer)) if indent > *outer_indent => {
                    name = format!("{outer}.{name}")
                }
                _ => parent = Some((indent, name.clone())),
            }
            section.insert(name, value.trim().to_owned());
        }
    }

    Ok(sections.into_iter().collect())
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}
