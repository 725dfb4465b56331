//! Parses and applies `--credential-spec`, which selects a Windows managed service account.

use swarm_types::{ConfigReference, ContainerSpec, CredentialSpec, RuntimeTarget};

/// The flag's value. `None` removes the current credential spec.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CredentialFlag(Option<CredentialSpec>);

/// Parses `config://NAME`, `file://NAME`, `registry://NAME` or an empty string.
pub(crate) fn credential_spec(text: &str) -> Result<CredentialFlag, String> {
    let (scheme, name) = text.split_once("://").unwrap_or((text, ""));
    let mut spec = CredentialSpec::default();
    let field = match scheme {
        "" => return Ok(CredentialFlag(None)),
        "config" => &mut spec.config,
        "file" => &mut spec.file,
        "registry" => &mut spec.registry,
        _ => {
            return Err("invalid credential spec: value must be prefixed with \"config://\", \
                        \"file://\", or \"registry://\""
                .into());
        }
    };

    name.clone_into(field);
    Ok(CredentialFlag(Some(spec)))
}

impl CredentialFlag {
    /// Returns the name in `config://NAME`.
    pub(crate) fn config(&self) -> Option<&str> {
        self.0.as_ref().map(|spec| spec.config.as_str()).filter(|name| !name.is_empty())
    }

    /// Replaces the container's credential spec. `config_id` is the id of [`Self::config`].
    pub(crate) fn apply(&self, container: &mut ContainerSpec, config_id: &str) {
        container.configs.retain(|config| config.runtime.is_none());
        if let Some(name) = self.config() {
            let config_id = config_id.to_owned();
            let config_name = name.to_owned();
            container.configs.push(ConfigReference {
                file: None,
                runtime: Some(RuntimeTarget {}),
                config_id,
                config_name,
            });
        }

        let spec =
            self.0.clone().map(|spec| CredentialSpec { config: config_id.to_owned(), ..spec });
        if spec.is_some() || container.privileges.is_some() {
            container.privileges.get_or_insert_default().credential_spec = spec;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_is_referenced_by_id_and_removed_by_an_empty_flag() {
        let mut container = ContainerSpec::default();
        let flag = credential_spec("config://account").expect("the input is valid");
        assert_eq!(flag.config(), Some("account"));
        flag.apply(&mut container, "c1");
        let spec = container
            .privileges
            .clone()
            .and_then(|privileges| privileges.credential_spec)
            .expect("it exists");
        assert_eq!((spec.config.as_str(), container.configs[0].config_id.as_str()), ("c1", "c1"));
        credential_spec("").expect("the input is valid").apply(&mut container, "");
        assert!(
            container.configs.is_empty()
                && container
                    .privileges
                    .is_some_and(|privileges| privileges.credential_spec.is_none())
        );
        assert!(credential_spec("account").is_err());
        assert_eq!(credential_spec("file://a").expect("the input is valid").config(), None);
    }
}
