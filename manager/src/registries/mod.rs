//! Reads the manifests of images from their registries. Reads no state.

mod manifests;

pub(crate) use manifests::{ManifestError, RegistryClient};
