//! Looks up registry credentials in `config.json` and its credential helpers.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::warn;
use docker_credential::{CredentialRetrievalError, DockerCredential};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::deploy::BuildLogin;
use swarm_types::{RegistryAuth, server_address, validate::ImageReference};

/// Returns the credentials for the image's registry, or `None` if none are stored.
pub(crate) fn for_image(image: &str, cli: &Cli) -> CliResult<Option<RegistryAuth>> {
    // The daemon rejects invalid image references.
    let Ok(image) = ImageReference::parse(image) else { return Ok(None) };

    let server = server_address(&image.domain);
    Ok(for_server(server, &cli.config.other)?.map(|json| RegistryAuth::of_json(&json)))
}

/// Returns the credentials for the default registry and for those that a build names. A failed
/// helper causes only a warning, because most base images are public.
pub(crate) fn for_build(
    is_named: impl Fn(&str) -> bool,
    cli: &Cli,
) -> BTreeMap<String, BuildLogin> {
    let sections = ["auths", "credHelpers"]
        .into_iter()
        .filter_map(|section| cli.config.other.get(section)?.as_object());

    let mut logins = BTreeMap::new();
    for server in BTreeSet::from_iter(sections.flat_map(serde_json::Map::keys)) {
        let host = server
            .rsplit("://")
            .next()
            .and_then(|rest| rest.split('/').next())
            .filter(|host| is_named(host));
        let domain = if server == server_address("docker.io") { Some("docker.io") } else { host };
        let Some(domain) = domain else { continue };

        match for_server(server, &cli.config.other) {
            Ok(Some(login)) => {
                let text = |key: &str| login[key].as_str().map(str::to_owned);
                let username = text("username").unwrap_or_default();
                let secret = text("identitytoken").or(text("password")).unwrap_or_default();
                let secret = secret.into_bytes().into();
                logins.insert(domain.to_owned(), BuildLogin { username, secret });
            }
            Ok(None) => {}
            Err(error) => warn(&format!("Building without the credentials for {domain}: {error}")),
        }
    }
    logins
}

/// Returns the credentials as the Engine API's JSON.
fn for_server(server: &str, config: &impl serde::Serialize) -> CliResult<Option<Value>> {
    let config = serde_json::to_vec(config).map_err(|error| CliError::new(error.to_string()))?;

    // `docker login` stores bare host names. Older versions and other tools stored URLs.
    for key in [server.to_owned(), format!("https://{server}"), format!("http://{server}")] {
        match docker_credential::get_credential_from_reader(config.as_slice(), &key) {
            Ok(DockerCredential::IdentityToken(token)) => {
                return Ok(Some(json!({"identitytoken": token, "serveraddress": server})));
            }
            Ok(DockerCredential::UsernamePassword(username, password)) => {
                return Ok(Some(
                    json!({"username": username, "password": password, "serveraddress": server}),
                ));
            }
            Err(CredentialRetrievalError::NoCredentialConfigured) => {}
            // Credential helpers report an unknown registry with this text.
            Err(CredentialRetrievalError::HelperFailure { stdout, .. })
                if stdout.contains("credentials not found") => {}
            Err(error) => {
                return Err(CliError::new(format!("error getting credentials - err: {error}")));
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_credentials_are_found() {
        // me:p:w
        let config = json!({"auths": {"localhost:5000": {"auth": "bWU6cDp3"}, "https://old.example": {"auth": "bWU6cDp3"}}});
        for server in ["localhost:5000", "old.example"] {
            let found =
                for_server(server, &config).expect("the config is valid").expect("it exists");
            assert_eq!(
                found,
                json!({"username": "me", "password": "p:w", "serveraddress": server})
            );
        }
        assert_eq!(for_server("elsewhere", &config).expect("the config is valid"), None);
        assert_eq!(for_server("elsewhere", &json!({})).expect("the config is valid"), None);
        let broken = json!({"auths": {"r": {"auth": "%"}}});
        assert!(for_server("r", &broken).is_err());
    }

    #[test]
    fn a_missing_helper_is_an_error() {
        let config = json!({"credHelpers": {"r.example": "no-such-helper-anywhere"}});
        assert!(
            for_server("r.example", &config)
                .expect_err("the helper is missing")
                .to_string()
                .starts_with("error getting credentials")
        );
    }
}
