//! Runs the credential helpers of registries, and reads the manifests of images. Reads no state.
//!
//! Invariant: the token of a helper never enters the log, so its renewal writes nothing.

mod helpers;
mod manifests;

pub(crate) use helpers::{CredentialHelpers, current_credentials};
pub(crate) use manifests::{ManifestError, RegistryClient};
