//! Reads the settings of a bucket, for which `object_store` has no request.

use super::{
    documents::{parse_document, root_cause},
    statuses::CorrectingConnector,
    versions::{Lifecycle, Versioning},
};
use crate::error::{Result, refused};
use futures_util::TryStreamExt as _;
use object_store::{
    ClientOptions,
    aws::{AmazonS3, AwsAuthorizer},
    client::{HttpConnector as _, HttpRequestBody},
};
use serde::de::DeserializeOwned;
use std::error::Error;

/// Holds the 1,000 lifecycle rules that a bucket may have. A larger response fails the look-up.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Sends each request once, because the leader repeats the look-up.
pub(super) struct SettingsReader {
    /// The endpoint, with the name of the bucket as its path.
    pub(super) bucket_url: String,
    pub(super) region: String,
    pub(super) options: ClientOptions,
}

impl SettingsReader {
    /// `client` supplies the credentials.
    pub(super) async fn read_versioning(&self, client: &AmazonS3) -> Result<Versioning> {
        self.read(client, "Versioning").await.map_err(|error| {
            refused(format!("could not read the versioning: {}", root_cause(&*error)))
        })
    }

    pub(super) async fn read_lifecycle(&self, client: &AmazonS3) -> Result<Lifecycle> {
        match self.read(client, "Lifecycle").await.map_err(|error| root_cause(&*error)) {
            Ok(lifecycle) => Ok(lifecycle),
            Err(cause) if cause.ends_with("(NoSuchLifecycleConfiguration)") => {
                Ok(Lifecycle::default())
            }
            Err(cause) => Err(refused(format!("could not read the lifecycle rules: {cause}"))),
        }
    }

    async fn read<T: DeserializeOwned>(
        &self,
        client: &AmazonS3,
        subject: &str,
    ) -> std::result::Result<T, Box<dyn Error>> {
        let url = format!("{}?{}", self.bucket_url, subject.to_lowercase());
        let mut request = http::Request::get(url).body(HttpRequestBody::empty())?;
        let credential = client.credentials().get_credential().await?;
        AwsAuthorizer::new(&credential, "s3", &self.region).try_authorize(&mut request, None)?;

        let response = CorrectingConnector.connect(&self.options)?.execute(request).await?;
        let status = response.status();

        let mut chunks = response.into_body().bytes_stream();
        let mut body = Vec::new();
        while let Some(chunk) = chunks.try_next().await? {
            if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
                return Err(format!("the response exceeds {RESPONSE_BYTES_MAX} bytes").into());
            }
            body.extend_from_slice(&chunk);
        }

        if !status.is_success() {
            return Err(format!("{status}: {}", String::from_utf8_lossy(&body)).into());
        }
        Ok(parse_document(&body, subject)?)
    }
}
