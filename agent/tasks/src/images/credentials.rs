//! Gets the credentials for a pull or a look-up from a manager, and tries them in their order.
//!
//! The first credentials nearly always work, and those of a task come with its assignment. So the
//! node asks for the whole list only after a refusal.

use super::{ImageError, Images};
use std::{fmt::Display, future::ready, sync::Arc};
use swarm_protocol::{
    Call,
    calls::{GetRegistryCredentials, ListRegistryCredentials},
    images::CredentialsRequest,
};
use swarm_types::{
    RegistryAuth,
    error_chain::chain,
    registry_attempts::{CredentialSource, RegistryCredentials, RegistryFailure, try_credentials},
};

/// The sources of the credentials for one pull or look-up.
pub struct RegistryAccess<'a> {
    /// `None` if no manager is to be asked.
    pub images: Option<&'a Images>,
    pub request: CredentialsRequest,
    /// The credentials in the assignment of a task.
    pub assigned: Option<Arc<RegistryAuth>>,
    /// The credentials in the request of a client.
    pub of_client: Option<RegistryCredentials>,
}

impl RegistryAccess<'_> {
    /// Works as [`try_credentials`] does.
    pub async fn try_each<T, E: Display + Clone, F: Future<Output = Result<T, E>>>(
        self,
        is_refusal: fn(&E) -> bool,
        attempt: impl Fn(Option<Arc<RegistryAuth>>) -> F,
    ) -> Result<T, RegistryFailure<E>> {
        let first = self.find_first().await.map_err(|error| chain(&error)).transpose();

        let mut refused = None;
        if let Some(Ok(auth)) = &first {
            match attempt(Some(Arc::clone(auth))).await {
                Err(error) if is_refusal(&error) => refused = Some((Arc::clone(auth), error)),
                result => return Ok(result?),
            }
        }

        let mut candidates = match first {
            Some(first) => self.list_stored(first).await,
            None => Vec::new(),
        };
        candidates.extend(self.of_client);
        let candidates = Vec::from_iter(candidates.into_iter().map(ready));

        let refused = &refused;
        let attempt = &attempt;
        let attempts = try_credentials(candidates, is_refusal, |auth| async move {
            match refused {
                // The list has the first credentials again. Registries lock an account that fails often.
                Some((first, error)) if auth.as_ref() == Some(first) => Err(error.clone()),
                _ => attempt(auth).await,
            }
        });
        attempts.await
    }

    async fn find_first(&self) -> Result<Option<Arc<RegistryAuth>>, ImageError> {
        // The tokens of a helper expire, so the assignment has only a placeholder.
        let has_helper = self.assigned.as_ref().is_some_and(|auth| auth.helper().is_some());
        let is_lookup = matches!(self.request, CredentialsRequest::Lookup { .. });

        if self.images.is_some() && (has_helper || is_lookup) {
            self.ask_manager::<GetRegistryCredentials>().await
        } else {
            Ok(self.assigned.clone())
        }
    }

    /// Returns only `first` if the manager is away.
    async fn list_stored(
        &self,
        first: Result<Arc<RegistryAuth>, String>,
    ) -> Vec<RegistryCredentials> {
        self.ask_manager::<ListRegistryCredentials>().await.unwrap_or_else(|error| {
            tracing::info!(error = %chain(&error), "could not get further credentials for a registry");
            vec![RegistryCredentials { source: CredentialSource::Unknown, auth: first }]
        })
    }

    async fn ask_manager<C: Call<Request = CredentialsRequest>>(
        &self,
    ) -> Result<C::Response, ImageError> {
        let managers = self.images.ok_or(ImageError::NoSession)?.managers()?;
        managers.call::<C>(&self.request).await
    }
}
