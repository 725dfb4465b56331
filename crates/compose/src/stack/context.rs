//! Names, labels and looks up the objects of a stack during the conversion.

use crate::dialect::Dialect;
use crate::error::Result;
use crate::node::Node;
use crate::work_budget::copy_cost;
use crate::{LoadOptions, Project};
use std::collections::BTreeMap;
use swarm_types::Labels;

/// The label that holds the stack's name on each of its objects.
pub const NAMESPACE_LABEL: &str = swarm_types::STACK_LABEL;
/// The label that records a service's image as written in the compose file, before it is pinned to
/// a digest.
pub const IMAGE_LABEL: &str = swarm_types::STACK_IMAGE_LABEL;

/// The inputs that the conversion of every object needs.
pub(crate) struct StackContext<'a> {
    pub(super) namespace: &'a str,
    pub(super) sections: BTreeMap<&'static str, BTreeMap<String, Node<'a>>>,
    pub(super) project: &'a Project,
    pub(super) load_options: &'a LoadOptions<'a>,
}

impl StackContext<'_> {
    pub(crate) fn is_compose(&self) -> bool {
        self.load_options.dialect == Dialect::Compose
    }

    /// Like [`Self::is_compose`], for a rule that changes this project. Without `--compose`, the
    /// one warning about the flag names `subject`: a key or a few words, such as `tmpfs` or
    /// `relative binds`, and never a value. Equal subjects appear once.
    pub(crate) fn follows_compose(&self, subject: impl Into<String>) -> bool {
        if !self.is_compose() {
            self.project.dialect_differences.add(subject);
        }
        self.is_compose()
    }

    /// Prefixes `key` with the stack's name.
    pub(super) fn scoped_name(&self, key: &str) -> String {
        format!("{}_{key}", self.namespace)
    }

    /// Returns the name of a service in the cluster. The key stays an alias.
    pub(crate) fn service_name(&self, key: &str) -> String {
        self.replace_dots(self.scoped_name(key))
    }

    pub(super) fn network_name(&self, key: &str) -> Result<String> {
        let name = match self.object("networks", key) {
            Some(network) => self.name_of(key, network)?,
            None => self.scoped_name(key),
        };
        Ok(self.replace_dots(name))
    }

    /// Compose allows dots in the names of services and networks, and a swarm does not.
    fn replace_dots(&self, name: String) -> String {
        if self.is_compose() { name.replace('.', "-") } else { name }
    }

    /// Rejects two services or networks that the replacement of dots would merge.
    pub(super) fn check_distinct_names(&self) -> Result<()> {
        if !self.is_compose() {
            return Ok(());
        }

        for section in ["services", "networks"] {
            let mut names = BTreeMap::new();
            for (key, node) in self.section(section) {
                let name = self.name_of(key, node)?;
                if let Some(other) = names.insert(self.replace_dots(name.clone()), name.clone())
                    && other != name
                {
                    return Err(node.invalid(format!(
                        "would have the name of {other}, because a dash replaces each dot; \
                         rename one"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Adds the namespace label.
    pub(super) fn labels(&self, mut labels: Labels) -> Labels {
        labels.insert(NAMESPACE_LABEL.to_owned(), self.namespace.to_owned());
        labels
    }

    pub(crate) fn section(&self, name: &str) -> &BTreeMap<String, Node<'_>> {
        static NONE: BTreeMap<String, Node<'static>> = BTreeMap::new();
        self.sections.get(name).unwrap_or(&NONE)
    }

    pub(super) fn object(&self, section: &str, key: &str) -> Option<&Node<'_>> {
        self.section(section).get(key)
    }

    /// Returns the object's `name`, else its external name, else its key with the stack prefix.
    pub(crate) fn name_of(&self, key: &str, object: &Node<'_>) -> Result<String> {
        self.load_options
            .budget
            .charge(|| copy_cost(&object.value["name"]) + copy_cost(&object.value["external"]))?;

        if let Some(name) = object.get("name") {
            return name.text();
        }
        match external(object)? {
            Some(Some(name)) => Ok(name),
            Some(None) => Ok(key.to_owned()),
            None => Ok(self.scoped_name(key)),
        }
    }
}

/// Returns `Some` for an external object. The inner value is the deprecated `external.name`.
pub(crate) fn external(object: &Node<'_>) -> Result<Option<Option<String>>> {
    let Some(external) = object.get("external") else { return Ok(None) };
    if external.value.is_mapping() {
        external.check_keys(&["name"])?;
        return Ok(Some(external.get("name").map(|name| name.text()).transpose()?));
    }
    Ok(external.boolean()?.then_some(None))
}
